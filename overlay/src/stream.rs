//! Streams: datagrams over TCP, for networks that block UDP.
//!
//! A node dials the URL of a peer that it cannot reach. While it is *cut off*, which means alone or
//! only connected to machines that may be behind the same firewall, it dials all URLs and the
//! addresses of all missing peers. A stream is one more path to the node at the other end. UDP is
//! retried regularly and takes over as soon as it works.
//!
//! A connected peer is dialled only for a trial, if UDP may be throttled ([`nat::StreamChoice`]).

use super::{Context, Reachability};
use crate::endpoints;
use crate::io::Io;
use crate::limits::{
    ABSENT_DIAL_EVERY, STREAM_AFTER, STREAM_CHECK_INTERVAL, STREAM_PORT, STREAM_PROOF_TIME,
    STREAM_RETRY, STREAM_RETRY_MAX, STREAM_URL_DIALS_MAX, UDP_RETRY,
};
use crate::peer::Peer;
use crate::peers::Peers;
use crate::stream_address::StreamAddress;
use membership::limits::STREAM_DIALS_MAX;
use nat::{Remote, Topology, distinct};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use wire::address::is_private;
use wire::{NodeId, StreamUrl};

/// When a node opens streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DialStreams {
    /// Never, because it cannot.
    Never,
    /// After no peer has answered over UDP for a while.
    WhenAlone,
    /// From the start, because no peer answered over UDP a moment ago.
    AtOnce,
}

/// How easily a node is reached by a stream. Of two nodes, the lesser one dials.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Dialability {
    has_url: bool,
    has_public_port: bool,
    node: NodeId,
}

/// State of our streams.
#[derive(Debug)]
pub(crate) struct Streams {
    /// Whether this host can open streams.
    is_enabled: bool,
    next_dial: Instant,
    /// The pause after the next round of dials.
    pause: Duration,
    /// The number of rounds so far. Each takes the next addresses.
    round: usize,
    /// The number of missing peers at the last check.
    missing: usize,
    /// The URLs of our invite. They stand in for the records of members until we have those.
    pub invite_urls: Vec<StreamUrl>,
    next_udp: Instant,
    /// Whether a host on the internet has answered over UDP since our addresses last changed.
    has_udp: bool,
    /// The open streams in both directions, and when to check whether a peer uses them. The driver
    /// limits their number.
    open: BTreeMap<u32, Instant>,
}

impl Streams {
    pub(super) fn new(when: DialStreams, now: Instant) -> Self {
        Self {
            is_enabled: when != DialStreams::Never,
            next_dial: if when == DialStreams::AtOnce {
                now
            } else {
                now + STREAM_AFTER
            },
            next_udp: now + UDP_RETRY,
            has_udp: false,
            pause: STREAM_RETRY,
            round: 0,
            missing: 0,
            invite_urls: vec![],
            open: BTreeMap::new(),
        }
    }

    /// A stream was opened, and `remote` is its other end. If we opened it, starts handshakes with
    /// the peers that may be there.
    pub(crate) fn handle_opened(
        &mut self,
        number: u32,
        remote: &StreamAddress,
        dialled: bool,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        self.open.insert(number, now + STREAM_PROOF_TIME);
        if !dialled {
            // The other end sends first.
            return;
        }

        let owners = match remote {
            StreamAddress::Url(url) => {
                endpoints::owners_of(url, context.directory, context.members)
            }
            StreamAddress::Ip(_) => vec![],
        };
        let may_be_there = |peer: &Peer| match remote {
            StreamAddress::Ip(address) => {
                peer.is_missing() && addresses_of(peer).any(|known| known.ip() == address.ip())
            }
            // An invite does not say whose URL it is.
            StreamAddress::Url(_) if owners.is_empty() => peer.is_missing(),
            StreamAddress::Url(_) => !peer.is_connected() && owners.contains(&peer.node),
        };

        for peer in context.transport.peers.matching_mut(may_be_there) {
            peer.paths.handle_stream(Remote::Stream(number));
            peer.untried_fallback = Some(Remote::Stream(number));
            if !peer.is_missing() {
                peer.mark_used(now);
            }
            peer.reset_backoff(now);
        }

        let is_tried = |peer: &Peer| {
            let is_there = match remote {
                StreamAddress::Ip(address) => primary_ip(peer) == Some(address.ip()),
                StreamAddress::Url(_) => owners.contains(&peer.node),
            };
            is_there && peer.paths.lacks_stream()
        };
        for peer in context.transport.peers.matching_mut(is_tried) {
            peer.paths.handle_stream(Remote::Stream(number));
            peer.paths.handle_reached(Remote::Stream(number));
        }
    }

