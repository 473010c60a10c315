//! What must hold for any set of entries.

use std::collections::BTreeSet;

use wire::SplitMix64;

use super::*;
use crate::{InviteEnd, Sso, User};

pub(super) fn check(view: &View) {
    equals_a_restart(view);
    places_are_unique(view);
    decisions_are_accounted_for(view);
    invites_keep_their_limits(view);
    removals_win(view);
    suspensions_and_removals_of_users_win(view);
    logins_have_one_account(view);
    only_the_root_key_changes_admins(view);
}

pub(super) fn equals_a_restart(view: &View) {
    assert_agree(view, &view.restarted(), "judging from scratch differs");
}

pub(super) fn equals_another_order(view: &View, random: &mut SplitMix64) {
    let mut other = View::empty();
    let mut waiting: Vec<Entry> = view.entries().collect();
    while !waiting.is_empty() {
        let ready = (0..waiting.len()).filter(|it| other.has_parents_of(&waiting[*it]));
        let next = random.one_of(&ready.collect::<Vec<_>>()).unwrap();
        receive_and_report(&mut other, &waiting.swap_remove(next));
    }
    assert_agree(view, &other, "the order of arrival matters");
}

/// Most machines are read from their entries again, so they could change without being judged.
fn receive_and_report(view: &mut View, entry: &Entry) {
    let with_user = |view: &View, machine: Machine| {
        let owner = view.owner_of(&Device::Machine(machine.id));
        let is_suspended = view.has_inactive_owner(&Device::Machine(machine.id));
        (machine, owner, is_suspended)
    };
    let before: Vec<_> = view.machines().map(|it| with_user(view, it)).collect();
    view.receive(entry);

    let reported = view.ledger.take_changes().nodes;
    for machine in view.machines() {
        let summary = view.judge.summary(&machine.id).unwrap();
        assert_eq!((summary.state, summary.ipv4), (machine.state, machine.ipv4));
        assert!(
            before.contains(&with_user(view, machine.clone()))
                || reported.contains(&machine.keys.node),
            "a change of {machine:?} is not reported"
        );
    }
}

fn assert_agree(view: &View, other: &View, failure: &str) {
    let log = |view: &View| Vec::from_iter(view.history().map(|it| (it.entry.id(), it.void)));
    assert_eq!(view.full_verdict(), other.full_verdict(), "{failure}");
    assert_eq!(view.all_setbacks(), other.all_setbacks(), "{failure}");
    assert_eq!(view.network_key(), other.network_key(), "{failure}");
    assert_eq!(log(view), log(other), "{failure}");
}

pub(super) fn places_are_unique(view: &View) {
    let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    let machines = view.machines();
    for member in machines.filter(|it| it.state == MachineState::Member) {
        assert!(names.insert(member.name), "two members share a name");
        assert!(
            addresses.insert(member.ipv4),
            "two members share an address"
        );
    }
}

/// A decision with its entry.
struct Taken {
    entry: EntryId,
    signer: NodeId,
    decision: Decision,
    is_valid: bool,
}

fn decisions(view: &View) -> Vec<Taken> {
    let history = view.history();
    let taken = history.map(|it| Taken {
        entry: it.entry.id(),
        signer: it.entry.signer(),
        decision: it.statement.unwrap().decision,
        is_valid: it.void.is_none(),
    });
    taken.collect()
}

/// Each decision holds, is replaced by a later one, or has a setback.
pub(super) fn decisions_are_accounted_for(view: &View) {
    let all = decisions(view);
    let mut reported = view.all_setbacks();
    for taken in all.iter().filter(|it| it.is_valid) {
        if let Decision::Dismiss(setbacks) = &taken.decision {
            reported.extend(setbacks);
        }
    }

    for taken in &all {
        let is_replaced = || all.iter().any(|other| replaces(view, other, taken));
        let is_reported = reported.iter().any(|it| reports(it, taken));
        let is_accounted_for =
            holds(view, taken.entry, &taken.decision) || is_reported || is_replaced();
        assert!(is_accounted_for, "undone in silence: {:?}", taken.decision);
    }
}

