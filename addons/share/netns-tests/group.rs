// The group `cargo xtask test share`. `xtask/src/test/add_on.rs` includes this file, and explains
// the fields.
AddOn {
    name: "share",
    // Pebble is an ACME server for tests. The package `certbot` would also start a timer.
    packages: Packages { installed: &["pebble", "python3-certbot"], downloaded: &[] },
    tools: &[],
    benchmark: Benchmark { name: "share", crates: &["hopmesh-share"] },
}
