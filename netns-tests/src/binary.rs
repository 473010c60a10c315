//! Finds the `hopmesh` binary under test, and that of the oldest supported version.

use std::path::PathBuf;

/// The binary under test: `$HOPMESH_BIN`, or the one that cargo has built next to this test.
///
/// # Panics
/// If there is none.
#[must_use]
pub fn hopmesh() -> PathBuf {
    if let Some(named) = std::env::var_os("HOPMESH_BIN") {
        let named = PathBuf::from(named);
        assert!(
            named.is_file(),
            "HOPMESH_BIN is {}, which is not a file",
            named.display()
        );
        return named;
    }
    let own = std::env::current_exe().expect("Linux tells a process its own path");
    // Our programs run from target/<profile>, or from a folder below it.
    let found = own
        .ancestors()
        .skip(1)
        .map(|folder| folder.join("hopmesh"))
        .find(|path| path.is_file());
    found.unwrap_or_else(|| {
        panic!(
            "no hopmesh binary near {}: run `cargo xtask test`, which builds it first",
            own.display()
        )
    })
}

/// The binary under test, and the `hopmeshd` beside it.
pub(crate) fn programs() -> Vec<PathBuf> {
    let command = hopmesh();
    let daemon = command.with_file_name("hopmeshd");
    vec![command, daemon]
}

/// A `hopmesh` whose `hopmeshd` runs the network code of Windows and macOS.
///
/// # Panics
/// If there is none.
#[must_use]
pub fn portable_hopmesh() -> PathBuf {
    let path = hopmesh().with_file_name("portable").join("hopmesh");
    assert!(
        path.is_file(),
        "there is no {}: run `cargo xtask test netns`, which builds it",
        path.display()
    );
    path
}

/// The `hopmesh` of the oldest supported version, with its add-ons in the same folder:
/// `$HOPMESH_OLDEST_BIN`, or the one that `cargo xtask test mixed` has built from the git history.
///
/// # Panics
/// If there is none.
#[must_use]
pub fn oldest_hopmesh() -> PathBuf {
    let built = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../target/oldest/target/debug/hopmesh"
    );
    let path =
        PathBuf::from(std::env::var_os("HOPMESH_OLDEST_BIN").unwrap_or_else(|| built.into()));
    assert!(
        path.is_file(),
        "there is no {}: run `cargo xtask test long`, which builds it",
        path.display()
    );
    path
}
