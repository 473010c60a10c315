//! Checks that the large state machines only route between their parts: each has its methods in one file.

use crate::{assert_none, root, sources_below, text};
use std::path::Path;

/// The types, and the folders of their crates.
const ROUTERS: [(&str, &str); 4] =
    [("Driver", "src"), ("Peering", "overlay/src"), ("Manager", "addons/nsm/src"), ("Hub", "addons/hub/src")];

/// Whether a line starts an inherent `impl` block of a type. Indented blocks count too.
fn is_inherent_impl(line: &str, name: &str) -> bool {
    let Some(rest) = line.trim_start().strip_prefix("impl") else { return false };
    let mut depth = 0;
    let outside_generics = |c: &char| {
        depth += i32::from(*c == '<');
        let is_outside = depth == 0;
        depth -= i32::from(*c == '>');
        is_outside
    };
    let header: String = rest.replace("->", "").chars().filter(outside_generics).collect();
    let mut words = header.split_whitespace();
    let is_type = words.next().is_some_and(|path| path.rsplit("::").next() == Some(name));
    is_type && words.next() != Some("for")
}

fn is_test_code(path: &Path) -> bool {
    let path = path.strip_prefix(root()).expect("sources are in the repository");
    path.iter().any(|part| part == "tests" || part == "tests.rs")
}

/// The violation, if more than one production file below `folder` has an inherent `impl` block of a type.
fn spread(name: &str, folder: &str) -> Option<String> {
    let mut files = sources_below(&root().join(folder));
    files.retain(|path| !is_test_code(path) && text(path).lines().any(|line| is_inherent_impl(line, name)));
    (files.len() > 1).then(|| format!("`impl {name}` is in {files:?}: give the feature a type of its own"))
}

#[test]
fn routers_have_their_methods_in_one_file() {
    let wrong: Vec<String> = ROUTERS.iter().filter_map(|(name, folder)| spread(name, folder)).collect();
    assert_none(&wrong);
}

#[test]
fn only_inherent_impl_blocks_of_the_type_count() {
    for line in ["impl Hub {", "impl<T: Into<u8>> Hub<T> {", "    impl super::Hub {", "impl<T> Hub<T>"] {
        assert!(is_inherent_impl(line, "Hub"), "{line}");
    }
    for line in ["impl Drop for Hub {", "impl Hub for Service {", "impl HubLink {", "// impl Hub {"] {
        assert!(!is_inherent_impl(line, "Hub"), "{line}");
    }
}
