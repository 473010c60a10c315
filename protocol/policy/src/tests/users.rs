//! Rules for users, groups and `same-owner`.

use std::collections::BTreeSet;

use wire::SplitMix64;

use super::{can, compile, deny_except, network};
use crate::{Document, Inventory, Ports, Question, Relation, Table, compare, kept};

fn office() -> Inventory {
    network(&[
        "laptop ~ana,ops",
        "desk ~ana,ops",
        "tower ~bob",
        "nas server",
        "phone@nas ~bob",
    ])
}

#[test]
fn an_explanation_names_the_users_and_their_groups() {
    let rules = [("group:ops", "tag:server tcp/22"), ("user:*", "same-owner")];
    let table = compile(&deny_except(&rules), &office());

    assert_eq!(
        can(&table, "tower", "phone", "tcp/80").reason,
        "tower (bob) → phone@nas (bob) tcp/80: access.toml line 5 allows user:* → same-owner"
    );
    let details = |from, to| can(&table, from, to, "tcp/22").details.join("");
    assert!(details("tower", "nas").ends_with("(bob is in no group)"));
    assert!(details("tower", "desk").ends_with("they do not belong to the same user"));
}

#[test]
fn same_owner_is_neither_a_source_nor_a_question() {
    let error = Document::parse(&deny_except(&[("same-owner", "everyone")])).unwrap_err();
    assert!(error.message.contains("can only be a destination"));

    let table = compile(&deny_except(&[]), &office());
    assert!(table.questions("laptop", "same-owner", None).is_err());
}

#[test]
fn an_expectation_for_the_same_owner_ignores_other_pairs() {
    let expect = |to: &str| format!("[[expect]]\nfrom = 'user:*'\nto = '{to}'\nis = 'allowed'\n");
    let failures = |to: &str| {
        let text = deny_except(&[("user:*", "same-owner")]) + &expect(to);
        compile(&text, &office()).check().failures.len()
    };
    assert_eq!((failures("same-owner"), failures("user:*")), (0, 1));
}

#[test]
fn a_preview_says_which_pairs_lose_access() {
    let before = compile(&deny_except(&[("user:*", "user:*")]), &office());
    let after = compile(&deny_except(&[("user:*", "same-owner")]), &office());

    let changes = compare(&before, &after);
    let is_lost_between_users =
        |it: &crate::AccessChange| !it.is_gained && it.relation == Some(Relation::Unrelated);
    assert!(changes.iter().all(is_lost_between_users), "{changes:?}");
    let mut sources = Vec::from_iter(changes.iter().flat_map(|it| &it.sources));
    sources.sort();
    assert_eq!(
        sources,
        [
            "desk (ana)",
            "laptop (ana)",
            "phone@nas (bob)",
            "tower (bob)"
        ]
    );
    assert_eq!(kept(&before, &after)[0].relation, Some(Relation::SameOwner));
}

const SOURCES: [&str; 5] = ["everyone", "user:*", "user:ana", "group:ops", "tag:x"];

fn random_network(random: &mut SplitMix64) -> Inventory {
    let kinds = ["~ana,ops", "~bob", "~eve,ops", "x", ""];
    let line = |number| format!("m{number} {}", random.one_of(&kinds).unwrap());
    let lines: Vec<String> = (0..7).map(line).collect();
    Inventory {
        subnets: vec![],
        ..network(&Vec::from_iter(lines.iter().map(String::as_str)))
    }
}

fn random_table(inventory: &Inventory, random: &mut SplitMix64) -> Table {
    let destinations = [
        "same-owner",
        "same-owner tcp/22",
        "user:bob tcp/22",
        "group:ops tcp/80",
        "everyone tcp/22",
    ];
    let count = random.below(4);
    let rule = |_| random.one_of(&SOURCES).zip(random.one_of(&destinations));
    let rules = Vec::from_iter((0..count).filter_map(rule));
    compile(&deny_except(&rules), inventory)
}

fn distinct_pairs(table: &Table) -> impl Iterator<Item = (usize, usize)> {
    let parties = 0..table.parties().len();
    let pairs = parties
        .clone()
        .flat_map(move |from| parties.clone().map(move |to| (from, to)));
    pairs.filter(|(from, to)| from != to)
}

#[test]
fn a_preview_lists_exactly_the_changes_of_each_pair() {
    for seed in 0..500 {
        let random = &mut SplitMix64::new(seed);
        let inventory = random_network(random);
        let [before, after] = [(); 2].map(|()| random_table(&inventory, random));
        let changes = compare(&before, &after);

        for (from, to) in distinct_pairs(&after) {
            let relation = after.owners.relation(from, to);
            let listed = |is_gained: bool| -> Ports {
                let of_pair = changes.iter().filter(|it| {
                    it.is_gained == is_gained
                        && it.sources.contains(&after.label(from))
                        && it.destinations.contains(&after.label(to))
                        && it.relation.is_none_or(|it| it == relation)
                });
                of_pair.map(|it| it.ports.clone()).collect()
            };

            let (old, new) = (ports(&before, from, to), ports(&after, from, to));
            assert_eq!(listed(true), new.without(&old), "seed {seed}");
            assert_eq!(listed(false), old.without(&new), "seed {seed}");
        }
    }
}

#[test]
fn the_samples_stand_for_all_pairs() {
    for seed in 0..500 {
        let random = &mut SplitMix64::new(seed);
        let table = random_table(&random_network(random), random);
        let [sources, destinations] = [(); 2].map(|()| {
            let mut parties = random.some_of(Vec::from_iter(0..7), 4);
            parties.sort_unstable();
            parties
        });

        let access = |(from, to): (usize, usize)| ports(&table, from, to);
        let is_asked =
            |(from, to): &(usize, usize)| sources.contains(from) && destinations.contains(to);
        let all = distinct_pairs(&table).filter(is_asked);
        let samples = table.sample_pairs(&sources, &destinations);
        let samples = samples.filter(|(from, to)| from != to);
        assert_eq!(
            BTreeSet::from_iter(samples.map(access)),
            BTreeSet::from_iter(all.map(access)),
            "seed {seed}"
        );
    }
}

#[test]
fn a_question_about_a_group_finds_the_pair_that_is_denied() {
    let inventory = network(&["a ~ana,ops", "b ~ana,ops", "c ~bob,ops"]);
    let table = compile(&deny_except(&[("user:*", "same-owner")]), &inventory);

    let questions = table.questions("group:ops", "user:ana", None).unwrap();
    let Question { from, .. } = table.decisive(&questions);
    assert_eq!(table.label(from), "c (bob)");
}

fn ports(table: &Table, from: usize, to: usize) -> Ports {
    table.rows(from, to).map(|row| row.ports.clone()).collect()
}
