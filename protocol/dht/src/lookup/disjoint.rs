//! The thorough lookup: finds the nodes closest to a target along disjoint paths (S/Kademlia).
//!
//! 1. The paths are divided among the roots.
//! 2. A path queries its closest candidate that no other path has queried, and adds that node's
//!    referrals.
//! 3. A path ends when it gets no closer. It then queries its closest candidates, and ignores their
//!    referrals.
//! 4. Those candidates and the path's own closest node are replicas.
//!
//! Referrals never move between paths. A liar can capture its own path, but cannot displace the
//! replicas of another.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;

use crate::krpc::Query;
use crate::limits::{CANDIDATES_MAX, HOPS_MAX, NEIGHBOURS};
use crate::node::{Rank, subnet};
use crate::rpc::{Context, Outcome, Reply};

type Candidate = (Rank, SocketAddrV4);

pub(crate) struct Disjoint {
    query: Query,
    roots: Vec<SocketAddrV4>,
    paths: Vec<Path>,
    nodes: BTreeMap<SocketAddrV4, Progress>,
    /// Nodes at the ends of paths that `take_replicas` has not returned yet.
    ends: BTreeSet<SocketAddrV4>,
    replica_subnets: BTreeSet<(u32, u16)>,
}

enum Progress {
    Queried,
    Slow,
    Failed,
    Answered {
        rank: Rank,
        token: Option<Vec<u8>>,
        referrals: Vec<Candidate>,
    },
}

#[derive(Default)]
struct Path {
    /// The nodes that this path has queried, starting with its root.
    hops: Vec<SocketAddrV4>,
    has_left_root: bool,
    candidates: Vec<Candidate>,
    best: Option<Candidate>,
}

impl Disjoint {
    pub(crate) fn new(query: Query) -> Self {
        let (roots, paths, nodes, ends, replica_subnets) = Default::default();
        Self {
            query,
            roots,
            paths,
            nodes,
            ends,
            replica_subnets,
        }
    }

    pub(crate) fn start(&mut self, context: &mut Context) {
        if !self.roots.is_empty() {
            return;
        }

        self.roots = context.rpc.table.roots(&mut context.rpc.random);
        let paths = context.rpc.paths;
        for root in self.roots.clone().into_iter().cycle().take(paths) {
            self.paths.push(Path {
                hops: vec![root],
                ..Path::default()
            });
            self.send(root, context);
        }
    }

    /// Returns false if the reply is for another query.
    pub(crate) fn handle_reply(&mut self, reply: &Reply, context: &mut Context) -> bool {
        if reply.query != self.query
            || !matches!(
                self.nodes.get(&reply.node),
                Some(Progress::Queried | Progress::Slow)
            )
        {
            return false;
        }

        let rank = |id, node| Rank::new(id, node, self.query.target());
        let progress = match &reply.outcome {
            Outcome::Slow => Progress::Slow,
            Outcome::Failed => Progress::Failed,
            Outcome::Answered(response) => Progress::Answered {
                rank: rank(response.id, reply.node),
                token: response.token.clone(),
                referrals: response
                    .nodes
                    .iter()
                    .map(|(id, node)| (rank(*id, *node), *node))
                    .collect(),
            },
        };
        self.nodes.insert(reply.node, progress);

        let mut paths = std::mem::take(&mut self.paths);
        let is_root = self.roots.contains(&reply.node);
        for (number, path) in paths.iter_mut().enumerate() {
            if is_root && !path.has_left_root {
                if let Some(root) = self.usable_root(path.hops[0], number) {
                    self.step(path, root, context);
                }
            } else if path.hops.contains(&reply.node) {
                // A late response also counts. Otherwise a lookup on a slow link would make no
                // progress.
                self.step(path, reply.node, context);
            }
        }
        self.paths = paths;
        true
    }

    /// A path whose root is silent moves to another root, once every root has had time to answer.
    fn usable_root(&self, own: SocketAddrV4, path: usize) -> Option<SocketAddrV4> {
        let answered =
            |root: &SocketAddrV4| matches!(self.nodes.get(root), Some(Progress::Answered { .. }));
        if answered(&own) {
            return Some(own);
        }
        if self
            .roots
            .iter()
            .any(|root| matches!(self.nodes.get(root), Some(Progress::Queried)))
        {
            return None;
        }
        self.roots
            .iter()
            .copied()
            .filter(answered)
            .cycle()
            .nth(path)
    }

