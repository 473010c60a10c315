//! A hold removes only what its version has removed.

use super::{can, compile, deny_except, network};
use crate::files::{self, RULES};
use wire::policy::PolicyFiles;

fn with_ports(ports: &[u16]) -> PolicyFiles {
    let rules = Vec::from_iter(ports.iter().map(|it| format!("node:b tcp/{it}")));
    let rules = Vec::from_iter(rules.iter().map(|to| ("node:a", to.as_str())));
    [(RULES.to_owned(), deny_except(&rules))].into()
}

#[test]
fn later_rules_apply_beside_a_hold() {
    let open = PolicyFiles::new();
    for (base, held, signed, expected) in [
        (
            with_ports(&[1, 2]),
            with_ports(&[1]),
            with_ports(&[1, 2, 3]),
            &[1, 3][..],
        ),
        (
            with_ports(&[1, 2]),
            with_ports(&[1, 4]),
            with_ports(&[2, 3]),
            &[3],
        ),
        (with_ports(&[1]), open.clone(), with_ports(&[1, 3]), &[1, 3]),
        (open.clone(), with_ports(&[1]), open.clone(), &[1]),
        (with_ports(&[1, 2]), with_ports(&[1]), open.clone(), &[1]),
    ] {
        let applied = files::without_removed(&signed, &base, &held);
        let table = compile(files::rules(&applied), &network(&["a", "b"]));
        let is_open = |port: &u16| can(&table, "a", "b", &format!("tcp/{port}")).is_allowed;
        assert_eq!(
            Vec::from_iter((1..=4).filter(is_open)),
            expected,
            "{applied:?}"
        );
    }
}

#[test]
fn later_tags_of_a_guest_apply_beside_a_hold() {
    let tags = |text: &str| PolicyFiles::from([("tags of g ()".to_owned(), text.to_owned())]);
    let applied = files::without_removed(&tags("a\nb\nc\n"), &tags("a\nb\n"), &tags("a\n"));
    assert_eq!(applied, tags("a\nc\n"));
}
