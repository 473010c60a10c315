//! The public functions of `naming::reservations`.

use crate::commands::naming::NamingCommands;
use crate::router::naming::context_of;
use naming;
use naming::{Inputs, NameReservation, name_of_record, reserved_names};
use policy::Document;
use registry::Reservations;
use std::collections::BTreeSet;
use std::sync::Arc;
use wire::NodeId;

impl NamingCommands<'_> {
    /// Replaces the requests of all nodes for reserved names.
    pub fn handle_reserved_names(&mut self, requests: Vec<NameReservation>) {
        if requests != self.node.naming.reserved.requests {
            self.node.naming.reserved = Inputs {
                requests,
                ..Inputs::default()
            };
            self.node.access.require_table();
            self.node.access.outdate_inventory();
        }
    }

    /// Replaces the nodes that no longer renew the lease of their guests. The instances on their
    /// guests count as unhealthy, long before they expire.
    pub fn handle_silent_hosts(&mut self, hosts: BTreeSet<NodeId>) {
        self.node.naming.handle_silent_hosts(hosts);
    }

    /// Updates the reservations if grants, requests or DNS entries have changed.
    pub(crate) fn reserve_names(&mut self) {
        let Some(table) = self.node.access.table() else {
            return;
        };

        let dns = &self.node.access.policy().dns;
        let reserved = &mut self.node.naming.reserved;
        let old_dns = std::mem::replace(&mut reserved.dns, dns.clone());
        let old_table = reserved.table.replace(table.clone());
        let has_same_dns = Arc::ptr_eq(&old_dns, dns);
        let has_same_grants = old_table.is_some_and(|old| old.has_same_grants(table));
        if has_same_dns && has_same_grants {
            return;
        }

        // The target of an alias must keep its owner, like a service name in a rule.
        let document = &self.node.access.policy().document;
        let in_rules = document
            .services()
            .cloned()
            .chain(dns.alias_targets())
            .collect();
        let mut for_hosts = reserved_names(&self.node.naming.reserved.requests, table, &in_rules);
        for name in dns.reserved_names() {
            for_hosts.entry(name).or_insert_with(name_of_record);
        }

        // The default document stands in for a policy that is missing or unreadable.
        let lacks_policy = **document == Document::default();
        let context = context_of(
            &self.node.membership,
            &self.node.directory,
            &self.node.peering,
            &self.node.transport.peers,
        );
        self.node.naming.handle_reservations(
            Reservations {
                in_rules,
                lacks_policy,
                for_hosts,
            },
            context,
        );
    }
}