fn holds(view: &View, entry: EntryId, decision: &Decision) -> bool {
    let verdict = view.verdict();
    let machine = decision.machine().and_then(|it| view.ledger.machine(&it));
    let member = machine
        .as_ref()
        .filter(|it| it.state == MachineState::Member);
    match decision {
        Decision::Grant { node, .. } => view.is_admin(node),
        Decision::End { node, .. } => !view.is_admin(node),
        Decision::Leave { machine: node } | Decision::Revoke { node, .. } => !view.has_member(node),
        Decision::Admit(admission) => view.has_member(&admission.keys.node),
        Decision::Rename { name, .. } => member.is_none_or(|it| it.name == *name),
        Decision::Assign { ipv4, .. } => member.is_none_or(|it| it.ipv4 == *ipv4),
        Decision::Add { items, .. } => member.is_none_or(|it| it.items.contains(&items[0])),
        Decision::Remove { items, .. } => member.is_none_or(|it| !it.items.contains(&items[0])),
        Decision::Invite(_) => verdict.invites.contains_key(&entry),
        Decision::Cancel(invite) => {
            let invite = verdict.invites.get(invite);
            invite.is_none_or(|it| it.end == Some(InviteEnd::Cancelled))
        }
        Decision::RemoveGuest(it) => verdict.removed_guests.contains_key(&(it.host, it.key)),
        Decision::Authority(terms) => verdict.authority >= Some(*terms),
        Decision::Policy { .. } => view.has_version(&entry),
        Decision::User { user, change } => holds_for_user(verdict.users.get(user), change),
        Decision::Own { device, owner } => {
            let is_gone = matches!(device, Device::Machine(_)) && member.is_none();
            is_gone || view.ownership(device).map(|it| &it.user) == owner.as_ref()
        }
        Decision::Close(_)
        | Decision::NetworkKey { .. }
        | Decision::Dismiss(_)
        | Decision::Inherit(_)
        | Decision::Note(_) => true,
    }
}

fn holds_for_user(user: Option<&User>, change: &UserChange) -> bool {
    let Some(user) = user else {
        return *change != UserChange::Add;
    };
    match change {
        UserChange::Add => true,
        UserChange::Remove => false,
        UserChange::Suspend => user.is_suspended,
        UserChange::Resume => !user.is_suspended,
        UserChange::Limit(limit) => user.limit == *limit,
        UserChange::JoinGroup(group) => user.groups.contains(group),
        UserChange::LeaveGroup(group) => !user.groups.contains(group),
        // These are overruled without a setback. `logins_have_one_account` has their rules.
        UserChange::LogIn(_) | UserChange::LogOut | UserChange::Link(_) => true,
    }
}

/// Whether a valid change of a user ends the effect of another one.
fn replaces_for_user(is_later: bool, other: &UserChange, change: &UserChange) -> bool {
    use UserChange::{Add, JoinGroup, LeaveGroup, Limit, Remove, Resume, Suspend};

    match (change, other) {
        (Add | Remove, Add | Remove)
        | (Suspend | Resume, Suspend | Resume)
        | (Limit(_), Limit(_))
        | (JoinGroup(_) | LeaveGroup(_), JoinGroup(_) | LeaveGroup(_)) => is_later,
        // The change may be about a user who is gone.
        (Suspend | Resume | Limit(_) | JoinGroup(_) | LeaveGroup(_), Remove) => true,
        _ => false,
    }
}

fn reports(setback: &Setback, taken: &Taken) -> bool {
    // One setback stands for all entries that give a machine the place that it has lost.
    let is_about_place = matches!(
        (setback.reason, &taken.decision),
        (Reason::NameTaken, Decision::Rename { .. })
            | (Reason::AddressTaken, Decision::Assign { .. })
    );
    setback.entry == taken.entry || (is_about_place && setback.machine == taken.decision.machine())
}

fn replaces(view: &View, other: &Taken, taken: &Taken) -> bool {
    use Decision::{Add, Admit, Assign, Cancel, End, Grant, Leave, Remove, Rename, Revoke};

    let is_later = view.precedes(&taken.entry, &other.entry);
    let overrides =
        is_later && other.is_valid && other.decision.machine() == taken.decision.machine();
    match (&taken.decision, &other.decision) {
        (Grant { node, .. }, End { node: ended, .. }) => is_later && node == ended,
        (
            End {
                node: ended,
                grants,
                ..
            },
            Grant { node, .. },
        ) => {
            // The repair of an earlier term leaves the present one alone.
            let is_spared =
                view.precedes(&other.entry, &taken.entry) && !grants.contains(&other.entry);
            node == ended && (is_later || is_spared)
        }
        (Admit(it), Revoke { node, .. } | Leave { machine: node }) => {
            let is_approval = it.is_approved && taken.is_valid;
            it.keys.node == *node && (is_later || !is_approval)
        }
        (
            Decision::User { user, change },
            Decision::User {
                user: it,
                change: other_change,
            },
        ) => other.is_valid && user == it && replaces_for_user(is_later, other_change, change),
        (Decision::Own { device, .. }, Decision::Own { device: it, .. }) => {
            overrides && device == it
        }
        // The uses of a void invite have the setbacks.
        (Decision::Invite(_), Admit(it)) => it.invite == Some(taken.entry),
        (Decision::Invite(_), Cancel(invite)) => *invite == taken.entry,
        (Revoke { .. } | Leave { .. }, Admit(it)) => overrides && it.is_approved,
        (Grant { .. }, Grant { .. } | Leave { .. } | Revoke { .. })
        | (Admit(_) | Rename { .. } | Assign { .. }, Admit(_))
        | (Rename { .. }, Rename { .. })
        | (Assign { .. }, Assign { .. })
        | (Add { .. } | Remove { .. }, Add { .. } | Remove { .. }) => overrides,
        _ => false,
    }
}

