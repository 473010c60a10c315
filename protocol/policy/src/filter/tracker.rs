//! The state of a filter: the flows that this side has started, and the verdicts for recent
//! packets.

use super::FlowTable;
use super::flow::{Flow, Role};
use super::verdicts::Verdicts;
use std::sync::Arc;
use wire::packet::Packet;

pub(super) struct Tracker {
    pub(super) flows: Arc<FlowTable>,
    /// Inbound flows that are accepted.
    pub(super) accepted: Verdicts,
    /// Outbound flows that need not be recorded in `flows` again.
    noted: Verdicts,
}

impl Tracker {
    pub(super) fn new(flows: Arc<FlowTable>, keys: [u64; 6]) -> Self {
        flows.note_new_filter();
        Self {
            flows,
            accepted: Verdicts::new(keys),
            noted: Verdicts::new(keys),
        }
    }

    /// Records a packet that this side sends. `allows` tells whether the other side may start a
    /// flow.
    #[inline]
    pub(super) fn note_sent(&self, packet: &Packet, bytes: &[u8], allows: impl Fn(&Flow) -> bool) {
        if !self.noted.contains(packet, bytes) {
            self.note_flow(packet, bytes, allows);
        }
    }

    /// Lets idle flows expire.
    pub(super) fn age(&self) {
        self.flows.age();
        self.accepted.clear();
        self.noted.clear();
    }

    #[cold]
    fn note_flow(&self, packet: &Packet, bytes: &[u8], allows: impl Fn(&Flow) -> bool) {
        match Flow::of(packet, bytes) {
            Some((flow, Role::Request)) => self.flows.note_sent(&flow),
            // Our replies to allowed requests must not keep a flow open after it is no longer
            // allowed.
            Some((flow, Role::Either)) if !allows(&flow.reversed()) => self.flows.note_sent(&flow),
            _ => {}
        }
        self.noted.insert(packet, bytes);
    }
}
