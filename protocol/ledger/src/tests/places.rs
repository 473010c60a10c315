//! Conflicts about names, addresses and keys.

use super::*;

/// Two admins have given the place `web` to `first`, and later to `second`.
fn two_sides() -> (View, View, EntryId) {
    let mut view = View::founded();
    let mut other = view.skewed(100);
    view.admit_as("a", "first", "web");
    let later = other.admit_as("b", "second", "web");
    (view, other, later)
}

#[test]
fn the_loser_of_a_conflict_gets_a_derived_name_and_address_without_an_admin() {
    let (mut view, other, later) = two_sides();
    view.learn(&other);

    let (winner, loser) = (view.machine("first"), view.machine("second"));
    assert_eq!((winner.name, winner.ipv4), (name("web"), address("web")));
    assert!(loser.name.as_str().starts_with("web-"));
    assert!(loser.ipv4 != winner.ipv4 && scope().range.contains(&loser.ipv4));
    assert!(view.accepts("second"));
    assert_eq!(
        view.reasons(later),
        [Reason::NameTaken, Reason::AddressTaken]
    );
}

#[test]
fn the_claim_that_the_root_key_saw_first_wins() {
    let (mut view, mut other, _) = two_sides();
    assert!(other.needs_witness());
    other.witness();
    assert!(!other.needs_witness());
    view.learn(&other);

    assert_eq!(view.machine("second").name, name("web"));
}

#[test]
fn the_loser_keeps_its_derived_place_when_the_winner_goes() {
    let (mut view, other, _) = two_sides();
    view.learn(&other);
    let derived = view.machine("second");
    view.revoke("a", "first");
    assert_eq!(view.machine("second"), derived);

    view.submit("a", approval(&derived));
    assert_eq!(view.all_setbacks(), []);
}

#[test]
fn a_machine_that_returns_does_not_take_its_place_from_an_admin() {
    let mut view = View::founded();
    view.admit("a", "web");
    view.revoke("a", "web");
    let mut old = view.clone();
    view.admit_as("a", "d", "web");
    view.promote("d");
    old.admit("a", "web");
    view.learn(&old);

    let admin = view.machine("d");
    assert_eq!((admin.name, admin.ipv4), (name("web"), address("web")));
}

#[test]
fn renaming_a_machine_back_is_a_new_claim() {
    let mut view = View::founded();
    view.admit("a", "web");
    view.rename("a", "web", "old");
    assert_eq!(view.machine("web").former_name.unwrap().name, name("web"));
    let mut other = view.skewed(100);
    view.admit("a", "new");
    view.rename("a", "new", "web");
    other.rename("b", "web", "web");
    view.learn(&other);

    assert_eq!(view.machine("new").name, name("web"));
}

#[test]
fn an_admin_cannot_give_the_keys_of_another_to_a_member() {
    let mut view = View::founded();
    view.admit("a", "web");
    view.clock_s = 0;
    view.replace_keys("a", &view.machine("web"), "b");
    view.decide(
        "a",
        Decision::Revoke {
            machine: id("web"),
            node: id("b"),
        },
    );

    assert!(view.accepts("b"));
    assert_eq!(view.machine("b").id, id("b"));
}

#[test]
fn an_entry_of_the_root_key_does_not_judge_earlier_owners_of_a_name() {
    let mut view = View::founded();
    for number in 0..50 {
        view.admit_as("a", &format!("m{number}"), "web");
        view.revoke("a", &format!("m{number}"));
    }

    let mut view = view.restarted();
    view.ledger.judge.judged = 0;
    view.witness();
    assert_eq!(view.judge.judged, 0);
}

#[test]
fn one_entry_among_ten_thousand_members_judges_a_few_subjects() {
    let mut view = View::founded();
    let invite = view.invite("a", None);
    for number in 0..10_000 {
        let admission = Admission {
            ipv4: Ipv4Addr::from_bits(0x0a00_0001 + number),
            is_approved: false,
            invite: Some(invite),
            ..admission(&format!("m{number}"))
        };
        view.submit("a", admission);
    }
    view.ledger.take_changes();

    // An entry of the root key also judges the machines in a conflict, so that one comes first.
    let decisions: [&dyn Fn(&mut View); 6] = [
        &|view| view.demote("c"),
        &|view| _ = view.redeem("a", "web", invite),
        &|view| _ = view.tag("a", "m1", "x"),
        &|view| _ = view.rename("b", "m2", "m3"),
        &|view| _ = view.revoke("b", "m4"),
        &|view| _ = view.set_policy("a", None),
    ];
    for decide in decisions {
        view.ledger.judge.judged = 0;
        decide(&mut view);
        assert!(view.judge.judged <= 4, "{} subjects", view.judge.judged);
        assert!(view.ledger.take_changes().nodes.len() <= 2);
    }
}
