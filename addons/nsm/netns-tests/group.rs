// The group `cargo xtask test nsm`. `xtask/src/test/add_on.rs` includes this file, and explains the
// fields.
AddOn {
    name: "nsm",
    packages: Packages { installed: &[], downloaded: &[] },
    tools: &[],
    benchmark: Benchmark { name: "wires", crates: &["hopmesh-nsm", "hopmesh-nsm-vwire", "hopmesh-nsm-helper"] },
}
