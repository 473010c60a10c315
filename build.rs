//! Places the functions that a running node needs next to each other, in the `dist` profile.
//!
//! The kernel maps code in blocks of 64 KiB, so scattered functions keep about ten times their size resident. An outdated
//! list only costs memory; `xtask/hot_functions.py` renews it.

fn main() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/xtask/hot_functions.ld");
    println!("cargo::rerun-if-changed=xtask/hot_functions.ld");
    // These linkers do not support the script.
    let flags = std::env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let is_supported = !flags.contains("mold") && !flags.contains("gold");
    // Cargo does not pass the name of a custom profile. Only `dist` optimises for size.
    if is_supported && std::env::var("OPT_LEVEL").is_ok_and(|level| level == "s") {
        println!("cargo::rustc-link-arg-bins=-T{script}");
    }
}