    /// Dials a connected peer for a trial. Both ends are asked to, and only one does.
    pub(super) fn dial_for_trial(
        &self,
        node: NodeId,
        reachability: &Reachability,
        topology: &Topology,
        context: &mut Context<'_>,
    ) {
        let peer = context.transport.peers.get(&node);
        let Some(peer) = peer.filter(|peer| self.is_enabled && peer.paths.lacks_stream()) else {
            return;
        };

        let urls = endpoints::urls(context.directory, context.members);
        let url_of = |node| urls.iter().find(|(owner, _)| *owner == node);
        let state = topology.state(&node).filter(|state| state.may_be_dialled());
        let port = state.and_then(|state| state.stream_port);
        let accepts = reachability.may_be_dialled() && reachability.stream_port.is_some();

        let theirs = Dialability {
            has_url: url_of(node).is_some(),
            has_public_port: port.is_some(),
            node,
        };
        let ours = Dialability {
            has_url: url_of(context.own).is_some(),
            has_public_port: accepts,
            node: context.own,
        };

        let url = url_of(node).map(|(_, url)| StreamAddress::from(url.clone()));
        let address = || Some(SocketAddr::new(primary_ip(peer)?, port?).into());
        if let Some(target) = url.or_else(address).filter(|_| theirs > ours) {
            context.transport.emit(Io::Dial(target));
        }
    }

    /// A stream was closed. Returns the peers that have lost their path.
    pub(super) fn handle_closed(&mut self, number: u32, peers: &mut Peers) -> Vec<NodeId> {
        self.open.remove(&number);
        let stream = Remote::Stream(number);
        peers
            .values_mut()
            .filter_map(|peer| peer.paths.handle_gone(stream).then_some(peer.node))
            .collect()
    }

    /// Notes that a peer or a server has answered on this path.
    pub(super) fn note_answer(&mut self, remote: Remote) {
        self.has_udp |= remote.address().is_some_and(|it| !is_private(it.ip()));
    }

    /// This machine is in another network, which may block UDP.
    pub(super) fn handle_local_change(&mut self) {
        self.has_udp = false;
    }

    /// Keeps a stream open until a deadline, because a joiner has sent a message through it.
    pub(crate) fn keep(&mut self, remote: Remote, until: Instant) {
        if let Remote::Stream(number) = remote
            && let Some(check) = self.open.get_mut(&number)
        {
            *check = until.max(*check);
        }
    }

    /// Returns the streams to close: those that no connected peer uses, including those that never
    /// authenticated.
    pub(super) fn take_unused(&mut self, peers: &Peers, now: Instant) -> Vec<u32> {
        let mut due = vec![];
        for (number, check) in self.open.iter_mut().filter(|(_, check)| now >= **check) {
            *check = now + STREAM_CHECK_INTERVAL;
            due.push(*number);
        }
        due.retain(|number| {
            !peers
                .connected()
                .any(|peer| peer.paths.uses(Remote::Stream(*number)))
        });
        due
    }

    /// Dials peers or retries UDP. `port_of` returns the TCP port that a node advertises.
    pub(super) fn handle_timeout(
        &mut self,
        port_of: impl Fn(&NodeId) -> Option<u16>,
        topology: &Topology,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let peers = &mut context.transport.peers;
        if !peers.is_alone() {
            self.retry_udp(peers, now);
        }
        if !self.is_enabled || context.membership.is_revoked() || !self.begin_round(peers, now) {
            return;
        }
        let is_cut_off = is_cut_off(peers, topology);
        for url in self.urls(is_cut_off, context) {
            context.transport.emit(Io::Dial(url.into()));
        }
        if is_cut_off {
            let trusts_knocks = self.has_udp && !self.round.is_multiple_of(ABSENT_DIAL_EVERY);
            let is_dialled = |peer: &Peer| !(trusts_knocks && peer.is_left_to_knocks(now));
            let addresses = addresses_to_dial(port_of, is_dialled, &context.transport.peers);
            for address in self.take_turn(addresses, STREAM_DIALS_MAX) {
                context.transport.emit(Io::Dial(address.into()));
            }
        }
        self.round += 1;
    }

