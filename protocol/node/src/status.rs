//! The status of a Node, for users and programs.

mod diagnosis;
mod limits;
mod mesh;
mod problems;
mod setbacks;

pub use diagnosis::{
    AnchorView, DhtView, Ipv6View, Netcheck, Observed, PathView, PortMappingView, Reach, Why,
    WhyAttempt, describe_nat,
};
pub use mesh::{MeshNode, MeshView};

use super::Node;
use crate::limits::MEMBERS_SHOWN_MAX;
use component::PeerState;
use nat::Remote;
use overlay::{Peer, ShapingView};
use problem::Problem;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use wire::credential::Claims;
use wire::{Candidate, Commitment, Name, NodeId, Revision, Revisions};

/// The queries that describe the whole Node to people, from [`Node::status`].
#[derive(Clone, Copy)]
pub struct StatusQueries<'a> {
    pub(super) node: &'a Node,
}

/// The status of the whole Node.
#[derive(Debug, Clone)]
pub struct View {
    /// Our own claims.
    pub own: Claims,
    /// The network's name.
    pub network_name: Name,
    /// Whether this machine holds the network's root key.
    pub has_root_key: bool,
    /// Whether this is the only known copy of the root key in a network with other members.
    pub is_root_key_only_here: bool,
    /// Number of the current epoch.
    pub epoch: u32,
    /// Commitment to the network secret of that epoch. Nodes with equal commitments have the same
    /// secret.
    pub commitment: Commitment,
    /// Whether we were revoked.
    pub is_revoked: bool,
    /// Addresses where we may be reachable.
    pub candidates: Vec<Candidate>,
    /// The other members and the latest former ones, ordered by name. In a network of more than
    /// [`MEMBERS_SHOWN_MAX`], only the members that this node has recently talked to.
    pub peers: Vec<PeerView>,
    /// The number of members that `peers` omits. All of them are idle.
    pub omitted_members: usize,
    /// The records that we hold.
    pub held: HeldView,
    /// The known problems, the worst first.
    pub problems: Vec<Problem>,
}

/// The records that this node holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldView {
    /// Number of all records.
    pub records: usize,
    /// Number of service records and claims in our shard, including expired ones that we remember.
    /// They count towards `full_replication_max`.
    pub sharded: usize,
    /// The maximum for `sharded`. The node switches to a smaller shard above it.
    pub full_replication_max: usize,
    /// Number of shards that the services are split into, from this node's point of view.
    pub shards: u32,
    /// Whether we hold all records of our shard.
    pub is_complete: bool,
    /// Whether there are more records than we may hold, and too few other nodes to share them with.
    pub overflows: bool,
}

/// The status of one peer.
#[derive(Debug, Clone)]
pub struct PeerView {
    /// Its id.
    pub node: NodeId,
    /// Its name.
    pub name: Name,
    /// Its mesh addresses.
    pub addresses: Vec<IpAddr>,
    /// State of the connection.
    pub state: PeerState,
    /// Remote address of the primary path.
    pub remote: Option<Remote>,
    /// How packets reach it.
    pub path: PathView,
    /// Round trip of that path.
    pub round_trip: Option<Duration>,
    /// Lost probes of that path per thousand; `None` until measured.
    pub loss_per_mille: Option<u16>,
    /// MTU of that path, in bytes; `None` until measured.
    pub mtu: Option<u16>,
    /// The choice of that path, and the shaping of the packets on it.
    pub shaping: ShapingView,
    /// Bytes of inner packets received.
    pub rx_bytes: u64,
    /// Bytes of inner packets sent.
    pub tx_bytes: u64,
    /// Inner packets received.
    pub rx_packets: u64,
    /// Inner packets sent.
    pub tx_packets: u64,
    /// Age of the latest handshake.
    pub last_handshake: Option<Duration>,
    /// How many seconds its clock is ahead of ours, negative if behind; `None` until we know.
    pub clock_ahead_s: Option<i64>,
    /// The protocol revision of the session; `None` without a session.
    pub revision: Option<Revision>,
    /// The protocol revisions that it supports; `None` until we know.
    pub revisions: Option<Revisions>,
    /// Whether the session keys include an ML-KEM secret, so that recorded packets stay secret;
    /// `None` without a session.
    pub is_post_quantum: Option<bool>,
    /// Whether it is a provisional member.
    pub is_provisional: bool,
}

