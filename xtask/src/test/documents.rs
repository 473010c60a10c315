//! Builds the book, and checks the links to files, images and anchors in it and in all Markdown
//! files.

use std::process::Command;

use super::summary::Summary;
use crate::process::checkout;
use crate::setup::tools;

pub(super) fn check(summary: &mut Summary) {
    summary.check(
        "links",
        lychee(&[
            "--hidden",
            "--extensions=md",
            "--exclude-path=^./target/",
            ".",
        ]),
    );
    let mut book = tools::command("mdbook");
    book.args(["build", "docs"]).current_dir(checkout());
    summary.check("book", book);
    summary.check("links of the book", lychee(&["target/book/**/*.html"]));
}

/// Links to the internet are left out: their state changes without a change of ours.
fn lychee(inputs: &[&str]) -> Command {
    let mut lychee = tools::command("lychee");
    lychee
        .args(["--offline", "--include-fragments", "--no-progress"])
        .args(inputs)
        .current_dir(checkout());
    lychee
}
