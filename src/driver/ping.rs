//! Pings that wait for their answer.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use node::{Node, PathView, Remote, Selected};
use platform::clock;
use tokio::sync::oneshot;

use super::Driver;
use crate::error::{CallError, CallErrorKind, Pending, ReplySender};

/// The answer to a ping.
#[derive(Debug, Clone)]
pub struct Pong {
    /// The peer that has answered.
    pub peer: Selected,
    /// Its first mesh address.
    pub address: Option<IpAddr>,
    /// The time from the ping to the answer.
    pub round_trip: Duration,
    /// The path on which the answer has arrived.
    pub path: PathView,
}

/// The unanswered pings, by their ticket. The Node limits their number.
#[derive(Default)]
pub struct Pings(BTreeMap<u64, (Selected, ReplySender<Pong>)>);

impl Driver {
    /// Pings the peer with this name, mesh address or ID prefix.
    ///
    /// # Errors
    /// If there is no such peer, or too many pings are unanswered. The result is an error after
    /// `timeout`.
    pub fn ping(&mut self, peer: &str, timeout: Duration) -> Result<Pending<Pong>, CallError> {
        self.pings.start(&mut self.node, peer, timeout)
    }
}

impl Pings {
    /// See [`Driver::ping`].
    pub(crate) fn start(
        &mut self,
        node: &mut Node,
        peer: &str,
        timeout: Duration,
    ) -> Result<Pending<Pong>, CallError> {
        let (ticket, peer) = node.peering_mut().ping(peer, timeout, clock::now())?;
        let (reply, pending) = oneshot::channel();
        self.0.insert(ticket, (peer, reply));
        Ok(pending)
    }

    /// The number of pings that wait for their answer.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.0.len()
    }

    /// Sends the result of a ping to its caller.
    pub(super) fn handle_done(
        &mut self,
        node: &Node,
        ticket: u64,
        outcome: Option<(Duration, Remote)>,
    ) {
        let Some((peer, reply)) = self.0.remove(&ticket) else {
            return;
        };
        let result = match outcome {
            Some((round_trip, remote)) => Ok(pong(node, peer, round_trip, remote)),
            None => Err(CallError::new(
                CallErrorKind::Timeout,
                format!("{} does not answer", peer.name),
            )),
        };
        let _gone = reply.send(result);
    }
}

fn pong(node: &Node, peer: Selected, round_trip: Duration, remote: Remote) -> Pong {
    let view = node.peering().peer(&peer.node, clock::now());
    let address = view
        .as_ref()
        .and_then(|view| view.addresses.first().copied());
    // Only the view knows the hops of a circuit.
    let path = match remote.is_direct() {
        true => PathView::Direct { remote },
        false => view.map_or(PathView::None, |view| view.path),
    };
    Pong {
        peer,
        address,
        round_trip,
        path,
    }
}
