//! Connects access with the other components, and contains the public functions for the access policy.

use super::access::{Placement, PolicyView, RegoRequest, add_service, inventory};
use super::{CommandError, Node, Output};
use crate::limits::TAG_SERIAL_STEP;
use crate::state::StateFile;
use crate::tables::Tables;
use policy::{Inventory, RegoResults, Table, files};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use wire::credential::TAGS_MAX;
use wire::icmp::Unreachable;
use wire::policy::{PolicyChunk, PolicyFiles, PolicyVersion, VersionHeader};
use wire::record::{Content, OWNER_POLICIES_MAX};
use wire::{ChunkId, Kind, Name, NodeId, Record};

impl Node {
    /// The access policy.
    #[must_use]
    pub fn policy(&self) -> &PolicyView {
        self.access.policy()
    }

    /// The machines and subnets that rules can name; [`add_service`] adds services.
    #[must_use]
    pub fn inventory(&self) -> Inventory {
        let files = self.policy().files.clone().unwrap_or_default();
        inventory(self.members(), &self.naming, &files, self.clock.last_set_s())
    }

    /// The compiled policy, for [`Table::grants`]. It changes only with an [`Output::Publish`] or [`Output::Zone`]. In a
    /// network without a policy, each call may compile a table with the default grants.
    #[must_use]
    pub fn policy_table(&self) -> Arc<Table> {
        let compile = || Arc::new(Table::compile(self.policy().document.clone(), self.inventory(), &[]));
        self.access.table().cloned().unwrap_or_else(compile)
    }

    /// Signs and publishes a version of the policy that replaces the versions `parents`. Other versions are merged with
    /// it. Returns its id.
    ///
    /// # Errors
    /// [`CommandError`]; the policy is unchanged.
    pub fn set_policy(
        &mut self,
        files: &PolicyFiles,
        parents: Vec<ChunkId>,
        now: Instant,
    ) -> Result<ChunkId, CommandError> {
        let signed_s = self.unix_s(now);
        self.membership.must_be_admin()?;
        if self.policy().files.is_none() && !files.contains_key(files::RULES) {
            return Err(CommandError::PolicyMissing);
        }
        // A plain count, so that no clock decides which version applies. `membership::is_ahead` limits it.
        let records = self.directory.registry().of_kind(Kind::Policy);
        let numbers = records.filter(|it| !self.members().is_void_record(it)).map(|it| it.body().sequence);
        let number = numbers.chain(self.access.required()).max().unwrap_or(0).saturating_add(1);
        let header = VersionHeader { number, signed_s, parents };
        let chunks = PolicyVersion::sign(header, files, self.members().own(), &self.identity.signing);
        let chunks = chunks.ok_or(CommandError::PolicyTooLong)?;
        let id = chunks[0].id();
        self.publish_chunks(chunks, now);
        self.run_access(now);
        if self.access.required() == Some(number) { Ok(id) } else { Err(CommandError::PolicyAhead) }
    }

