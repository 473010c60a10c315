//! Link state: advertises our links, takes in other nodes' links, and computes routes over all of
//! them.

use super::{ConnectionManager, Context, PeeringOutput, Reachability};
use crate::limits::{
    CIRCUIT_RETRY, LINK_DETAILS_PAUSE, LINK_STATE_DELAY, LINK_STATE_INTERVAL,
    LINK_STATE_INTERVAL_ALONE, LINK_STATE_PAUSE, LINK_STATE_PAUSE_MAX,
    LINK_STATE_PAUSE_MAX_PARTIAL, LINK_STATE_REST,
};
use crate::peers::Peers;
use directory::limits::LIGHTHOUSES_MAX;
use membership::limits::FULL_MESH_MAX;
use nat::{Route, Topology, has_link, prefix_of};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use wire::record::{Content, Key, LINKS_ADVERTISED_MAX, Link, LinkState};
use wire::{Kind, NodeId};

/// The links of all nodes, and when to advertise ours.
pub(crate) struct LinkStates {
    topology: Topology,
    /// When to advertise our links again.
    next: Instant,
    /// Whether a change is the reason. Otherwise the check waits for the next poll.
    has_changed: bool,
    last: Instant,
    /// Pause after the last record. It grows while our links keep changing.
    pause: Duration,
}

