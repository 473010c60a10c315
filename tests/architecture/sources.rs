//! Checks that some libraries are used in only one folder.

use crate::{assert_none, root, sources_below, text};

/// The source files below `folder` that mention a library although only the folder `only` may use
/// it.
fn named_outside(library: &str, folder: &str, only: &str) -> Vec<String> {
    let sources = sources_below(&root().join(folder)).into_iter();
    let outside = sources.filter(|path| !path.starts_with(root().join(only)));
    let naming = outside.filter(|path| text(path).contains(library));
    naming
        .map(|path| {
            format!(
                "{} names {library}, which is for {only} alone",
                path.display()
            )
        })
        .collect()
}

/// The package of `hopmesh` also builds the daemon, so its dependencies cannot show this.
#[test]
fn the_command_line_does_not_link_the_daemon() {
    assert_none(&named_outside(
        "daemon::",
        "programs/src",
        "programs/src/bin/hopmeshd.rs",
    ));
}

#[test]
fn dns_messages_are_read_and_written_in_one_folder() {
    assert_none(&named_outside("hickory", "src", "src/dns"));
    assert!(!named_outside("hickory", "src", "src/dns/server").is_empty());
}
