//! The immutable snapshot with which workers process packets without asking the Node.
//!
//! The Node publishes a new snapshot whenever a route, a session, a path or an invite changes.
//! Lookups map a prefix or an index to a position in a vector, without hashing or locking.

use crate::Destination;
use crate::address_record_limiter::AddressRecordLimiter;
use crate::forwarding::{ExitShare, Labels};
use crate::handshake_limiter::HandshakeLimiter;
use crate::mac1_keys::Mac1Keys;
use crate::session::{PlaintextKind, Session};
use crate::traffic_alarm::{TrafficAlarm, TrafficWatch};
use crate::vwire_ends::{VwireEnds, VwireRoute};
use ipnet::IpNet;
use nat::{Mtu, Remote};
use policy::{Filter, InboundFilter};
use routing::RouteTable;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64};
use wire::address::is_internet;
use wire::datagram::{HEADER_LENGTH, TAG_LENGTH};
use wire::{InviteId, NodeId};

/// Bits of a session index that hold its position in the table. The others are random, so that a
/// guessed index or one of a previous session does not match.
const POSITION_BITS: u32 = 16;
/// Maximum number of sessions.
pub const SESSIONS_MAX: usize = 1 << POSITION_BITS;

/// Counters and flags of one peer, shared between the workers and the Node.
#[derive(Debug, Default)]
pub struct PeerShared {
    /// Bytes of inner packets received.
    pub rx_bytes: AtomicU64,
    /// Bytes of inner packets sent.
    pub tx_bytes: AtomicU64,
    /// Inner packets received, counted before they are joined.
    pub rx_packets: AtomicU64,
    /// Inner packets sent. Each segment of a superpacket counts.
    pub tx_packets: AtomicU64,
    /// Packets that the policy has rejected since the Node last reset this counter.
    pub rejections: AtomicU32,
    /// Set by a worker that has notified the Node of a new remote address, and cleared by the Node
    /// when it has processed the notice.
    pub roaming_reported: AtomicBool,
    /// Set by a worker when this exit delivers a packet from the internet, and cleared by the Node.
    pub has_internet_packet: AtomicBool,
    /// The shaper's latest measurements.
    pub shaping: SharedFigures,
    /// Tells the Node of the first packet on an idle path.
    pub watch: TrafficWatch,
}

/// The shaper's measurements of the packets to a peer. All but the totals are zero while there are
/// none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShapingFigures {
    /// Bytes per second that arrived in the last second, with the outer headers.
    pub rate: u64,
    /// The part of that rate that streams have carried.
    pub stream_rate: u64,
    /// Lost datagrams per million, before repair.
    pub loss_ppm: u32,
    /// The delay in queues on the way, in microseconds.
    pub queue_us: u32,
    /// Whether the path limits the rate.
    pub is_saturated: bool,
    /// Whether it limits TCP, and not only other packets.
    pub limits_tcp: bool,
    /// Whether the packets include a call or a game, and no heavy loss is breaking it.
    pub has_intact_call: bool,
    /// All retransmissions so far.
    pub repairs: u64,
    /// All packets that were sent twice so far.
    pub copies: u64,
}

/// The same, as a worker shares it with the Node.
#[derive(Debug, Default)]
pub struct SharedFigures {
    rate: AtomicU64,
    stream_rate: AtomicU64,
    loss_ppm: AtomicU32,
    queue_us: AtomicU32,
    is_saturated: AtomicBool,
    limits_tcp: AtomicBool,
    has_intact_call: AtomicBool,
    repairs: AtomicU64,
    copies: AtomicU64,
    longest_arrived: AtomicU16,
}

impl SharedFigures {
    pub(crate) fn store(&self, statistics: &shaper::Statistics) {
        self.rate.store(statistics.rate, Relaxed);
        self.stream_rate.store(statistics.stream_rate, Relaxed);
        self.loss_ppm.store(statistics.loss_ppm, Relaxed);
        self.queue_us.store(
            statistics.queue.as_micros().try_into().unwrap_or(u32::MAX),
            Relaxed,
        );
        self.is_saturated.store(statistics.is_saturated, Relaxed);
        self.limits_tcp.store(statistics.limits_tcp, Relaxed);
        self.has_intact_call
            .store(statistics.has_intact_call, Relaxed);
        self.repairs.fetch_add(statistics.repairs, Relaxed);
        self.copies.fetch_add(statistics.copies, Relaxed);
        self.longest_arrived
            .fetch_max(statistics.longest_arrived, Relaxed);
    }

