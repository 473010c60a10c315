//! The rules about admins, invites, the policy and the fields of a machine.

use wire::Commitment;

use super::*;
use crate::{InviteEnd, Office};

#[test]
fn an_entry_counts_only_with_a_grant_in_its_past() {
    let mut view = View::founded();
    view.admit("a", "d");
    let mut early = view.clone();
    let before_grant = early.admit("d", "early");
    view.promote("d");
    view.admit("d", "late");
    view.learn(&early);

    assert!(view.accepts("late") && !view.accepts("early"));
    assert_eq!(view.reasons(before_grant), [Reason::SignerNotAdmin]);
}

#[test]
fn only_the_root_key_promotes_and_demotes() {
    let mut view = View::founded();
    let grant = Decision::Grant {
        machine: id("d"),
        node: id("d"),
        credential: vec![].into(),
    };
    view.decide("a", grant);
    view.decide("a", view.end_of(id("b")).unwrap());

    assert!(view.is_admin(&id("b")) && !view.is_admin(&id("d")));
}

#[test]
fn a_backdated_admission_beyond_the_cut_waits_for_approval() {
    let mut view = View::founded();
    let mut copy = view.skewed(-9000);
    view.admit("a", "web");
    view.demote("a");
    copy.admit("a", "mole");
    view.learn(&copy);
    assert!(view.accepts("web") && !view.accepts("mole"));
    assert_eq!(view.waiting().count(), 1);

    view.admit("b", "mole");
    assert!(view.accepts("mole"));
    assert_eq!(view.all_setbacks(), []);
}

#[test]
fn an_admin_that_has_left_admits_nobody_from_a_copy_of_its_state() {
    let mut view = View::founded();
    view.admit("a", "web");
    let mut copy = view.clone();
    view.leave("a");
    copy.admit("a", "mole");
    view.learn(&copy);

    assert_eq!(view.verdict().offices[&id("a")], Office::Resigned);
    assert_eq!(view.machine("a").state, MachineState::Left);
    assert!(view.accepts("web") && !view.accepts("mole"));
}

#[test]
fn a_backdated_resignation_does_not_narrow_the_cut_of_the_root_key() {
    let mut view = View::founded();
    let invite = view.invite("a", None);
    let mut copy = view.clone();
    view.admit("a", "web");
    view.redeem("b", "db", invite);
    view.demote("a");
    copy.leave("a");
    view.learn(&copy);

    assert!(view.accepts("web") && view.accepts("db"));
}

#[test]
fn the_root_key_repairs_a_cut_from_an_old_backup() {
    let mut view = View::founded();
    let mut backup = view.clone();
    let invite = view.invite("a", None);
    let second = view.redeem("a", "web", invite);
    view.admit("a", "db");
    backup.demote("a");
    view.learn(&backup);
    assert!(!view.accepts("web"));

    view.repair(&second);
    assert!(view.accepts("web") && !view.accepts("db"));
    assert_eq!(view.end_including(&second), None);
}

#[test]
fn a_repair_does_not_reopen_an_invite() {
    let mut view = View::founded();
    let invite = view.invite("a", None);
    let (mut of_a, mut of_b) = (view.clone(), view.clone());
    view.demote("a");
    let wanted = of_a.admit("a", "web");
    let unwanted = of_b.redeem("b", "mole", invite);
    view.learn(&of_a);
    view.learn(&of_b);

    view.repair(&wanted);
    assert!(view.accepts("web"));
    assert_eq!(view.reasons(unwanted), [Reason::InviteCancelled]);
}

#[test]
fn a_second_promotion_revives_neither_void_entries_nor_invites() {
    let mut view = View::founded();
    let invite = view.invite("a", None);
    view.demote("a");
    view.admit("a", "mole");
    view.promote("a");
    view.admit("a", "web");
    assert_eq!(
        view.verdict().invites[&invite].end,
        Some(InviteEnd::Cancelled)
    );

    view.demote("a");
    assert!(view.accepts("web") && !view.accepts("mole"));
}

#[test]
fn two_holders_of_the_root_key_that_revoke_each_other_keep_the_members() {
    let mut view = View::founded();
    view.admit("a", "web");
    view.admit("b", "db");
    let mut other = view.clone();
    for (side, admin) in [(&mut view, "a"), (&mut other, "b")] {
        side.demote(admin);
        side.revoke(ROOT, admin);
    }
    view.learn(&other);

    assert!(!view.accepts("a") && !view.accepts("b"));
    assert!(view.accepts("web") && view.accepts("db"));
}