impl StatusQueries<'_> {
    /// The current status.
    #[must_use]
    pub fn view(self, now: Instant) -> View {
        let own = self.node.claims().clone();
        let network = &self.node.members().network;
        let members = self.node.members();
        let is_complete = members.listed_count() <= MEMBERS_SHOWN_MAX;
        let mut present: Vec<&Claims> = if is_complete {
            members.iter().collect()
        } else {
            let peers = self.node.transport.peers.keys();
            peers.filter_map(|node| members.credentials(node)).collect()
        };
        let partner = members.sole_partner();
        present.extend(partner.filter(|it| members.credentials(&it.node).is_none()));
        let former: Vec<Claims> = members.revoked().take(MEMBERS_SHOWN_MAX).collect();
        let listed = present
            .iter()
            .filter(|it| members.is_listed(&it.node) && it.node != own.node)
            .count();

        let others = present
            .into_iter()
            .chain(&former)
            .filter(|claims| claims.node != own.node);
        let mut peers: Vec<PeerView> = others.map(|claims| self.peer_view(claims, now)).collect();
        peers.sort_by(|a, b| (&a.name, a.node).cmp(&(&b.name, b.node)));

        View {
            network_name: network.name.clone(),
            has_root_key: network.root.is_some(),
            is_root_key_only_here: network.root.is_some()
                && !network.has_root_copy
                && peers.iter().any(|peer| peer.state != PeerState::Revoked),
            epoch: self.node.epoch(),
            commitment: self.node.membership.commitment(),
            is_revoked: self.node.membership.is_revoked(),
            candidates: self.node.peering.reachability().advertised.to_vec(),
            held: self.held(),
            problems: self.problems(&peers, now),
            peers,
            omitted_members: if is_complete {
                0
            } else {
                members.listed_count().saturating_sub(listed + 1)
            },
            own,
        }
    }

    /// The status of another node; `None` if it has never been a member.
    #[must_use]
    pub fn peer(self, node: &NodeId, now: Instant) -> Option<PeerView> {
        let members = self.node.members();
        let is_partner = members.sole_partner().is_some_and(|it| it.node == *node);
        let is_listed =
            members.credentials(node).is_some() || members.is_former(node) || is_partner;
        let claims = members.last_claims(node).filter(|_| is_listed)?;
        (*node != members.own_id()).then(|| self.peer_view(&claims, now))
    }

    /// Summary of the records that this node holds.
    #[must_use]
    pub fn held(self) -> HeldView {
        let registry = self.node.directory.registry();
        HeldView {
            records: registry.len(),
            sharded: registry.in_shard(),
            full_replication_max: registry.full_replication_max(),
            shards: 1 << registry.shard().depth(),
            overflows: registry.overflows(),
            is_complete: registry
                .shard()
                .is_within(self.node.directory.known_shard()),
        }
    }

    fn peer_view(self, claims: &Claims, now: Instant) -> PeerView {
        let is_revoked = self.node.members().is_former(&claims.node);
        let peer = if is_revoked {
            None
        } else {
            self.node.transport.peers.get(&claims.node)
        };
        let absent = if is_revoked {
            PeerState::Revoked
        } else if self.node.transport.peers.is_partial && !self.node.membership.is_revoked() {
            PeerState::Idle
        } else {
            PeerState::Offline
        };

        let (rx_bytes, tx_bytes) = peer.map_or((0, 0), |peer| peer.shared.bytes());
        let (rx_packets, tx_packets) = peer.map_or((0, 0), |peer| peer.shared.packets());
        // Path, round trip, loss and MTU are shown only while there is a session.
        let connected = peer.filter(|peer| peer.is_connected());
        let mtu = connected
            .map(|peer| peer.path_mtu.mtu())
            .filter(|mtu| mtu.is_measured);

        PeerView {
            node: claims.node,
            name: claims.name.clone(),
            addresses: vec![claims.ipv4.addr().into(), claims.ipv6().into()],
            state: peer.map_or(absent, |peer| peer.state(now)),
            remote: connected.and_then(|peer| peer.paths.primary()),
            path: peer.map_or(PathView::None, |peer| self.path_of(peer)),
            round_trip: connected.and_then(|peer| peer.paths.data_round_trip()),
            loss_per_mille: connected.and_then(|peer| peer.paths.loss_per_mille()),
            mtu: mtu.map(|mtu| mtu.length),
            shaping: peer
                .map(|peer| self.node.peering.shaping.view(peer))
                .unwrap_or_default(),
            rx_bytes,
            tx_bytes,
            rx_packets,
            tx_packets,
            last_handshake: peer
                .and_then(|p| p.last_handshake)
                .map(|at| now.saturating_duration_since(at)),
            clock_ahead_s: peer.and_then(|peer| self.node.clock().clock_ahead_s(peer, now)),
            revision: peer.and_then(Peer::revision),
            revisions: peer.and_then(|peer| peer.revisions),
            is_post_quantum: peer.and_then(Peer::is_post_quantum),
            is_provisional: claims.roles.is_provisional && !is_revoked,
        }
    }
}
