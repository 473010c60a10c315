//! Lookups of service names that this node does not know. Requests wait here until the Node has
//! queried other nodes.

use std::sync::Arc;

use node::{Node, Zone};
use platform::clock;
use tokio::sync::oneshot;
use wire::Name;

use super::Driver;
use crate::dns::{LOOKUPS_MAX, LookupRequest};
use crate::error::{CallError, CallErrorKind, Pending};

/// The requests of commands and of the DNS server that wait, at most `LOOKUPS_MAX`.
#[derive(Default)]
pub struct Lookups(Vec<LookupRequest>);

impl Driver {
    /// Looks up a service on other nodes. The result is a zone that knows the name, or an error if
    /// no node answers.
    pub fn find(&mut self, name: Name) -> Pending<Arc<Zone>> {
        self.lookups.find(&mut self.node, name)
    }
}

impl Lookups {
    /// See [`Driver::find`].
    pub(crate) fn find(&mut self, node: &mut Node, name: Name) -> Pending<Arc<Zone>> {
        let (reply, pending) = oneshot::channel();
        self.handle_query(node, LookupRequest { name, reply });
        pending
    }

    pub(super) fn handle_query(&mut self, node: &mut Node, request: LookupRequest) {
        if self.0.len() < LOOKUPS_MAX && node.directory_mut().find(&request.name, clock::now()) {
            self.0.push(request);
        } else {
            answer(request, Err("too many lookups are in progress"));
        }
    }

    /// Answers the requests for `name`. `zone` is `None` if no node has answered.
    pub(super) fn handle_found(&mut self, name: &Name, zone: Option<&Arc<Zone>>) {
        for request in self.0.extract_if(.., |request| request.name == *name) {
            answer(request, zone.cloned().ok_or("none of them answers"));
        }
    }
}

fn answer(LookupRequest { name, reply }: LookupRequest, zone: Result<Arc<Zone>, &str>) {
    let _gone = reply.send(zone.map_err(|why| {
        let message =
            format!("{name} is stored on other machines, and {why}: try again in a moment");
        CallError::new(CallErrorKind::Timeout, message)
    }));
}
