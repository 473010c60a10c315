//! Lets tests look at single components, and give them inputs that no honest peer would cause.

use access::Access;
use directory::Directory;
use keys::Identity;
use membership::Membership;
use naming::Naming;
use overlay::Peering;

use std::collections::BTreeMap;
use std::time::Instant;
use wire::NodeId;
use wire::certificate::CertificateMessage;
use wire::control::Message;
use wire::record::{Content, Key};

use crate::Node;

/// The components of a Node.
pub struct Components<'a> {
    pub identity: &'a Identity,
    pub peering: &'a Peering,
    pub directory: &'a Directory,
    pub membership: &'a Membership,
    pub naming: &'a Naming,
    pub access: &'a Access,
}

/// The same, for changes. Their outputs are routed at the next poll.
pub struct ComponentsMut<'a> {
    pub peering: &'a mut Peering,
    pub directory: &'a mut Directory,
    pub membership: &'a mut Membership,
    pub access: &'a mut Access,
}

impl Node {
    #[must_use]
    pub fn components(&self) -> Components<'_> {
        Components {
            identity: &self.identity,
            peering: &self.peering,
            directory: &self.directory,
            membership: &self.membership,
            naming: &self.naming,
            access: &self.access,
        }
    }

    pub fn components_mut(&mut self) -> ComponentsMut<'_> {
        ComponentsMut {
            peering: &mut self.peering,
            directory: &mut self.directory,
            membership: &mut self.membership,
            access: &mut self.access,
        }
    }
}

/// The private functions of a Node with the same names.
pub trait Internals {
    fn send(&mut self, to: &NodeId, message: &Message, now: Instant);
    fn disconnect(&mut self, node: NodeId, now: Instant);
    fn consume_record(
        &mut self,
        bytes: &[u8],
        age_s: Option<u32>,
        from: Option<NodeId>,
        now: Instant,
    );
    fn consume_certificate(&mut self, node: NodeId, message: CertificateMessage, now: Instant);
    fn publish_lease(
        &mut self,
        content: &Content,
        key: &Key,
        ttl_s: u32,
        labels: BTreeMap<String, String>,
        now: Instant,
    );
    fn with_membership<T>(
        &mut self,
        input: impl FnOnce(&mut Membership, &mut membership::Context<'_>) -> T,
        now: Instant,
    ) -> T;
    fn tables_are_old(&self) -> bool;
}

impl Internals for Node {
    fn send(&mut self, to: &NodeId, message: &Message, now: Instant) {
        self.send(to, message, now);
    }

    fn disconnect(&mut self, node: NodeId, now: Instant) {
        self.disconnect(node, now);
    }

    fn consume_record(
        &mut self,
        bytes: &[u8],
        age_s: Option<u32>,
        from: Option<NodeId>,
        now: Instant,
    ) {
        self.consume_record(bytes, age_s, from, now);
    }

    fn consume_certificate(&mut self, node: NodeId, message: CertificateMessage, now: Instant) {
        self.consume_certificate(node, message, now);
    }

    fn publish_lease(
        &mut self,
        content: &Content,
        key: &Key,
        ttl_s: u32,
        labels: BTreeMap<String, String>,
        now: Instant,
    ) {
        self.publish_lease(content, key, ttl_s, labels, now);
    }

    fn with_membership<T>(
        &mut self,
        input: impl FnOnce(&mut Membership, &mut membership::Context<'_>) -> T,
        now: Instant,
    ) -> T {
        self.with_membership(input, now)
    }

    fn tables_are_old(&self) -> bool {
        self.tables_are_old()
    }
}
