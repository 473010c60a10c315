//! The packet filter. Workers share it; it takes no lock, reads no clock and allocates nothing.
//!
//! A packet is accepted if a rule allows it, or if it is a reply:
//!
//! * **UDP, ping and other protocols:** this side has recently sent a request that a rule allows.
//!   Of broadcasts, only a client's query has replies. They may come from any port.
//! * **TCP:** this side has sent the SYN. Connections must outlive the daemon, so without that
//!   memory a segment is also accepted if a rule allows the opposite direction, unless the ports
//!   or a listening socket show that this side is the server. Such a segment cannot open a
//!   connection.
//! * **ICMP errors:** they quote a packet that this side has sent or may send.
//!
//! Every packet is checked, so a new policy applies to open connections too. A cache of verdicts
//! makes that cheap.

mod flow;
mod flow_table;
mod inbound;
mod tracker;
mod verdicts;

pub use flow_table::FlowTable;
pub use inbound::InboundFilter;

use crate::{Party, Table, Traffic};
use flow::{Flow, Role};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tracker::Tracker;
use wire::Name;
use wire::packet::Packet;
use wire::packet::protocol::{TCP, UDP};

/// Filters the packets that arrive at one node.
#[derive(derive_more::Debug)]
#[debug("Filter {{ .. }}")]
pub struct Filter {
    table: Arc<Table>,
    /// The internet behind this node, or behind the exit that it uses.
    internet: Option<usize>,
    /// The addresses that this node has on the internet behind it.
    exit_addresses: Vec<IpAddr>,
    tracker: Tracker,
}

impl Filter {
    /// `internet` is a number from [`Table::internet_behind`]. Successive filters share `flows`.
    /// `keys` must be secret random numbers.
    #[must_use]
    pub fn new(
        table: Arc<Table>,
        internet: Option<usize>,
        flows: Arc<FlowTable>,
        keys: [u64; 6],
    ) -> Self {
        Self {
            table,
            internet,
            exit_addresses: vec![],
            tracker: Tracker::new(flows, keys),
        }
    }

    /// Names this exit's own addresses on the internet. Packets from the mesh get there past the
    /// firewalls that protect it from the internet, so they also need a rule for the machine.
    #[must_use]
    pub fn with_exit_addresses(mut self, addresses: Vec<IpAddr>) -> Self {
        self.exit_addresses = addresses;
        self
    }

    /// Whether a packet may be delivered. The caller has verified its source; `is_senders` tells
    /// whether another address belongs to the same sender.
    #[inline]
    pub fn accepts(
        &self,
        packet: &Packet,
        bytes: &[u8],
        is_senders: impl Fn(IpAddr) -> bool,
    ) -> bool {
        self.tracker.accepted.contains(packet, bytes) || self.judge(packet, bytes, is_senders)
    }

    /// Records a packet that this side sends, so that replies to it are accepted.
    #[inline]
    pub fn note_sent(&self, packet: &Packet, bytes: &[u8]) {
        self.tracker
            .note_sent(packet, bytes, |flow| self.allows(flow));
    }

    /// Whether a machine may see a broadcast of this side, because a rule allows it or the request
    /// that it may answer. Records a query, so that replies are accepted. The destination in `copy`
    /// must be that machine. For a later fragment, pass the first one.
    #[must_use]
    pub fn release_broadcast(&self, copy: &Packet, bytes: &[u8]) -> bool {
        let Some((flow, role)) = Flow::of(copy, bytes) else {
            return false;
        };
        if role == Role::LaterFragment {
            return false;
        }
        if self.allows(&flow) {
            if flow.is_query() {
                self.tracker.flows.note_sent(&flow.as_broadcast());
            }
            return true;
        }
        role == Role::Either && self.allows(&flow.reversed())
    }

    /// Whether a client may use the service with this name at a TCP port of this node. Services can
    /// share a port, and packets do not show for which one they are.
    #[must_use]
    pub fn allows_service(&self, client: IpAddr, server: SocketAddr, name: &Name) -> bool {
        let traffic = Traffic::new(TCP, server.port());
        let parties = self.party_at(client).zip(self.party_at(server.ip()));
        client == server.ip()
            || self.is_open(server.ip())
            || parties.is_some_and(|(from, to)| self.table.allows_service(from, to, traffic, name))
    }

    /// Lets idle flows expire. Call it every [`crate::limits::FLOW_AGE_INTERVAL`].
    pub fn age_flows(&self) {
        self.tracker.age();
    }

