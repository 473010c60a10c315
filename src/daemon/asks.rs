//! Lookups of service names that this node does not know. Requests wait here until the Node has queried other nodes.

use std::sync::Arc;

use overlay::{Publication, Zone};
use wire::Name;

use super::control_thread::ReplySender;
use super::driver::Driver;
use super::refusal::{CallError, CallErrorKind};
use crate::dns::{ASKS_MAX, Ask};
use crate::io::clock;

/// A request that waits for the result of a lookup.
pub(super) enum PendingLookup {
    /// The user wants to know what the name means.
    Resolve(ReplySender<Arc<Zone>>),
    /// The user wants to publish under the name.
    Publish {
        publication: Box<Publication>,
        sharing_nodes: Vec<String>,
        reply: ReplySender<api::PublishReply>,
    },
    /// A program queried the DNS server.
    Name(Ask),
}

impl Driver {
    /// Handles a query of the DNS server for an unknown name.
    pub(super) fn take_ask(&mut self, ask: Ask) {
        self.find(ask.name.clone(), PendingLookup::Name(ask));
    }

    /// Looks up a name for the user.
    pub(super) fn find_place(&mut self, name: Name, reply: ReplySender<Arc<Zone>>) {
        self.find(name, PendingLookup::Resolve(reply));
    }

    /// Publishes a service for the user after its name has been looked up, because another node may own it.
    pub(super) fn publish_when_known(
        &mut self,
        publication: Box<Publication>,
        sharing_nodes: Vec<String>,
        reply: ReplySender<api::PublishReply>,
    ) {
        let name = publication.name.clone();
        self.find(name, PendingLookup::Publish { publication, sharing_nodes, reply });
    }

    fn find(&mut self, name: Name, wants: PendingLookup) {
        let is_asked = self.pending.lookup_count() < ASKS_MAX && self.node.find(&name, clock::now());
        if is_asked {
            self.pending.add_lookup(name, wants);
        } else {
            self.tell(&name, wants, None, "too many lookups are in progress");
        }
        self.drain_outputs();
    }

    /// Answers the requests whose lookups have finished.
    pub(super) fn answer_finished_lookups(&mut self) {
        while let Some((name, zone)) = self.pending.take_lookup_result() {
            for wants in self.pending.take_lookups(&name) {
                self.tell(&name, wants, zone.clone(), "none of them answers");
            }
        }
    }

    fn tell(&mut self, name: &Name, wants: PendingLookup, zone: Option<Arc<Zone>>, why: &str) {
        let unknown = || {
            let message = format!("{name} is stored on other machines, and {why}: try again in a moment");
            CallError::new(CallErrorKind::Timeout, message)
        };
        // The caller may have disconnected, so a failed send is ignored.
        match wants {
            PendingLookup::Name(ask) => drop(ask.reply.send(zone)),
            PendingLookup::Resolve(reply) => drop(reply.send(zone.ok_or_else(unknown))),
            PendingLookup::Publish { publication, sharing_nodes, reply } => {
                let published = match zone {
                    Some(_) => self.publish(*publication, &sharing_nodes),
                    None => Err(unknown()),
                };
                drop(reply.send(published));
            }
        }
    }
}
