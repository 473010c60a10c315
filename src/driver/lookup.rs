//! Lookups of service names that this node does not know. Requests wait here until the Node has queried other nodes.

use std::sync::Arc;

use overlay::{Node, Zone};
use platform::clock;
use tokio::sync::oneshot;
use wire::Name;

use crate::dns::{LOOKUPS_MAX, LookupRequest};
use crate::error::{CallError, CallErrorKind, Pending, ReplySender};

/// The requests that wait, at most `LOOKUPS_MAX`.
#[derive(Default)]
pub struct Lookups(Vec<(Name, Waiter)>);

enum Waiter {
    Command(ReplySender<Arc<Zone>>),
    DnsServer(LookupRequest),
}

impl Lookups {
    /// Looks up a service on other nodes. The result is a zone that knows the name, or an error if no node answers.
    pub fn find(&mut self, node: &mut Node, name: Name) -> Pending<Arc<Zone>> {
        let (reply, pending) = oneshot::channel();
        self.start(node, name, Waiter::Command(reply));
        pending
    }

    /// Handles a query of the DNS server for an unknown name.
    pub(super) fn handle_query(&mut self, node: &mut Node, request: LookupRequest) {
        self.start(node, request.name.clone(), Waiter::DnsServer(request));
    }

    /// Answers the requests for `name`. `zone` is `None` if no node has answered.
    pub(super) fn handle_found(&mut self, name: &Name, zone: Option<&Arc<Zone>>) {
        for (_, waiter) in self.0.extract_if(.., |(wanted, _)| wanted == name) {
            waiter.answer(name, zone.cloned().ok_or("none of them answers"));
        }
    }

    fn start(&mut self, node: &mut Node, name: Name, waiter: Waiter) {
        if self.0.len() < LOOKUPS_MAX && node.find(&name, clock::now()) {
            self.0.push((name, waiter));
        } else {
            waiter.answer(&name, Err("too many lookups are in progress"));
        }
    }
}

impl Waiter {
    /// The waiter may be gone, so a failed send is ignored.
    fn answer(self, name: &Name, zone: Result<Arc<Zone>, &str>) {
        let unknown = |why| {
            let message = format!("{name} is stored on other machines, and {why}: try again in a moment");
            CallError::new(CallErrorKind::Timeout, message)
        };
        match self {
            Self::Command(reply) => drop(reply.send(zone.map_err(unknown))),
            Self::DnsServer(request) => drop(request.reply.send(zone.ok())),
        }
    }
}
