//! Connects access with the other components.

use crate::components::naming_context;
use crate::{Node, Output};
use access::{Placement, PolicyView, add_named_services, period_of_former_names};
use component::state::StateFile;
use fastpath::Tables;
use membership::PROVISIONAL_OFF;
use overlay::Io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use wire::icmp::Unreachable;
use wire::record::Key;
use wire::{Kind, NodeId};

impl Node {
    /// Applies new versions of the policy, and does what is due.
    pub(crate) fn run_access(&mut self, now: Instant) {
        let was_broadcast_on = self.access().is_broadcast_on();
        let has_changed = self.access.handle_versions(self.membership.members(), now);
        if has_changed {
            self.tables.outdate();
            self.report_policy(now);
            self.reserve_policy_names();
            if let Some(files) = &self.access.policy().files {
                self.naming
                    .handle_route_rules(policy::routes::Rules::read(files));
                let settings = policy::sso::Settings::read(files);
                self.users_mut().handle_login_settings(settings, now);
            }
            if let Some(files) = &self.access().policy().files
                && self.members().is_open()
            {
                self.membership
                    .handle_settings(membership::open::Settings::read(files));
                self.peering.review_connections(now);
            }
        }

        if self.access().is_broadcast_on() != was_broadcast_on {
            self.naming.outdate_routes();
        }

        let files = self.access.policy().files.as_ref();
        let allows_provisional = files.map(|it| !it.contains_key(PROVISIONAL_OFF));
        self.membership
            .handle_provisional_setting(allows_provisional);
        self.store_policy_number(now);

        if self.access.handle_timeout(self.clock.last_set_s(), now) {
            self.peering
                .peers()
                .values()
                .for_each(|peer| peer.shared().rejections.store(0, Relaxed));
        }
    }

    /// Publishes our report if it has changed.
    pub(crate) fn report_policy(&mut self, now: Instant) {
        if let Some(content) = self.access().unpublished_report() {
            let key = Key::only(Kind::PolicyReport, self.identity.node());
            self.publish_record(&content, &key, None, now);
        }
    }

    /// Sends the staged broadcasts to the receivers that have a session.
    pub(crate) fn send_broadcasts(&mut self, now: Instant) {
        if self.access.has_staged_broadcasts() {
            self.publish_tables(now);
            let released = self
                .access
                .release_broadcasts(self.tables.routes(), &self.peering, now);
            let copies = |(packet, peers)| Output::Broadcast { packet, peers };
            self.outputs.extend(released.into_iter().map(copies));
        }
    }

    /// A member that took the name of a name server, a record or an alias's target would receive
    /// its traffic.
    fn reserve_policy_names(&mut self) {
        let policy = self.access.policy();
        let mut names = policy.document.node_names();
        names.extend(policy.dns.machines().cloned());
        names.extend(policy.dns.reserved_names());
        names.extend(policy.dns.alias_targets());
        self.membership.handle_policy_names(names);
    }

    fn store_policy_number(&mut self, now: Instant) {
        let members = self.members();
        let is_settled = !self.access.policy().is_outdated && !members.ledger().has_unsaved();
        if !is_settled || self.access.required() == members.network().policy_number {
            return;
        }

        // In this order, so that a crash does not leave us waiting for a version that is not on
        // disk.
        for file in [StateFile::Ledger, StateFile::Records] {
            if self.files.is_due(file) {
                self.write_file(file, now);
            }
        }
        self.membership.handle_policy_number(self.access.required());
        self.write_file(StateFile::Network, now);
    }

    /// Adds the filters to a new snapshot.
    pub(crate) fn add_filters(&mut self, tables: &mut Tables) {
        let own = self.identity.node();
        let has_private_replica = self.naming.hosts_private_replica();
        // A private replica needs a filter even in a network without a policy.
        if has_private_replica {
            self.access.require_table();
        }

        if self.access.needs_inventory() {
            let mut inventory = self.access().inventory();
            let document = &self.access().policy().document;
            add_named_services(&mut inventory, document, self.naming.zone());

            let exit = self.naming().exit_id().unwrap_or(own);
            let local = self.naming.consent().receiving_addresses();
            let exit_addresses = local
                .filter(|it| tables.routes.is_exit_traffic(*it))
                .collect();
            let routers = self.members().routers();
            self.access.handle_inventory(
                inventory,
                period_of_former_names(self.membership.members(), self.clock.last_set_s()),
                Placement {
                    own,
                    exit,
                    exit_addresses,
                    routers,
                    has_private_replica,
                },
                &mut self.random,
            );
            // Reservations depend on the grants in the new table.
            if let Some(table) = self.access.table() {
                let PolicyView { document, dns, .. } = self.access.policy();
                self.naming
                    .reserve_names(table, document, dns, naming_context!(self));
            }
        }

        let table = self.access.table();
        let is_forbidden = |exit: &NodeId| {
            table.is_some_and(|it| {
                it.internet_behind(*exit).is_some() && !it.allows_exit(own, *exit)
            })
        };
        let forbidden = self.naming.offered_exits().filter(is_forbidden).collect();
        self.naming.handle_forbidden_exits(forbidden);

        let peers = self.peering.peers();
        // Rego documents are evaluated for the peers that have a session.
        self.access.handle_sessions(|| {
            let sessions = tables.sessions.iter().flatten();
            sessions.filter_map(|it| peers.at(it.peer)).collect()
        });

        tables.local_filter = self.access.filter_for(&own);
        tables.is_policy_complete = self.access.is_complete();
        for (row, node) in tables.peers.iter_mut().zip(peers.positions()) {
            if let (Some(row), Some(node)) = (row, node) {
                row.filter = self.access.filter_for(node);
            }
        }
    }

    /// Answers a packet that the filter has rejected.
    pub(crate) fn answer_rejected(&mut self, sender: &NodeId, packet: Vec<u8>, now: Instant) {
        if self.access.handle_rejection(sender, &packet, now) {
            self.outputs.push_back(Output::Io(Io::Unreachable {
                packet,
                reason: Unreachable::AdminProhibited,
            }));
        }
    }
}
