//! Finds out how other nodes can reach us.
//!
//! Each pong from a node with a direct path contains the address at which that node sees us.
//! Members also test on our behalf whether a datagram from another port of theirs arrives. If this
//! works for two members in different networks, we are an anchor. Before a hard punch, `samples`
//! measures which ports our NAT assigns to fresh sockets, so that the peer can predict the next
//! ones.
//!
//! `prober` owns the results, and the other components only read them.

pub(super) mod prober;
mod samples;

use super::Context;
use call::PUNCH_FIRST;
use nat::{Observations, Remote, Side, SocketId, distinct};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;
use wire::address::BlockSize;
use wire::record::CANDIDATES_MAX;
use wire::{Candidate, NatProfile, NodeId};

/// Addresses in the same block may belong to the same operator.
const OPERATOR: BlockSize = BlockSize::new(16, 32);

/// Observations of our own reachability.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    /// Our external addresses, as other nodes report them.
    pub seen: Observations,
    /// The latest address that each member reported.
    pub observed_by: BTreeMap<NodeId, SocketAddr>,
    /// The NAT in front of us.
    pub profile: NatProfile,
    /// Whether members in two different networks could dial us.
    pub is_anchor: bool,
    /// TCP port on which we accept datagrams in WebSockets.
    pub stream_port: Option<u16>,

    /// Whether IPv6 is switched off on this host.
    pub is_ipv4_only: bool,
    /// Addresses that we advertise.
    pub advertised: Vec<Candidate>,
    /// Addresses of the machine's own interfaces, and those from its configuration.
    pub(super) local: Vec<Candidate>,
    /// The addresses from which it sends to the internet. A temporary IPv6 address is only here.
    sources: Vec<Candidate>,
    /// The local addresses, with IPv4, that it had when a peer last answered.
    local_at_contact: Vec<Candidate>,
    /// External addresses that a router forwards to us.
    pub mapped: Vec<Candidate>,
}

impl Reachability {
    /// Addresses where we may be reachable: first those mapped by a router, then those seen from
    /// outside, then local ones.
    pub(super) fn all_candidates(&self, context: &Context<'_>, now: Instant) -> Vec<Candidate> {
        let seen = self.seen.reflexive(now);
        let all = self.mapped.iter().chain(&seen).chain(&self.local).copied();
        distinct(
            all.filter(|candidate| !context.is_inside(candidate.socket_address())),
            CANDIDATES_MAX,
        )
    }

    /// The description of our side in a punch request.
    pub(super) fn own_side(&self, context: &Context<'_>, now: Instant) -> Side {
        let candidates = self
            .all_candidates(context, now)
            .into_iter()
            .chain(self.seen.tentative(now));
        Side {
            profile: self.profile,
            candidates: distinct(candidates, CANDIDATES_MAX),
            public: self.public(now),
            predicted: self.seen.predicted(now),
        }
    }

    /// The description of our side in a call. A firewall opens only for the address from which we
    /// send, so that one must be in it.
    pub(super) fn side_for_calls(&self, context: &Context<'_>, now: Instant) -> Side {
        let own = self.mapped.iter().chain(&self.sources).chain(&self.local);
        let outside = own.filter(|it| !context.is_inside(it.socket_address()));
        call::own_side(outside.copied(), self.profile, &self.seen, now)
    }

    /// Our public address, even if only one observer has reported it.
    pub(super) fn public(&self, now: Instant) -> Option<Candidate> {
        self.seen
            .public(now)
            .or_else(|| self.seen.tentative(now).first().copied())
    }

    /// The addresses at which the internet sees us, even if only one observer has reported them.
    pub(crate) fn outside(&self, now: Instant) -> Vec<IpAddr> {
        let all = self
            .mapped
            .iter()
            .copied()
            .chain(self.seen.reflexive(now))
            .chain(self.public(now));
        all.map(|candidate| candidate.socket_address().ip())
            .collect()
    }

    /// Whether other nodes can probably dial us.
    pub(crate) fn may_be_dialled(&self) -> bool {
        self.is_anchor || self.public_ipv4().is_some()
    }

    /// An address that is routed on the internet, of an interface or from the configuration.
    pub(crate) fn public_ipv4(&self) -> Option<IpAddr> {
        let public = self.local.iter().find(|own| own.is_public_ipv4())?;
        Some(public.socket_address().ip())
    }

    /// Notes that a peer has answered at the machine's present place.
    fn note_contact(&mut self) {
        // IPv6 addresses change every day.
        let ipv4 = self.local.iter().filter(|it| it.socket_address().is_ipv4());
        self.local_at_contact.clear();
        self.local_at_contact.extend(ipv4);
    }

    /// Whether the machine has lost an address since a peer last answered.
    pub(crate) fn has_moved(&self) -> bool {
        let mut earlier = self.local_at_contact.iter();
        earlier.any(|address| !self.local.contains(address))
    }

    /// Whether an address is one of the host's own, with our main port.
    fn is_local(&self, address: SocketAddr) -> bool {
        self.local
            .iter()
            .any(|local| local.socket_address() == address)
    }

    /// Whether a node is on our side of the NAT. It can reach us, but that says nothing about nodes
    /// outside.
    pub(crate) fn is_neighbour(&self, ip: IpAddr) -> bool {
        let segment_of = |ip: IpAddr| BlockSize::SEGMENT.block_of(ip);
        self.local
            .iter()
            .any(|own| segment_of(own.socket_address().ip()) == segment_of(ip))
    }
}

/// Whether a remote belongs to a socket that is used only for measurements. To other nodes it looks
/// like another port of ours, and no path may use it.
pub(super) fn is_for_tests(remote: Remote) -> bool {
    matches!(remote, Remote::Udp { socket, .. } if socket != SocketId::MAIN && socket.0 < PUNCH_FIRST)
}
