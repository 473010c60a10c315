//! The light lookup: one search by distance, as in Kademlia, with a limit on each liar's influence.
//!
//! A node is *bound* if its ID matches its address (BEP 42), so that it cannot choose its position.
//! Many honest nodes are not, and a lookup needs them too. Each node therefore has a *voucher*: the
//! closest bound node whose referrals have led to it. A bound node that answers is its own voucher.
//!
//! 1. The *radius* is the distance of the eighth closest bound node that has answered.
//! 2. A node is queried if both it and its voucher are within the radius, closest voucher first.
//!    The accomplices of a distant liar drop out as the radius shrinks, whatever IDs they invent.
//! 3. When nothing is left to query, the closest nodes get the operation's own query. The search
//!    itself uses `get_peers`, because many nodes ignore BEP 44.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;

use crate::Id;
use crate::krpc::{Query, Response};
use crate::limits::{
    LIGHT_QUERIES_MAX, NEIGHBOURS, UNBOUND_REPLICAS_MAX, VOUCHED_MAX, VOUCHER_TURN,
};
use crate::node::subnet;
use crate::rpc::{Context, Outcome, Reply};

/// The distance and the address of a voucher. A root that is not bound has the largest distance.
type Voucher = (u64, SocketAddrV4);

pub(crate) struct Light {
    query: Query,
    parallel: usize,
    nodes: BTreeMap<SocketAddrV4, Node>,
    /// The bound nodes that have answered.
    bound: BTreeSet<Voucher>,
    /// The number of nodes for which each voucher has vouched.
    vouched: BTreeMap<Voucher, usize>,
    queries: usize,
    has_used_reserves: bool,
    /// The nodes that have got the operation's query, best first.
    chosen: Vec<SocketAddrV4>,
    taken: BTreeSet<SocketAddrV4>,
}

struct Node {
    /// Claimed by a referral, or by the node itself once it has answered.
    distance: u64,
    voucher: Voucher,
    /// The state of the query that asks for referrals.
    search: Progress,
    /// The state of the operation's query, and the write token in its response.
    read: Progress,
    token: Option<Vec<u8>>,
    /// Its ID, if it has answered and is bound.
    bound: Option<Id>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Unqueried,
    Queried,
    Slow,
    Failed,
    Answered,
}

impl Light {
    /// `parallel` queries may be in flight, not counting slow ones.
    pub(crate) fn start(query: Query, parallel: usize, context: &mut Context) -> Self {
        let (nodes, bound, vouched, chosen, taken) = Default::default();
        let mut lookup = Self {
            query,
            parallel,
            nodes,
            bound,
            vouched,
            queries: 0,
            has_used_reserves: false,
            chosen,
            taken,
        };
        for root in context.rpc.table.landmarks(lookup.query.target()) {
            lookup.add_root(root, context);
        }
        // In a new network, or after a long sleep, none of them may answer.
        if context.rpc.table.usual_ip().is_none() {
            lookup.use_reserves(context);
        }
        lookup.advance(context);
        lookup
    }

    /// Queries a node whose position is not known, unless this lookup has met it before.
    fn add_root(&mut self, root: SocketAddrV4, context: &mut Context) {
        if let Entry::Vacant(entry) = self.nodes.entry(root) {
            entry.insert(Node::new(0, (u64::MAX, root)));
            self.search(root, context);
        }
    }

    fn use_reserves(&mut self, context: &mut Context) {
        self.has_used_reserves = true;
        for root in context.rpc.table.reserves(&mut context.rpc.random) {
            self.add_root(root, context);
        }
    }

    /// Returns false if the reply is for another query.
    pub(crate) fn handle_reply(&mut self, reply: &Reply, context: &mut Context) -> bool {
        let is_search = reply.query == self.search_query();
        let is_read = reply.query == self.query;
        let Some(node) = self.nodes.get_mut(&reply.node) else {
            return false;
        };
        let progress = if is_search {
            &mut node.search
        } else {
            &mut node.read
        };
        if !(is_search || is_read) || !progress.is_pending() {
            return false;
        }

        *progress = match reply.outcome {
            Outcome::Slow => Progress::Slow,
            Outcome::Failed => Progress::Failed,
            Outcome::Answered(_) => Progress::Answered,
        };
        if let Some(response) = reply.response() {
            if is_read {
                node.read = Progress::Answered;
                node.token.clone_from(&response.token);
            }
            if is_search {
                self.learn(reply.node, response);
            }
        }

        self.advance(context);
        true
    }

    fn learn(&mut self, from: SocketAddrV4, response: &Response) {
        let target = self.query.target();
        let Some(node) = self.nodes.get_mut(&from) else {
            return;
        };
        node.distance = response.id.distance(target);
        if response.id.is_bound_to(from) {
            node.bound = Some(response.id);
            node.voucher = (node.distance, from);
            self.bound.insert(node.voucher);
        }

        let voucher = node.voucher;
        let radius = self.radius();
        self.nodes.retain(|_, node| {
            node.distance <= radius || node.search.is_pending() || node.read.is_pending()
        });
        let vouched = self.vouched.entry(voucher).or_default();
        for (id, referral) in &response.nodes {
            let is_better = |known: &Node| known.bound.is_none() && voucher < known.voucher;
            let distance = id.distance(target);
            if *vouched < VOUCHED_MAX
                && distance <= radius
                && self.nodes.get(referral).is_none_or(is_better)
            {
                *vouched += 1;
                let node = self.nodes.entry(*referral);
                node.or_insert(Node::new(distance, voucher)).voucher = voucher;
            }
        }
    }

