//! The filter that a machine's owner sets. It applies in addition to the policy, and **must never**
//! depend on anything that an admin signs.

use super::flow::{Flow, Role};
use super::{FlowTable, Tracker};
use crate::Ports;
use crate::limits::EPHEMERAL_PORT_MIN;
use std::sync::Arc;
use wire::packet::Packet;
use wire::packet::protocol::TCP;

/// Accepts packets to open ports, and replies to what this machine has sent. Like
/// [`super::Filter`], it takes no lock, reads no clock and allocates nothing.
#[derive(derive_more::Debug)]
pub struct InboundFilter {
    open: Ports,
    #[debug(skip)]
    tracker: Tracker,
}

impl InboundFilter {
    /// Successive filters share `flows`. `keys` must be secret random numbers.
    #[must_use]
    pub fn new(open: Ports, flows: Arc<FlowTable>, keys: [u64; 6]) -> Self {
        Self {
            open,
            tracker: Tracker::new(flows, keys),
        }
    }

    /// The traffic that other machines may start.
    #[must_use]
    pub fn open(&self) -> &Ports {
        &self.open
    }

    /// The flows, for the next filter.
    #[must_use]
    pub fn flows(&self) -> Arc<FlowTable> {
        self.tracker.flows.clone()
    }

    /// Whether a packet to this machine may be delivered.
    #[inline]
    #[must_use]
    pub fn accepts(&self, packet: &Packet, bytes: &[u8]) -> bool {
        self.tracker.accepted.contains(packet, bytes) || self.judge(packet, bytes)
    }

    /// Records a packet that this machine sends, so that replies to it are accepted.
    #[inline]
    pub fn note_sent(&self, packet: &Packet, bytes: &[u8]) {
        self.tracker
            .note_sent(packet, bytes, |flow| self.is_open(flow));
    }

    /// Records a broadcast of this machine, so that replies from the destination in `copy` are
    /// accepted: for a ping, and for a query to a port that the owner has opened here too.
    ///
    /// An admin switches broadcast on, and no program chooses the receivers. So the owner must have
    /// named the protocol: the ports alone cannot tell a client from a server with a high port.
    pub fn note_broadcast(&self, copy: &Packet, bytes: &[u8]) {
        let Some((flow, role)) = Flow::of(copy, bytes) else {
            return;
        };
        if role == Role::Request || (role == Role::Either && flow.is_query() && self.is_open(&flow))
        {
            self.tracker.flows.note_sent(&flow.as_broadcast());
        }
    }

    /// Lets idle flows expire. Call it every [`crate::limits::FLOW_AGE_INTERVAL`].
    pub fn age_flows(&self) {
        self.tracker.age();
    }

    #[cold]
    fn judge(&self, packet: &Packet, bytes: &[u8]) -> bool {
        let Some((flow, role)) = Flow::of(packet, bytes) else {
            return false;
        };

        let is_accepted = match role {
            Role::Request => self.is_open(&flow),
            Role::Reply => self.is_requested(&flow.reversed()),
            Role::Either => self.is_open(&flow) || self.is_requested(&flow.reversed()),
            Role::Segment => self.is_open(&flow) || self.is_ours(&flow.reversed()),
            // A reset reaches no program, and a later fragment is discarded unless the first one is
            // accepted too.
            Role::Reset | Role::LaterFragment => true,
            Role::Error(quoted) => {
                quoted.source == flow.destination
                    && (self.is_open(&quoted.reversed()) || self.is_ours(&quoted))
            }
        };

        if is_accepted {
            self.tracker.accepted.insert(packet, bytes);
            if flow.protocol == TCP && role == Role::Request {
                self.tracker.flows.note_accepted(&flow);
            }
        }
        is_accepted
    }

    fn is_open(&self, flow: &Flow) -> bool {
        self.open.contains(flow.traffic())
    }

    fn is_requested(&self, request: &Flow) -> bool {
        self.tracker.flows.was_sent(request) || self.tracker.flows.was_sent(&request.as_broadcast())
    }

    /// Whether this machine has started a flow. TCP connections outlive the daemon, so a client's
    /// port suffices for them.
    fn is_ours(&self, request: &Flow) -> bool {
        let is_from_client = request.protocol == TCP && request.source_port >= EPHEMERAL_PORT_MIN;
        self.tracker.flows.was_sent(request)
            || (is_from_client && !self.tracker.flows.was_accepted(&request.reversed()))
    }
}
