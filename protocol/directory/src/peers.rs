//! The peers, as the directory sees them: their connections, what they have reported, and their
//! budgets.
//!
//! In an open network, only listed members choose each other as neighbours. An unlisted member
//! receives records from the listed members that it is connected to, and forwards none, so its
//! arrival and departure never change the broadcast tree.

use super::{Context, Directory, DirectoryOutput};
use crate::limits::{
    FOLLOWED_MEMBERS_MAX, PUBLIC_RECORD_WEIGHT, REPLY_BURST, REPLY_BYTES_PER_SECOND,
};
use component::Connection;
use membership::limits::FULL_MESH_MAX;
use registry::{Audience, End};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;
use wire::control::ShardReport;
use wire::limiter::{Rate, TokenBucket, Window};
use wire::record::Content;
use wire::{Kind, NodeId, Shard};

const ANSWER_RATE: Rate = Rate::per_second(
    REPLY_BYTES_PER_SECOND,
    REPLY_BYTES_PER_SECOND * REPLY_BURST.as_secs(),
);

pub(super) struct DirectoryPeer {
    pub(super) node: NodeId,
    pub(super) connection: Connection,
    /// Digest of its records and its shard, as last reported.
    pub(super) reported: Option<(u64, ShardReport)>,
    /// Whether one of its reports in this session has matched our records.
    pub(super) has_agreed: bool,
    /// The members whose new locations we send to it, oldest first.
    followed: VecDeque<NodeId>,
    /// When we last sent it a summary.
    pub(super) last_summary: Option<Instant>,
    /// Since when its records have differed while it was the turn of other peers.
    pub(super) waiting_since: Option<Instant>,
    /// Our summaries since it last had the same records, or sent news.
    pub(super) fruitless_summaries: u32,
    /// Records that we sent in reply to its lookups in the current second.
    pub(super) lookup_replies: Window,
    /// Bytes that we may send in reply to its requests.
    reply_budget: TokenBucket,
}

impl DirectoryPeer {
    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_connected
    }
}

/// All peers.
pub(super) struct DirectoryPeers {
    own: NodeId,
    by_node: BTreeMap<NodeId, DirectoryPeer>,
    /// Beyond a full mesh most peers are idle, so the connected ones are listed separately.
    connected: BTreeSet<NodeId>,
    /// Peers whose latest report shows that they hold less than everything.
    sharded: BTreeSet<NodeId>,
    /// Peers in an open network that have no records.
    pub(super) unlisted: BTreeSet<NodeId>,
    pub(super) are_we_unlisted: bool,
    /// Peers that joined with the public link.
    pub(super) public: BTreeSet<NodeId>,
    are_we_public: bool,
    /// The peers on a metered link, by their latest pong, and this node if it is on one.
    metered: BTreeSet<NodeId>,
    /// Whether members become peers only when they are needed.
    is_partial: bool,
    /// Whether nodes are leaves unless they report that they hold all soft state.
    pub(super) is_large: bool,
    pub(super) are_we_leaf: bool,
    /// The peers that have reported that they hold all soft state.
    holders: BTreeSet<NodeId>,
    /// Pairs of a member and a peer that has asked for its location.
    followers: BTreeSet<(NodeId, NodeId)>,
}

impl DirectoryPeers {
    pub(super) fn new(own: NodeId) -> Self {
        Self {
            own,
            by_node: BTreeMap::new(),
            connected: BTreeSet::new(),
            sharded: BTreeSet::new(),
            unlisted: BTreeSet::new(),
            are_we_unlisted: false,
            public: BTreeSet::new(),
            are_we_public: false,
            metered: BTreeSet::new(),
            is_partial: false,
            is_large: false,
            are_we_leaf: false,
            holders: BTreeSet::new(),
            followers: BTreeSet::new(),
        }
    }

