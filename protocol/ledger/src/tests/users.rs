//! The rules for users and their devices.

use super::*;
use crate::InviteEnd;

/// A network with the user `ana` and her `laptop`.
fn with_ana() -> View {
    let mut view = View::founded();
    view.change_user("a", "ana", UserChange::Add);
    view.admit("a", "laptop");
    view.give("a", "laptop", "ana");
    view
}

fn user_of(view: &View, machine: &str) -> Option<String> {
    let owner = view.owner_of(&Device::Machine(id(machine)))?;
    Some(owner.user.to_string())
}

#[test]
fn a_suspension_reaches_a_machine_that_its_signer_has_not_heard_of() {
    let mut view = with_ana();
    let mut other = view.clone();
    view.change_user("a", "ana", UserChange::Suspend);
    other.admit("b", "desk");
    other.give("b", "desk", "ana");

    view.learn(&other);
    assert_eq!(view.standing(&id("desk"), None), Standing::Suspended);

    view.change_user("a", "ana", UserChange::Resume);
    assert!(view.accepts("laptop") && view.accepts("desk"));
}

#[test]
fn a_suspension_wins_against_a_concurrent_resumption() {
    let mut view = with_ana();
    view.change_user("a", "ana", UserChange::Suspend);
    let mut other = view.skewed(500);
    let resumption = other.change_user("b", "ana", UserChange::Resume);
    view.change_user("a", "ana", UserChange::Suspend);

    view.learn(&other);
    assert!(!view.accepts("laptop"));
    assert_eq!(view.reasons(resumption), [Reason::Overruled]);
}

#[test]
fn a_new_user_inherits_nothing_from_a_removed_one_of_the_same_name() {
    let mut view = with_ana();
    view.change_user("a", "ana", UserChange::JoinGroup(name("ops")));
    let invite = view.invite_user("a", "ana");
    view.change_user("a", "ana", UserChange::Remove);
    view.admit("a", "desk");
    view.give("a", "desk", "ana");

    view.change_user("a", "ana", UserChange::Add);
    assert!(view.user(&name("ana")).unwrap().groups.is_empty());
    assert!(!view.accepts("laptop") && !view.accepts("desk"));
    let end = view.verdict().invites[&invite].end;
    assert_eq!(end, Some(InviteEnd::Cancelled));

    view.give("a", "laptop", "ana");
    assert_eq!(user_of(&view, "laptop").as_deref(), Some("ana"));
}

#[test]
fn an_admission_that_is_concurrent_with_the_removal_of_its_user_is_void() {
    let mut view = with_ana();
    let invite = view.invite_user("a", "ana");
    let mut other = view.clone();
    view.change_user("a", "ana", UserChange::Remove);
    let admission = other.redeem("b", "desk", invite);

    view.learn(&other);
    assert_eq!(view.reasons(admission), [Reason::InviteCancelled]);
}

#[test]
fn two_admins_that_add_one_name_add_one_user() {
    let mut view = View::founded();
    let mut other = view.clone();
    for (view, admin, machine) in [(&mut view, "a", "laptop"), (&mut other, "b", "desk")] {
        view.change_user(admin, "ana", UserChange::Add);
        view.admit(admin, machine);
        view.give(admin, machine, "ana");
    }

    view.learn(&other);
    assert_eq!(view.devices_of(&name("ana")).count(), 2);
    assert_eq!(view.all_setbacks(), []);
}

#[test]
fn an_admin_cannot_cut_another_off_by_suspending_its_user() {
    let mut view = with_ana();
    view.give("a", "b", "ana");
    view.change_user("a", "ana", UserChange::Suspend);
    assert!(view.accepts("b"));
    assert_eq!(user_of(&view, "b"), None, "it has lost the user's access");

    view.demote("b");
    assert!(!view.accepts("b"));
}

#[test]
fn a_machine_that_gets_an_owner_and_a_tag_concurrently_has_only_the_owner() {
    let mut view = with_ana();
    view.admit("a", "desk");
    let mut other = view.skewed(500);
    view.give("a", "desk", "ana");
    let tagging = other.tag("b", "desk", "server");

    view.learn(&other);
    assert_eq!(view.machine("desk").items, []);
    assert_eq!(view.reasons(tagging), [Reason::Overruled]);
}

#[test]
fn a_void_suspension_logout_or_removal_is_held_until_an_admin_decides() {
    for change in [UserChange::Suspend, UserChange::LogOut, UserChange::Remove] {
        let mut view = with_ana();
        view.change_user("a", "ana", UserChange::LogIn(account("1")));
        let mut unaware = view.clone();
        let entry = view.change_user("b", "ana", change);
        unaware.demote("b");

        view.learn(&unaware);
        assert!(view.is_held(&entry) && !view.restarted().accepts("laptop"));

        view.dismiss_all("a");
        assert!(view.accepts("laptop"));
    }
}

#[test]
fn a_logout_blocks_a_user_until_a_login_that_it_did_not_know() {
    let mut view = with_ana();
    view.change_user("a", "ana", UserChange::LogIn(account("1")));
    let mut other = view.clone();
    view.change_user("a", "ana", UserChange::LogOut);
    assert!(!view.accepts("laptop"));

    other.change_user("b", "ana", UserChange::LogIn(account("1")));
    view.learn(&other);
    assert!(view.accepts("laptop"));
    assert_eq!(view.all_setbacks(), []);
}

#[test]
fn two_accounts_that_get_one_name_concurrently_are_both_blocked() {
    let mut view = with_ana();
    let mut other = view.clone();
    view.change_user("a", "ana", UserChange::LogIn(account("1")));
    other.change_user("b", "ana", UserChange::LogIn(account("2")));

    view.learn(&other);
    assert!(!view.accepts("laptop"));
    assert_eq!(view.user_with_account(&account("1").id), None);
}

#[test]
fn a_link_forgets_the_account_and_its_concurrent_logins() {
    let mut view = with_ana();
    view.change_user("a", "ana", UserChange::LogIn(account("1")));
    let mut other = view.skewed(500);
    other.change_user("b", "ana", UserChange::LogIn(account("1")));
    view.change_user(
        "a",
        "ana",
        UserChange::Link(Some("new@corp.example".into())),
    );

    view.learn(&other);
    assert_eq!(view.user_with_account(&account("1").id), None);
    assert_eq!(view.user_expecting("new@corp.example"), Some(&name("ana")));
}

#[test]
fn the_account_of_a_removed_user_is_not_that_of_a_new_one() {
    let mut view = with_ana();
    view.change_user("a", "ana", UserChange::LogIn(account("1")));
    view.change_user("a", "ana", UserChange::Remove);
    view.change_user("a", "ana", UserChange::Add);

    assert_eq!(view.user_with_account(&account("1").id), None);
    assert!(view.is_removed_account(&account("1").id));
}

#[test]
fn a_link_to_another_address_lifts_no_block() {
    let mut view = with_ana();
    view.change_user("a", "ana", UserChange::LogIn(account("1")));
    view.change_user("a", "ana", UserChange::LogOut);
    view.change_user(
        "a",
        "ana",
        UserChange::Link(Some("new@corp.example".into())),
    );
    assert!(!view.accepts("laptop"));

    view.change_user("a", "ana", UserChange::LogIn(account("2")));
    assert!(view.accepts("laptop"));
}
