//! Concurrent changes.

use super::reference::{edited, random_policy};
use super::{can, compile, deny_except, network};
use crate::files::{self, RULES};
use crate::{Document, History, Table, compare, rebase};
use std::sync::Arc;
use wire::policy::{CompressedFiles, PolicyFiles, PolicyVersion, VersionHeader};
use wire::{ChunkId, NodeId, SplitMix64};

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

const BASE: &str = "# Ask Ana.\ndefault = 'deny'\n\n# Shell\n[[allow]]\nfrom = 'tag:parent'\nto = 'node:nas tcp/22'\n";

/// The history of a first version, and of versions that each replace only that one.
fn partition(first: &str, others: &[&str]) -> History {
    let versions = [first].into_iter().chain(others.iter().copied()).zip(0..);
    let version = |(text, number): (&str, u8)| PolicyVersion {
        id: ChunkId([number; 32]),
        header: VersionHeader {
            number: number.min(1).into(),
            signed_s: 0,
            parents: Vec::from_iter((number > 0).then_some(ChunkId([0; 32]))),
        },
        author: NodeId([number; 32]),
        files: CompressedFiles::new(&rules(text)).unwrap(),
        is_difference: false,
    };
    History::default().with(&Vec::from_iter(versions.map(version)))
}

#[test]
fn comments_and_order_survive_an_edit_and_a_partition() {
    let rule = |port| format!("\n[[allow]]\nfrom = 'node:a'\nto = 'node:nas tcp/{port}'\n");
    let reworded = BASE.replace("Ana", "Ben").replace("Shell", "For backups");
    let comments = format!("{reworded}\n# Off until March: tcp/23\n");
    let appended = format!("{BASE}{}", rule(80));
    let wider = BASE.replace("tcp/22'", "tcp/22,23'");

    for (one, other, expected) in [
        (&comments, &appended, format!("{comments}{}", rule(80))),
        (&comments, &wider, comments.replace("tcp/22'", "tcp/22,23'")),
        (
            &format!("{BASE}{}", rule(81)),
            &appended,
            format!("{BASE}{}{}", rule(81), rule(80)),
        ),
        (&appended, &appended, appended.clone()),
    ] {
        assert_eq!(rebase(BASE, other, one).unwrap(), expected);
        let history = partition(BASE, &[other, one]);
        assert_eq!(history.merged(&history.heads()), rules(&expected));
    }

    // An undo edits a version back to its parent.
    let latest = format!("{}# TODO\n", appended.replace("Ana", "Ben"));
    let undone = rebase(&appended, BASE, &latest).unwrap();
    assert_eq!(undone, format!("{}# TODO\n", BASE.replace("Ana", "Ben")));
}

#[test]
fn two_edits_of_one_rule_are_refused_or_reported_until_an_admin_signs() {
    let with = |ports| BASE.replace("tcp/22", ports);
    let (head, section) = BASE.split_at(BASE.find("[[").unwrap());
    let repeated = format!("{BASE}# Again\n{}", section.replace('\'', "\""));

    for (one, other, described) in [
        (with("tcp/80"), with("tcp/8080") + "# Ben\n", "tcp/8080"),
        (with("tcp/80"), head.to_owned(), "was removed"),
        (head.to_owned(), repeated, "tag:parent → node:nas"),
    ] {
        let refusal = rebase(BASE, &one, &other).unwrap_err();
        assert!(refusal.contains(described), "{refusal}");

        let history = partition(BASE, &[&other, &one]);
        let merged = history.merged(&history.heads());
        assert!(
            other
                .lines()
                .filter(|it| it.starts_with('#'))
                .all(|it| merged[RULES].contains(it))
        );

        let later = files::with(&merged, "DNS records of printer", "A 192.0.2.1\n");
        let conflicts = Vec::from_iter(files::conflicts(&later));
        assert!(
            matches!(conflicts[..], [(RULES, edits)] if edits.contains(described)),
            "{conflicts:?}"
        );
        let settled = files::with_document(&later, RULES, &later[RULES]);
        assert_eq!(files::conflicts(&settled).count(), 0);
    }
}

/// Nodes of 0.3 apply `files::merge` alone.
#[test]
fn the_text_of_a_merge_never_changes_what_it_allows() {
    let mut conflicts = 0;
    for seed in 0..300 {
        let random = &mut SplitMix64::new(seed);
        let base = random_policy(random);
        let [one, other] = [(); 2].map(|()| edited(&base, random).text());

        let history = partition(&base.text(), &[&other, &one]);
        let merged = history.merged(&history.heads());
        let (expected, _) = files::merge(&rules(&base.text()), &rules(&one), &rules(&other));
        let [merged_table, expected] = [&merged, &expected].map(|it| {
            let document = Arc::new(Document::parse(&it[RULES]).unwrap());
            let prefixes = ["192.168.9.0/25", "192.168.9.7/32"].map(|it| it.parse().unwrap());
            Table::compile(document, base.inventory.clone(), &prefixes)
        });
        assert_eq!(compare(&expected, &merged_table), [], "seed {seed}");
        conflicts += files::conflicts(&merged).count();
    }
    assert!((10..200).contains(&conflicts), "{conflicts}");
}
