//! The exchange of entries with peers.
//!
//! ```text
//! a new entry ─▶ pushed to all peers
//! Status ◀─▶ Status       equal digests: done
//! Want ─▶ Entries         the peer's log, parents first, without what we have
//! Fetch ─▶ Entries        refused ancestors of an admin's entry, children first
//! ```
//!
//! Each node reads each peer's log once. The exchange therefore ends even if two nodes store
//! different void entries, and then sends nothing. While one peer delivers many new entries, the
//! others are asked only now and then, so a new member receives each entry about once.

mod orphans;
mod retries;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use minicbor::bytes::ByteVec;
use wire::ledger::{ENTRY_LENGTH_MAX, HAVE_MAX, LedgerMessage, LogPosition, Status};
use wire::secret::sha256;
use wire::{EntryId, NodeId};

use self::orphans::Orphans;
use self::retries::Retries;
use crate::graph::Position;
use crate::limits::{
    ANSWER_PARTS_MAX, MANY_PEERS, ORPHANS_MAX, PUSH_CHECK_DELAY_MAX, RETRY, RETRY_MAX,
    SOURCE_ENTRIES_MIN, SPARED_MAX,
};
use crate::{Entry, Ledger, Refusal};

/// Bytes that CBOR adds to an entry in a list.
const ENTRY_OVERHEAD: usize = 3;

/// The state of the exchange with all connected peers.
pub struct Exchange {
    run: u32,
    peers: BTreeMap<NodeId, Peer>,
    retries: Retries,
    /// The peer whose last answer had many new entries, and until when we wait for its next one
    /// before we ask others.
    source: Option<(NodeId, Instant)>,
    outputs: VecDeque<(NodeId, LedgerMessage)>,
}

#[derive(Default)]
struct Peer {
    /// The end of its log, as last reported.
    end: Option<LogPosition>,
    /// How far we have read its log.
    read: u32,
    /// How far it has read ours; `None` until it has told us.
    acknowledged: Option<u32>,
    /// Whether we wait for the answer to a request.
    is_asked: bool,
    /// Where in its log our latest request for it begins.
    asked_from: u32,
    /// Whether the parts that now arrive answer an earlier request.
    is_answer_outdated: bool,
    /// The new entries in the answer so far.
    gained: usize,
    /// Since when we have postponed our request to it, because another peer is the source.
    spared: Option<Instant>,
    orphans: Orphans,
}

impl Exchange {
    /// `run` is a random number.
    #[must_use]
    pub fn new(run: u32) -> Self {
        Self {
            run,
            peers: BTreeMap::new(),
            retries: Retries::default(),
            source: None,
            outputs: VecDeque::new(),
        }
    }

    /// Begins the exchange with a peer that has connected.
    pub fn handle_connected(&mut self, node: NodeId, now: Instant) {
        let peer = self.peers.entry(node).or_default();
        peer.acknowledged = None;
        self.retries.set(node, now, RETRY);
    }

    /// Forgets a peer.
    pub fn handle_disconnected(&mut self, node: &NodeId) {
        self.peers.remove(node);
        self.retries.remove(node);
    }

    /// Sends new entries to all peers except the one that they came from.
    pub fn push(&mut self, entries: &[Entry], from: Option<NodeId>, now: Instant) {
        if entries.is_empty() {
            return;
        }

        // Peers read a longer run of entries from the log.
        let parts = pack(entries.iter().map(|entry| (0, entry.encode())));
        let others = self.peers.keys().filter(|node| Some(**node) != from);
        for node in others {
            for (_, entries) in parts.iter().cloned() {
                let message = LedgerMessage::Entries {
                    entries,
                    is_last: false,
                    span: None,
                };
                self.outputs.push_back((*node, message));
            }
        }

        let delay = self.push_check_delay();
        for node in self.peers.keys() {
            self.retries.set_by(*node, now + delay);
        }
    }

    /// The time after a push until we check that it has arrived. Among many peers, each receives it
    /// from several others too.
    fn push_check_delay(&self) -> Duration {
        if self.peers.len() >= MANY_PEERS {
            PUSH_CHECK_DELAY_MAX
        } else {
            RETRY
        }
    }

