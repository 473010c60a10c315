//! Checks that each claim about security names a test, and that the test exists.

use std::collections::BTreeSet;

use crate::{assert_none, root, sources_below, text};

/// The problems with the claims of a page. `code` is the source code that must contain the tests.
fn wrong_claims(page: &str, code: &str) -> Vec<String> {
    let claims = page
        .lines()
        .filter(|line| line.starts_with("| ") && !line.starts_with("| protected |"));
    let functions: BTreeSet<&str> = (code.split("fn ").skip(1))
        .filter_map(|rest| Some(rest.split_once('(')?.0))
        .collect();
    let mut wrong = Vec::new();
    for claim in claims {
        let cells: Vec<&str> = claim.trim_matches('|').split('|').collect();
        let tests: Vec<&str> = cells
            .last()
            .map_or("", |cell| cell)
            .split('`')
            .skip(1)
            .step_by(2)
            .collect();
        if cells.len() != 3 || tests.is_empty() {
            wrong.push(format!("no test shows this: {claim}"));
        }
        let is_missing = |test: &&&str| !functions.contains(**test);
        wrong.extend(
            tests
                .iter()
                .filter(is_missing)
                .map(|test| format!("there is no test {test}")),
        );
    }
    wrong
}

#[test]
fn each_claim_names_tests_that_exist() {
    let code: String = sources_below(root())
        .iter()
        .map(|path| text(path))
        .collect();
    let page = text(&root().join("docs/internals/protections.md"));
    assert!(
        page.matches("\n| ").count() > 20,
        "the page must contain its tables of claims"
    );
    assert_none(&wrong_claims(&page, &code));
}

#[test]
fn a_claim_without_a_test_is_noticed() {
    let page = |row: &str| format!("| protected | by | test |\n|---|---|---|\n{row}\n");
    let code = "fn it_holds() {}";
    assert!(wrong_claims(&page("| a | b | `it_holds` |"), code).is_empty());
    assert_eq!(
        wrong_claims(&page("| a | b | `it_held` |"), code),
        ["there is no test it_held"]
    );
    assert_eq!(wrong_claims(&page("| a | b | c |"), code).len(), 1);
}