    /// Replaces the tags of a node or guest. Returns its name.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn tag(&mut self, selector: &str, tags: Vec<Name>, now: Instant) -> Result<String, CommandError> {
        self.membership.must_be_admin()?;
        if tags.len() > TAGS_MAX {
            return Err(CommandError::TooManyTags);
        }
        if !self.is_guest(selector) {
            let mut claims = self.membership.select_claims(selector, &self.naming)?;
            if claims.tags != tags {
                claims.tags = tags;
                claims.serial = claims.serial.saturating_add(TAG_SERIAL_STEP);
            }
            return Ok(self.amend(claims, now)?.name.to_string());
        }
        let guest = self.select_guest(selector)?;
        let PolicyView { history, files, .. } = self.policy().clone();
        let files = files.unwrap_or_default();
        if files::guest_tags(&files, &guest.name, &guest.addresses()) != tags {
            let text: String = tags.iter().map(|tag| format!("{tag}\n")).collect();
            let file = files::of_guest(&guest.name, &guest.addresses());
            self.set_policy(&files::with(&files, &file, &text), history.heads(), now)?;
        }
        Ok(format!("{}@{}", guest.name, guest.host_name))
    }

    /// Questions for the Rego documents. Call it after [`Node::poll_output`], and answer with [`Node::handle_rego`].
    pub fn poll_rego(&mut self) -> Option<RegoRequest> {
        self.access.poll_rego()
    }

    /// Handles the results of a request. Each of its pairs must have one.
    pub fn handle_rego(&mut self, request: &RegoRequest, results: RegoResults) {
        self.access.handle_rego(request, results);
    }

    /// Applies new policy records, and does what is due.
    pub(super) fn run_access(&mut self, now: Instant) {
        let was_broadcast_on = self.is_broadcast_on();
        let has_changed =
            self.access.handle_records(self.directory.registry(), self.membership.members(), now);
        if has_changed {
            self.tables.outdate();
            self.report_policy(now);
            if let Some(files) = self.policy().files.as_ref().filter(|_| self.members().is_open()) {
                self.membership.handle_settings(crate::open::Settings::read(files));
                self.peering.connections.handle_change(now);
            }
        }
        if self.is_broadcast_on() != was_broadcast_on {
            self.naming.outdate_routes();
        }
        self.membership.handle_provisional_setting(self.allows_provisional().ok());
        // The revocation of an admin can lower the number without changing the rules.
        if has_changed || self.access.required() < self.members().network.policy_number {
            self.store_policy_number(now);
        }
        if self.access.handle_timeout(now) {
            self.transport.peers.values().for_each(|peer| peer.shared.rejections.store(0, Relaxed));
        }
    }

    fn store_policy_number(&mut self, now: Instant) {
        let is_lower = self.access.required() < self.members().network.policy_number;
        // A member that took the name of a name server, a record or an alias's target would receive its traffic.
        let mut names = self.policy().document.node_names();
        names.extend(self.policy().dns.machines().cloned());
        names.extend(self.policy().dns.reserved_names());
        names.extend(self.policy().dns.alias_targets());
        if self.membership.handle_policy(self.access.required(), names) {
            // In this order, so that a crash does not leave us waiting for a version that is not on disk.
            let mut files = [StateFile::Records, StateFile::Network];
            if is_lower {
                files.reverse();
            }
            for file in files {
                self.write_file(file, now);
            }
        }
    }

    /// Adds the filters to a new snapshot.
    pub(super) fn add_filters(&mut self, tables: &mut Tables) {
        let own = self.identity.node();
        let has_etcd = self.naming.hosts_etcd();
        if has_etcd {
            self.access.handle_workload();
        }
        if self.access.needs_inventory() {
            let mut inventory = self.inventory();
            let document = &self.policy().document;
            let zone = self.naming.zone();
            let all = document.names_all_services().then(|| zone.services.keys()).into_iter().flatten();
            document.services().chain(all).for_each(|name| add_service(&mut inventory, zone, name));
            let exit = self.exit().map_or(own, |exit| exit.node);
            let routers = self.members().routers();
            self.access
                .handle_inventory(Placement { inventory, own, exit, routers, has_etcd }, &mut self.random);
            self.reserve_names();
        }
        let peers = &self.transport.peers;
        self.access.handle_sessions(|| {
            tables.sessions.iter().flatten().filter_map(|it| peers.at(it.peer)).collect()
        });
        tables.local_filter = self.access.filter_for(&own);
        for (row, node) in tables.peers.iter_mut().zip(peers.positions()) {
            if let (Some(row), Some(node)) = (row, node) {
                row.filter = self.access.filter_for(node);
            }
        }
    }

    /// Answers a packet that the filter has rejected.
    pub(super) fn answer_rejected(&mut self, sender: &NodeId, packet: Vec<u8>, now: Instant) {
        if self.access.handle_rejection(sender, &packet, now) {
            self.outputs.push_back(Output::Unreachable { packet, reason: Unreachable::AdminProhibited });
        }
    }

    /// Publishes an admin's chunks as our own, so that neither the rules nor their history change with its revocation or
    /// demotion.
    pub(super) fn take_over_policy(&mut self, admin: NodeId, now: Instant) {
        let records = self.directory.registry().of_owner(Kind::Policy, admin);
        let valid = records.filter(|record| !self.members().is_void_record(record));
        // The latest come first. Half of our quota stays for our own history.
        let chunks = valid.filter_map(Record::policy_chunk).take(OWNER_POLICIES_MAX / 2).collect();
        self.publish_chunks(chunks, now);
    }

    /// Drops the policy records of an admin that the root key has revoked.
    pub(super) fn forget_policy_of(&mut self, admin: NodeId, now: Instant) {
        if self.directory.registry().of_owner(Kind::Policy, admin).next().is_some() {
            self.directory.forget_owner(Kind::Policy, admin);
            self.access.handle_revoked_records(now);
        }
    }

    fn publish_chunks(&mut self, chunks: Vec<PolicyChunk>, now: Instant) {
        for chunk in chunks {
            let number = chunk.number;
            let by = Box::new(self.members().own().clone());
            let content = Content::Policy { chunk, by };
            self.with_directory(|directory, context| directory.put(content, number, context, now), now);
        }
    }
}