#[test]
fn a_revocation_by_the_root_key_ends_a_concurrent_grant() {
    let mut view = View::founded();
    view.admit("a", "d");
    let mut other = view.clone();
    view.revoke(ROOT, "d");
    let grant = other.promote("d");
    other.admit("d", "mole");
    view.learn(&other);

    assert!(!view.is_admin(&id("d")) && !view.accepts("mole"));
    assert_eq!(view.reasons(grant), [Reason::Overruled]);
}

#[test]
fn a_backdated_revocation_does_not_reach_a_later_admin() {
    let mut view = View::founded();
    view.admit("a", "d");
    let mut old = view.clone();
    view.promote("d");
    let revocation = old.revoke("a", "d");
    view.learn(&old);
    view.tag("a", "d", "x");

    assert!(view.accepts("d"));
    assert_eq!(
        view.machine("d").items.len(),
        1,
        "any admin may tag an admin"
    );
    assert_eq!(view.reasons(revocation), [Reason::MachineIsAdmin]);
}

#[test]
fn no_clock_reopens_a_cancelled_invite() {
    for skew_s in [-9000, 9000] {
        let mut view = View::founded();
        let invite = view.invite("a", None);
        view.redeem("b", "web", invite);
        let mut unaware = view.skewed(skew_s);
        view.decide("a", Decision::Cancel(invite));
        let late = unaware.redeem("b", "late", invite);
        view.learn(&unaware);

        assert!(view.accepts("web") && !view.accepts("late"));
        assert_eq!(view.reasons(late), [Reason::InviteCancelled]);
    }
}

#[test]
fn an_unaware_admin_launders_neither_an_invite_nor_a_policy() {
    let mut view = View::founded();
    let first = view.set_policy("a", None);
    let mut unaware = view.clone();
    view.demote("a");
    let invite = unaware.invite("a", None);
    let admission = unaware.redeem("b", "mole", invite);
    let second = unaware.set_policy("a", Some(first));
    let third = unaware.set_policy("b", Some(second));
    view.learn(&unaware);

    assert_eq!(view.reasons(admission), [Reason::RestsOnVoid]);
    assert_eq!(view.reasons(third), [Reason::RestsOnVoid]);
    assert!(view.has_version(&first));
    assert_eq!(view.void_versions().count(), 2);
}

#[test]
fn the_last_use_of_an_invite_admits_one_machine_for_good() {
    let mut view = View::founded();
    let invite = view.invite("a", Some(1));
    let mut other = view.skewed(100);
    view.redeem("a", "first", invite);
    let surplus = other.redeem("b", "second", invite);
    view.learn(&other);
    assert!(view.accepts("first"));

    view.revoke("a", "first");
    assert_eq!(view.reasons(surplus), [Reason::InviteUsedUp]);
}

#[test]
fn a_tag_does_not_undo_the_concurrent_rejection_of_a_route() {
    let route = vec![Item::Prefix("192.168.1.0/24".parse().unwrap())];
    let machine = id("web");
    let mut view = View::founded();
    view.admit("a", "web");
    view.decide(
        "a",
        Decision::Add {
            machine,
            items: route.clone(),
        },
    );
    let mut other = view.skewed(100);
    view.decide(
        "a",
        Decision::Remove {
            machine,
            items: route,
        },
    );
    other.tag("b", "web", "x");
    view.learn(&other);

    assert_eq!(Vec::from_iter(view.machine("web").items), tag("x"));
    assert_eq!(view.all_setbacks(), []);
}

#[test]
fn a_removal_wins_over_a_concurrent_addition_or_approval() {
    let mut view = View::founded();
    view.admit("a", "web");
    view.admit("a", "db");
    let mut other = view.skewed(100);
    view.untag("a", "web", "x");
    view.revoke("a", "db");
    let addition = other.tag("b", "web", "x");
    let approval = other.admit("b", "db");
    view.learn(&other);

    assert!(view.machine("web").items.is_empty() && !view.accepts("db"));
    assert_eq!(view.reasons(addition), [Reason::Overruled]);
    assert_eq!(view.reasons(approval), [Reason::Overruled]);
}

#[test]
fn only_an_approval_lifts_a_revocation() {
    let mut view = View::founded();
    let invite = view.invite("a", None);
    view.redeem("a", "laptop", invite);
    view.revoke("a", "laptop");
    view.redeem("b", "laptop", invite);
    assert!(!view.accepts("laptop"));

    view.admit("b", "laptop");
    assert!(view.accepts("laptop"));
}

#[test]
fn a_member_cannot_leave_for_another() {
    let mut view = View::founded();
    view.admit("a", "laptop");
    view.decide("laptop", Decision::Leave { machine: id("a") });

    assert!(view.accepts("a") && view.is_admin(&id("a")));
}