    /// Reads the logs of all peers again, because entries that we refused may be wanted now.
    pub fn rewind(&mut self, now: Instant) {
        self.peers.values_mut().for_each(|peer| peer.read = 0);
        self.retry_all(now);
    }

    fn retry_all(&mut self, now: Instant) {
        for node in self.peers.keys() {
            self.retries.set_by(*node, now + RETRY);
        }
    }

    /// Handles a message of a peer. Returns false if it was invalid.
    pub fn handle_message(
        &mut self,
        node: NodeId,
        message: LedgerMessage,
        ledger: &mut Ledger,
        now: Instant,
    ) -> bool {
        self.peers.entry(node).or_default();
        // Most pushed entries are copies, which need no answer.
        let is_push = matches!(
            message,
            LedgerMessage::Entries {
                span: None,
                is_last: false,
                ..
            }
        );
        if !is_push {
            self.retries.set_by(node, now + RETRY);
        }
        match message {
            LedgerMessage::Status(status) => self.handle_status(node, status, ledger, now),
            LedgerMessage::Want { have, .. } if have.len() > HAVE_MAX => return false,
            LedgerMessage::Want { from, have } => self.handle_want(node, from, &have, ledger),
            LedgerMessage::Fetch { id } => self.handle_fetch(node, id, ledger),
            LedgerMessage::Entries {
                entries,
                is_last,
                span,
            } => {
                let Some(stored) = self.store(node, &entries, ledger) else {
                    return false;
                };
                if self.peers.get(&node).is_some_and(|it| it.orphans.len() > 0) {
                    self.retries.set_by(node, now + RETRY);
                }
                if span.is_none() {
                    self.push(&stored, Some(node), now);
                } else if !stored.is_empty() {
                    self.peers.entry(node).or_default().gained += stored.len();
                    self.retry_all(now);
                }
                self.handle_part(node, span, is_last, ledger, now);
            }
        }
        true
    }

    fn handle_status(&mut self, node: NodeId, status: Status, ledger: &Ledger, now: Instant) {
        let peer = self.peers.entry(node).or_default();
        if peer.end.is_none_or(|end| end.run != status.end.run) {
            // A restored peer may no longer have the ancestors of what it has sent before.
            *peer = Peer::default();
        }

        let length = peer.end.map_or(0, |end| end.length).max(status.end.length);
        peer.end = Some(LogPosition {
            length,
            ..status.end
        });
        let read = status.read.filter(|read| read.run == self.run);
        peer.acknowledged = peer.acknowledged.max(Some(read.map_or(0, |it| it.length)));
        if status.digest == digest(ledger) {
            peer.read = peer.read.max(status.end.length);
            peer.acknowledged = Some(ledger.len());
        }

        if status.is_request {
            self.send_status(node, false, ledger);
        }
        self.ask(node, ledger, now);
    }

    fn handle_want(&mut self, node: NodeId, from: u32, have: &[EntryId], ledger: &Ledger) {
        if ledger.has_unsaved() {
            return;
        }
        let graph = ledger.graph();
        let known = graph.past_of(&graph.positions_of(have));
        let unread = (from.saturating_add(1)..=graph.len()).map(Position);
        let missing = unread.filter(|it| !graph.contains(&known, *it));

        let mut parts = pack(missing.map(|it| (it.0, graph.entry(it).encode())));
        if parts.len() < ANSWER_PARTS_MAX {
            // The peer has the rest of the log.
            let entries = parts.pop().map(|(_, entries)| entries).unwrap_or_default();
            parts.push((graph.len(), entries));
        }

        let count = parts.len();
        let mut start = from;
        for (index, (end, entries)) in parts.into_iter().enumerate() {
            let message = LedgerMessage::Entries {
                entries,
                is_last: index + 1 == count,
                span: Some((start, end)),
            };
            self.outputs.push_back((node, message));
            start = end;
        }
    }

