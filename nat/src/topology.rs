//! Computes the fastest relay routes from the link states of all members.
//!
//! A link exists if either of its ends advertises it; nodes cannot advertise links between others.
//! A route that failed recently costs more for a while. Another route is then tried first, and the
//! failed one again if there is no alternative.

use crate::limits::{HOP_COST_MS, HOPS_MAX, PENALTY_MS, PENALTY_TIME};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use wire::NodeId;
use wire::record::LinkState;

/// A relay route to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The hops, in order; at least one.
    pub hops: Vec<NodeId>,
    /// Expected round trip in milliseconds, plus the cost of hops and recent failures.
    pub cost_ms: u32,
}

/// The link state of all members.
#[derive(Debug, Default)]
pub struct Topology {
    states: BTreeMap<NodeId, LinkState>,
    penalties: BTreeMap<NodeId, Instant>,
}

/// The first bytes of a node id, which identify the node in link states.
#[must_use]
pub fn prefix_of(node: &NodeId) -> u64 {
    u64::from_be_bytes(
        *node
            .0
            .first_chunk()
            .expect("an id is longer than its prefix"),
    )
}

/// The lowest node id that has this result of [`prefix_of`].
#[must_use]
pub fn lowest_with_prefix(prefix: u64) -> NodeId {
    let mut lowest = NodeId([0; 32]);
    lowest.0[..8].copy_from_slice(&prefix.to_be_bytes());
    lowest
}

/// Whether a link state has a link to this node.
#[must_use]
pub fn has_link(state: &LinkState, node: &NodeId) -> bool {
    state.links.iter().any(|link| link.node == prefix_of(node))
}

impl Topology {
    /// Stores a node's link state; `None` removes a node that is no longer a member.
    pub fn handle_state(&mut self, node: NodeId, state: Option<LinkState>) {
        match state {
            Some(state) => self.states.insert(node, state),
            None => self.states.remove(&node),
        };
    }

    /// The link state of a node.
    #[must_use]
    pub fn state(&self, node: &NodeId) -> Option<&LinkState> {
        self.states.get(node)
    }

    /// The node that a link names, if it has a link state; see [`prefix_of`].
    #[must_use]
    pub fn node_with_prefix(&self, prefix: u64) -> Option<NodeId> {
        let (node, _) = self.states.range(lowest_with_prefix(prefix)..).next()?;
        (prefix_of(node) == prefix).then_some(*node)
    }

    /// Whether a node advertises that it is an anchor.
    #[must_use]
    pub fn is_anchor(&self, node: &NodeId) -> bool {
        self.state(node).is_some_and(|state| state.is_anchor)
    }

    /// Whether a node's link state suggests that we can dial it.
    #[must_use]
    pub fn may_be_dialled(&self, node: &NodeId) -> bool {
        self.state(node).is_some_and(LinkState::may_be_dialled)
    }

    /// All link states by node.
    pub fn states(&self) -> impl Iterator<Item = (&NodeId, &LinkState)> {
        self.states.iter()
    }

    /// A circuit through these hops failed.
    pub fn handle_failure(&mut self, hops: &[NodeId], now: Instant) {
        self.penalties.retain(|_, until| now < *until);
        self.penalties
            .extend(hops.iter().map(|hop| (*hop, now + PENALTY_TIME)));
    }

