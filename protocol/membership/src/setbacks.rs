//! What an admin can do about decisions that do not hold: approve a machine, widen a cut, or dismiss
//! them.

use ledger::{Admission, Decision, MachineState, Reason, Setback};
use problem::{LEDGER_DAMAGE, VoidCause};
use wire::{EntryId, NodeId};

use super::{Context, Membership};
use crate::limits::ID_PREFIX_MIN;
use crate::request::Dismissal;
use crate::waiting::Waiting;
use component::{CommandError, Selected};

/// Setbacks in one statement, so that it stays far below the limit.
const DISMISSED_AT_ONCE_MAX: usize = 256;

impl Membership {
    /// Makes a machine a member, with the name and the address that it has now if they are free.
    pub fn approve(
        &mut self,
        selector: &str,
        context: &mut Context<'_>,
    ) -> Result<Selected, CommandError> {
        self.must_be_admin()?;
        let selected = self.select_approvable(selector, context)?;
        let node = selected.node;

        if let Some(admission) = self.missing_admission(node) {
            let decisions = self.readmission(admission, None, self.command(), context)?;
            self.decide_all(decisions, context)?;
        } else {
            self.accept_places(node, context)?;
        }

        let name = self.members.name_of(&node);
        Ok(Selected { node, name })
    }

    /// Finds a machine that has something to approve. A former admin can give a void admission any
    /// name, so that never takes precedence over another machine of the name.
    fn select_approvable(
        &self,
        selector: &str,
        context: &Context<'_>,
    ) -> Result<Selected, CommandError> {
        let member = self.select(selector, context.naming);
        let has_setback = |it: &&Selected| {
            let machine = Some(self.members.machine_id(&it.node));
            self.members
                .ledger
                .setbacks()
                .any(|it| it.machine == machine)
        };
        let is_approvable = |node: &NodeId| {
            self.missing_admission(*node).is_some() || !self.members.is_removed(node)
        };

        let mut matching = self.outsiders(selector, is_approvable);
        matching.extend(member.iter().filter(has_setback).cloned());
        self.only_one(matching, selector)?.map_or(member, Ok)
    }

    /// The admission that waits for keys which have no valid one. A former admin can name any keys
    /// in a void admission, so that says nothing about a known machine.
    pub(super) fn waiting_admission(&self, node: NodeId) -> Option<Waiting> {
        if self.members.ledger.has_machine(&node) {
            return None;
        }
        self.waiting().remove(&node)
    }

    /// The approval of a waiting machine. The person sees only its name, so of a former admin's
    /// word, nothing else counts.
    fn approval_of(&self, waiting: Waiting) -> Admission {
        let mut admission = Admission {
            is_approved: true,
            ..waiting.admission
        };
        let has_valid_invite = matches!(
            waiting.cause,
            VoidCause::InviteCancelled | VoidCause::InviteUsedUp | VoidCause::InviteClosed
        );
        if !has_valid_invite {
            let ledger = &self.members.ledger;
            let has_name = |id: &NodeId| {
                ledger
                    .machine(id)
                    .is_some_and(|it| it.name == admission.name)
            };
            admission.successor_of = admission.successor_of.filter(has_name);
            admission.items.clear();
            admission.owner = None;
        }
        admission
    }

    /// The approved admission that would make a node a member; `None` if it is one, or cannot be.
    pub(super) fn missing_admission(&self, node: NodeId) -> Option<Admission> {
        let ledger = &self.members.ledger;
        if let Some(waiting) = self.waiting_admission(node) {
            return Some(self.approval_of(waiting));
        }

        let Some(machine) = ledger.machine_of(&node) else {
            let is_refused = self.members.is_former(&node) && !self.members.is_removed(&node);
            return self.admission_of(node, true).ok().filter(|_| is_refused);
        };
        let can_return = machine.state == MachineState::Revoked
            && machine.keys.node == node
            && !ledger.is_revoked_for_good(&node);
        can_return.then(|| Admission {
            keys: machine.keys,
            name: machine.name.clone(),
            ipv4: machine.ipv4,
            items: vec![],
            is_ephemeral: machine.is_ephemeral,
            is_approved: true,
            invite: None,
            successor_of: Some(machine.id).filter(|id| *id != node),
            owner: None,
        })
    }

