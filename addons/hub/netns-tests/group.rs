// The group `cargo xtask test hub`. `xtask/src/test/add_on.rs` includes this file, and explains the
// fields.
AddOn {
    name: "hub",
    packages: Packages {
        installed: &["mosquitto-clients", "python3-paho-mqtt"],
        downloaded: &["mosquitto"],
    },
    tools: &[],
    benchmark: Benchmark { name: "topics", crates: &["hopmesh-hub"] },
}
