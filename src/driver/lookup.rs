//! Lookups of service names that this node does not know. Requests wait here until the Node has queried other nodes.

use std::sync::Arc;

use overlay::{PublishedService, Zone};
use wire::Name;

use super::control_thread::ReplySender;
use super::driver::Driver;
use super::refusal::{CallError, CallErrorKind};
use crate::dns::{LOOKUPS_MAX, LookupRequest};
use platform::clock;

/// A request that waits for the result of a lookup.
pub(super) enum PendingLookup {
    /// The user wants to know what the name means.
    Resolve(ReplySender<Arc<Zone>>),
    /// The user wants to publish under the name.
    Publish {
        service: Box<PublishedService>,
        sharing_nodes: Vec<String>,
        reply: ReplySender<api::PublishReply>,
    },
    /// A program queried the DNS server.
    Name(LookupRequest),
}

impl Driver {
    /// Handles a query of the DNS server for an unknown name.
    pub(super) fn handle_dns_lookup(&mut self, request: LookupRequest) {
        self.find(request.name.clone(), PendingLookup::Name(request));
    }

    /// Looks up a name for the user.
    pub(super) fn find_place(&mut self, name: Name, reply: ReplySender<Arc<Zone>>) {
        self.find(name, PendingLookup::Resolve(reply));
    }

    /// Publishes a service for the user after its name has been looked up, because another node may own it.
    pub(super) fn publish_when_known(
        &mut self,
        service: Box<PublishedService>,
        sharing_nodes: Vec<String>,
        reply: ReplySender<api::PublishReply>,
    ) {
        let name = service.name.clone();
        self.find(name, PendingLookup::Publish { service, sharing_nodes, reply });
    }

    fn find(&mut self, name: Name, lookup: PendingLookup) {
        let is_asked = self.pending.lookup_count() < LOOKUPS_MAX && self.node.find(&name, clock::now());
        if is_asked {
            self.pending.add_lookup(name, lookup);
        } else {
            self.answer_lookup(&name, lookup, None, "too many lookups are in progress");
        }
        self.drain_outputs();
    }

    /// Answers the requests whose lookups have finished.
    pub(super) fn answer_finished_lookups(&mut self) {
        while let Some((name, zone)) = self.pending.take_lookup_result() {
            for lookup in self.pending.take_lookups(&name) {
                self.answer_lookup(&name, lookup, zone.clone(), "none of them answers");
            }
        }
    }

    fn answer_lookup(&mut self, name: &Name, lookup: PendingLookup, zone: Option<Arc<Zone>>, why: &str) {
        let unknown = || {
            let message = format!("{name} is stored on other machines, and {why}: try again in a moment");
            CallError::new(CallErrorKind::Timeout, message)
        };
        // The caller may have disconnected, so a failed send is ignored.
        match lookup {
            PendingLookup::Name(request) => drop(request.reply.send(zone)),
            PendingLookup::Resolve(reply) => drop(reply.send(zone.ok_or_else(unknown))),
            PendingLookup::Publish { service, sharing_nodes, reply } => {
                let published = match zone {
                    Some(_) => self.publish(*service, &sharing_nodes),
                    None => Err(unknown()),
                };
                drop(reply.send(published));
            }
        }
    }
}