    pub(super) fn handle_known(&mut self, node: NodeId) {
        self.by_node.entry(node).or_insert_with(|| DirectoryPeer {
            node,
            connection: Connection::default(),
            reported: None,
            has_agreed: false,
            followed: VecDeque::new(),
            last_summary: None,
            waiting_since: None,
            fruitless_summaries: 0,
            lookup_replies: Window::default(),
            reply_budget: TokenBucket::default(),
        });
    }

    pub(super) fn get(&self, node: &NodeId) -> Option<&DirectoryPeer> {
        self.by_node.get(node)
    }

    pub(super) fn get_mut(&mut self, node: &NodeId) -> Option<&mut DirectoryPeer> {
        self.by_node.get_mut(node)
    }

    /// All peers, ordered by id.
    pub(super) fn values(&self) -> impl Iterator<Item = &DirectoryPeer> {
        self.by_node.values()
    }

    /// Peers with which we have a session and a path, ordered by id.
    pub(super) fn connected(&self) -> impl Iterator<Item = &DirectoryPeer> {
        self.connected
            .iter()
            .filter_map(|node| self.by_node.get(node))
    }

    pub(super) fn is_connected(&self, node: &NodeId) -> bool {
        self.connected.contains(node)
    }

    /// Whether no peer is connected.
    pub(super) fn is_alone(&self) -> bool {
        self.connected.is_empty()
    }

    /// Whether the network is small enough to keep sessions with all peers.
    pub(super) fn is_full_mesh(&self) -> bool {
        !self.are_we_unlisted
            && !self.is_partial
            && self.by_node.len() - self.unlisted.len() <= FULL_MESH_MAX
    }

    /// Connected peers whose reports may change our shard. A stranger could make us drop nearly all
    /// services.
    pub(super) fn trusted(&self) -> impl Iterator<Item = &DirectoryPeer> {
        self.connected()
            .filter(|peer| !self.public.contains(&peer.node))
    }

    /// Notes the shard in a peer's report.
    pub(super) fn note_shard(&mut self, node: NodeId, shard: Shard) {
        if shard.depth() > 0 {
            self.sharded.insert(node);
        } else {
            self.sharded.remove(&node);
        }
    }

    /// Whether a [trusted](Self::trusted) peer holds less than everything.
    pub(super) fn is_any_sharded(&self) -> bool {
        let is_trusted = |node| self.connected.contains(node) && !self.public.contains(node);
        self.sharded.iter().any(is_trusted)
    }

    /// Whether we and a peer are both listed, and neither is on a metered link.
    pub(super) fn may_be_neighbours(&self, node: &NodeId) -> bool {
        self.are_listed(node) && !self.are_we_metered() && !self.metered.contains(node)
    }

    pub(super) fn are_we_metered(&self) -> bool {
        self.metered.contains(&self.own)
    }

    /// Whether we and a peer are both listed.
    pub(super) fn are_listed(&self, node: &NodeId) -> bool {
        !self.are_we_unlisted && !self.unlisted.contains(node)
    }

    /// The records that we exchange with a peer.
    pub(super) fn audience(&self, node: &NodeId) -> Audience {
        let is_public = self.are_we_public || self.public.contains(node);
        let ours = End {
            node: self.own,
            is_leaf: self.are_we_leaf,
        };
        let theirs = End {
            node: *node,
            is_leaf: self.is_leaf(node),
        };
        Audience {
            is_public,
            ends: (ours.is_leaf || theirs.is_leaf).then_some([ours, theirs]),
        }
    }

    /// Whether a peer holds only the soft state that it needs itself.
    pub(super) fn is_leaf(&self, node: &NodeId) -> bool {
        self.is_large && !self.holders.contains(node)
    }