    /// The highest [`shaper::Statistics::longest_arrived`] since the last call.
    pub fn take_longest_arrived(&self) -> u16 {
        self.longest_arrived.swap(0, Relaxed)
    }

    pub fn load(&self) -> ShapingFigures {
        ShapingFigures {
            rate: self.rate.load(Relaxed),
            stream_rate: self.stream_rate.load(Relaxed),
            loss_ppm: self.loss_ppm.load(Relaxed),
            queue_us: self.queue_us.load(Relaxed),
            is_saturated: self.is_saturated.load(Relaxed),
            limits_tcp: self.limits_tcp.load(Relaxed),
            has_intact_call: self.has_intact_call.load(Relaxed),
            repairs: self.repairs.load(Relaxed),
            copies: self.copies.load(Relaxed),
        }
    }
}

impl PeerShared {
    /// Bytes received and sent.
    #[must_use]
    pub fn bytes(&self) -> (u64, u64) {
        (self.rx_bytes.load(Relaxed), self.tx_bytes.load(Relaxed))
    }

    /// Packets received and sent.
    #[must_use]
    pub fn packets(&self) -> (u64, u64) {
        (self.rx_packets.load(Relaxed), self.tx_packets.load(Relaxed))
    }

    /// Bytes received and sent, in the form that `nat` expects.
    pub fn traffic(&self) -> nat::Traffic {
        let (received, sent) = self.bytes();
        nat::Traffic { received, sent }
    }
}

/// The session and path of one peer.
#[derive(Debug, Clone)]
pub struct PeerRow {
    /// The session that encrypts packets, if there is one.
    pub session: Option<Arc<Session>>,
    /// The primary path, while there is a session of any kind.
    pub remote: Option<Remote>,
    /// The path for packets, and the others that either side may have chosen.
    pub way: Option<Way>,
    /// The further paths that shaped packets may take.
    pub other_ways: Vec<Way>,
    /// The paths over which packets are shaped; empty if they are not. Each has a way above.
    pub shaped_paths: Vec<Remote>,
    /// When the shaper sends packets twice.
    pub copying: shaper::Copying,
    /// Maximum length of packets to the peer.
    pub mtu: Mtu,
    /// Counters.
    pub shared: Arc<PeerShared>,
    /// The access policy; `None` if the peer may send everything.
    pub filter: Option<Arc<Filter>>,
    /// Our ends of the wires to the peer.
    pub vwires: Option<VwireEnds>,
}

impl PeerRow {
    /// Where to send datagrams on a path; `None` unless it is one of the peer's.
    pub fn destination(&self, remote: Remote) -> Option<Destination> {
        self.way
            .iter()
            .chain(&self.other_ways)
            .find(|way| way.remote == remote)
            .map(|way| way.to)
    }
}

/// A path, and the next destination of its datagrams: for a circuit, that is the first hop.
#[derive(Debug, Clone, Copy)]
pub struct Way {
    /// The path, as the Node names it.
    pub remote: Remote,
    /// Where its datagrams go.
    pub to: Destination,
}

/// A place on this machine where packets enter and leave the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// The TUN: local programs, and the subnets and the internet behind this machine.
    Host,
    /// The tunnel or device of the guest at this position.
    Guest(u32),
    /// The device of a wire, by the number from `PeeringCommands::open_vwire`. No address
    /// is behind it.
    Vwire(u32),
}

/// One value for IPv4 and one for IPv6.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct ByFamily<T> {
    /// For IPv4.
    pub v4: T,
    /// For IPv6.
    pub v6: T,
}

impl<T: Copy> ByFamily<T> {
    /// The value for the family of an address.
    pub fn of(&self, address: IpAddr) -> T {
        if address.is_ipv4() { self.v4 } else { self.v6 }
    }
}