fn invites_keep_their_limits(view: &View) {
    let all = decisions(view);
    let mut uses = BTreeMap::<EntryId, u32>::new();
    for taken in all.iter().filter(|it| it.is_valid) {
        let Decision::Admit(admission) = &taken.decision else {
            continue;
        };
        let Some(entry) = admission.invite else {
            continue;
        };

        let invite = view
            .verdict()
            .invites
            .get(&entry)
            .expect("a void invite admits");
        let used = uses.entry(entry).or_default();
        *used += 1;
        assert!(
            invite.terms().uses.is_none_or(|it| *used <= it),
            "a used-up invite admits"
        );

        let cancels = |it: &&Taken| it.is_valid && it.decision == Decision::Cancel(entry);
        let is_timely = all
            .iter()
            .filter(cancels)
            .all(|it| view.precedes(&taken.entry, &it.entry));
        assert!(is_timely, "a cancelled invite admits");
    }
}

fn removals_win(view: &View) {
    let mut valid = decisions(view);
    valid.retain(|it| it.is_valid);
    for removal in &valid {
        let Decision::Remove { machine, .. } = removal.decision else {
            continue;
        };
        let renews = |it: &Taken| {
            matches!(it.decision, Decision::Add { machine: tagged, .. } if tagged == machine)
                && view.precedes(&removal.entry, &it.entry)
        };
        let is_removed = holds(view, removal.entry, &removal.decision);
        assert!(
            is_removed || valid.iter().any(renews),
            "a removed tag is back"
        );
    }
}

/// A device has its user's access only if some entry has given it to that user after each removal,
/// and each suspension has ended.
fn suspensions_and_removals_of_users_win(view: &View) {
    let mut valid = decisions(view);
    valid.retain(|it| it.is_valid);
    let entries_with = |user: &Name, change: UserChange| {
        let user = user.clone();
        let decision = Decision::User { user, change };
        let matching = valid.iter().filter(|it| it.decision == decision);
        Vec::from_iter(matching.map(|it| it.entry))
    };
    let is_followed =
        |entry: &EntryId, by: &[EntryId]| by.iter().any(|it| view.precedes(entry, it));

    for device in view.verdict().owners.keys() {
        let Some(user) = view.owner_of(device).map(|owner| owner.user) else {
            continue;
        };
        let gives_it = |it: &&Taken| it.decision.ownership() == Some((*device, &user));
        let gifts = Vec::from_iter(valid.iter().filter(gives_it).map(|it| it.entry));
        let removals = entries_with(&user, UserChange::Remove);
        assert!(
            removals.iter().all(|it| is_followed(it, &gifts)),
            "a new user has a device of a removed one"
        );

        let resumptions = entries_with(&user, UserChange::Resume);
        let suspensions = entries_with(&user, UserChange::Suspend);
        assert!(
            !removals.is_empty() || suspensions.iter().all(|it| is_followed(it, &resumptions)),
            "a suspended user has access"
        );
    }
}

/// A user is logged in only by a login that no logout or link knew, and only while no other account
/// has logged in since the latest link or removal.
fn logins_have_one_account(view: &View) {
    let mut valid = decisions(view);
    valid.retain(|it| it.is_valid);

    for (name, user) in &view.verdict().users {
        let Sso::Linked(login) = &user.sso else {
            continue;
        };
        let changes = Vec::from_iter(valid.iter().filter_map(|it| {
            let Decision::User { user, change } = &it.decision else {
                return None;
            };
            (user == name).then_some((it.entry, change))
        }));
        let is_forgotten = |entry: &EntryId| {
            changes.iter().any(|(other, change)| {
                matches!(change, UserChange::Link(_) | UserChange::Remove)
                    && !view.precedes(other, entry)
            })
        };
        assert!(!is_forgotten(&login.entry), "a forgotten login counts");

        for (entry, change) in changes.iter().filter(|(entry, _)| !is_forgotten(entry)) {
            if let UserChange::LogIn(account) = change {
                assert_eq!(account.id, login.account.id, "two accounts share a user");
            }
            let ends_it = **change == UserChange::LogOut && view.precedes(&login.entry, entry);
            assert!(login.has_ended || !ends_it, "a logout is undone");
        }
    }
}

fn only_the_root_key_changes_admins(view: &View) {
    let all = decisions(view);
    for admin in ADMINS {
        let node = id(admin);
        assert!(
            !view.is_admin(&node) || view.has_member(&node),
            "a removed machine is an admin"
        );

        let ends = |it: &Taken| {
            matches!(it.decision, Decision::End { node: ended, .. } if ended == node)
                || (matches!(it.decision, Decision::Leave { .. }) && it.signer == node)
        };
        if !all.iter().any(ends) {
            let machine = view.machine(admin);
            let is_intact = machine.name == name(admin) && machine.ipv4 == address(admin);
            assert!(
                view.is_admin(&node) && is_intact,
                "an admin changed without the root key"
            );
        }
    }
}
