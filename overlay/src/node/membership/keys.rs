//! The root key, and the replacement of a machine's own keys.
//!
//! ```text
//! with the root key   signs the entries for its successor ─▶ restarts as the successor, which stores them
//! without             an admin's invite names it ─▶ joins with new keys ─▶ the admin revokes the old ones
//! ```
//!
//! The old keys alone are not enough to obtain new ones, because a thief has them too.
//!
//! The root key can be printed, restored from such a copy, and erased. A copy can also be *lent*: it
//! is then in memory for one command, and never on disk.

use std::time::Instant;

use ed25519_dalek::SigningKey;
use ledger::{Admission, Decision, Keys, Note, Statement};
use registry::Registry;
use wire::Revision;
use wire::record::{Content, Key};
use wire::recovery::SHARES;
use wire::{InviteId, Kind, Name, NodeId, RecoveryKey};

use super::roles::appointment;
use super::{Context, Membership, MembershipOutput};
use crate::identity::Identity;
use crate::limits::{ROOT_KEY_LOAN, ROOT_KEY_LOAN_FOR_INVITE};
use crate::node::{CommandError, Selected};
use crate::state::{Network, StateFile};

/// The root key, while it is lent.
#[derive(Default)]
pub(super) struct Loans {
    /// For any command, until this time.
    general: Option<(SigningKey, Instant)>,
    /// Only for the machines that join with these invites.
    for_invites: Vec<(InviteId, SigningKey, Instant)>,
}

impl Loans {
    pub(super) fn forget(&mut self, now: Instant) {
        self.general.take_if(|(_, until)| now >= *until);
        self.for_invites.retain(|(.., until)| now < *until);
    }

    /// Keeps the lent key, if there is one, for the machine that joins with an invite.
    pub(super) fn keep_for(&mut self, invite: InviteId, now: Instant) {
        let key = self.general.as_ref().map(|(key, _)| key.clone());
        let until = now + ROOT_KEY_LOAN_FOR_INVITE;
        self.for_invites.extend(key.map(|key| (invite, key, until)));
    }

    pub(super) fn end_for(&mut self, invite: &InviteId) {
        self.for_invites.retain(|(id, ..)| id != invite);
    }
}

impl Membership {
    /// The root key, if this machine is a member and holds or has borrowed it.
    pub(crate) fn root_key(&self) -> Result<&SigningKey, CommandError> {
        if self.is_revoked {
            return Err(CommandError::Revoked);
        }
        let lent = self.loans.general.as_ref().map(|(key, _)| key);
        self.members
            .network
            .root
            .as_ref()
            .or(lent)
            .ok_or(CommandError::NotRoot)
    }

    pub(crate) fn lend_root_key(
        &mut self,
        keys: &[RecoveryKey],
        now: Instant,
    ) -> Result<(), CommandError> {
        let root = RecoveryKey::recover(keys, &self.members.id())?;
        self.loans.general = Some((root, now + ROOT_KEY_LOAN));
        Ok(())
    }

    pub(crate) fn return_root_key(&mut self) {
        self.loans.general = None;
    }

    /// Runs `work` with the root key that was lent for an invite, if any.
    pub(super) fn with_loan_for<T>(
        &mut self,
        invite: &InviteId,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let loan = self.loans.for_invites.iter().find(|(id, ..)| id == invite);
        let loan = loan.map(|(_, key, until)| (key.clone(), *until));
        let before = self.loans.general.clone();
        self.loans.general = loan.or(before.clone());

        let result = work(self);
        self.loans.general = before;
        result
    }

    /// Whether a node is known to hold the root key.
    pub(crate) fn holds_root_key(&self, node: NodeId, registry: &Registry) -> bool {
        if node == self.members.own_id() {
            return self.members.network.root.is_some();
        }

        let report = registry.get(&Key {
            kind: Kind::MachineReport,
            owner: node,
            name: String::new(),
        });
        let content = report.and_then(|record| record.content(&self.members.id()).ok());
        matches!(
            content,
            Some(Content::MachineReport {
                has_root_key: true,
                ..
            })
        )
    }

