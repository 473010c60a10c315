//! Puts peering into states that the tests of a whole node could otherwise reach only by chance.

use std::sync::Arc;
use std::time::Instant;

use fastpath::session::Session;
use nat::{Paths, Remote};
use wire::address_record::AddressRecord;
use wire::{Candidate, NodeId};

pub use crate::discovery::AddressRecordSource;
use crate::discovery::Received;
use crate::peer::runs::Evidence;
use crate::{Peer, Peering, PeeringCommands};

/// One peer, which must exist.
pub struct Tampered<'a>(&'a mut Peer);

/// Gives access to a peer.
pub fn peer<'a>(peering: &'a mut Peering, node: &NodeId) -> Tampered<'a> {
    Tampered(peering.transport.peers.get_mut(node).expect("it is a peer"))
}

impl<'a> Tampered<'a> {
    pub fn paths(self) -> &'a mut Paths {
        &mut self.0.paths
    }

    /// Starts a handshake, even if there is a session.
    pub fn start_handshake(self, now: Instant) {
        self.0.start_handshake(now);
    }

    /// Sends the next initiation at once.
    pub fn retry_now(self, now: Instant) {
        self.0.retry_now(now);
    }

    /// Pretends that another run of it has sent an initiation.
    pub fn see_run(self, run: u32, now: Instant) {
        let evidence = Evidence {
            has_session: false,
            lacks_secret: false,
        };
        self.0.runs.judge(run, evidence, now);
    }

    /// Pretends that its initiations have had much later timestamps.
    pub fn advance_timestamp(self) {
        self.0.highest_timestamp += 1 << 40;
    }

    /// Shapes its packets on the primary path.
    pub fn shape(self) {
        self.0.shaping.paths = Vec::from_iter(self.0.paths.primary());
    }
}

/// The current session with a peer, even if it carries no packets yet.
#[must_use]
pub fn session(peer: &Peer) -> Option<Arc<Session>> {
    Some(peer.sessions.current()?.session.clone())
}

/// Sets whether this node is an anchor.
pub fn set_anchor(peering: &mut Peering, is_anchor: bool) {
    peering.parts.prober.set_anchor(is_anchor);
}

/// Pretends that a member has reported our address.
pub fn observe(
    peering: &mut PeeringCommands<'_>,
    by: NodeId,
    remote: Remote,
    observed: Option<Candidate>,
    now: Instant,
) {
    peering.with_prober(
        |prober, context| prober.handle_member_report(by, remote, observed, context, now),
        now,
    );
}

/// Pretends that an address record has arrived.
pub fn receive(
    peering: &mut PeeringCommands<'_>,
    record: &AddressRecord,
    source: AddressRecordSource,
    now: Instant,
) {
    let received = Ok(Received::new(record, source, None));
    peering.with(
        |parts, context| parts.route_record(received, context, now),
        now,
    );
}
