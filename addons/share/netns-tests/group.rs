// The group `cargo xtask test share`. `xtask/src/test/add_on.rs` includes this file, and explains
// the fields.
AddOn {
    name: "share",
    // Pebble is an ACME server for tests. The package `certbot` would also start a timer.
    packages: Packages { installed: &["pebble", "python3-certbot"], downloaded: &[] },
    tools: &[],
    sources: &["dht/", "nat/src/"],
    formats: &[
        "addons/share/src/link.rs",
        "addons/share/src/location.rs",
        "addons/share/src/message.rs",
        "addons/share/src/traversal/offer.rs",
        "addons/share/src/tunnel.rs",
        "addons/share/src/web.rs",
        "addons/share/https/src/greeting.rs",
        "addons/share/https/src/token.rs",
        "addons/share/https/src/tunnel.rs",
    ],
    benchmark: Benchmark { name: "share", crates: &["hopmesh-share"] },
}