    fn handle_fetch(&mut self, node: NodeId, id: EntryId, ledger: &Ledger) {
        let graph = ledger.graph();
        let Some(last) = graph.position(&id).filter(|_| !ledger.has_unsaved()) else {
            return;
        };
        let earlier = (1..=last.0).rev().map(Position);
        let ancestors = earlier.filter(|it| graph.is_within(*it, &[last]));

        let parts = pack(ancestors.map(|it| (it.0, graph.entry(it).encode())));
        let count = parts.len();
        for (index, (_, entries)) in parts.into_iter().enumerate() {
            let message = LedgerMessage::Entries {
                entries,
                is_last: index + 1 == count,
                span: None,
            };
            self.outputs.push_back((node, message));
        }
    }

    /// Stores what it can of some entries, and returns the new ones. `None` if one is invalid.
    fn store(
        &mut self,
        node: NodeId,
        entries: &[ByteVec],
        ledger: &mut Ledger,
    ) -> Option<Vec<Entry>> {
        // Most entries arrive more than once, and signatures are the expensive part.
        let network = ledger.scope().network();
        let mut unknown = vec![];
        for bytes in entries {
            let entry = Entry::parse_unverified(bytes, &network).ok()?;
            if !ledger.contains(&entry.id()) {
                unknown.push(entry.verified().ok()?);
            }
        }

        let mut stored = vec![];
        let orphans = &mut self.peers.entry(node).or_default().orphans;
        for entry in unknown {
            match ledger.insert(&entry) {
                Ok(()) => stored.push(entry),
                Err(Refusal::Orphan | Refusal::Unwanted) => orphans.offer(entry, ledger),
                Err(Refusal::Known) => {}
            }
        }
        if orphans.len() > 0 {
            self.limit_orphans();
        }
        Some(stored)
    }

    /// Drops the orphans of the peer that has the most, if there are too many.
    fn limit_orphans(&mut self) {
        let total: usize = self.peers.values().map(|peer| peer.orphans.len()).sum();
        if total > ORPHANS_MAX
            && let Some(peer) = self.peers.values_mut().max_by_key(|it| it.orphans.len())
        {
            peer.orphans = Orphans::default();
        }
    }

    /// Notes a part of an answer, and continues after the last one.
    fn handle_part(
        &mut self,
        node: NodeId,
        span: Option<(u32, u32)>,
        is_last: bool,
        ledger: &mut Ledger,
        now: Instant,
    ) {
        let peer = self.peers.entry(node).or_default();
        if let Some((start, end)) = span
            && start <= peer.read
        {
            if end > peer.read && peer.is_asked {
                // On a slow link, the rest of the answer is still on its way.
                self.retries.set(node, now + RETRY, RETRY);
            }
            peer.read = peer.read.max(end);
        }

        if peer.orphans.adopt(ledger) {
            // The log may contain entries of admins that only these have promoted.
            self.rewind(now);
        }
        let peer = self.peers.entry(node).or_default();
        // If the answer to a repeated request caused another request, all later ones would be sent
        // twice: the Sorcerer's Apprentice Syndrome (RFC 1123, section 4.2.3.1).
        peer.is_answer_outdated |= span.is_some_and(|(start, _)| start < peer.asked_from);
        if !is_last || std::mem::take(&mut peer.is_answer_outdated) {
            return;
        }

        if std::mem::take(&mut peer.is_asked) {
            self.retries.set(node, now + RETRY, RETRY);
            if peer.gained >= SOURCE_ENTRIES_MIN {
                self.source = Some((node, now + RETRY));
            }
            if !self.ask(node, ledger, now) {
                self.send_status(node, false, ledger);
            }
        }
    }

    /// Requests what we lack from a peer. Returns whether we lack anything.
    fn ask(&mut self, node: NodeId, ledger: &Ledger, now: Instant) -> bool {
        let has_other_source = self
            .source
            .is_some_and(|(source, until)| source != node && now < until);
        let peer = self.peers.entry(node).or_default();
        if peer.is_asked {
            return true;
        }

        let request = if peer.end.is_some_and(|end| peer.read < end.length) {
            LedgerMessage::Want {
                from: peer.read,
                have: landmarks(ledger),
            }
        } else if let Some(id) = peer.orphans.missing() {
            LedgerMessage::Fetch { id }
        } else {
            return false;
        };
        // A source that drips its entries must not keep those of others from us.
        if !has_other_source || now >= *peer.spared.get_or_insert(now) + SPARED_MAX {
            peer.spared = None;
            peer.is_asked = true;
            peer.asked_from = peer.read;
            peer.is_answer_outdated = false;
            peer.gained = 0;
            self.outputs.push_back((node, request));
        }
        true
    }

