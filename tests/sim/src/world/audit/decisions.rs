//! Nothing is undone in silence.

use super::{ensure, is_routed};
use ledger::{Decision, InviteEnd, Ledger, MachineState, Setback};
use node::{InviteState, Node, View};
use problem::Problem;
use std::collections::BTreeSet;
use std::time::Instant;
use wire::{EntryId, NodeId};

/// What a decision says about a machine.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Membership,
    Role,
    Name,
    Address,
    Items,
}

/// Checks that each decision holds, has given way to a later one, or has a setback.
pub(super) fn hold_or_are_reported(ledger: &Ledger) -> Result<(), String> {
    let mut setbacks: Vec<Setback> = ledger.setbacks().copied().collect();
    setbacks.extend(dismissed(ledger));

    for (entry, decision) in ledger.entries().filter_map(|it| decided(ledger, it.id())) {
        let decision = &decision;
        // One setback stands for all entries that give a machine the place that it has lost.
        let is_reported = setbacks.iter().any(|setback| {
            setback.entry == entry
                || (!setback.reason.is_void() && setback.machine == decision.machine())
        });
        if !holds(ledger, entry, decision) && !is_reported && !is_replaced(ledger, entry, decision)
        {
            return Err(format!("{decision:?} is undone in silence"));
        }
    }
    Ok(())
}

fn holds(ledger: &Ledger, entry: EntryId, decision: &Decision) -> bool {
    let verdict = ledger.verdict();
    let machine = decision.machine().and_then(|id| ledger.machine(&id));
    let member = machine
        .as_ref()
        .filter(|it| it.state == MachineState::Member);
    let has_keys = |node: &NodeId| member.is_some_and(|it| it.keys.node == *node);
    let signer = ledger.decided(&entry).map(|it| it.entry.signer());
    let is_of_root = signer == Some(ledger.scope().root_id());

    match decision {
        Decision::Grant { node, .. } => !is_of_root || ledger.is_admin(node),
        Decision::End { node, .. } => !is_of_root || !ledger.is_admin(node),
        Decision::Admit(admission) => has_keys(&admission.keys.node),
        Decision::Revoke { node, .. } => !has_keys(node),
        Decision::Leave { .. } => {
            signer.is_none_or(|signer| !has_keys(&signer) && !ledger.is_admin(&signer))
        }
        Decision::Rename { name, .. } => member.is_none_or(|it| it.name == *name),
        Decision::Assign { ipv4, .. } => member.is_none_or(|it| it.ipv4 == *ipv4),
        Decision::Add { items, .. } => {
            member.is_none_or(|it| items.iter().all(|item| it.items.contains(item)))
        }
        Decision::Remove { items, .. } => {
            member.is_none_or(|it| !items.iter().any(|item| it.items.contains(item)))
        }
        Decision::Cancel(invite) => {
            let invite = verdict.invites.get(invite);
            invite.is_none_or(|it| it.end == Some(InviteEnd::Cancelled))
        }
        Decision::Policy { .. } => verdict.versions.contains_key(&wire::ChunkId(entry.0)),
        Decision::RemoveGuest(it) => verdict.removed_guests.contains_key(&(it.host, it.key)),
        Decision::Authority(terms) => verdict.authority >= Some(*terms),
        // The ledger's own tests check these two against all orders.
        Decision::User { .. } | Decision::Own { .. } => true,
        // The uses of an invite have their own entries.
        Decision::Invite(_)
        | Decision::Close(_)
        | Decision::NetworkKey { .. }
        | Decision::Dismiss(_)
        | Decision::Inherit(_)
        | Decision::Note(_) => true,
    }
}

/// Whether another decision about the same thing was taken in knowledge of this one.
fn is_replaced(ledger: &Ledger, entry: EntryId, decision: &Decision) -> bool {
    let Some(field) = fields_of(decision).first() else {
        return false;
    };
    let subject = subject_of(ledger, decision);
    let others = ledger.entries().filter_map(|it| decided(ledger, it.id()));
    let mut others = others.filter(|(_, other)| subject_of(ledger, other) == subject);

    others.any(|(id, other)| {
        let is_later = ledger.precedes(&entry, &id);
        match (decision, &other) {
            // Unless a person has approved the machine, any removal makes its admission pointless.
            (Decision::Admit(it), Decision::Revoke { .. } | Decision::Leave { .. }) => {
                is_later || !it.is_approved || !is_valid(ledger, &entry)
            }
            // A new cut for an earlier term leaves the present one alone.
            (Decision::End { grants, .. }, Decision::Grant { .. }) => {
                is_later || (ledger.precedes(&id, &entry) && !grants.contains(&id))
            }
            _ => is_later && is_valid(ledger, &id) && fields_of(&other).contains(field),
        }
    })
}

/// The fields that a decision sets, the main one first.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the others concern no machine"
)]
fn fields_of(decision: &Decision) -> &'static [Field] {
    use Field::{Address, Items, Membership, Name, Role};
    match decision {
        Decision::Admit(_) => &[Membership, Name, Address, Items],
        Decision::Revoke { .. } | Decision::Leave { .. } => &[Membership, Role],
        Decision::Grant { .. } | Decision::End { .. } => &[Role],
        Decision::Rename { .. } => &[Name],
        Decision::Assign { .. } => &[Address],
        Decision::Add { .. } | Decision::Remove { .. } => &[Items],
        _ => &[],
    }
}

