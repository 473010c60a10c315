//! Finds the `hopmesh` binary under test.

use std::path::PathBuf;

/// The binary under test: `$HOPMESH_BIN`, or the one that cargo has built next to this test.
///
/// # Panics
/// If there is none.
#[must_use]
pub fn hopmesh() -> PathBuf {
    if let Some(named) = std::env::var_os("HOPMESH_BIN") {
        let named = PathBuf::from(named);
        assert!(named.is_file(), "HOPMESH_BIN is {}, which is not a file", named.display());
        return named;
    }
    let own = std::env::current_exe().expect("Linux tells a process its own path");
    // Our programs run from target/<profile>/deps/walk-0123 or target/<profile>/bench.
    let found =
        own.ancestors().skip(1).take(2).map(|folder| folder.join("hopmesh")).find(|path| path.is_file());
    found.unwrap_or_else(|| {
        panic!("no hopmesh binary near {}: run `cargo xtask test`, which builds it first", own.display())
    })
}
