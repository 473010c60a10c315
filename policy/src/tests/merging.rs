//! Concurrent changes.

use super::{can, compile, deny_except, network};
use crate::files::{self, RULES};
use wire::policy::PolicyFiles;

fn rules(text: &str) -> PolicyFiles {
    [(RULES.to_owned(), text.to_owned())].into()
}

#[test]
fn additions_and_removals_of_both_admins_apply() {
    let base = "default = 'deny'\n\n# Shell\n[[allow]]\nfrom = ['node:a', 'node:b']\nto = 'node:x \
        tcp/22'\n";
    let one = base.replace("'node:a', ", "")
        + "\n# Web\n[[allow]]\nfrom = 'node:c'\nto = 'node:x tcp/80' # for now";
    let other = base.replace("'node:b'", "'node:b', 'node:d'")
        + "[[expect]]\nfrom = 'node:e'\nto = '*'\nis = 'denied'\n";
    for (ours, theirs) in [(&one, &other), (&other, &one)] {
        let (merged, conflicts) = files::merge(&rules(base), &rules(ours), &rules(theirs));
        let expected = [
            "- allow node:a → node:x tcp/22",
            "+ allow node:c → node:x tcp/80",
            "+ allow node:d → node:x tcp/22",
            "+ expect node:e → * is denied",
        ];
        assert_eq!(files::differences(&rules(base), &merged), expected);
        assert!(
            conflicts.is_empty()
                && ["# Shell", "# Web", "# for now"]
                    .iter()
                    .all(|it| merged[RULES].contains(it))
        );
    }
}

#[test]
fn a_changed_default_survives_a_concurrent_rule() {
    let denying = deny_except(&[]);
    let with_rule = deny_except(&[("node:a", "*")]);
    let (merged, _) = files::merge(
        &PolicyFiles::new(),
        &rules(&with_rule.replace("deny", "allow")),
        &rules(&denying),
    );
    assert_eq!(merged, rules(&with_rule));
}

#[test]
fn other_files_conflict_only_if_both_admins_change_them() {
    let base = files::with(&PolicyFiles::new(), "a.rego", "old");
    let ours = files::with(&base, "a.rego", "ours");
    let both = files::with(&ours, "b.rego", "new");
    assert_eq!(
        files::merge(&base, &ours, &files::with(&base, "b.rego", "new")),
        (both, vec![])
    );
    assert_eq!(
        files::merge(&base, &ours, &PolicyFiles::new()),
        (ours, vec!["a.rego".to_owned()])
    );
}

#[test]
fn a_port_that_one_admin_closes_stays_closed() {
    let with = |ports: &str| rules(&deny_except(&[("node:a", &format!("node:x {ports}"))]));
    for wider in ["tcp/22,80,8080", "tcp", ""] {
        for (ours, theirs) in [("tcp/80", wider), (wider, "tcp/80")] {
            let (merged, conflicts) = files::merge(&with("tcp/22,80"), &with(ours), &with(theirs));
            let table = compile(&merged[RULES], &network(&["a", "x"]));
            let open =
                ["tcp/22", "tcp/80", "tcp/8080"].map(|port| can(&table, "a", "x", port).is_allowed);
            assert_eq!(
                (open, conflicts),
                ([false, true, true], vec![]),
                "{merged:?}"
            );
        }
    }
}