    fn step(&mut self, path: &mut Path, from: SocketAddrV4, context: &mut Context) {
        if let Some(Progress::Answered {
            rank, referrals, ..
        }) = self.nodes.get(&from)
        {
            path.learn((*rank, from), referrals);
        }

        // A path waits for its latest hop, until that node answers or turns out to be slow.
        if matches!(
            path.hops.last().and_then(|last| self.nodes.get(last)),
            Some(Progress::Queried)
        ) {
            return;
        }

        // The path continues while a node that no path has queried brings it closer to the target.
        let next = path
            .candidates
            .iter()
            .find(|(_, node)| !self.nodes.contains_key(node));
        let next = next.filter(|next| {
            path.hops.len() < HOPS_MAX && path.best.is_none_or(|best| **next < best)
        });
        if let Some((_, node)) = next {
            path.hops.push(*node);
            return self.send(*node, context);
        }

        // The path has ended. Its closest nodes become replicas once they have answered.
        let candidates = path.candidates.iter().map(|(_, node)| *node);
        let usable = candidates.filter(|node| {
            !matches!(
                self.nodes.get(node),
                Some(Progress::Slow | Progress::Failed)
            )
        });
        let ends: Vec<_> = usable
            .take(NEIGHBOURS)
            .chain(path.best.map(|(_, node)| node))
            .collect();
        for node in ends {
            self.ends.insert(node);
            self.send(node, context);
        }
    }

    /// Queries a node, unless this lookup has done so before.
    fn send(&mut self, node: SocketAddrV4, context: &mut Context) {
        self.nodes.entry(node).or_insert_with(|| {
            context.send(node, self.query.clone());
            Progress::Queried
        });
    }

    /// The replicas that are new since the last call, at most one per subnet, with their write
    /// tokens.
    pub(crate) fn take_replicas(&mut self) -> Vec<(SocketAddrV4, Vec<u8>)> {
        let mut replicas = Vec::new();
        self.ends.retain(|node| {
            let Some(Progress::Answered { token, .. }) = self.nodes.get(node) else {
                return true;
            };
            if self.replica_subnets.insert(subnet(*node)) {
                replicas.push((*node, token.clone().unwrap_or_default()));
            }
            false
        });
        replicas
    }

    /// The closest nodes that have answered so far, at most one per subnet.
    pub(crate) fn closest(&self, count: usize) -> Vec<SocketAddrV4> {
        let mut subnets = BTreeSet::new();
        let sorted = self
            .answered()
            .collect::<BTreeSet<_>>()
            .into_iter()
            .map(|(_, node)| node);
        sorted
            .filter(|node| subnets.insert(subnet(*node)))
            .take(count)
            .collect()
    }

    fn answered(&self) -> impl Iterator<Item = Candidate> {
        self.nodes
            .iter()
            .filter_map(|(node, progress)| match progress {
                Progress::Answered { rank, .. } => Some((*rank, *node)),
                Progress::Queried | Progress::Slow | Progress::Failed => None,
            })
    }

    /// Slow nodes are usually dead. The lookup waits for them only if they are the majority, as on
    /// a slow link.
    pub(crate) fn is_done(&self) -> bool {
        let slow = self
            .nodes
            .values()
            .filter(|progress| matches!(progress, Progress::Slow));
        !self
            .nodes
            .values()
            .any(|progress| matches!(progress, Progress::Queried))
            && slow.count() <= self.answered().count()
    }
}

impl Path {
    fn learn(&mut self, from: Candidate, referrals: &[Candidate]) {
        // A root is shared, so each path takes at least one step from it.
        if std::mem::replace(&mut self.has_left_root, true) {
            self.best = Some(self.best.map_or(from, |best| best.min(from)));
        }
        self.candidates.extend(referrals.iter().chain([&from]));
        self.candidates.sort_unstable();
        let mut subnets = BTreeSet::new();
        self.candidates
            .retain(|(_, node)| subnets.insert(subnet(*node)));
        self.candidates.truncate(CANDIDATES_MAX);
    }
}
