//! Checks that the reference has exactly one row for each code of a problem or a warning. So a
//! code cannot change unnoticed.

use std::collections::BTreeSet;

use crate::{root, sources_below, text};

/// The code of the variant that a line of the enum declares.
fn code(line: &str) -> Option<String> {
    let variant: String = line
        .strip_prefix("    ")?
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect();
    if !variant.starts_with(char::is_uppercase) {
        return None;
    }

    let mut code = String::new();
    for letter in variant.chars() {
        if letter.is_uppercase() && !code.is_empty() {
            code.push('-');
        }
        code.push(letter.to_ascii_lowercase());
    }
    Some(code)
}

/// The codes of an enum in the crate `problem`, in their order.
fn codes(file: &str, name: &str) -> Vec<String> {
    let source = text(&root().join("protocol/problem/src").join(file));
    let start = format!("pub enum {name} {{");
    let lines = source.lines().skip_while(|line| *line != start);
    lines
        .take_while(|line| *line != "}")
        .filter_map(code)
        .collect()
}

/// The rows of all tables, from their first code on.
fn rows(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter_map(|line| line.strip_prefix("| `"))
}

fn listed(page: &str) -> Vec<&str> {
    rows(page).filter_map(|row| row.split('`').next()).collect()
}

/// The parts of the reference about the node's problems, and about those of add-ons.
fn reference() -> [String; 2] {
    let page = text(&root().join("docs/reference/problems.md"));
    let parts = page
        .split_once("## Add-ons")
        .expect("the page has this heading");
    [parts.0.to_owned(), parts.1.to_owned()]
}

#[test]
fn the_reference_lists_every_problem_with_a_remedy() {
    let [node, add_ons] = reference();

    assert_eq!(
        listed(&node),
        codes("kind.rs", "Problem"),
        "docs/reference/problems.md must list the problems in the order of the enum"
    );
    for row in rows(&node).chain(rows(&add_ons)) {
        assert!(row.ends_with(". |"), "the remedy is missing in {row}");
    }
}

#[test]
fn the_reference_lists_every_problem_of_an_add_on() {
    let mut used = BTreeSet::new();
    for path in sources_below(root())
        .iter()
        .filter(|path| !path.ends_with("tests.rs"))
    {
        let source = text(path);
        let production = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for call in production.split(concat!("Problem", "::new(")).skip(1) {
            let literal = call.trim_start().strip_prefix('"');
            used.extend(
                literal
                    .and_then(|rest| rest.split('"').next())
                    .map(str::to_owned),
            );
        }
    }

    let [_, add_ons] = reference();
    let listed: BTreeSet<_> = listed(&add_ons).into_iter().map(str::to_owned).collect();
    assert_eq!(listed, used);
}

#[test]
fn the_reference_lists_every_warning_and_finding() {
    let page = text(&root().join("docs/reference/warnings.md"));
    let all = [
        codes("warning.rs", "Warning"),
        codes("warning.rs", "PolicyObstacle"),
        codes("detail.rs", "CertificateError"),
        codes("path.rs", "PathReason"),
        codes("path.rs", "PathAdvice"),
        codes("role.rs", "RoleReason"),
    ];

    assert_eq!(listed(&page), all.concat());
}
