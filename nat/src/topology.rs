//! Computes the fastest relay routes from the link states of all members.
//!
//! A link exists if either of its ends advertises it; nodes cannot advertise links between others.
//! A route that failed recently costs more for a while. Another route is then tried first, and the
//! failed one again if there is no alternative.

use crate::limits::{HOP_COST_MS, HOPS_MAX, PENALTY_MS, PENALTY_TIME, SEARCHED_NODES_MAX};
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
    /// How often a node has become a dialable hop, or has ceased to be one.
    dialable_hops_version: u64,
    hop_penalties: Penalties<NodeId>,
    /// For our own links, by their far ends and the destinations of the routes.
    link_penalties: Penalties<(NodeId, NodeId)>,
}

/// The hops or links that have failed, each with the end of its penalty.
#[derive(Debug)]
struct Penalties<Part>(BTreeMap<Part, Instant>);

impl<Part> Default for Penalties<Part> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Part: Ord + Copy> Penalties<Part> {
    fn add(&mut self, parts: &[Part], now: Instant) {
        self.0.retain(|_, until| now < *until);
        self.0
            .extend(parts.iter().map(|part| (*part, now + PENALTY_TIME)));
    }

    fn cost_ms(&self, part: Part, now: Instant) -> u32 {
        let is_penalised = self.0.get(&part).is_some_and(|until| now < *until);
        if is_penalised { PENALTY_MS } else { 0 }
    }
}

/// The far ends of each node's links, with round trips in milliseconds.
type Edges = BTreeMap<NodeId, Vec<(NodeId, u32)>>;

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
        let was_dialable_hop = self.is_dialable_hop(&node);
        match state {
            Some(state) => self.states.insert(node, state),
            None => self.states.remove(&node),
        };
        self.dialable_hops_version += u64::from(self.is_dialable_hop(&node) != was_dialable_hop);
    }

    /// Whether a node relays for others, and they can probably dial it.
    #[must_use]
    pub fn is_dialable_hop(&self, node: &NodeId) -> bool {
        self.state(node)
            .is_some_and(|it| it.is_hop && it.may_be_dialled())
    }

    /// A number that changes whenever [`Self::is_dialable_hop`] does for any node.
    #[must_use]
    pub fn dialable_hops_version(&self) -> u64 {
        self.dialable_hops_version
    }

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
        self.hop_penalties.add(hops, now);
    }

    /// A request for a circuit to a node got no answer from this first hop. Routes that reach the same
    /// hop through another then cost less.
    pub fn handle_silent_link(&mut self, hop: NodeId, to: NodeId, now: Instant) {
        self.link_penalties.add(&[(hop, to)], now);
    }

    /// The fastest route to a node over at least one hop. `own` are our direct links, with round trips
    /// in milliseconds.
    ///
    /// Among many nodes, only those near the destination are searched, unless none of them leads
    /// there. They include its lighthouses, and all that these have links to.
    #[must_use]
    pub fn route(&self, own: &[(NodeId, u32)], to: &NodeId, now: Instant) -> Option<Route> {
        let over_all = || self.search(own, &edges(self.states.iter()), to, now);
        if self.states.len() <= SEARCHED_NODES_MAX {
            return over_all();
        }

        self.state(to)?;
        let near = self.surroundings(*to);
        let states = near.iter().filter_map(|it| self.states.get_key_value(it));
        self.search(own, &edges(states), to, now).or_else(over_all)
    }

    /// A node, and those to which one or two advertised links lead from it.
    fn surroundings(&self, node: NodeId) -> BTreeSet<NodeId> {
        let linked = |node: NodeId| {
            let links = self.state(&node).into_iter().flat_map(|state| &state.links);
            links.filter_map(|link| self.node_with_prefix(link.node))
        };
        let second = linked(node).flat_map(linked);
        linked(node).chain(second).chain([node]).collect()
    }

    /// The algorithm of Bellman and Ford, for at most [`HOPS_MAX`] rounds.
    fn search(
        &self,
        own: &[(NodeId, u32)],
        edges: &Edges,
        to: &NodeId,
        now: Instant,
    ) -> Option<Route> {
        let direct = |&(hop, ms): &(NodeId, u32)| {
            let cost_ms = ms + self.link_penalties.cost_ms((hop, *to), now);
            let hops = vec![];
            (hop, Route { hops, cost_ms })
        };
        let first_hops = own
            .iter()
            .filter(|(hop, _)| hop != to && edges.contains_key(hop));
        let mut best: BTreeMap<NodeId, Route> = first_hops.map(direct).collect();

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

                let base = route.cost_ms + HOP_COST_MS + self.hop_penalties.cost_ms(hop, now);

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

        best.remove(to)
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
        let edges = edges(self.states.iter());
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
}

/// The links among some nodes, in both directions.
fn edges<'a>(states: impl Iterator<Item = (&'a NodeId, &'a LinkState)> + Clone) -> Edges {
    let nodes = states.clone().map(|(node, _)| (prefix_of(node), *node));
    let by_prefix: BTreeMap<u64, NodeId> = nodes.collect();

    let mut edges = Edges::new();
    for (node, state) in states {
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
                .route(&own, &node(to), now())?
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
    fn a_silent_link_is_used_only_if_no_other_leads_to_its_hop() {
        let mut topology = topology(&[(1, &[(2, 5)]), (2, &[(9, 5)]), (9, &[])]);
        topology.handle_silent_link(node(2), node(9), now());
        assert_eq!(hops(&topology, &[(1, 10), (2, 10)], 9), Some(vec![1, 2]));
        assert_eq!(hops(&topology, &[(2, 10)], 9), Some(vec![2]));
    }

    #[test]
    fn among_many_nodes_distant_hops_are_searched_only_if_near_ones_do_not_suffice() {
        // A line from 9 to 6, and a fast link to 9 that only 5 advertises.
        let mut links: Vec<(u8, &[(u8, u16)])> = vec![
            (9, &[(8, 10)]),
            (8, &[(7, 10)]),
            (7, &[(6, 10)]),
            (6, &[]),
            (5, &[(9, 1)]),
        ];
        links.extend((100..200).map(|n| (n, &[][..])));
        let topology = topology(&links);

        assert_eq!(hops(&topology, &[(5, 1), (7, 10)], 9), Some(vec![7, 8]));
        assert_eq!(hops(&topology, &[(6, 10)], 9), Some(vec![6, 7, 8]));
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
            topology.route(&own, &node(2), now()).unwrap().hops,
            [node(1)]
        );
    }
}
