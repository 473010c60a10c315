//! Turns `config/example.toml` into a page. A test of the crate `config` checks that file against
//! the code.

use std::mem::take;

use super::{prose, row};

const EXAMPLE: &str = include_str!("../../../../config/example.toml");

pub(super) fn page() -> String {
    let (head, tables) = EXAMPLE
        .split_once("\n\n")
        .expect("the example starts with a comment");
    let mut page = "# Settings\n\nThe configuration is an optional TOML file.\n".to_owned();
    // The first line is about the example itself.
    for line in head.lines().skip(1) {
        let gap = if page.ends_with(".\n") { "\n" } else { "" };
        page += &format!("{gap}{}\n", prose(line.trim_start_matches('#')));
    }
    let mut comment = String::new();
    for line in tables.lines().filter(|line| !line.is_empty()) {
        let content = line.trim_start_matches('#');
        if line.starts_with("# ") {
            comment += content;
        } else if content.starts_with('[') {
            page += &format!("\n## `{content}`\n\n");
            if !comment.is_empty() {
                page += &format!("{}\n\n", prose(&take(&mut comment)));
            }
            page += "| key | default | meaning |\n|---|---|---|\n";
        } else {
            page += &setting(line, &take(&mut comment));
        }
    }
    page.replace("(docs/guide/", "([guide](../guide/")
        .replace(".md)", ".md))")
}

/// If a key is commented out, its value is an example, and a sentence of its comment has the
/// default.
fn setting(line: &str, comment: &str) -> String {
    let (key, value) = line.split_once(" = ").expect("every other line sets a key");
    let Some(key) = key.strip_prefix('#') else {
        return row(&[&format!("`{key}`"), &format!("`{value}`"), comment]);
    };
    let (before, rest) = comment.split_once("Default: ").unwrap_or((comment, "–"));
    let (default, after) = rest
        .split_once(". ")
        .unwrap_or((rest.trim_end_matches('.'), ""));
    if default == value {
        return setting(&line[1..], &format!("{before} {after}"));
    }
    row(&[
        &format!("`{key}`"),
        default,
        &format!("{before} {after} Example: `{value}`"),
    ])
}
