//! Describes peers, paths and this node's reachability to people. It changes nothing.

pub(crate) mod diagnosis;
pub(crate) mod mesh;
pub(crate) mod problems;

pub use diagnosis::PathView;

use crate::commands::PeeringQueries;
use crate::peer::Peer;
use crate::shaping::ShapingView;
use component::PeerState;
use nat::Remote;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use wire::credential::Claims;
use wire::{Name, NodeId, Revision, Revisions};

/// The status of one peer.
#[derive(Debug, Clone)]
pub struct PeerView {
    pub node: NodeId,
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

impl PeeringQueries<'_> {
    /// The status of another node; `None` if it has never been a member.
    #[must_use]
    pub fn peer(self, node: &NodeId, now: Instant) -> Option<PeerView> {
        let members = self.view.members();
        let is_partner = members.sole_partner().is_some_and(|it| it.node == *node);
        let is_listed =
            members.credentials(node).is_some() || members.is_former(node) || is_partner;
        let claims = members.last_claims(node).filter(|_| is_listed)?;
        (*node != members.own_id()).then(|| self.peer_view(&claims, now))
    }

    /// The status of a present or former member.
    #[must_use]
    pub fn peer_view(self, claims: &Claims, now: Instant) -> PeerView {
        let is_revoked = self.view.members().is_former(&claims.node);
        let peer = if is_revoked {
            None
        } else {
            self.transport.peers.get(&claims.node)
        };
        let absent = if is_revoked {
            PeerState::Revoked
        } else if self.transport.peers.is_partial && !self.view.membership.is_revoked() {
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
                .map(|peer| self.parts.shaping.view(peer))
                .unwrap_or_default(),
            rx_bytes,
            tx_bytes,
            rx_packets,
            tx_packets,
            last_handshake: peer
                .and_then(|p| p.last_handshake)
                .map(|at| now.saturating_duration_since(at)),
            clock_ahead_s: peer.and_then(|peer| self.clock_ahead_s(peer, now)),
            revision: peer.and_then(Peer::revision),
            revisions: peer.and_then(|peer| peer.revisions),
            is_post_quantum: peer.and_then(Peer::is_post_quantum),
            is_provisional: claims.roles.is_provisional && !is_revoked,
        }
    }

    /// How far a peer's clock is ahead of our system clock, in seconds, by its latest reading.
    #[must_use]
    pub fn clock_ahead_s(self, peer: &Peer, now: Instant) -> Option<i64> {
        self.view.membership.clock().ahead_s(peer.clock?, now)
    }
}