#[test]
fn a_revoked_machine_keeps_everything_with_new_keys() {
    let mut view = View::founded();
    view.admit("a", "web");
    view.tag("a", "web", "x");
    view.revoke("a", "web");
    let old = view.machine("web");
    view.replace_keys("b", &old, "new");

    let new = view.machine("new");
    assert!(view.accepts("new") && !view.accepts("web"));
    assert_eq!(
        (new.name, new.ipv4, new.ipv6),
        (old.name, old.ipv4, old.ipv6)
    );
    assert_eq!(new.items, old.items);
}

#[test]
fn a_machine_is_found_by_its_new_keys_although_its_first_admission_is_missing() {
    let mut elsewhere = View::founded();
    elsewhere.admit("a", "web");

    let mut view = View::founded();
    view.replace_keys("b", &elsewhere.machine("web"), "new");
    assert_eq!(view.machine("new").name, name("web"));
    assert_eq!(view.full_verdict(), view.restarted().full_verdict());
}

#[test]
fn each_departure_exposes_the_network_key() {
    let mut view = View::founded();
    for epoch in 1..=20 {
        let commitment = Commitment([0; 32]);
        view.admit("a", "web");
        view.decide("a", Decision::NetworkKey { epoch, commitment });
        assert!(!view.network_key().unwrap().is_exposed);

        view.revoke("b", "web");
        let key = view.network_key().unwrap();
        assert_eq!((key.epoch, key.is_exposed), (epoch, true));
    }
}

/// The view of a node that has applied a revocation which then became void, and that entry.
fn with_a_hold() -> (View, EntryId) {
    let mut view = View::founded();
    view.admit("b", "laptop");
    let mut unaware = view.clone();
    let revocation = view.revoke("a", "laptop");
    unaware.demote("a");
    view.learn(&unaware);
    (view, revocation)
}

#[test]
fn demoting_an_admin_does_not_let_in_the_laptop_that_it_revoked() {
    let (view, revocation) = with_a_hold();

    assert!(
        view.has_member(&id("laptop")),
        "holds are not part of the verdict"
    );
    assert!(!view.accepts("laptop") && !view.restarted().accepts("laptop"));
    assert_eq!(view.reasons(revocation), [Reason::SignerNotAdmin]);
}

#[test]
fn a_revocation_that_a_concurrent_promotion_voids_is_held_after_the_demotion() {
    let mut view = View::founded();
    view.admit("a", "d");
    let mut unaware = view.clone();
    let revocation = view.revoke("a", "d");
    unaware.promote("d");
    view.learn(&unaware);
    assert_eq!(view.reasons(revocation), [Reason::MachineIsAdmin]);
    assert!(view.accepts("d"));

    view.demote("d");
    assert!(!view.accepts("d") && !view.restarted().accepts("d"));
}

#[test]
fn a_wider_cut_that_cannot_be_saved_starts_no_hold() {
    let (view, revocation) = with_a_hold();
    let mut entries = view.stored();
    entries.push_voided(vec![]);
    let mut ledger = Ledger::restore(scope(), &entries);

    let end = ledger.end_including(&revocation).unwrap();
    ledger.write(&statement(end), key(ROOT), NOW_S).unwrap();
    ledger.discard_unsaved();

    assert!(!ledger.is_held(&revocation));
}

#[test]
fn a_hold_ends_by_dismissal_approval_or_release() {
    let (view, revocation) = with_a_hold();
    let (mut dismissed, mut approved, mut released) = (view.clone(), view.clone(), view);
    dismissed.dismiss_all("b");
    approved.admit("b", "laptop");
    assert!(released.ledger.release(&revocation));

    for view in [dismissed, approved, released] {
        assert!(view.accepts("laptop") && view.restarted().accepts("laptop"));
    }
}

#[test]
fn a_former_admin_neither_starts_nor_ends_a_hold() {
    let (mut view, _) = with_a_hold();
    view.admit("b", "web");
    view.dismiss_all("a");
    view.revoke("a", "web");

    assert!(view.accepts("web") && !view.accepts("laptop"));
}

#[test]
fn other_void_removals_are_held_too() {
    let mut view = View::founded();
    view.admit("b", "web");
    view.tag("b", "web", "x");
    let invite = view.invite("b", None);
    let mut unaware = view.clone();
    view.untag("a", "web", "x");
    view.decide("a", Decision::Cancel(invite));
    view.set_policy("a", None);
    unaware.demote("a");
    view.learn(&unaware);

    let invite = &view.verdict().invites[&invite];
    assert_eq!(view.end_of_invite(invite), Some(InviteEnd::Cancelled));
    assert_eq!(view.items_of(&view.machine("web")).count(), 0);
    assert_eq!(view.held_versions().len(), 1);
}