    /// Whether a round of dials is due. If so, schedules the next one.
    fn begin_round(&mut self, peers: &Peers, now: Instant) -> bool {
        let before = std::mem::replace(&mut self.missing, peers.missing().count());
        if before == 0 && !peers.is_alone() {
            self.next_dial = now + STREAM_AFTER;
        }
        if self.missing > before {
            self.next_dial = self.next_dial.min(now + STREAM_AFTER);
        }
        if self.missing > before || peers.is_alone() {
            self.pause = STREAM_RETRY;
        }
        if now < self.next_dial {
            return false;
        }
        self.next_dial = now + self.pause;
        self.pause = STREAM_RETRY_MAX.min(2 * self.pause);
        true
    }

    /// The URLs to dial in this round.
    fn urls(&self, is_cut_off: bool, context: &Context<'_>) -> Vec<StreamUrl> {
        let mut urls = endpoints::urls(context.directory, context.members);
        if urls.is_empty() && is_cut_off {
            // One at a time, because each stream is offered to all peers, which keep only the
            // latest.
            return self.take_turn(self.invite_urls.clone(), 1);
        }
        let is_needed = |peer: &Peer| peer.is_missing() || (is_cut_off && !peer.is_connected());
        urls.retain(|(node, _)| context.transport.peers.get(node).is_some_and(is_needed));
        self.take_turn(
            urls.into_iter().map(|(_, url)| url).collect(),
            STREAM_URL_DIALS_MAX,
        )
    }

    /// The at most `count` items whose turn it is in this round.
    fn take_turn<T>(&self, mut all: Vec<T>, count: usize) -> Vec<T> {
        let first = (self.round * count).checked_rem(all.len()).unwrap_or(0);
        all.rotate_left(first);
        all.truncate(count);
        all
    }

    /// Tries UDP again with peers that are connected over TCP.
    fn retry_udp(&mut self, peers: &mut Peers, now: Instant) {
        if now < self.next_udp {
            return;
        }
        self.next_udp = now + UDP_RETRY;
        peers
            .matching_mut(uses_stream)
            .for_each(|peer| peer.paths.handle_upgrade(now));
    }

    pub(super) fn deadline(&self, context: &Context<'_>) -> Option<Instant> {
        let peers = &context.transport.peers;
        let may_dial = self.is_enabled && !context.membership.is_revoked() && !peers.is_empty();
        let dial = (may_dial && (peers.is_alone() || self.missing > 0)).then_some(self.next_dial);
        // Without streams there is nothing to replace.
        let udp = (!self.open.is_empty() && !peers.is_alone()).then_some(self.next_udp);
        self.open.values().copied().chain(dial).chain(udp).min()
    }
}

/// Whether nothing shows that we get beyond our own network: we reach no anchor, and no peer over a
/// stream.
pub(crate) fn is_cut_off(peers: &Peers, topology: &Topology) -> bool {
    !peers
        .connected()
        .any(|peer| topology.is_anchor(&peer.node) || uses_stream(peer))
}

fn primary_ip(peer: &Peer) -> Option<IpAddr> {
    Some(peer.paths.primary()?.address()?.ip())
}

fn uses_stream(peer: &Peer) -> bool {
    matches!(peer.paths.primary(), Some(Remote::Stream(_)))
}

/// The addresses at which missing peers may accept streams. Private ones are left out if UDP
/// reaches a peer.
fn addresses_to_dial(
    port_of: impl Fn(&NodeId) -> Option<u16>,
    is_dialled: impl Fn(&Peer) -> bool,
    peers: &Peers,
) -> Vec<SocketAddr> {
    let mut addresses = vec![];
    for peer in peers.missing().filter(|peer| is_dialled(peer)) {
        let advertised = port_of(&peer.node);
        for address in
            addresses_of(peer).filter(|address| peers.is_alone() || !is_private(address.ip()))
        {
            let ports = advertised.into_iter().chain([STREAM_PORT, address.port()]);
            addresses.extend(ports.map(|port| SocketAddr::new(address.ip(), port)));
        }
    }
    distinct(addresses, usize::MAX)
}

fn addresses_of(peer: &Peer) -> impl Iterator<Item = SocketAddr> {
    peer.paths
        .candidates
        .targets()
        .into_iter()
        .map(|candidate| candidate.socket_address())
}