    fn advance(&mut self, context: &mut Context) {
        let in_flight = self.count(Progress::Queried);
        let room = self.parallel.saturating_sub(in_flight);
        let mut next: Vec<_> = self
            .within_radius()
            .filter(|(_, node)| node.search == Progress::Unqueried)
            .map(|(address, node)| (node.voucher, node.distance, address))
            .collect();
        next.sort_unstable();
        next.truncate(room.min(LIGHT_QUERIES_MAX.saturating_sub(self.queries)));
        for (.., address) in next {
            self.search(address, context);
        }

        // Some landmarks are gone after a while, and the others still lead to the target.
        let is_short = self.bound.len() < NEIGHBOURS / 2;
        if is_short && !self.has_used_reserves && self.count(Progress::Queried) == 0 {
            self.use_reserves(context);
        }

        // Slow nodes are usually dead. Their answers still count, and may change the choice.
        let needs_slow = is_short && self.count(Progress::Slow) > self.count(Progress::Answered);
        if self.count(Progress::Queried) == 0 && !needs_slow {
            self.choose(context);
        }
        if self.is_done() && self.count(Progress::Answered) == 0 {
            context.rpc.table.handle_silence();
        }
    }

    fn search(&mut self, address: SocketAddrV4, context: &mut Context) {
        if let Some(node) = self.nodes.get_mut(&address) {
            node.search = Progress::Queried;
            self.queries += 1;
            context.send(address, self.search_query());
        }
    }

    /// Sends the operation's query to the best nodes that have answered. Bound ones and others have
    /// separate places, so that liars who have found a close voucher cannot take all of them.
    fn choose(&mut self, context: &mut Context) {
        let mut answered: Vec<_> = self
            .within_radius()
            .filter(|(_, node)| node.search == Progress::Answered && node.read != Progress::Failed)
            .map(|(address, node)| (node.bound.is_none(), node.voucher, node.distance, address))
            .collect();
        answered.sort_unstable();

        // Vouchers take turns, because all nodes of a lying one are its accomplices.
        let groups = answered.chunk_by(|one, other| (one.0, one.1) == (other.0, other.1));
        let mut in_turn: Vec<_> = groups.flat_map(|it| it.iter().enumerate()).collect();
        in_turn.sort_by_key(|(place, (is_unbound, ..))| (*is_unbound, place / VOUCHER_TURN));

        let mut subnets = BTreeSet::new();
        self.chosen = in_turn.iter().map(|(_, (.., address))| *address).collect();
        self.chosen
            .retain(|address| subnets.insert(subnet(*address)));
        self.chosen
            .truncate(answered.iter().filter(|it| !it.0).count() + UNBOUND_REPLICAS_MAX);

        for address in &self.chosen {
            let Some(node) = self.nodes.get_mut(address) else {
                continue;
            };
            if let Some(id) = node.bound {
                context.rpc.table.add_landmark(id, *address);
            }
            if node.read == Progress::Unqueried {
                node.read = Progress::Queried;
                context.send(*address, self.query.clone());
            }
        }
    }

    /// The chosen nodes that accept writes, and whether each is bound. The bound ones come first,
    /// and within each kind the best.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = (SocketAddrV4, bool)> {
        self.chosen.iter().filter_map(|address| {
            let node = self.nodes.get(address).filter(|it| it.token.is_some())?;
            Some((*address, node.bound.is_some()))
        })
    }

    pub(super) fn take_replicas(&mut self) -> Vec<(SocketAddrV4, Vec<u8>)> {
        let mut new: Vec<_> = self.replicas().map(|(address, _)| address).collect();
        new.retain(|address| self.taken.insert(*address));
        let with_token = |address| Some((address, self.nodes.get(&address)?.token.clone()?));
        new.into_iter().filter_map(with_token).collect()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.within_radius()
            .all(|(_, node)| !node.search.is_pending() && !node.read.is_pending())
    }

    fn search_query(&self) -> Query {
        Query::Peers(self.query.target())
    }

    fn radius(&self) -> u64 {
        let last = self.bound.iter().nth(NEIGHBOURS - 1);
        last.map_or(u64::MAX, |(distance, _)| *distance)
    }

    fn within_radius(&self) -> impl Iterator<Item = (SocketAddrV4, &Node)> {
        let radius = self.radius();
        let nodes = self.nodes.iter().map(|(address, node)| (*address, node));
        nodes.filter(move |(_, node)| node.distance.max(node.voucher.0) <= radius)
    }

    /// The number of nodes within the radius whose search is in this state.
    fn count(&self, search: Progress) -> usize {
        let nodes = self.within_radius();
        nodes.filter(|(_, node)| node.search == search).count()
    }
}

impl Node {
    fn new(distance: u64, voucher: Voucher) -> Self {
        Self {
            distance,
            voucher,
            search: Progress::Unqueried,
            read: Progress::Unqueried,
            token: None,
            bound: None,
        }
    }
}

impl Progress {
    fn is_pending(self) -> bool {
        matches!(self, Self::Queried | Self::Slow)
    }
}