    fn send_status(&mut self, node: NodeId, is_request: bool, ledger: &Ledger) {
        if ledger.has_unsaved() {
            return;
        }
        let peer = self.peers.entry(node).or_default();
        let status = Status {
            end: LogPosition {
                run: self.run,
                length: ledger.len(),
            },
            digest: digest(ledger),
            is_request,
            read: peer.end.map(|end| LogPosition {
                length: peer.read,
                ..end
            }),
        };
        self.outputs
            .push_back((node, LedgerMessage::Status(status)));
    }

    /// Repeats what is unanswered. It may be called at any time.
    pub fn handle_timeout(&mut self, ledger: &Ledger, now: Instant) {
        while let Some((node, pause)) = self.retries.take_due(now) {
            let peer = self.peers.entry(node).or_default();
            let is_behind = peer.acknowledged < Some(ledger.len());
            peer.is_asked = false;

            // A peer that has restarted may have a shorter log, which only its status shows.
            if self.ask(node, ledger, now) || is_behind {
                self.send_status(node, true, ledger);
                self.retries
                    .set(node, now + pause, (pause * 2).min(RETRY_MAX));
            }
        }
    }

    /// When to call [`Exchange::handle_timeout`].
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.retries.deadline()
    }

    /// Returns the next message to send. Call it after each input, until there is none.
    pub fn poll_output(&mut self) -> Option<(NodeId, LedgerMessage)> {
        self.outputs.pop_front()
    }

    /// The peers whose whole log we have read.
    pub fn caught_up_with(&self) -> impl Iterator<Item = NodeId> {
        let is_read = |peer: &Peer| {
            peer.end.is_some_and(|end| peer.read >= end.length) && peer.orphans.len() == 0
        };
        let peers = self.peers.iter().filter(move |(_, peer)| is_read(peer));
        peers.map(|(node, _)| *node)
    }
}

fn digest(ledger: &Ledger) -> [u8; 16] {
    let heads: Vec<&[u8]> = ledger.graph().heads().iter().map(|it| &it.0[..]).collect();
    sha256(&heads)
}

/// Entries from which a peer can tell most of what we have: the latest heads, and earlier entries
/// at growing distances.
fn landmarks(ledger: &Ledger) -> Vec<EntryId> {
    let graph = ledger.graph();
    let distances = std::iter::successors(Some(1_u32), |distance| distance.checked_mul(3));
    let earlier = distances.map_while(|distance| graph.len().checked_sub(distance));
    let earlier: Vec<Position> = earlier.filter(|it| *it > 0).map(Position).collect();

    let heads = graph.heads().iter().filter_map(|id| graph.position(id));
    let mut heads: Vec<Position> = heads.collect();
    heads.sort_unstable();

    let all = earlier.into_iter().chain(heads.into_iter().rev());
    all.take(HAVE_MAX).map(|it| graph.id(it)).collect()
}

/// Fills up to [`ANSWER_PARTS_MAX`] datagrams with the first of some numbered entries. Each part
/// has the number of its last entry.
fn pack(entries: impl Iterator<Item = (u32, ByteVec)>) -> Vec<(u32, Vec<ByteVec>)> {
    let mut parts: Vec<(u32, Vec<ByteVec>)> = vec![];
    let mut room = 0;
    for (number, bytes) in entries {
        let length = bytes.len() + ENTRY_OVERHEAD;
        if length > room {
            if parts.len() == ANSWER_PARTS_MAX {
                break;
            }
            parts.push((number, vec![]));
            room = ENTRY_LENGTH_MAX + ENTRY_OVERHEAD;
        }

        room -= length;
        if let Some((last, part)) = parts.last_mut() {
            *last = number;
            part.push(bytes);
        }
    }
    parts
}
