//! Checks that nextest retries only a short list of named tests, and none that SECURITY.md cites. A retry would hide a
//! fault that shows only under load.

use crate::{assert_none, root, sources_below, text};

const CONFIGURATION: &str = ".config/nextest.toml";
/// Maximum number of tests with retries.
const RETRIED_MAX: usize = 15;

/// The terms of all filters that have retries. A whole profile with retries counts as `all()`.
fn retried(configuration: &toml::Table) -> Vec<&str> {
    let mut terms = Vec::new();
    for profile in configuration["profile"].as_table().expect("there are profiles").values() {
        let overrides = profile.get("overrides").and_then(toml::Value::as_array).into_iter().flatten();
        for settings in overrides.chain([profile]).filter(|settings| settings.get("retries").is_some()) {
            let filter = settings.get("filter").and_then(toml::Value::as_str).unwrap_or("all()");
            terms.extend(filter.split('|').map(str::trim));
        }
    }
    terms
}

/// The function that a term of the form `test(=MODULE::FUNCTION)` names.
fn function(term: &str) -> Option<&str> {
    let path = term.strip_prefix("test(=")?.strip_suffix(')')?;
    path.rsplit("::").next().filter(|_| !path.contains(')'))
}

/// `claims` is the text of SECURITY.md, and `code` the source code that must contain the tests.
fn wrong_retries(configuration: &toml::Table, claims: &str, code: &str) -> Vec<String> {
    let problem = |term| match function(term) {
        None => Some(format!("`{term}` has retries: name each test as `test(=NAME)`")),
        Some(test) if claims.contains(&format!("`{test}`")) => Some(format!("SECURITY.md cites {test}")),
        Some(test) if !code.contains(&format!("fn {test}(")) => Some(format!("there is no test {test}")),
        Some(_) => None,
    };
    retried(configuration).into_iter().filter_map(problem).collect()
}

#[test]
fn only_a_few_named_tests_are_retried() {
    let configuration = crate::toml(CONFIGURATION);
    let code: String = sources_below(&root().join("netns-tests")).iter().map(|path| text(path)).collect();
    assert_none(&wrong_retries(&configuration, &text(&root().join("SECURITY.md")), &code));
    assert!(retried(&configuration).len() <= RETRIED_MAX, "fix the races instead of adding retries");
}

#[test]
fn a_forbidden_retry_is_noticed() {
    let wrong =
        |settings: &str| wrong_retries(&settings.parse().unwrap(), "`leaks`", "fn leaks() fn roams()");
    let of_filter = |filter| wrong(&format!("[[profile.a.overrides]]\nfilter = '{filter}'\nretries = 1"));
    assert!(of_filter("test(=a::roams)").is_empty());
    assert_eq!(of_filter("test(=a::roams) | test(=a::leaks)"), ["SECURITY.md cites leaks"]);
    assert_eq!(of_filter("test(=a::gone)"), ["there is no test gone"]);
    assert_eq!(of_filter("test(roams)").len(), 1);
    assert_eq!(of_filter("test(=a::leaks) + test(=a::roams)").len(), 1);
    assert_eq!(wrong("[profile.default]\nretries = 1").len(), 1);
}