    /// The connected peers that hold all soft state of a large network.
    pub(super) fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.holders
            .iter()
            .copied()
            .filter(|node| self.is_connected(node))
    }

    pub(super) fn set_holder(&mut self, node: NodeId, is_holder: bool) {
        if is_holder {
            self.holders.insert(node);
        } else {
            self.holders.remove(&node);
        }
    }

    /// Notes that a peer wants the new locations of a member, until it has asked for many others.
    pub(super) fn follow(&mut self, follower: NodeId, member: NodeId) {
        let Some(peer) = self.by_node.get_mut(&follower) else {
            return;
        };
        peer.followed.retain(|followed| *followed != member);
        if peer.followed.len() == FOLLOWED_MEMBERS_MAX
            && let Some(oldest) = peer.followed.pop_front()
        {
            self.followers.remove(&(oldest, follower));
        }
        peer.followed.push_back(member);
        self.followers.insert((member, follower));
    }

    /// The peers that want the new locations of a member.
    pub(super) fn followers_of(&self, member: NodeId) -> impl Iterator<Item = NodeId> {
        let all = (member, NodeId([0; 32]))..=(member, NodeId([0xff; 32]));
        self.followers.range(all).map(|(_, follower)| *follower)
    }

    /// Forgets which soft state a peer wants, because its session has ended.
    fn forget_interests(&mut self, node: &NodeId) {
        self.holders.remove(node);
        if let Some(peer) = self.by_node.get_mut(node) {
            for member in std::mem::take(&mut peer.followed) {
                self.followers.remove(&(member, *node));
            }
        }
    }
}

impl Directory {
    /// The connection to a peer may have changed.
    pub fn handle_connection(&mut self, node: &NodeId, connection: Connection) {
        let Some(peer) = self.peers.get_mut(node) else {
            return;
        };
        peer.connection = connection;
        if connection.is_connected {
            self.peers.connected.insert(*node);
        } else {
            self.peers.connected.remove(node);
        }
    }

    /// There is a new session with a peer. It may have restarted and have other records now.
    pub fn handle_session(&mut self, node: &NodeId, now: Instant) {
        self.forget_report(node);
        self.sync.schedule_comparison(now);
    }

    /// The session with a peer was closed.
    pub fn handle_disconnected(&mut self, node: &NodeId, now: Instant) {
        self.forget_report(node);
        self.peers.forget_interests(node);
        self.handle_unreachable(node, now);
    }

    fn forget_report(&mut self, node: &NodeId) {
        self.peers.sharded.remove(node);
        if let Some(peer) = self.peers.get_mut(node) {
            peer.reported = None;
            peer.has_agreed = false;
            peer.waiting_since = None;
            peer.fruitless_summaries = 0;
        }
    }

    /// Removes a node that is no longer a peer.
    pub fn handle_removed(&mut self, node: &NodeId, now: Instant) {
        self.peers.forget_interests(node);
        self.peers.by_node.remove(node);
        self.peers.unlisted.remove(node);
        self.peers.public.remove(node);
        self.peers.metered.remove(node);
        self.peers.sharded.remove(node);
        self.peers.connected.remove(node);
        self.forget_neighbour(node, now);
    }

    /// Whether a peer's budget allows us to reply to its requests now.
    pub fn may_ask(&self, node: &NodeId, now: Instant) -> bool {
        self.peers
            .get(node)
            .is_some_and(|peer| peer.reply_budget.has(ANSWER_RATE, 0, now))
    }

