//! Checks that the reference has exactly one row for each code of a problem. So a code cannot
//! change unnoticed.

use crate::{root, text};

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

#[test]
fn the_reference_lists_every_problem_with_a_remedy() {
    let source = text(&root().join("problem/src/kind.rs"));
    let (_, variants) = source
        .split_once("pub enum Problem")
        .expect("the file defines the enum");
    let codes: Vec<String> = variants.lines().filter_map(code).collect();

    let reference = text(&root().join("docs/reference/problems.md"));
    let rows: Vec<&str> = reference
        .lines()
        .filter_map(|line| line.strip_prefix("| `"))
        .collect();
    let listed: Vec<&str> = rows
        .iter()
        .filter_map(|row| row.split('`').next())
        .collect();

    assert_eq!(
        listed, codes,
        "docs/reference/problems.md must list the problems in the order of the enum"
    );
    for row in rows {
        assert!(row.ends_with(". |"), "the remedy is missing in {row}");
    }
}