    /// The fastest route to every node that can be reached over hops. `own` are our direct links,
    /// with round trips in milliseconds.
    #[must_use]
    pub fn routes(&self, own: &[(NodeId, u32)], now: Instant) -> BTreeMap<NodeId, Route> {
        let edges = self.edges();
        let direct = |cost_ms| Route {
            hops: vec![],
            cost_ms,
        };
        let mut best: BTreeMap<NodeId, Route> =
            own.iter().map(|(node, ms)| (*node, direct(*ms))).collect();

        // Nodes whose route improved in the last round. After round n, all routes with up to n hops
        // are known.
        let mut frontier: Vec<NodeId> = best.keys().copied().collect();

        for _ in 0..HOPS_MAX {
            let mut reached = BTreeMap::new();
            for hop in frontier {
                if !self.state(&hop).is_some_and(|state| state.is_hop) {
                    continue;
                }
                let Some(route) = best.get(&hop) else {
                    continue;
                };

                let penalty = if self.penalties.get(&hop).is_some_and(|until| now < *until) {
                    PENALTY_MS
                } else {
                    0
                };
                let base = route.cost_ms + HOP_COST_MS + penalty;

                for (next, ms) in edges.get(&hop).into_iter().flatten() {
                    let cost_ms = base.saturating_add(*ms);
                    let known = reached
                        .get(next)
                        .or(best.get(next))
                        .map_or(u32::MAX, |r: &Route| r.cost_ms);
                    if cost_ms < known && !route.hops.contains(next) {
                        let hops = route.hops.iter().copied().chain([hop]).collect();
                        reached.insert(*next, Route { hops, cost_ms });
                    }
                }
            }

            frontier = reached.keys().copied().collect();
            best.extend(reached);
        }

        // Direct links were only the starting points.
        best.retain(|_, route| !route.hops.is_empty());
        best
    }

    /// The best relay route to a node that we also reach directly, as a fallback for the direct
    /// path.
    #[must_use]
    pub fn route_around(&self, own: &[(NodeId, u32)], to: &NodeId, now: Instant) -> Option<Route> {
        let others: Vec<_> = own.iter().copied().filter(|(node, _)| node != to).collect();
        self.routes(&others, now).remove(to)
    }

    /// The nodes in `start`, and those to which links lead from them without passing a node in
    /// `gone`. A node that advertises no link uses only circuits, so it counts unless it is gone.
    ///
    /// A link that only its far end advertises may be the last word of a dead node. It counts only if
    /// `reports_absences` says that the near end would have reported that.
    #[must_use]
    pub fn reachable(
        &self,
        start: BTreeSet<NodeId>,
        gone: &BTreeSet<NodeId>,
        reports_absences: impl Fn(&NodeId) -> bool,
    ) -> BTreeSet<NodeId> {
        let edges = self.edges();
        let mut frontier: Vec<NodeId> = start.iter().copied().collect();
        let mut reached = start;
        while let Some(node) = frontier.pop() {
            let linked = edges
                .get(&node)
                .into_iter()
                .flatten()
                .map(|(next, _)| *next)
                .filter(|next| reports_absences(&node) || self.advertises(&node, next));
            frontier.extend(linked.filter(|next| !gone.contains(next) && reached.insert(*next)));
        }
        let unlinked = self
            .states
            .iter()
            .filter(|(node, state)| state.links.is_empty() && !gone.contains(node));
        reached.extend(unlinked.map(|(node, _)| *node));
        reached
    }

    /// Whether a node's link state has a link to another.
    #[must_use]
    pub fn advertises(&self, node: &NodeId, other: &NodeId) -> bool {
        self.state(node).is_some_and(|state| has_link(state, other))
    }