    /// Charges a peer for bytes that we sent in reply to its requests.
    pub fn handle_answered(&mut self, node: &NodeId, bytes: u64, now: Instant) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.reply_budget.charge(ANSWER_RATE, bytes, now);
        }
    }

    /// Adds a peer that must not become a neighbour.
    pub fn handle_unlisted(&mut self, node: NodeId) {
        self.peers.handle_known(node);
        self.peers.unlisted.insert(node);
    }

    /// Notes that a peer or this node joined with the public link.
    pub fn handle_public(&mut self, node: NodeId) {
        if node == self.own {
            self.peers.are_we_public = true;
        } else {
            self.peers.public.insert(node);
        }
    }

    /// Notes whether a peer or this node is on a metered link. Returns whether that has changed.
    pub fn handle_metered(&mut self, node: NodeId, is_metered: bool, now: Instant) -> bool {
        let is_changed = if is_metered {
            self.peers.metered.insert(node)
        } else {
            self.peers.metered.remove(&node)
        };
        if !is_changed {
            return false;
        }

        let views = &self.neighbours.views;
        let former = views
            .active()
            .filter(|it| !self.peers.may_be_neighbours(it));
        for neighbour in former.collect::<Vec<_>>() {
            self.forget_neighbour(&neighbour, now);
        }
        self.gossip_neighbours_changed(now);
        self.push(DirectoryOutput::ConnectionsChanged);
        true
    }

    /// Whether a peer or this node is on a metered link.
    pub fn is_metered(&self, node: &NodeId) -> bool {
        self.peers.metered.contains(node)
    }

    /// Whether any peer or this node is on a metered link.
    pub fn is_any_metered(&self) -> bool {
        !self.peers.metered.is_empty()
    }

    /// Notes whether a peer or this node is listed. Returns whether that has changed.
    pub fn handle_listing(&mut self, node: NodeId, is_listed: bool, now: Instant) -> bool {
        if node == self.own {
            if std::mem::replace(&mut self.peers.are_we_unlisted, !is_listed) != is_listed {
                return false;
            }
        } else if is_listed && self.peers.unlisted.remove(&node) {
            self.handle_known(node, now);
        } else if !is_listed && self.peers.get(&node).is_some() && self.peers.unlisted.insert(node)
        {
            self.forget_neighbour(&node, now);
        } else {
            return false;
        }
        self.gossip_neighbours_changed(now);
        true
    }

    /// Deletes the member record and the link state of a public member.
    pub fn forget_listing(&mut self, node: NodeId) {
        self.registry.forget_owner(Kind::Member, node);
        self.registry.forget_owner(Kind::LinkState, node);
        self.registry.restrict(node, false);
    }

    /// Notes whether members become peers only when they are needed.
    pub fn handle_size(&mut self, is_partial: bool, now: Instant) {
        self.peers.is_partial = is_partial;
        self.gossip_neighbours_changed(now);
    }

    /// The other nodes whose addresses we may know: our peers, and beyond a full mesh all that have a
    /// member record.
    pub fn reachable(&self) -> BTreeSet<NodeId> {
        let mut nodes: BTreeSet<NodeId> = self.peers.by_node.keys().copied().collect();
        if self.peers.is_partial {
            nodes.extend(self.registry.owners_of(Kind::Member));
            nodes.remove(&self.own);
        }
        nodes
    }

    /// Whether a member is among the [reachable](Self::reachable) ones. A leaf can locate any other.
    pub(super) fn is_reachable(&self, node: &NodeId) -> bool {
        let has_record = || self.registry.of_owner(Kind::Member, *node).next().is_some();
        let may_find = || self.peers.is_partial && (self.peers.are_we_leaf || has_record());
        *node != self.own && (self.peers.get(node).is_some() || may_find())
    }

    /// Whether this node keeps sessions with all listed peers.
    pub fn is_full_mesh(&self) -> bool {
        self.peers.is_full_mesh()
    }

    /// Number of unlisted peers.
    pub fn unlisted_count(&self) -> usize {
        self.peers.unlisted.len()
    }

    /// Applies the quota for public members to the owner of a valid record, and returns whether it
    /// exceeds their rate. Unlike other owners' records, such a record is not even stored, because
    /// anti-entropy would spread it.
    pub(super) fn apply_public_quota(
        &mut self,
        owner: NodeId,
        content: &Content,
        context: &Context<'_>,
        now: Instant,
    ) -> bool {
        let shows_lease =
            matches!(content, Content::Member { chain, .. } if chain.claims().roles.is_public());
        if !shows_lease && !context.members.is_public(&owner) {
            return false;
        }
        self.registry.restrict(owner, true);
        owner != self.own && !self.public_rate.take(owner, PUBLIC_RECORD_WEIGHT, now)
    }
}