/// In [`Routes::table`], the owner of a prefix that lies inside that of a peer, but belongs to a
/// member that is not a peer.
pub const NO_PEER: usize = usize::MAX;

/// The addresses of all peers, and our own.
#[derive(Debug, Default)]
pub struct Routes {
    /// Maps a prefix to the position of the peer that owns it.
    pub table: RouteTable<usize>,
    /// Whether some members are not peers, so that `table` lacks their addresses.
    pub is_partial: bool,
    /// Our own mesh addresses.
    pub own: Vec<IpAddr>,
    /// Mesh addresses of our guests, and the guests' positions.
    pub guests: BTreeMap<IpAddr, u32>,
    /// Subnets for which we are a router.
    pub served: Vec<IpNet>,
    /// Maps a subnet to an index in `routers`.
    pub subnets: RouteTable<usize>,
    /// All routers of each subnet. Packets are sent to one of them and accepted from any.
    pub routers: Vec<Vec<usize>>,
    /// The network's own prefixes. Addresses in them never count as internet addresses, even if
    /// they are public.
    pub network: Vec<IpNet>,
    /// Whether we are an exit, which accepts packets to the internet and sends packets from there.
    pub is_exit: ByFamily<bool>,
    /// Whether an address is a neighbour of this machine, and so is not on the internet. Empty if
    /// we are not an exit.
    pub surroundings: RouteTable<bool>,
    /// Exit budgets of the peers that may use us as an exit, by position. Empty if we are not an
    /// exit or have no rate limit.
    pub shares: Vec<Option<ExitShare>>,
    /// Position of the exit that we use, for each family that it offers.
    pub exit: ByFamily<Option<usize>>,
    /// The broadcast address of the network's IPv4 range.
    pub broadcast_address: Option<IpAddr>,
    /// The peers with which we exchange broadcasts, by position, and their own addresses. Empty
    /// while broadcast is off.
    pub broadcast_peers: BTreeMap<usize, ByFamily<IpAddr>>,
}

impl Routes {
    /// Whether packets to this address are for this machine: it is one of our own, in a subnet for
    /// which we are a router, or on the internet while we are an exit.
    #[must_use]
    pub fn is_behind_host(&self, address: IpAddr) -> bool {
        self.own.contains(&address)
            || self.served.iter().any(|prefix| prefix.contains(&address))
            || self.is_exit_traffic(address)
    }

    /// Whether a destination is a multicast group, or the limited or the directed broadcast
    /// address.
    pub(crate) fn is_group(&self, destination: IpAddr) -> bool {
        destination.is_multicast()
            || destination == Ipv4Addr::BROADCAST
            || Some(destination) == self.broadcast_address
    }

    /// The port behind which an address is; `None` if it is not on this machine.
    #[inline]
    #[must_use]
    pub fn port(&self, address: IpAddr) -> Option<Port> {
        if self.is_behind_host(address) {
            return Some(Port::Host);
        }
        self.guests.get(&address).copied().map(Port::Guest)
    }

    /// Whether an address is on the internet and we are an exit for its family.
    #[inline]
    pub fn is_exit_traffic(&self, address: IpAddr) -> bool {
        self.is_exit.of(address)
            && self.is_outside(address)
            && self.surroundings.lookup(address) != Some(true)
    }

    /// The exit budgets of the peer at a position; `None` if it has no limit.
    pub fn share(&self, peer: usize) -> Option<&ExitShare> {
        self.shares.get(peer)?.as_ref()
    }

    /// Position of the peer that receives packets to an address.
    #[inline]
    #[must_use]
    pub fn next(&self, destination: IpAddr) -> Option<usize> {
        if let Some(owner) = self.table.lookup(destination) {
            return (owner != NO_PEER).then_some(owner);
        }
        let exit = self.exit.of(destination)?;
        self.is_outside(destination).then_some(exit)
    }

    /// Whether an address may belong to a member that is not a peer.
    pub(crate) fn may_lack(&self, address: IpAddr) -> bool {
        self.is_partial && self.network.iter().any(|own| own.contains(&address))
    }