    fn edges(&self) -> BTreeMap<NodeId, Vec<(NodeId, u32)>> {
        let by_prefix: BTreeMap<u64, NodeId> = self
            .states
            .keys()
            .map(|node| (prefix_of(node), *node))
            .collect();
        let mut edges: BTreeMap<NodeId, Vec<(NodeId, u32)>> = BTreeMap::new();
        for (node, state) in &self.states {
            for link in &state.links {
                if let Some(other) = by_prefix.get(&link.node).filter(|other| *other != node) {
                    let ms = u32::from(link.round_trip_ms);
                    edges.entry(*node).or_default().push((*other, ms));
                    edges.entry(*other).or_default().push((*node, ms));
                }
            }
        }
        edges
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::NatProfile;
    use wire::record::Link;

    fn node(n: u8) -> NodeId {
        NodeId([n; 32])
    }

    fn now() -> Instant {
        #[expect(
            clippy::disallowed_methods,
            reason = "a test needs some instant to begin with"
        )]
        Instant::now()
    }

    fn topology(links: &[(u8, &[(u8, u16)])]) -> Topology {
        let mut topology = Topology::default();
        for (from, to) in links {
            let mut links: Vec<_> = to
                .iter()
                .map(|(n, ms)| Link {
                    node: prefix_of(&node(*n)),
                    round_trip_ms: *ms,
                })
                .collect();
            links.sort();
            let profile = NatProfile::default();
            let state = LinkState {
                is_hop: true,
                is_anchor: false,
                profile,
                stream_port: None,
                links,
                is_ipv4_only: false,
            };
            topology.handle_state(node(*from), Some(state));
        }
        topology
    }

    fn hops(topology: &Topology, own: &[(u8, u32)], to: u8) -> Option<Vec<u8>> {
        let own: Vec<_> = own.iter().map(|(n, ms)| (node(*n), *ms)).collect();
        Some(
            topology
                .routes(&own, now())
                .get(&node(to))?
                .hops
                .iter()
                .map(|hop| hop.0[0])
                .collect(),
        )
    }

    #[test]
    fn routes_have_at_most_four_hops() {
        let line: Vec<_> = (1..=7).map(|n| (n, vec![(n + 1, 10)])).collect();
        let line: Vec<_> = line.iter().map(|(n, links)| (*n, &links[..])).collect();
        let topology = topology(&line);
        assert_eq!(
            hops(&topology, &[(1, 10)], 1),
            None,
            "a direct peer must not get a relayed route"
        );
        assert_eq!(hops(&topology, &[(1, 10)], 2), Some(vec![1]));
        assert_eq!(hops(&topology, &[(1, 10)], 5), Some(vec![1, 2, 3, 4]));
        assert_eq!(hops(&topology, &[(1, 10)], 6), None);
    }

    #[test]
    fn picks_the_fastest_route_and_the_next_after_a_failure() {
        let mut topology = topology(&[(1, &[(9, 50)]), (2, &[(9, 5)]), (9, &[])]);
        let own = [(1, 10), (2, 10)];
        assert_eq!(hops(&topology, &own, 9), Some(vec![2]));
        topology.handle_failure(&[node(2)], now());
        assert_eq!(hops(&topology, &own, 9), Some(vec![1]));
        topology.handle_failure(&[node(1)], now());
        assert_eq!(
            hops(&topology, &own, 9),
            Some(vec![2]),
            "the faster route must be retried after both have failed"
        );
        topology.handle_state(node(2), None);
        assert_eq!(hops(&topology, &own, 9), Some(vec![1]));
    }

    #[test]
    fn a_node_that_does_not_relay_is_only_an_endpoint() {
        let mut topology = topology(&[(1, &[(9, 5)]), (9, &[(8, 5)]), (8, &[])]);
        assert_eq!(hops(&topology, &[(1, 10)], 8), Some(vec![1, 9]));
        let refusing = LinkState {
            is_hop: false,
            ..topology.state(&node(9)).unwrap().clone()
        };
        topology.handle_state(node(9), Some(refusing));
        assert_eq!(
            (
                hops(&topology, &[(1, 10)], 8),
                hops(&topology, &[(1, 10)], 9)
            ),
            (None, Some(vec![1]))
        );
    }

    #[test]
    fn nodes_behind_a_node_that_is_gone_are_not_reachable() {
        let topology = topology(&[(1, &[(2, 5)]), (2, &[(1, 5)]), (3, &[(2, 5)]), (4, &[])]);
        let reachable =
            |gone: u8| topology.reachable([node(1)].into(), &[node(gone)].into(), |_| true);
        assert_eq!(reachable(4), [1, 2, 3].map(node).into());
        assert_eq!(reachable(2), [1, 4].map(node).into());
    }

    #[test]
    fn finds_a_relayed_route_to_a_direct_peer() {
        let topology = topology(&[(1, &[(2, 5)]), (2, &[])]);
        let own = [(node(1), 10), (node(2), 1)];
        assert_eq!(
            topology.route_around(&own, &node(2), now()).unwrap().hops,
            [node(1)]
        );
    }
}
