//! Promotes, demotes and revokes machines, and leaves the network.

use ledger::{Admission, Decision, Office};
use wire::{Chain, NodeId};

use super::{Context, Membership};
use crate::entries::if_permitted;
use crate::members::grant;
use crate::view::Names;
use component::{CommandError, Selected};

impl Membership {
    /// Makes a member an admin. The root key admits it too, so that it no longer depends on the
    /// admin that has done so.
    pub fn promote(&mut self, node: NodeId, context: &mut Context<'_>) -> Result<(), CommandError> {
        let machine = self.members.ledger.machine_of(&node);
        let machine = machine.ok_or_else(|| CommandError::Public(self.members.name_of(&node)))?;

        let mut claims = self.claims_for(&machine, context);
        claims.roles.admin = true;
        let credential = self.sign_claims(claims, machine.keys.binding, context)?;
        let admission = Admission {
            successor_of: Some(machine.id).filter(|id| *id != node),
            ..Admission::of(credential.claims(), credential.binding())
        };
        self.decide_all_as_root(appointment(admission, &credential), context)
    }

    /// Ends a node's time as an admin. What it has decided so far stays in force.
    pub fn demote(&mut self, node: NodeId, context: &Context<'_>) -> Result<(), CommandError> {
        self.decide_all_as_root(self.end_of(node), context)
    }

    /// The decisions of the root key that end an admin; none if it has done that already. They
    /// first take over what rests on the admin outside the ledger.
    pub(super) fn end_of(&self, admin: NodeId) -> Vec<Decision> {
        let Some(end) = self.members.ledger.end_of(admin) else {
            return vec![];
        };
        let mut decisions = self.inheritance();
        decisions.extend(self.admissions_for_leases(|lease| self.rests_on(lease, admin)));
        decisions.push(end);
        decisions
    }

    /// Whether an admin has signed a lease, or made its invite.
    pub(crate) fn rests_on(&self, lease: &Chain, admin: NodeId) -> bool {
        let invite = self.invite_behind(lease);
        lease.guarantor() == admin || invite.is_some_and(|invite| invite.maker == admin)
    }

    pub(super) fn decide_all_as_root(
        &mut self,
        decisions: Vec<Decision>,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        for decision in decisions {
            self.decide_as_root(decision, self.command(), context)?;
        }
        Ok(())
    }

    /// Finds a node that this machine can revoke.
    pub fn select_revocable(
        &self,
        selector: &str,
        naming: &dyn Names,
    ) -> Result<Selected, CommandError> {
        let claims = self.select_even_suspended(selector, naming);
        let selected = claims.map(|it| Selected::from(&it)).or_else(|error| {
            let others = self.select_outsider(selector, |node| !self.is_gone_for_good(node))?;
            let unknown = || {
                self.select_unlisted(selector)
                    .or(self.select_unknown(selector))
            };
            others.or_else(unknown).ok_or(error)
        });
        let needs_root_key = selected.as_ref().is_ok_and(|it| self.needs_end(&it.node));
        if !needs_root_key {
            self.must_be_admin()?;
        }

        let selected = selected?;
        if selected.node == self.members.own_id() {
            return Err(CommandError::Oneself(selected.name));
        }
        if needs_root_key {
            self.root_key()?;
        }
        Ok(selected)
    }

    /// The machines of this name or id that have left or were revoked.
    pub fn select_gone(&self, selector: &str) -> Vec<Selected> {
        self.outsiders(selector, |node| self.is_gone_for_good(node))
    }

    pub(crate) fn is_gone_for_good(&self, node: &NodeId) -> bool {
        self.members.is_removed(node) && !self.needs_end(node)
    }

    /// Whether a node is an admin, or one that has left and whose end the root key has not repeated.
    pub fn needs_end(&self, node: &NodeId) -> bool {
        let office = self.members.ledger.verdict().offices.get(node);
        office.is_some_and(|office| *office != Office::Ended)
    }

    /// Writes the entries that remove a node.
    pub fn revoke(&mut self, node: NodeId, context: &Context<'_>) -> Result<(), CommandError> {
        if self.needs_end(&node) {
            let mut decisions = self.end_of(node);
            let machine = self.members.machine_id(&node);
            decisions.push(Decision::Revoke { machine, node });
            return self.decide_all_as_root(decisions, context);
        }

        // The admission keeps the use of its invite spent, and its name in the log. The revocation
        // holds without it.
        let claims = self.members.credentials(&node);
        if claims.is_some_and(|claims| !claims.roles.is_public()) {
            if_permitted(self.record(node, &self.command(), context))?;
        }

        let machine = match self.waiting_admission(node) {
            Some(waiting) => waiting.admission.machine(),
            None => self.members.machine_id(&node),
        };
        let revocation = Decision::Revoke { machine, node };
        self.decide(revocation, self.command(), context).map(drop)
    }

    pub(crate) fn leave(&mut self, force: bool, context: &Context<'_>) -> Result<(), CommandError> {
        let has_others = self.members.iter().nth(1).is_some();
        if self.members.network.root.is_some() && has_others && !force {
            return Err(CommandError::LastRoot);
        }
        if self.is_revoked || self.members.own().roles.has_lease() {
            return Ok(());
        }

        let own = self.members.own_id();
        if !self.members.ledger.has_machine(&own)
            && let Some(chain) = self
                .members
                .credential()
                .departure(&context.identity.signing)
        {
            self.adopt(chain, context);
            return Ok(());
        }

        for admission in self.admissions_for_leases(|lease| self.rests_on(lease, own)) {
            self.decide(admission, self.command(), context)?;
        }
        let machine = self.members.machine_id(&own);
        self.sign(Decision::Leave { machine }, self.command(), context)?;

        // The state is about to be erased, so a full disk must not hold the entries back.
        self.release_entries(self.members.ledger.len(), context);
        Ok(())
    }
}

/// The decisions of the root key that make a machine an admin with this credential.
pub(super) fn appointment(admission: Admission, credential: &Chain) -> Vec<Decision> {
    let grant = grant(admission.machine(), credential);
    vec![Decision::Admit(Box::new(admission)), grant]
}
