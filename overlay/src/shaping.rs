//! Decides whether the packets to a peer are shaped, and over which paths. The workers do the
//! shaping ([`fastpath::Shaper`]).
//!
//! Shaping sleeps on paths that are short and clean, and on those that carry a high rate without
//! loss.

use super::{PeeringOutput, Transport};
use crate::limits::{FAST_BYTES_PER_SECOND, FAST_HOLD, FAST_PACKETS_PER_SECOND, FAST_REPAIR_SHARE};
use crate::peer::Peer;
use crate::peers::Peers;
use fastpath::ShapingFigures;
use fastpath::limits::SHAPING_REVIEW_INTERVAL;
use nat::{Diversion, Remote, SocketId};
use shaper::Copying;
use std::time::Instant;
use wire::NodeId;

/// The settings of shaping.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShapingParams {
    /// Whether to shape packets and to choose paths by measurement, and to let peers do so towards
    /// this node.
    pub is_enabled: bool,
    /// The open sockets of the uplinks that the owner combines ([`SocketId::uplink`]).
    pub uplinks: Vec<SocketId>,
}

/// The choice of the path to a peer and the shaping of its packets, for people.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShapingView {
    /// Whether packets are shaped.
    pub state: ShapingState,
    /// Why they do not use the primary path.
    pub diversion: Option<Diversion>,
    pub figures: ShapingFigures,
}

/// Whether the packets to a peer are shaped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ShapingState {
    /// They are, over this many paths.
    On(usize),
    /// The path does not need it.
    Asleep,
    /// Shaping is switched off here.
    #[default]
    Off,
    /// The peer has switched it off, or does not support it.
    Refused,
    /// The path needs two datagrams for a packet.
    Narrow,
}

/// The decisions for one peer.
#[derive(Debug, Default)]
pub(crate) struct PeerShaping {
    /// Whether the peer's latest pong has allowed shaping.
    pub is_accepted: bool,
    /// The paths of shaped packets; empty if they are not shaped.
    pub(crate) paths: Vec<Remote>,
    pub(crate) copying: Copying,
    /// The path for packets, and the further ones on which packets of the peer are expected.
    data_path: Option<Remote>,
    pub(crate) alternatives: Vec<Remote>,
    is_diverted: bool,
    /// The time of the latest review of the rate, and the packets and the repairs until then.
    reviewed: Option<(Instant, u64, u64)>,
    fast_until: Option<Instant>,
}

impl ShapingParams {
    /// Replaces the settings.
    pub fn replace(&mut self, params: Self, peers: &mut Peers) {
        if *self != params {
            *self = params;
            // Marks the peers, so that they are reviewed.
            peers.values_mut().for_each(drop);
        }
    }

    /// Whether we accept shaped datagrams.
    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub(crate) fn view(&self, peer: &Peer) -> ShapingView {
        let state = match peer.shaping.paths.len() {
            _ if !self.is_enabled => ShapingState::Off,
            _ if !peer.shaping.is_accepted => ShapingState::Refused,
            0 if peer.path_mtu.mtu().is_narrow => ShapingState::Narrow,
            0 => ShapingState::Asleep,
            _ if peer.paths.stream_on_trial().is_some() => ShapingState::On(1),
            paths => ShapingState::On(paths),
        };
        ShapingView {
            state,
            diversion: peer.paths.diversion(),
            figures: peer.shared.shaping.load(),
        }
    }

    /// Renews the decisions for a peer, and publishes them if they have changed. `is_metered`
    /// tells whether either end is on a metered link.
    pub(super) fn review(
        &self,
        node: NodeId,
        is_metered: bool,
        transport: &mut Transport,
        now: Instant,
    ) {
        let is_enabled = self.is_enabled;
        let Some(peer) = transport.peers.get_mut(&node) else {
            return;
        };

        let is_enabled = is_enabled && peer.shaping.is_accepted;
        peer.paths.set_choice(is_enabled, &self.uplinks);
        review_rate(peer, now);

        let data_path = peer.paths.data_path();
        // On a short path, shaping removes the queue that has woken it, and must continue while it
        // does so.
        let is_saturated =
            !peer.shaping.paths.is_empty() && peer.shared.shaping.load().is_saturated;
        let is_needed = is_saturated || peer.paths.needs_shaping();
        let is_fast = peer.shaping.fast_until.is_some_and(|until| now < until);
        let mut paths = vec![];
        if is_enabled && is_needed && !is_fast && !peer.path_mtu.mtu().is_narrow {
            paths = peer.paths.combined(now);
            if paths.is_empty() {
                paths.extend(data_path);
            }
        }

        let alternatives: Vec<Remote> = peer
            .paths
            .alternatives()
            .filter(|remote| peer.paths.is_expected(*remote))
            .chain(peer.paths.stream_on_trial())
            .collect();

        let copying = if is_metered {
            Copying::Never
        } else if peer.paths.is_lossy() {
            Copying::UnlessClean
        } else {
            Copying::AfterLoss
        };

        let shaping = &mut peer.shaping;
        if (
            &shaping.paths,
            shaping.data_path,
            &shaping.alternatives,
            shaping.copying,
        ) == (&paths, data_path, &alternatives, copying)
        {
            return;
        }

        let before = std::mem::replace(&mut shaping.data_path, data_path);
        let was_diverted =
            std::mem::replace(&mut shaping.is_diverted, peer.paths.diversion().is_some());
        (shaping.paths, shaping.alternatives, shaping.copying) = (paths, alternatives, copying);
        if let Some(remote) = data_path
            && before != data_path
            && (was_diverted || shaping.is_diverted)
        {
            transport.push(PeeringOutput::Moved(node, remote));
        }
        transport.push(PeeringOutput::TablesChanged);
    }
}

/// Notes whether the packets to a peer are so many that shaping would cost more than it gains, and
/// passes their rate to the choice of paths.
fn review_rate(peer: &mut Peer, now: Instant) {
    let measured = peer.shared.shaping.load();
    let ((_, packets), repairs) = (peer.shared.packets(), measured.repairs);
    let (since, packets_before, repairs_before) =
        *peer.shaping.reviewed.get_or_insert((now, packets, repairs));
    if now < since + SHAPING_REVIEW_INTERVAL {
        return;
    }
    peer.shaping.reviewed = Some((now, packets, repairs));
    let sent = (packets - packets_before) as f64;
    let is_clean = (repairs - repairs_before) as f64 <= FAST_REPAIR_SHARE * sent;
    let is_fast =
        sent >= FAST_PACKETS_PER_SECOND * now.saturating_duration_since(since).as_secs_f64();
    // Packets that a queue has dropped do not count.
    let is_carried = peer.shaping.paths.is_empty() || measured.rate >= FAST_BYTES_PER_SECOND;
    let is_combined = !peer.paths.combined(now).is_empty();
    if is_fast && is_carried && (is_clean || !peer.paths.is_slow_or_lossy()) && !is_combined {
        peer.shaping.fast_until = Some(now + FAST_HOLD);
    }
    if measured.is_saturated {
        peer.paths.handle_saturation(measured.rate);
    }
    let delivery = nat::Delivery {
        rate: measured.rate,
        stream_rate: measured.stream_rate,
        is_saturated: measured.is_saturated,
        limits_tcp: measured.limits_tcp,
        has_intact_call: measured.has_intact_call,
    };
    peer.paths.handle_delivery(delivery, now);
}