    /// Accepts that a machine is a member despite a void revocation, and under its present name and
    /// address.
    fn accept_places(&mut self, node: NodeId, context: &Context<'_>) -> Result<(), CommandError> {
        let machine = self.members.machine_id(&node);
        let ledger = &self.members.ledger;
        let wanted = ledger.displaced().find(|(id, ..)| *id == machine);

        let mut decisions = vec![];
        if let Some(((_, name, ipv4), present)) = wanted.zip(ledger.machine_of(&node)) {
            let (new_name, new_ipv4) = (present.name.clone(), present.ipv4);
            decisions.extend((new_name != *name).then_some(Decision::Rename {
                machine,
                name: new_name,
            }));
            decisions.extend((new_ipv4 != ipv4).then_some(Decision::Assign {
                machine,
                ipv4: new_ipv4,
            }));
        }
        for decision in decisions {
            self.decide(decision, self.command(), context)?;
        }

        let ledger = &self.members.ledger;
        let is_accepted = |setback: &&Setback| {
            setback.machine == Some(machine)
                && (matches!(setback.reason, Reason::NameTaken | Reason::AddressTaken)
                    || matches!(
                        ledger.decision(&setback.entry),
                        Some(Decision::Revoke { .. })
                    ))
        };
        let accepted: Vec<Setback> = ledger.setbacks().filter(is_accepted).copied().collect();
        self.write_dismissals(&accepted, context)
    }

    /// Lets a void entry of a former admin count, with its earlier ones. Returns how many decisions
    /// count because of it.
    pub fn approve_entry(
        &mut self,
        prefix: &str,
        context: &Context<'_>,
    ) -> Result<usize, CommandError> {
        self.root_key()?;
        let ledger = &self.members.ledger;
        let id = select_entry(ledger.entries().map(|entry| entry.id()), prefix)?;
        let end = ledger.end_including(&id);
        let end = end.ok_or_else(|| CommandError::NoSuchEntry(prefix.to_owned()))?;

        let count_void = |this: &Self| {
            let history = this.members.ledger.history();
            history.filter(|it| it.void.is_some()).count()
        };
        let before = count_void(self);
        let mut decisions = self.inheritance();
        decisions.push(end);
        self.decide_all_as_root(decisions, context)?;
        Ok(before.saturating_sub(count_void(self)))
    }

    /// Accepts that the decisions in these entries do not hold, or all if `prefixes` is empty. A
    /// member can only release its own holds. [`LEDGER_DAMAGE`] stands for the entries that were lost.
    pub fn dismiss(
        &mut self,
        prefixes: &[String],
        context: &Context<'_>,
    ) -> Result<Dismissal, CommandError> {
        if prefixes == [LEDGER_DAMAGE] {
            return self.dismiss_damage(context);
        }

        let ledger = &self.members.ledger;
        let mut setbacks: Vec<Setback> = ledger.setbacks().copied().collect();
        if !prefixes.is_empty() {
            let select = |prefix: &String| select_entry(setbacks.iter().map(|it| it.entry), prefix);
            let entries: Vec<EntryId> = prefixes.iter().map(select).collect::<Result<_, _>>()?;
            setbacks.retain(|setback| entries.contains(&setback.entry));
        }

        let is_only_here = !self.is_admin();
        if is_only_here {
            setbacks.retain(|setback| self.members.ledger.release(&setback.entry));
            self.write_ledger();
        } else {
            self.write_dismissals(&setbacks, context)?;
        }
        Ok(Dismissal {
            count: setbacks.len(),
            is_only_here,
        })
    }

    /// Writes the entries that dismiss these setbacks.
    pub fn write_dismissals(
        &mut self,
        setbacks: &[Setback],
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        for some in setbacks.chunks(DISMISSED_AT_ONCE_MAX) {
            self.decide(Decision::Dismiss(some.to_vec()), self.command(), context)?;
        }
        Ok(())
    }
}

/// The only one of some entries whose id begins with `prefix`.
fn select_entry(
    entries: impl Iterator<Item = EntryId>,
    prefix: &str,
) -> Result<EntryId, CommandError> {
    let lowercase = prefix.to_ascii_lowercase();
    let mut matching = entries.filter(|id| id.to_string().starts_with(&lowercase));
    let first = matching.next().filter(|_| prefix.len() >= ID_PREFIX_MIN);
    let first = first.ok_or_else(|| CommandError::NoSuchEntry(prefix.to_owned()))?;
    if matching.all(|other| other == first) {
        Ok(first)
    } else {
        Err(CommandError::AmbiguousEntry(prefix.to_owned()))
    }
}