    /// Whether an address is on the internet and in no subnet of the mesh.
    pub(crate) fn is_outside(&self, address: IpAddr) -> bool {
        is_internet(address)
            && !self.network.iter().any(|own| own.contains(&address))
            && self.table.lookup(address).is_none()
    }

    /// The source check: whether the peer at a position may send packets from this inner source.
    /// Addresses in a subnet are accepted from all of its approved routers, because return traffic
    /// may take another route. Internet addresses are only accepted from our exit.
    #[must_use]
    pub fn permits(&self, source: IpAddr, peer: usize) -> bool {
        match self.table.lookup(source) {
            Some(owner) if owner == peer => true,
            Some(_) => self
                .subnets
                .lookup(source)
                .is_some_and(|place| self.routers[place].contains(&peer)),
            None => self.exit.of(source) == Some(peer) && self.is_outside(source),
        }
    }
}

/// An immutable snapshot of all that the workers need to handle a packet.
#[derive(Clone)]
pub struct Tables {
    /// Which peer or port gets a packet.
    pub routes: Arc<Routes>,
    /// The peers, by their positions.
    pub peers: Vec<Option<PeerRow>>,
    /// The sessions, by the positions in their receiver indices.
    pub sessions: Vec<Option<Arc<Session>>>,
    /// The circuits that end here or pass through this node.
    pub labels: Labels,
    /// The nodes to which we have wires.
    pub vwires: BTreeMap<NodeId, VwireRoute>,
    /// The access policy between our own ports; `None` if everything is allowed.
    pub local_filter: Option<Arc<Filter>>,
    /// Whether the filters have all answers of the Rego documents.
    pub is_policy_complete: bool,
    /// The owner's filter for packets of peers; `None` if everything is open.
    pub inbound_filter: Option<Arc<InboundFilter>>,
    /// Recognise the handshakes of members.
    pub mac1_keys: Arc<Mac1Keys>,
    /// Protects the Node from floods of handshakes.
    pub handshake_limiter: Arc<HandshakeLimiter>,
    /// Whether our response to an initiation would exceed half of its length. Then the sender needs
    /// a cookie first, to limit amplification.
    pub response_is_long: bool,
    /// Protects the Node from floods of address records.
    pub address_records: Arc<AddressRecordLimiter>,
    /// Raised by the first packet on an idle path.
    pub traffic_alarm: Arc<TrafficAlarm>,
    /// Invites with which an enrolment may start, and their MAC keys.
    pub invites: Arc<Vec<(InviteId, [u8; 32])>>,
}

/// The access policy for the clients of services that share a port.
#[derive(Debug, Clone)]
pub struct ServicePolicy {
    /// The rules, and the answers of Rego documents that have arrived.
    pub filter: Arc<Filter>,
    /// Whether all answers have arrived. Until then, a denial may be temporary.
    pub is_complete: bool,
}

impl Tables {
    /// Our own mesh addresses.
    #[must_use]
    pub fn own_addresses(&self) -> &[IpAddr] {
        &self.routes.own
    }

    /// The addresses of all peers.
    #[must_use]
    pub fn routes(&self) -> Arc<Routes> {
        self.routes.clone()
    }

    /// The access policy; `None` if everything is allowed.
    #[must_use]
    pub fn service_policy(&self) -> Option<ServicePolicy> {
        Some(ServicePolicy {
            filter: self.local_filter.clone()?,
            is_complete: self.is_policy_complete,
        })
    }

    /// The port behind which an address is; `None` if it is not on this machine.
    #[must_use]
    pub fn port(&self, address: IpAddr) -> Option<Port> {
        self.routes.port(address)
    }

    /// Whether an address is on the internet, and neither in the mesh nor in one of its subnets.
    #[must_use]
    pub fn is_internet(&self, address: IpAddr) -> bool {
        self.routes.is_outside(address)
            && !self
                .routes
                .served
                .iter()
                .any(|prefix| prefix.contains(&address))
    }

