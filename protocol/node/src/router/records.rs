//! Routes new records to the components that they concern.

use crate::Node;
use component::state::StateFile;
use directory::limits::LEASES_DELAY;
use std::time::Instant;
use wire::record::{Content, Key};
use wire::{Kind, NodeId, Record};

impl Node {
    /// Applies the content of a record that cannot be withdrawn.
    pub(crate) fn apply(&mut self, content: Content, now: Instant) {
        match content {
            Content::Member { chain, candidates } => {
                let node = chain.claims().node;
                self.membership.handle_listing(&chain);
                self.learn_chain(chain, now);
                self.handle_announcement(node, &candidates, now);
            }
            Content::InviteNote { by, note } => {
                self.with_membership(|membership, _| membership.handle_note(by, &note), now);
            }
            Content::LinkState { node, state } => {
                self.peering_mut().handle_link_state(node, state, now)
            }
            Content::Routes { node, offers } => {
                self.naming
                    .handle_advertised_routes(node, offers, self.membership.members());
            }
            Content::ForwardingFaults { node, faults } => self.naming.handle_faults(node, faults),
            // It is read on demand.
            Content::PolicyReport { .. } => {}
            Content::MachineReport { node, .. } if node == self.identity.node() => {
                self.sightings.outdate()
            }
            Content::MachineReport { .. } => {}
            // A peer may return a record that we have lost.
            Content::Endpoints { node, .. } if node == self.identity.node() => {
                self.peering_mut().publish_endpoints()
            }
            Content::Endpoints { node, .. } => self.review_peer(node, now),
            Content::Sightings { .. } => self.sightings.outdate(),
            Content::Ipv4Only { .. } => self.naming.outdate_zone(),
            // The directory reads it.
            Content::Lighthouse { .. } => {}
            // See `apply_lease`.
            Content::Service { .. }
            | Content::Claim { .. }
            | Content::Attestation { .. }
            | Content::Guest { .. }
            | Content::AppRecord { .. }
            | Content::Withdrawn { .. } => {}
        }
    }

    /// Applies a lease that has become the latest for its key.
    pub(crate) fn apply_lease(
        &mut self,
        record: &Record,
        content: &Content,
        must_be_written: bool,
        now: Instant,
    ) {
        let names_changed = self.with_naming(
            |naming, context| naming.handle_record(record, content, context, now),
            now,
        );
        let members = self.membership.members();
        if self.naming.note_late_guest(content, members) {
            self.report_blocked();
        }
        if names_changed || must_be_written {
            // Write our own attestations at once. After a crash, the first node that we meet may
            // claim the same name.
            let body = record.body();
            let is_our_attestation =
                body.kind == Kind::Attestation && body.owner == self.identity.node();
            if is_our_attestation {
                self.files.write_by(StateFile::Leases, now);
            } else {
                self.files
                    .write_lazily(StateFile::Leases, now + LEASES_DELAY);
            }
        }
    }

    /// Publishes the current state of one of our records again, because a peer has sent an outdated
    /// one.
    pub(crate) fn publish_again(&mut self, key: &Key, now: Instant) {
        if matches!(key.kind, Kind::Member | Kind::Routes) {
            self.announce(now);
            self.with_naming(|naming, context| naming.announce_offers(context), now);
        } else if key.kind == Kind::ForwardingFaults {
            self.with_naming(|naming, context| naming.announce_faults(context), now);
        } else {
            self.with_naming(
                |naming, context| naming.handle_own_lease(key, context, now),
                now,
            );
        }
    }

    /// Drops the leases and advertised routes of a node that is no longer a member.
    pub(crate) fn forget_offers(&mut self, node: NodeId, now: Instant) {
        self.directory.forget(&Key::only(Kind::Routes, node));
        self.directory.forget_owner(Kind::ForwardingFaults, node);
        for kind in Kind::all().filter(|kind| kind.can_be_withdrawn()) {
            self.directory.forget_owner(kind, node);
        }
        self.review_owner(node, now);
        self.with_naming(
            |naming, context| naming.handle_removal(node, context, now),
            now,
        );
    }
}
