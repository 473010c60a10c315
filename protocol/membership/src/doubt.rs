//! Recovers from entries that were lost on disk. Until then, no packets flow, and this node signs
//! only what a command asks for.

use ledger::{Cause, Decision};

use super::{Context, Membership};
use crate::request::Dismissal;
use component::CommandError;

impl Membership {
    /// Stores the detached entries whose ancestors have arrived, and ends the doubt of a member that
    /// has read the whole ledger of every admin. One would not do: it may be the one whose revocation
    /// was lost. An admin may have been alone in knowing its decisions, so only a person ends its doubt.
    pub(super) fn review_doubt(&mut self, context: &Context<'_>) {
        if !self.members.ledger.is_in_doubt() {
            return;
        }

        let attached = self.members.ledger.attach();
        if !attached.is_empty() {
            self.write_ledger();
            self.push_entries(&attached, context);
        }

        let ledger = &self.members.ledger;
        let read = &mut self.entries.read_in_doubt;
        read.extend(
            self.entries
                .exchange
                .caught_up_with()
                .filter(|it| ledger.is_admin(it)),
        );

        let mut admins = ledger
            .verdict()
            .offices
            .keys()
            .filter(|it| ledger.is_admin(it));
        if !read.is_empty() && admins.all(|it| read.contains(it)) && !ledger.has_detached() {
            self.end_doubt();
        }
    }

    /// Refuses to sign a decision that no person has asked for, while the ledger is in doubt. It
    /// could rest on an invite or a member that a lost entry has ended.
    pub(super) fn must_be_certain(&self, cause: &Cause) -> Result<(), CommandError> {
        if self.members.ledger.is_in_doubt() && !matches!(cause, Cause::Command { .. }) {
            return Err(CommandError::LedgerMissing);
        }
        Ok(())
    }

    /// Accepts the ledger as it is. An admin first repeats the removals in the detached entries, and
    /// cancels all open invites, because their uses and cancellations may be lost.
    pub(super) fn dismiss_damage(
        &mut self,
        context: &Context<'_>,
    ) -> Result<Dismissal, CommandError> {
        let was_in_doubt = self.members.ledger.is_in_doubt();
        if was_in_doubt && self.is_admin() {
            for removal in self.members.ledger.detached_removals() {
                self.repeat(removal, context)?;
            }
            let open = self.members.ledger.unspent_invites().map(|it| it.entry);
            for invite in open.collect::<Vec<_>>() {
                self.cancel_entry(invite, context)?;
            }
        }

        self.end_doubt();
        Ok(Dismissal {
            count: was_in_doubt.into(),
            is_only_here: !self.is_admin(),
        })
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other removals name no lost entry"
    )]
    fn repeat(&mut self, removal: Decision, context: &Context<'_>) -> Result<(), CommandError> {
        match removal {
            Decision::Revoke { node, .. } if self.members.is_removed(&node) => Ok(()),
            Decision::Revoke { node, .. } | Decision::End { node, .. }
                if node == self.members.own_id() =>
            {
                Ok(())
            }
            Decision::Revoke { node, .. } => self.revoke(node, context),
            Decision::Leave { machine } => self.revoke(machine, context),
            Decision::End { node, .. } => self.demote(node, context),
            // The repeated revocations cause a new key.
            Decision::NetworkKey { .. } => Ok(()),
            removal => self.decide(removal, self.command(), context).map(drop),
        }
    }

    fn end_doubt(&mut self) {
        self.members.end_doubt();
        self.write_ledger();
    }
}