impl LinkStates {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            topology: Topology::default(),
            next: now + LINK_STATE_DELAY,
            has_changed: true,
            last: now,
            pause: LINK_STATE_PAUSE,
        }
    }

    /// The links that all nodes advertise.
    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Forgets the links of a node whose link state we no longer hold.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.topology.handle_state(node, None);
    }

    /// Handles a node's link state.
    pub(crate) fn handle_state(
        &mut self,
        node: NodeId,
        state: LinkState,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        for lost in awaiting_route(&context.transport.peers) {
            let leads_there = lost == node || has_link(&state, &lost);
            let Some(peer) = context.transport.peers.get_mut(&lost) else {
                continue;
            };
            // There may be a route now, over the advertised links or through this node.
            let at = if leads_there {
                now
            } else {
                now + CIRCUIT_RETRY
            };
            peer.circuit_search.retry_by(at);
        }

        resume_absent(&mut context.transport.peers, now);
        if let Some(peer) = context.transport.peers.get_mut(&node) {
            // The node is up, and may be in a different place.
            peer.circuit_search.forget_failures();
            peer.circuit_search.resume_by(now, now);
            if !peer.is_connected() && !state.may_translate() {
                // The node is not behind a NAT, so we can dial it directly.
                peer.retry_now(now);
            }
        }

        if node != context.own {
            let was_ipv4_only = self
                .topology
                .state(&node)
                .is_some_and(|known| known.is_ipv4_only);
            if state.is_ipv4_only != was_ipv4_only {
                context.transport.push(PeeringOutput::Ipv6Changed);
            }
            self.topology.handle_state(node, Some(state));
        }
    }

    /// The best route to a peer over hops.
    pub(super) fn route_to(&self, node: &NodeId, peers: &Peers, now: Instant) -> Option<Route> {
        let mut own = peers.links();
        if let Some(peer) = peers.get(node) {
            own.retain(|(hop, _)| !peer.circuit_search.tried_hops.contains(hop));
        }
        self.topology.route(&own, node, now)
    }

    /// Avoids these hops for a while, because a circuit over them has failed.
    pub(super) fn handle_failure(&mut self, hops: &[NodeId], now: Instant) {
        self.topology.handle_failure(hops, now);
    }

    /// Avoids this first hop to a node for a while, because a request for a circuit got no answer.
    pub(super) fn handle_silent_link(&mut self, hop: NodeId, to: NodeId, now: Instant) {
        self.topology.handle_silent_link(hop, to, now);
    }

    /// Schedules a new link state record, because our links may have changed.
    pub(crate) fn handle_change(&mut self, peers: &mut Peers, now: Instant) {
        for lost in awaiting_route(peers) {
            if let Some(peer) = peers.get_mut(&lost) {
                peer.circuit_search.retry_by(now + CIRCUIT_RETRY);
            }
        }
        resume_absent(peers, now);
        self.has_changed = true;
        let at = now + LINK_STATE_DELAY;
        self.next = self.next.min(at.max(self.last + self.pause));
    }

    /// When to advertise our links again.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.has_changed.then_some(self.next)
    }

    /// Advertises our links if that is due and they have changed enough.
    pub(super) fn handle_timeout(
        &mut self,
        is_hop: bool,
        connections: &ConnectionManager,
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if now < self.next {
            return;
        }

        self.has_changed = false;
        let is_alone = context.transport.peers.is_alone();
        self.next = now
            + if is_alone {
                LINK_STATE_INTERVAL_ALONE
            } else {
                LINK_STATE_INTERVAL
            };
        if context.membership.is_revoked() || !context.members.is_listed(&context.own) {
            return;
        }

        let key = Key::only(Kind::LinkState, context.own);
        let record = context.directory.registry().get(&key);
        let advertised = record.and_then(|record| record.content(&context.members.id()).ok());
        let advertised = match &advertised {
            Some(Content::LinkState { state, .. }) => Some(state),
            _ => None,
        };

        let state = self.own_link_state(is_hop, advertised, connections, reachability, context);
        let is_full_mesh = connections.is_full_mesh(&context.transport.peers);
        let change = advertised.map_or(Change::Important, |advertised| {
            Change::between(advertised, &state, is_full_mesh, context)
        });
        let is_worth_a_record = match change {
            Change::None => false,
            Change::Detail => now >= self.last + details_pause(context),
            Change::Important => true,
        };
        if is_worth_a_record {
            // Without a link, no circuit can reach us until our next record.
            let longest = if is_full_mesh || state.links.is_empty() {
                LINK_STATE_PAUSE_MAX
            } else {
                LINK_STATE_PAUSE_MAX_PARTIAL
            };
            self.begin_pause(longest, now);
            let node = context.own;
            let content = Content::LinkState { node, state };
            context
                .transport
                .publish(content, Key::only(Kind::LinkState, node));
        }
    }

    /// Sets the pause after a record that we advertise now.
    fn begin_pause(&mut self, longest: Duration, now: Instant) {
        let keeps_changing = now < self.last + self.pause + LINK_STATE_REST;
        self.pause = if keeps_changing {
            (self.pause * 2).min(longest)
        } else {
            LINK_STATE_PAUSE
        };
        self.last = now;
        self.next = self.next.max(now + self.pause);
    }

    fn own_link_state(
        &self,
        is_hop: bool,
        advertised: Option<&LinkState>,
        connections: &ConnectionManager,
        reachability: &Reachability,
        context: &Context<'_>,
    ) -> LinkState {
        let mut links = context.transport.peers.links();
        links.retain(|(node, _)| connections.is_long_lived(node, context));
        // Lighthouses and anchors first, because they lead to the other nodes.
        let is_advertised = |node: &NodeId| advertised.is_some_and(|state| has_link(state, node));
        links.sort_by_cached_key(|(node, ms)| {
            let is_lighthouse = context.directory.is_lighthouse(node);
            let is_anchor = self.topology.is_anchor(node);
            (!is_lighthouse, !is_anchor, !is_advertised(node), *ms)
        });
        let link = |(node, ms): &(NodeId, u32)| Link {
            node: prefix_of(node),
            round_trip_ms: u16::try_from(*ms).unwrap_or(u16::MAX),
        };
        let mut links: Vec<Link> = links.iter().take(LINKS_ADVERTISED_MAX).map(link).collect();
        links.sort_unstable();
        LinkState {
            is_hop,
            is_anchor: reachability.is_anchor,
            profile: reachability.profile,
            stream_port: reachability.stream_port,
            links,
            is_ipv4_only: reachability.is_ipv4_only,
        }
    }
}

/// How much a link state differs from the advertised one.
enum Change {
    None,
    /// Other nodes can still find routes with the advertised one.
    Detail,
    Important,
}

impl Change {
    fn between(
        advertised: &LinkState,
        state: &LinkState,
        is_full_mesh: bool,
        context: &Context<'_>,
    ) -> Self {
        if differs_only_in_round_trips(advertised, state) {
            return if is_equivalent(advertised, state) {
                Self::None
            } else {
                Self::Detail
            };
        }

        let linked_lighthouses = |state: &LinkState| -> BTreeSet<NodeId> {
            let lighthouses = context.directory.lighthouses();
            lighthouses.filter(|node| has_link(state, node)).collect()
        };
        let (before, after) = (linked_lighthouses(advertised), linked_lighthouses(state));
        let has_enough_lighthouses = if context.directory.is_lighthouse(&context.own) {
            // Every node receives this record, and a route can pass other lighthouses.
            2 * before.intersection(&after).count() >= before.len().max(after.len())
        } else {
            before == after
        };
        let are_routes_valid = if is_full_mesh || !has_enough_lighthouses {
            false
        } else if after.is_empty() {
            is_advertisement_still_useful(advertised, state)
        } else {
            // Routes to a node pass its lighthouses, so its other links matter little.
            differs_only_in_links(advertised, state)
        };
        if are_routes_valid {
            Self::Detail
        } else {
            Self::Important
        }
    }
}