    /// Whether our exit carries the address family of this address.
    #[must_use]
    pub fn uses_exit(&self, address: IpAddr) -> bool {
        self.routes.exit.of(address).is_some()
    }

    /// Number of slots for sessions, used or free: the highest number of simultaneous sessions and
    /// handshakes so far.
    #[must_use]
    pub fn session_slots(&self) -> usize {
        self.sessions.len()
    }

    /// A modified copy for tests: its worker treats `source` as our own address, and sends packets
    /// for `destination` to the peer that owns `receiver`. This simulates a malicious member, to
    /// test the checks at the other end.
    #[doc(hidden)]
    #[must_use]
    pub fn with_spoofed_route(
        &self,
        source: IpAddr,
        destination: IpAddr,
        receiver: IpAddr,
    ) -> Self {
        let mut table = self.routes.table.clone();
        if let Some(position) = table.lookup(receiver) {
            table.insert(destination.into(), position);
        }
        Self {
            routes: Arc::new(Routes {
                table,
                own: vec![source],
                ..Routes::default()
            }),
            ..self.clone()
        }
    }

    /// Encrypts arbitrary bytes as a control message for the peer that owns a mesh address. `None`
    /// without a session or a direct path. For tests that simulate a malicious member.
    #[doc(hidden)]
    #[must_use]
    pub fn seal_control(&self, receiver: IpAddr, message: &[u8]) -> Option<(Remote, Vec<u8>)> {
        let row = self.peer(self.routes.table.lookup(receiver)?)?;
        let mut datagram = [&[0; HEADER_LENGTH], message, &[0; TAG_LENGTH]].concat();
        row.session
            .as_ref()?
            .seal(PlaintextKind::Control, &mut datagram)
            .ok()?;
        Some((row.remote.filter(Remote::is_direct)?, datagram))
    }

    /// The owner's filter, if there is one and this is one of our own addresses.
    #[inline]
    pub(crate) fn inbound_filter_at(&self, address: IpAddr) -> Option<&InboundFilter> {
        let filter = self.inbound_filter.as_deref()?;
        self.routes.own.contains(&address).then_some(filter)
    }

    /// The peer at a position.
    pub fn peer(&self, position: usize) -> Option<&PeerRow> {
        self.peers.get(position)?.as_ref()
    }

    /// Whether there is a session with the peer at a remote. Iterates over all peers.
    pub(crate) fn has_session_at(&self, remote: Remote) -> bool {
        self.peers
            .iter()
            .flatten()
            .any(|row| row.remote == Some(remote))
    }

    /// The remote of a peer that is reached without a hop.
    pub(crate) fn direct_remote(&self, position: usize) -> Option<Remote> {
        self.peer(position)?.remote.filter(Remote::is_direct)
    }

    pub(crate) fn session(&self, index: u32) -> Option<&Arc<Session>> {
        let session = self.sessions.get(position_of(index))?.as_ref()?;
        (session.local_index == index).then_some(session)
    }
}

/// Position of a session in the table.
pub fn position_of(index: u32) -> usize {
    (index & ((1 << POSITION_BITS) - 1)) as usize
}

/// Combines a position and a random number into a session index.
pub fn index_at(position: usize, random: u32) -> u32 {
    assert!(position < SESSIONS_MAX);
    random << POSITION_BITS | position as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_mesh_range_is_not_exit_traffic() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let routes = Routes {
            network: vec!["11.7.0.0/16".parse().unwrap()],
            is_exit: ByFamily {
                v4: true,
                v6: false,
            },
            exit: ByFamily {
                v4: Some(3),
                v6: None,
            },
            ..Routes::default()
        };
        assert_eq!(
            (routes.next(ip("11.8.0.1")), routes.next(ip("11.7.0.1"))),
            (Some(3), None)
        );
        assert!(routes.permits(ip("11.8.0.1"), 3) && !routes.permits(ip("11.7.0.1"), 3));
        assert!(routes.is_behind_host(ip("11.8.0.1")) && !routes.is_behind_host(ip("11.7.0.1")));
        assert!(!routes.is_behind_host(ip("2a00::1")) && routes.next(ip("2a00::1")).is_none());
    }
}