fn subject_of(ledger: &Ledger, decision: &Decision) -> Option<NodeId> {
    if let Decision::End { node, .. } = decision {
        return ledger.machine_of(node).map(|machine| machine.id);
    }
    decision.machine()
}

/// Checks that without a person's approval, an invite admits no machine after its cancellation or
/// beyond its uses.
pub(super) fn invites_keep_their_limits(ledger: &Ledger) -> Result<(), String> {
    let all = ledger.entries().filter_map(|it| decided(ledger, it.id()));
    let valid: Vec<_> = all.filter(|(id, _)| is_valid(ledger, id)).collect();

    for invite in ledger.verdict().invites.values() {
        let cancellations = valid
            .iter()
            .filter(|(_, it)| *it == Decision::Cancel(invite.entry));
        let mut nodes = BTreeSet::new();
        for (entry, decision) in &valid {
            if let Decision::Admit(admission) = decision
                && admission.invite == Some(invite.entry)
                && !admission.is_approved
            {
                let is_timely = cancellations
                    .clone()
                    .all(|(id, _)| ledger.precedes(entry, id));
                ensure(is_timely, "a cancelled invite admits")?;
                nodes.insert(admission.keys.node);
            }
        }
        let is_within = invite
            .terms()
            .uses
            .is_none_or(|uses| nodes.len() <= uses as usize);
        ensure(is_within, "an invite admits too many")?;
    }
    Ok(())
}

/// Checks that the `status` of an admin is never silent about setbacks.
pub(super) fn setbacks_are_problems(ledger: &Ledger, view: &View) -> Result<(), String> {
    let reports = |problem: &Problem| {
        matches!(
            problem,
            Problem::MachinesWait { .. }
                | Problem::RemovalVoid { .. }
                | Problem::DecisionVoid { .. }
                | Problem::DecisionOverruled { .. }
                | Problem::NameChanged { .. }
                | Problem::AddressChanged { .. }
        )
    };
    let is_due = view.own.roles.admin && !view.is_revoked && ledger.setbacks().next().is_some();
    ensure(
        !is_due || view.problems.iter().any(reports),
        "no problem reports a setback",
    )
}

/// The revocations and cancellations that count.
pub(super) fn valid_removals(ledger: &Ledger) -> impl Iterator<Item = EntryId> {
    let all = ledger.entries().filter_map(|it| decided(ledger, it.id()));
    let removals =
        all.filter(|(_, it)| matches!(it, Decision::Revoke { .. } | Decision::Cancel(_)));
    removals.map(|(id, _)| id).filter(|id| is_valid(ledger, id))
}

/// Checks that the machines and invites which a Node has once removed return only by a person's
/// decision.
pub(super) fn removals_stay(
    node: &Node,
    view: &View,
    applied: &BTreeSet<EntryId>,
    now: Instant,
) -> Result<(), String> {
    let ledger = node.membership().ledger();
    let dismissed: BTreeSet<EntryId> = dismissed(ledger).map(|setback| setback.entry).collect();

    for (entry, removal) in applied
        .difference(&dismissed)
        .filter_map(|id| decided(ledger, *id))
    {
        if let Decision::Revoke { node, .. } = &removal
            && is_routed(view, *node)
        {
            let may_return = ledger.is_admin(node) || is_approved_after(ledger, node, &entry);
            ensure(may_return, "a revoked machine has returned")?;
        }
        if let Decision::Cancel(invite) = &removal
            && let Some(terms) = ledger.terms_in(invite)
        {
            let mut invites = node.membership().invites(now).into_iter();
            let is_open = invites.any(|it| it.terms == *terms && it.state == InviteState::Open);
            ensure(!is_open, "a cancelled invite has reopened")?;
        }
    }
    Ok(())
}

fn is_approved_after(ledger: &Ledger, node: &NodeId, revocation: &EntryId) -> bool {
    let mut all = ledger.entries().filter_map(|it| decided(ledger, it.id()));
    all.any(|(id, decision)| {
        matches!(decision, Decision::Admit(it) if it.is_approved && it.keys.node == *node)
            && is_valid(ledger, &id)
            && ledger.precedes(revocation, &id)
    })
}

fn dismissed(ledger: &Ledger) -> impl Iterator<Item = Setback> {
    let all = ledger.entries().filter_map(|it| decided(ledger, it.id()));
    let lists = all.filter_map(|(id, decision)| {
        let Decision::Dismiss(setbacks) = decision else {
            return None;
        };
        is_valid(ledger, &id).then_some(setbacks)
    });
    lists.flatten()
}

fn decided(ledger: &Ledger, id: EntryId) -> Option<(EntryId, Decision)> {
    Some((id, ledger.decision(&id)?))
}

fn is_valid(ledger: &Ledger, id: &EntryId) -> bool {
    ledger.decided(id).is_some_and(|it| it.void.is_none())
}