    /// This machine's membership under new keys, with the entries that replace the old ones.
    pub(crate) fn successor(
        &mut self,
        next: &Identity,
        context: &mut Context<'_>,
    ) -> Result<Network, CommandError> {
        self.must_be_admin()?;
        let root = self.root_key()?;
        let own = self.members.own_id();
        let machine = self
            .members
            .ledger
            .machine_of(&own)
            .ok_or(CommandError::LedgerMissing)?;

        let successor = ledger::Machine {
            keys: Keys {
                node: next.node(),
                noise_key: next.noise_key(),
                binding: next.binding(&self.members.id()),
            },
            ..machine.clone()
        };
        let mut claims = self.claims_for(&successor, context);
        claims.roles.admin = true;
        let chain = self.sign_claims(claims, successor.keys.binding, context)?;
        let admission = Admission {
            successor_of: Some(machine.id),
            ..Admission::of(chain.claims(), chain.binding())
        };

        let mut decisions = self.end_of(own);
        decisions.push(Decision::Revoke {
            machine: machine.id,
            node: own,
        });
        decisions.extend(appointment(admission, &chain));

        // They take effect only when the successor starts.
        let mut ledger = self.members.ledger.clone();
        for decision in decisions {
            let statement = Statement {
                decision,
                cause: self.command(),
                through: Some(own),
            };
            let written = ledger.write(&statement, root, context.system_s);
            written.map_err(|_| CommandError::TooLong)?;
        }
        Ok(Network {
            chain,
            entries: ledger.handle_saved(ledger.len()),
            ..self.members.network.clone()
        })
    }

    pub(crate) fn recovery_keys(
        &mut self,
        holders: Option<[Name; SHARES]>,
        context: &mut Context<'_>,
    ) -> Result<Vec<RecoveryKey>, CommandError> {
        let root = self.root_key()?;
        let keys = match holders {
            None => vec![RecoveryKey::whole(root)],
            Some(holders) => {
                let slope = zeroize::Zeroizing::new(context.random.bytes());
                RecoveryKey::shares(root, holders, &slope, context.random.bytes()).into()
            }
        };

        self.decide_as_root(Decision::Note(Note::CopiedRootKey), self.command(), context)?;
        self.members.network.has_root_copy = true;
        self.push(MembershipOutput::Write(StateFile::Network));
        Ok(keys)
    }

    pub(crate) fn recover(
        &mut self,
        keys: &[RecoveryKey],
        context: &mut Context<'_>,
    ) -> Result<Selected, CommandError> {
        let was_revoked = self.is_revoked;
        let is_for_good = self
            .members
            .ledger
            .is_revoked_for_good(&self.members.own_id());
        if was_revoked && (is_for_good || !self.may_return()) {
            return Err(CommandError::Revoked);
        }
        let root = RecoveryKey::recover(keys, &self.members.id())?;
        let own = self.members.own().clone();
        if own.roles.is_ephemeral {
            return Err(CommandError::EphemeralAdmin);
        }
        if own.roles.is_public() {
            return Err(CommandError::Public(own.name));
        }
        if self.members.lacks_ledger() {
            return Err(CommandError::LedgerMissing);
        }

        if was_revoked {
            self.readmit_oneself(&root, context)?;
        }
        self.members.network.root = Some(root);
        self.members.network.has_root_copy = true;
        self.push(MembershipOutput::Write(StateFile::Network));

        let mut decisions = vec![Decision::Note(Note::RecoveredRootKey)];
        if own.roles.is_provisional {
            decisions.push(Decision::Admit(Box::new(
                self.admission_of(own.node, true)?,
            )));
        }
        self.decide_all_as_root(decisions, context)?;
        if !own.roles.admin {
            self.promote(own.node, context)?;
        }

        // Peers may know of a revocation that we do not. This credential shows them that they lack
        // an entry of the root key. But version 0.2 cannot read it.
        let is_readable = self.members.ledger.verdict().is_upgraded
            || self.members.credential().revision() >= Revision::NINTH;
        if (was_revoked || is_readable)
            && let Some(granted) = self.members.ledger.granted_credential(own.node)
        {
            self.adopt(granted, context);
        }
        Ok(Selected::from(&own))
    }

    /// Lifts this machine's revocation. A thief with an admin's keys may have revoked all machines.
    fn readmit_oneself(
        &mut self,
        root: &SigningKey,
        context: &mut Context<'_>,
    ) -> Result<(), CommandError> {
        let admission = self.missing_admission(self.members.own_id());
        let admission = admission.ok_or(CommandError::Revoked)?;
        for (decision, cause) in self.readmission(admission, None, self.command(), context)? {
            self.sign_as_root(root, decision, cause, context)?;
        }
        self.review_own_claims();
        Ok(())
    }

    /// Erases the root key from this machine.
    pub(crate) fn erase_root_key(&mut self, context: &Context<'_>) -> Result<(), CommandError> {
        self.members
            .network
            .root
            .as_ref()
            .ok_or(CommandError::NotRoot)?;
        if !self.members.network.has_root_copy {
            return Err(CommandError::NoRootCopy);
        }

        let mut decisions = self.inheritance();
        decisions.push(Decision::Note(Note::ErasedRootKey));
        self.decide_all_as_root(decisions, context)?;
        self.members.network.root = None;
        self.push(MembershipOutput::Write(StateFile::Network));
        Ok(())
    }
}
