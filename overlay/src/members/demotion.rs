//! Demoted admins. The root key's signature on an admin's credential never expires, so a demotion
//! declares that credential *void*, and with it everything that was signed with it, whatever the
//! date.
//!
//! A later promotion gives the node a credential with a higher serial. That does not revive its
//! void signatures.
//!
//! To check a signer, use [`Members::is_admin`] for an id, and [`Members::is_void`] for a record
//! with a chain.

use super::Members;
use registry::Registry;
use std::collections::BTreeMap;
use wire::record::{Content, OWNER_VERDICTS_MAX};
use wire::{Chain, Kind, NodeId, Record};

impl Members {
    /// Notes that a node's admin credentials are void, up to and including this serial.
    pub(crate) fn note_demotion(&mut self, node: NodeId, serial: u64) {
        let known = self.demotions.entry(node).or_default();
        *known = serial.max(*known);
        self.needs_review = true;
        self.rebuild_book();
    }

    /// The highest serial of a node's void admin credentials; `None` if it was never demoted.
    pub(crate) fn demotion_serial(&self, node: &NodeId) -> Option<u64> {
        self.demotions.get(node).copied()
    }

    /// Whether a node was an admin, and has not been promoted again.
    pub(crate) fn is_demoted(&self, node: &NodeId) -> bool {
        self.demotions.contains_key(node) && !self.has_admin_role(node)
    }

    /// Whether a chain contains a void admin credential: its node's own, or that of its signer.
    pub(crate) fn is_void(&self, chain: &Chain) -> bool {
        let admin = chain.admin().unwrap_or(chain.claims());
        self.is_void_serial(&admin.node, admin.serial)
    }

    pub(super) fn is_void_serial(&self, admin: &NodeId, serial: u64) -> bool {
        self.demotion_serial(admin)
            .is_some_and(|void_max| serial <= void_max)
    }

    /// Whether only a demoted admin vouches for the node of a chain. Such an admin can invent any
    /// number of nodes.
    pub(crate) fn is_invented(&self, chain: &Chain) -> bool {
        self.is_void(self.best(chain))
    }

    /// Whether a policy, an epoch or the removal of a guest was signed with a void credential.
    pub(crate) fn is_void_record(&self, record: &Record) -> bool {
        self.demotions.contains_key(&record.body().owner)
            && record
                .content(&self.id())
                .is_ok_and(|content| self.is_void_content(&content))
    }

    /// Like [`Members::is_void_record`], also for credentials and for revocations of other nodes.
    pub(crate) fn is_void_content(&self, content: &Content) -> bool {
        if let Content::Revocation { node, by, by_root } = content {
            return !by_root && *node != by.claims().node && self.is_void(by);
        }
        if let Content::Reissue { chain } = content {
            return !chain.is_of_root() && self.is_void(chain);
        }
        matches!(
            content,
            Content::Policy { by, .. } | Content::Epoch { by, .. } | Content::GuestRemoval { by, .. }
                if self.is_void(by)
        )
    }

    /// Adds a revocation that was signed with a void credential. It only affects
    /// [`Members::revocation_count`].
    pub(crate) fn note_void_revocation(&mut self, node: NodeId, by: NodeId, serial: u64) {
        let known = self
            .revocations
            .entry(node)
            .or_default()
            .admins
            .entry(by)
            .or_default();
        *known = serial.max(*known);
    }

    /// Stops tracking the void revocations of demoted admins whose quota is full. Their new records
    /// displace old ones, so the number of revoked nodes could fall below that of the latest epoch.
    /// They count as a whole quota instead.
    pub(crate) fn review_void_revocations(&mut self, registry: &Registry) {
        let is_full =
            |admin| registry.of_owner(Kind::Revocation, admin).count() >= OWNER_VERDICTS_MAX;
        let full: BTreeMap<&NodeId, &u64> = self
            .demotions
            .iter()
            .filter(|(admin, _)| is_full(**admin))
            .collect();
        self.untracked_revocations =
            u32::try_from(full.len() * OWNER_VERDICTS_MAX).unwrap_or(u32::MAX);
        self.revocations.retain(|_, revocation| {
            revocation.admins.retain(|admin, serial| {
                full.get(admin).is_none_or(|void_max| *serial > **void_max)
            });
            revocation.by_itself || revocation.by_root || !revocation.admins.is_empty()
        });
    }

    /// The part of [`Members::revocation_count`] that is only due to void revocations.
    pub(crate) fn void_revocation_count(&self) -> u32 {
        let is_void = |(admin, serial): (&NodeId, &u64)| self.is_void_serial(admin, *serial);
        let void = self
            .revocations
            .values()
            .filter(|it| !it.admins.is_empty() && it.admins.iter().all(is_void));
        u32::try_from(void.count())
            .unwrap_or(u32::MAX)
            .saturating_add(self.untracked_revocations)
    }
}
