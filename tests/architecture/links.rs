//! Checks that no file points to an account or domain with the project's name. The project owns
//! none, so a stranger would control the target.

use std::process::Command;

/// The project's name as an account on a code host, or as a public domain.
const FOREIGN: &str = r"(github|gitlab|codeberg)\.(com|org)/hopmesh|hopmesh(@users|\.github|\.(com|org|net|io|dev|app)\b)";

#[test]
fn no_file_links_to_an_account_that_we_do_not_own() {
    let mut search = Command::new("grep");
    search.args([
        "-rniIE",
        "--exclude-dir=target",
        "--exclude-dir=.git",
        FOREIGN,
        ".",
    ]);
    let found = search
        .current_dir(crate::root())
        .output()
        .expect("grep is installed");
    // grep exits with 1 if nothing matches.
    assert_eq!(
        found.status.code(),
        Some(1),
        "{}",
        String::from_utf8_lossy(&[found.stdout, found.stderr].concat())
    );
}