/// The time from a record to one that changes only details. It grows with the number of receivers.
fn details_pause(context: &Context<'_>) -> Duration {
    let receivers = if context.directory.is_leaf() {
        LIGHTHOUSES_MAX
    } else {
        context.members.listed_count().saturating_sub(1)
    };
    LINK_DETAILS_PAUSE * receivers.div_ceil(FULL_MESH_MAX).max(1) as u32
}

/// The missing peers for which no circuit has failed yet.
fn awaiting_route(peers: &Peers) -> Vec<NodeId> {
    peers
        .missing()
        .filter(|peer| peer.circuit_search.failures == 0)
        .map(|peer| peer.node)
        .collect()
}

/// Lets the absent peers look for a circuit again.
fn resume_absent(peers: &mut Peers, now: Instant) {
    let absent = peers.missing().filter(|peer| peer.is_absent(now));
    for node in absent.map(|peer| peer.node).collect::<Vec<_>>() {
        if let Some(peer) = peers.get_mut(&node) {
            peer.handle_link_change(now);
        }
    }
}

/// Whether at most the round trips differ.
fn differs_only_in_round_trips(advertised: &LinkState, now: &LinkState) -> bool {
    differs_only_in_links(advertised, now)
        && advertised
            .links
            .iter()
            .map(|link| link.node)
            .eq(now.links.iter().map(|link| link.node))
}

fn differs_only_in_links(advertised: &LinkState, now: &LinkState) -> bool {
    let rest = |state: &LinkState| LinkState {
        links: vec![],
        ..state.clone()
    };
    rest(advertised) == rest(now)
}

/// Whether at least half of the advertised links still exist, and at least half of the current
/// links are advertised. Beyond a full mesh, links change all the time, and each record goes to
/// every node. A node that looks for a route tries the links in turn, so a few outdated ones do no
/// harm. A quarter is enough for a node that rarely needs routes or offers them: one without a NAT
/// that is not an anchor.
fn is_advertisement_still_useful(advertised: &LinkState, now: &LinkState) -> bool {
    let still_exists = |link: &&Link| now.links.iter().any(|other| other.node == link.node);
    let there = advertised.links.iter().filter(still_exists).count();
    let parts = if now.may_translate() || now.is_anchor {
        2
    } else {
        4
    };
    differs_only_in_links(advertised, now)
        && there > 0
        && parts * there >= advertised.links.len().max(now.links.len())
}

/// Whether the round trips of the same links are roughly unchanged.
fn is_equivalent(advertised: &LinkState, now: &LinkState) -> bool {
    let near = |(a, b): (&Link, &Link)| {
        let difference = a.round_trip_ms.abs_diff(b.round_trip_ms);
        difference <= 10 || difference <= a.round_trip_ms / 2
    };
    advertised.links.iter().zip(&now.links).all(near)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(links: impl IntoIterator<Item = u8>) -> LinkState {
        let link = |n| Link {
            node: prefix_of(&NodeId([n; 32])),
            round_trip_ms: 1,
        };
        LinkState {
            is_hop: true,
            is_anchor: false,
            profile: wire::NatProfile::default(),
            stream_port: None,
            links: links.into_iter().map(link).collect(),
            is_ipv4_only: false,
        }
    }

    #[test]
    fn links_are_advertised_again_when_half_have_changed() {
        let advertised = state(1..=4);
        assert!(is_advertisement_still_useful(&advertised, &state(3..=6)));
        assert!(
            !is_advertisement_still_useful(&advertised, &state(4..=7)),
            "losing most links must trigger an advertisement"
        );
        assert!(
            is_advertisement_still_useful(&advertised, &state(1..=8))
                && !is_advertisement_still_useful(&advertised, &state(1..=9)),
            "only a majority of new links must trigger an advertisement"
        );
        assert!(
            !is_advertisement_still_useful(&state([]), &state([]))
                && !is_advertisement_still_useful(&advertised, &state([]))
        );
        let anchor = LinkState {
            is_anchor: true,
            ..advertised.clone()
        };
        assert!(
            !is_advertisement_still_useful(&advertised, &anchor),
            "a change of role must trigger an advertisement"
        );
    }
}
