//! The root key: it can be printed, restored from such a copy, and erased. A copy can also be *lent*:
//! it is then in memory for one command, and never on disk.

use std::time::Instant;

use ed25519_dalek::SigningKey;
use ledger::{AuthorityTerms, Decision, Note};
use registry::Registry;
use wire::record::{Content, Key};
use wire::recovery::SHARES;
use wire::{Claims, InviteId, Kind, Name, NodeId, RecoveryKey};

use super::{Context, Membership, MembershipOutput};
use crate::limits::{ROOT_KEY_LOAN_FOR_DUTIES, ROOT_KEY_LOAN_FOR_INVITE};
use component::state::StateFile;
use component::{CommandError, Selected};

/// The root key, while it is lent. It is boxed, because a move would leave a copy behind.
#[derive(Default)]
pub(super) struct Loans {
    /// For the command that is running.
    for_command: Option<Box<SigningKey>>,
    /// Only for certificates and the address pools of admins, until this time.
    for_duties: Option<(Box<SigningKey>, Instant)>,
    /// Only for the machines that join with these invites.
    for_invites: Vec<(InviteId, Box<SigningKey>, Instant)>,
}

impl Loans {
    pub(super) fn forget(&mut self, now: Instant) {
        self.for_duties.take_if(|(_, until)| now >= *until);
        self.for_invites.retain(|(.., until)| now < *until);
    }

    /// Keeps the lent key, if there is one, for the machine that joins with an invite.
    pub(super) fn keep_for(&mut self, invite: InviteId, now: Instant) {
        let key = self.for_command.clone();
        let until = now + ROOT_KEY_LOAN_FOR_INVITE;
        self.for_invites.extend(key.map(|key| (invite, key, until)));
    }

    pub(super) fn has_key_for(&self, invite: &InviteId) -> bool {
        self.for_invites.iter().any(|(id, ..)| id == invite)
    }

    pub(super) fn end_for(&mut self, invite: &InviteId) {
        self.for_invites.retain(|(id, ..)| id != invite);
    }
}

/// A change of the stored root key. It waits until the entries of its command are on disk.
pub(super) enum RootKeyChange {
    Copied,
    Restored(Box<SigningKey>),
    Erased,
}

impl Membership {
    /// The root key, if this machine is a member and holds or has borrowed it.
    pub(crate) fn root_key(&self) -> Result<&SigningKey, CommandError> {
        if self.is_revoked {
            return Err(CommandError::Revoked);
        }
        let lent = self.loans.for_command.as_deref();
        self.members
            .network
            .root
            .as_ref()
            .or(lent)
            .ok_or(CommandError::NotRoot)
    }

    /// Like `Membership::root_key`, but also for a moment after the command that has lent it.
    pub fn root_key_for_duties(&self, now: Instant) -> Option<&SigningKey> {
        let kept = self.loans.for_duties.as_ref();
        let kept = kept.filter(|(_, until)| now < *until && !self.is_revoked);
        self.root_key().ok().or(kept.map(|(key, _)| &**key))
    }

    /// Keeps the root key from these copies in memory until [`Self::return_root_key`].
    pub fn lend_root_key(&mut self, keys: &[RecoveryKey]) -> Result<(), CommandError> {
        let key = RecoveryKey::recover(keys, &self.members.id())?;
        self.loans.for_command = Some(Box::new(key));
        Ok(())
    }

    /// Keeps the lent key for the certificates and pools of admins. Returns whether one is lent.
    pub fn keep_root_key_for_duties(&mut self, now: Instant) -> bool {
        let Some(key) = self.loans.for_command.clone() else {
            return false;
        };
        self.loans.for_duties = Some((key, now + ROOT_KEY_LOAN_FOR_DUTIES));
        true
    }

    /// Forgets the lent root key, except for the invites that wait for it.
    pub fn return_root_key(&mut self) {
        self.loans.for_command = None;
    }

    /// Runs `work` with the root key that was lent for an invite, if any.
    pub(super) fn with_loan_for<T>(
        &mut self,
        invite: &InviteId,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let loan = self.loans.for_invites.iter().find(|(id, ..)| id == invite);
        self.with_loan(loan.map(|(_, key, _)| key.clone()), work)
    }

    fn with_loan<T>(
        &mut self,
        key: Option<Box<SigningKey>>,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = std::mem::replace(&mut self.loans.for_command, key);
        let result = work(self);
        self.loans.for_command = before;
        result
    }

    /// Whether a node is known to hold the root key.
    pub(crate) fn holds_root_key(&self, node: NodeId, registry: &Registry) -> bool {
        if node == self.members.own_id() {
            return self.members.network.root.is_some();
        }

        let report = registry.get(&Key::only(Kind::MachineReport, node));
        let content = report.and_then(|record| record.content(&self.members.id()).ok());
        matches!(
            content,
            Some(Content::MachineReport {
                has_root_key: true,
                ..
            })
        )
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
        self.root_key_changes.push(RootKeyChange::Copied);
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
        self.with_loan(Some(Box::new(root.clone())), |this| {
            this.appoint_oneself(&own, context)
        })?;

        // Peers may know of a revocation that we do not, even if we are an admin. The new credential
        // shows them that they lack an entry of the root key.
        self.root_key_changes
            .push(RootKeyChange::Restored(Box::new(root)));
        Ok(Selected::from(&own))
    }

    fn appoint_oneself(
        &mut self,
        own: &Claims,
        context: &mut Context<'_>,
    ) -> Result<(), CommandError> {
        let mut decisions = vec![Decision::Note(Note::RecoveredRootKey)];
        if own.roles.is_provisional {
            let admission = self.admission_of(own.node, true)?;
            decisions.push(Decision::Admit(Box::new(admission)));
        }
        self.decide_all_as_root(decisions, context)?;
        self.promote(own.node, context)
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

    /// Decides the terms of the CA for HTTPS.
    pub fn set_authority(
        &mut self,
        terms: AuthorityTerms,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        if self.members.ledger.verdict().authority == Some(terms) {
            return Ok(());
        }
        self.decide_all_as_root(vec![Decision::Authority(terms)], context)
    }

    /// Erases the root key from this machine.
    pub fn erase_root_key(&mut self, context: &Context<'_>) -> Result<(), CommandError> {
        if self.members.network.root.is_none() {
            return Err(CommandError::NoRootKeyStored);
        }
        if !self.members.network.has_root_copy {
            return Err(CommandError::NoRootCopy);
        }

        let mut decisions = self.inheritance();
        decisions.push(Decision::Note(Note::ErasedRootKey));
        self.decide_all_as_root(decisions, context)?;
        self.root_key_changes.push(RootKeyChange::Erased);
        Ok(())
    }

    /// Carries out the changes whose entries have just been saved.
    pub(super) fn change_root_key(&mut self, context: &Context<'_>) {
        for change in std::mem::take(&mut self.root_key_changes) {
            self.members.network.has_root_copy = true;
            match change {
                RootKeyChange::Copied => {}
                RootKeyChange::Erased => self.members.network.root = None,
                RootKeyChange::Restored(root) => {
                    self.members.network.root = Some(*root);
                    let granted = self
                        .members
                        .ledger
                        .granted_credential(self.members.own_id());
                    if let Some(granted) = granted {
                        self.adopt(granted, context);
                    }
                }
            }
            self.push(MembershipOutput::Write(StateFile::Network));
            self.push(MembershipOutput::RootKeyChanged);
        }
    }
}
