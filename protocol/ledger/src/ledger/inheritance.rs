//! The facts from before the ledger: which of them the root key has signed, and which this node
//! assumes meanwhile.

use wire::NodeId;
use wire::policy::PolicyVersion;

use super::Ledger;
use crate::{Decision, Inherited, InheritedMachine, InheritedRole, Legacy, Office};

impl Ledger {
    /// Applies facts as if the root key had signed them, in place of those from the previous call.
    /// Returns whether they differ.
    pub fn assume(&mut self, facts: Vec<Inherited>) -> bool {
        if facts == self.assumed {
            return false;
        }
        self.judge.assume(&self.assumed, &facts);
        self.assumed = facts;
        self.settle();
        true
    }

    /// The facts of the last call of [`Ledger::assume`].
    #[must_use]
    pub fn assumed(&self) -> &[Inherited] {
        &self.assumed
    }

    /// The facts that a node must assume. Once there is nothing more to inherit, these are only the
    /// revocations that it knew itself.
    #[must_use]
    pub fn missing_facts(&self, legacy: &Legacy) -> Vec<Inherited> {
        if self.verdict().is_upgraded {
            let revoked = legacy.revoked.iter().copied().map(Inherited::RevokedKeys);
            return revoked.filter(|fact| self.lacks(fact)).collect();
        }
        let missing = legacy.facts.iter().filter(|fact| self.lacks(fact));
        missing.cloned().collect()
    }

    /// Whether the root key has not signed a fact, and may still do so. The end of an admin voids
    /// the access that it has given, but not its removals.
    fn lacks(&self, fact: &Inherited) -> bool {
        let signed = &self.judge.index.inherited.signed;
        match fact {
            Inherited::Machine(machine) => {
                let node = machine.admission.keys.node;
                is_newer(machine, signed.machines.get(&node))
                    && (machine.signer == node || !self.is_ended_by_entry(&machine.signer))
            }
            Inherited::RevokedKeys(node) => !signed.revoked_keys.contains(node),
            Inherited::RemovedGuest(guest) => !signed.guests.contains_key(&(guest.host, guest.key)),
            Inherited::Policy(version) => {
                !signed.versions.contains_key(&version.id)
                    && !self.is_ended_by_entry(&version.author)
            }
            Inherited::Complete => false,
        }
    }

    /// Whether the root key has ended an admin by an entry, or has signed the fact of its end. It has
    /// signed all facts that it knew with that, so any others of that admin are beyond the cut.
    #[must_use]
    pub fn is_ended_by_entry(&self, admin: &NodeId) -> bool {
        let inherited = &self.judge.index.inherited;
        let is_former = |it: &InheritedMachine| it.role == InheritedRole::FormerAdmin;
        if inherited.signed.machines.get(admin).is_some_and(is_former) {
            return true;
        }
        let is_only_assumed = inherited.machine(admin).is_some_and(is_former);
        self.verdict().offices.get(admin) == Some(&Office::Ended) && !is_only_assumed
    }

    /// Whether a node has signed an entry, and so has been converted.
    #[must_use]
    pub fn has_signed(&self, node: &NodeId) -> bool {
        self.usage.contains_key(node)
    }

    /// Whether a machine is from before the ledger, and has not signed [`crate::Note::Upgraded`].
    #[must_use]
    pub fn awaits_upgrade_of(&self, node: &NodeId) -> bool {
        let inherited = &self.judge.index.inherited;
        inherited.machine(node).is_some() && !inherited.upgraded.contains(node)
    }

    /// The nodes that have signed [`crate::Note::Upgraded`].
    pub fn upgraded(&self) -> impl Iterator<Item = &NodeId> {
        self.judge.index.inherited.upgraded.iter()
    }

    /// Whether these keys were revoked before the ledger. No approval lifts that.
    #[must_use]
    pub fn is_revoked_for_good(&self, node: &NodeId) -> bool {
        self.judge.index.inherited.is_revoked(node)
    }

    /// Whether an entry revokes these keys, even a void one.
    #[must_use]
    pub fn has_revocation_of(&self, node: &NodeId) -> bool {
        let mut entries = self
            .judge
            .index
            .about_machine(&self.machine_id(node))
            .iter();
        entries.any(|entry| {
            let decision = self.graph().decision(*entry);
            matches!(decision, Some(Decision::Revoke { node: revoked, .. }) if revoked == *node)
        })
    }

    /// Whether the network is known to be older than its ledger.
    #[must_use]
    pub fn has_inheritance(&self) -> bool {
        let signed = &self.judge.index.inherited.signed;
        !self.assumed.is_empty() || !signed.machines.is_empty()
    }

    /// The versions of the policy from before the ledger.
    pub fn inherited_versions(&self) -> impl Iterator<Item = &PolicyVersion> {
        let versions = self.verdict().versions.values().map(|version| &**version);
        versions.filter(|it| self.judge.index.inherited.version(&it.id).is_some())
    }
}

/// Whether a fact knows better than the one that the root key has signed. A node may only lack the
/// credential that has made the machine an admin.
fn is_newer(found: &InheritedMachine, signed: Option<&InheritedMachine>) -> bool {
    signed.is_none_or(|signed| {
        let lacks_role = found.role == InheritedRole::Member && signed.role != found.role;
        (found.serial, found.role) > (signed.serial, signed.role) && !lacks_role
    })
}
