//! Connects the directory with the other components: passes inputs to it, and carries out its
//! outputs.

use crate::{Node, Output};
use component::state::StateFile;
use directory::DirectoryOutput;
use directory::limits::LEASES_DELAY;
use ed25519_dalek::SigningKey;
use overlay::Peer;
use std::collections::BTreeMap;
use std::time::Instant;
use wire::NodeId;
use wire::record::{Content, Key};

impl Node {
    /// Lets the directory doze while this machine is idle on a metered link.
    pub(super) fn review_dozing(&mut self, now: Instant) {
        // Packets for a machine that is off count too: its name may be outdated.
        let is_needed = |peer: &Peer| peer.is_needed(now);
        let is_metered = self.directory.is_metered(&self.identity.node());
        let may_doze = is_metered && !self.peering.peers().values().any(is_needed);
        self.with_directory(
            |directory, context| directory.review_dozing(may_doze, context, now),
            now,
        );
    }

    /// Reports connections that may have changed to the directory.
    pub(crate) fn report_connections(&mut self) {
        for (node, connection) in self.peering.take_connections() {
            self.directory.handle_connection(&node, connection);
        }
    }

    pub(super) fn route_directory(&mut self, output: DirectoryOutput, now: Instant) {
        match output {
            DirectoryOutput::Send { to, message } => self.send(&to, &message, now),
            DirectoryOutput::Changed { content } => self.apply(*content, now),
            DirectoryOutput::LeaseChanged {
                record,
                content,
                must_be_written,
            } => {
                self.apply_lease(&record, &content, must_be_written, now);
            }
            DirectoryOutput::LeasesEnded(keys) => {
                self.with_naming(
                    |naming, context| naming.handle_ends(&keys, context, now),
                    now,
                );
                if keys.iter().any(|key| key.kind == wire::Kind::Member) {
                    self.remove_ended_ephemerals(now);
                }
            }
            DirectoryOutput::Outdated(key) => self.publish_again(&key, now),
            DirectoryOutput::Write { file, at } => self.files.write_by(file, at),
            DirectoryOutput::WriteLeases => self
                .files
                .write_lazily(StateFile::Leases, now + LEASES_DELAY),
            DirectoryOutput::WriteAppRecords { is_changed } => {
                // After a failed write, the caller must not be told that an unchanged record is
                // safe.
                if is_changed || self.files.is_due(StateFile::AppRecords) {
                    self.write_file(StateFile::AppRecords, now);
                }
            }
            DirectoryOutput::NeedSession(node) => {
                self.add_peer(node, now);
                self.peering.need_connection(&node, now);
            }
            DirectoryOutput::NeedNeighbour(node) => {
                self.add_peer(node, now);
                self.peering.need_neighbour(&node, now);
            }
            DirectoryOutput::LinkStateDropped(node) => self.peering.forget_link_state(node),
            DirectoryOutput::ConnectionsChanged => self.peering.review_connections(now),
            DirectoryOutput::KnownShardChanged => {
                if self.directory.known_shard() != self.naming.zone().known {
                    self.naming.outdate_zone();
                }
            }
            DirectoryOutput::NamesLearnt => self.naming.review_services(now),
            DirectoryOutput::Agreed => {
                self.with_naming(|naming, context| naming.handle_agreement(context, now), now);
            }
            DirectoryOutput::LookedUp(name) => self.naming.handle_looked_up(&name, now),
            DirectoryOutput::Found { name, is_answered } => {
                let zone = is_answered.then(|| {
                    self.with_naming(|naming, context| naming.zone_of(&name, context), now)
                });
                self.outputs_for_programs
                    .push_back(Output::Found { name, zone });
            }
            DirectoryOutput::AppRecords(records) => self
                .outputs_for_programs
                .push_back(Output::AppRecords(records)),
            DirectoryOutput::Dropped(reason) => self.drops.count(reason),
        }
    }

    /// Decides whether this node is a lighthouse or a leaf, and drops the soft state that it does not
    /// need.
    pub(super) fn review_soft_state(&mut self, now: Instant) {
        let candidacy = self.peering.candidacy(&self.drops);
        self.call_directory(
            |directory, context, random| {
                directory.review_leaf_role(context, now);
                directory.review_candidacy(&candidacy, context, random, now);
                directory.drop_unneeded_soft_state(now);
            },
            now,
        );
        self.peering_mut().publish_ipv4_only();
    }

    /// Tells the directory that a node's standing may have changed.
    pub(super) fn review_owner(&mut self, node: NodeId, now: Instant) {
        self.with_directory(
            |directory, context| directory.review_owner(node, context, now),
            now,
        );
    }

    pub(crate) fn publish_record(
        &mut self,
        content: &Content,
        key: &Key,
        root: Option<&SigningKey>,
        now: Instant,
    ) {
        self.with_directory(
            |directory, context| directory.publish_record(content, key, root, context, now),
            now,
        );
    }

    pub(crate) fn publish_lease(
        &mut self,
        content: &Content,
        key: &Key,
        ttl_s: u32,
        labels: BTreeMap<String, String>,
        now: Instant,
    ) {
        self.with_directory(
            |directory, context| directory.publish_lease(content, key, ttl_s, labels, context, now),
            now,
        );
    }

    pub(crate) fn consume_record(
        &mut self,
        bytes: &[u8],
        age_s: Option<u32>,
        from: Option<NodeId>,
        now: Instant,
    ) {
        self.with_directory(
            |directory, context| directory.handle_record(bytes, age_s, from, context, now),
            now,
        );
    }
}