    #[cold]
    fn judge(&self, packet: &Packet, bytes: &[u8], is_senders: impl Fn(IpAddr) -> bool) -> bool {
        if self.is_open(packet.destination) {
            self.tracker.accepted.insert(packet, bytes);
            return true;
        }

        let Some((flow, role)) = Flow::of(packet, bytes) else {
            return false;
        };

        let request = flow.reversed();
        let is_accepted = match role {
            Role::Request => self.allows(&flow),
            Role::Reply => self.is_requested(&request),
            Role::Either => self.allows(&flow) || self.is_requested(&request),
            Role::Segment => self.allows(&flow) || self.is_our_connection(&request),
            // A reset reveals nothing and reaches no program, and it must arrive when a connection
            // is forbidden.
            Role::Reset => {
                self.is_machine(flow.destination)
                    || self.allows(&flow)
                    || self.is_our_connection(&request)
            }
            // The destination discards it unless the first fragment is accepted too.
            Role::LaterFragment => {
                self.allows_any(&flow)
                    || (self.allows_any(&request) || self.may_be_service(&request))
            }
            Role::Error(quoted) => {
                quoted.source == flow.destination
                    && is_senders(quoted.destination)
                    && (self.tracker.flows.was_sent(&quoted)
                        || self.allows(&quoted)
                        || self.allows(&quoted.reversed()))
            }
        };

        if is_accepted {
            self.tracker.accepted.insert(packet, bytes);
            if flow.protocol == TCP && role == Role::Request && flow.reversed().may_be_from_client()
            {
                self.tracker.flows.note_accepted(&flow);
            }
        }
        is_accepted
    }

    /// Without the check of the rules, two forbidden machines could talk by sending to each other
    /// at the same time.
    fn is_requested(&self, request: &Flow) -> bool {
        let flows = &self.tracker.flows;
        (flows.was_sent(request) && (self.allows(request) || self.may_be_service(request)))
            || (flows.was_sent(&request.as_broadcast()) && self.allows_any(request))
    }

    /// A recorded connection needs no check of the rules: the server's node decides, and no SYN can
    /// pose as a reply.
    fn is_our_connection(&self, request: &Flow) -> bool {
        self.tracker.flows.was_sent(request)
            || (request.may_be_from_client()
                && !self.tracker.flows.was_accepted(&request.reversed())
                && (self.allows(request) || self.may_be_service(request)))
    }

    /// Whether the flow may go to an allowed service whose instances this node does not know. The
    /// receiving node knows them, and decides.
    fn may_be_service(&self, flow: &Flow) -> bool {
        [TCP, UDP].contains(&flow.protocol)
            && self.is_machine(flow.destination)
            && self
                .party_at(flow.source)
                .is_some_and(|from| self.table.has_unknown_service[from])
    }

    fn allows(&self, flow: &Flow) -> bool {
        self.allows_traffic(flow, flow.traffic())
    }

    /// Every rule includes ping.
    fn allows_any(&self, flow: &Flow) -> bool {
        self.allows_traffic(flow, Traffic::PING)
    }

    fn allows_traffic(&self, flow: &Flow, traffic: Traffic) -> bool {
        let parties = self
            .party_at(flow.source)
            .zip(self.party_at(flow.destination));
        parties.is_some_and(|(from, to)| {
            let exit = self.exit_at(to, flow.destination);
            self.table.allows(from, to, traffic)
                && exit.is_none_or(|exit| self.table.allows_explicitly(from, exit, traffic))
        })
    }

    /// The exit itself, if an address of the party `to` is one of its own.
    fn exit_at(&self, to: usize, address: IpAddr) -> Option<usize> {
        let Party::Internet(exit) = self.table.parties[to] else {
            return None;
        };
        self.exit_addresses.contains(&address).then_some(exit)
    }

    /// With the default `allow`, a filter exists only to protect private replicas.
    fn is_open(&self, destination: IpAddr) -> bool {
        self.table.document.allows_all
            && self
                .party_at(destination)
                .is_some_and(|to| !self.table.is_private[to])
    }

    fn is_machine(&self, address: IpAddr) -> bool {
        self.party_at(address)
            .is_some_and(|party| matches!(self.table.parties[party], Party::Machine(_)))
    }

    fn party_at(&self, address: IpAddr) -> Option<usize> {
        self.table.party_at(address, self.internet)
    }
}

#[cfg(test)]
pub(crate) mod tests;
