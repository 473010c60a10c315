//! Tells the network which machines have gone. Nothing is sent while nothing changes.
//!
//! ```text
//! a peer closes its session, or stops answering ─▶ it stays away ─▶ we report its absence, unless another node has
//! it returns, or was never gone ─▶ it publishes a later link state, which ends the absence on all nodes
//! a guest of ours connects or goes ─▶ we report that
//! ```
//!
//! This is the suspicion of SWIM (Das, Gupta, Motivala, DSN 2002), with the sequence of the link
//! state as the incarnation number. In a large network the leaves report no absences: each has
//! sessions with lighthouses, which do.

use crate::limits::{GUEST_ONLINE_TIME, LAST_SEEN_DELAY, LAST_SEEN_INTERVAL, REFUTATION_PAUSE};
use crate::{PresenceCommands, PresenceOutput, PresenceQueries};
use component::limits::OFFLINE_AFTER;
use minicbor::{Decode, Encode};
use overlay::Peer;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv6Addr;
use std::time::{Duration, Instant};
use wire::record::{Content, Key, PAGE_SIGHTINGS_MAX, SEQUENTIAL_PAGES, Sighting};
use wire::{Kind, NodeId, Record};

/// When a node or guest was last online.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct LastSeen {
    /// Its IPv6 mesh address.
    #[n(0)]
    pub address: Ipv6Addr,
    /// Seconds since 1970.
    #[n(1)]
    pub unix_s: u64,
}

/// This node's observations of other machines.
#[derive(Default)]
pub struct Sightings {
    /// When each machine was last online, in seconds since 1970, by its IPv6 mesh address. That
    /// identifies nodes and guests alike, and stays the same when keys are replaced.
    pub(crate) last_seen: BTreeMap<Ipv6Addr, u64>,
    /// Peers that have just gone, and may return in a moment.
    losses: BTreeMap<NodeId, Loss>,
    /// The absences that have not ended, whoever reported them. They outlast the records of their
    /// reporters.
    pub(crate) absences: BTreeMap<NodeId, Sighting>,
    /// The absences that we have observed ourselves, each with the sequence of the node's link
    /// state; on a lighthouse also those of the other lighthouses. We report only these. Otherwise a
    /// member could make all nodes publish, by withdrawing its reports again and again.
    observed: BTreeMap<NodeId, u64>,
    /// Our own guests, except those that have never connected.
    pub(crate) guests: Vec<Sighting>,
    /// Whether our records may be outdated.
    pub(crate) needs_review: bool,
    /// Whether we were a lighthouse with all soft state at the last review.
    was_lighthouse: bool,
    /// When we last answered the report that we are gone.
    refuted: Option<Instant>,
    /// The system and version of this machine; `None` until the caller has set them.
    pub(super) machine_report: Option<wire::record::MachineReport>,
    outputs: VecDeque<PresenceOutput>,
}

struct Loss {
    at: Instant,
    link_sequence: u64,
}

impl Sightings {
    /// The observations at a start.
    #[must_use]
    pub fn new(stored: &[LastSeen]) -> Self {
        Self {
            last_seen: stored
                .iter()
                .map(|seen| (seen.address, seen.unix_s))
                .collect(),
            ..Self::default()
        }
    }

    /// Notes that our records may be outdated, because members or their records have changed.
    pub fn outdate(&mut self) {
        self.needs_review = true;
    }

    /// Returns the next action. Call it after each input, until there is none.
    pub fn poll_output(&mut self) -> Option<PresenceOutput> {
        self.outputs.pop_front()
    }

    pub(crate) fn publish(&mut self, content: Content, key: Key) {
        let output = PresenceOutput::Publish(Box::new(content), key);
        self.outputs.push_back(output);
    }

    fn write_by(&mut self, at: Instant) {
        self.outputs.push_back(PresenceOutput::WriteBy(at));
    }
}

impl PresenceCommands<'_> {
    /// Notes which guests are connected. `handshake_age` returns the age of the session with the
    /// guest at a position. Call it every few seconds.
    pub fn handle_guest_sessions(
        &mut self,
        handshake_age: impl Fn(u32) -> Option<Duration>,
        now: Instant,
    ) {
        let network_s = self.view.membership.clock().network_s(now);
        let mut guests = vec![];
        for (position, guest) in self.view.naming.hosted_guests() {
            let key = guest.key;
            // A transient guest runs on this machine.
            if guest.is_transient
                || handshake_age(position).is_some_and(|age| age < GUEST_ONLINE_TIME)
            {
                self.note_seen(guest.v6, network_s, now);
                guests.push(Sighting::GuestOnline { key });
            } else if let Some(&seen_s) = self.sightings.last_seen.get(&guest.v6) {
                guests.push(Sighting::GuestGone { key, seen_s });
            }
        }
        if guests != self.sightings.guests {
            self.sightings.guests = guests;
            self.sightings.needs_review = true;
        }
    }

    /// Notes that a peer is online now.
    pub fn handle_peer_seen(&mut self, node: &NodeId, now: Instant) {
        self.sightings.losses.remove(node);
        self.sightings.needs_review |= self.sightings.absences.contains_key(node);
        let members = self.view.membership.members();
        if let Some(claims) = members.credentials(node)
            && members.is_listed(node)
        {
            let address = claims.ipv6();
            self.note_seen(address, self.view.membership.clock().network_s(now), now);
        }
    }

    /// Notes that a peer has closed its session, or no longer answers.
    pub fn handle_peer_gone(&mut self, node: NodeId, now: Instant) {
        if self.view.membership.members().is_listed(&node) {
            self.sightings.losses.insert(
                node,
                Loss {
                    at: now,
                    link_sequence: self.queries().link_sequence(node),
                },
            );
            self.sightings.write_by(now + LAST_SEEN_DELAY);
        }
    }

    /// Removes a node that is no longer a member from our records and from the state file.
    pub fn forget_sightings(&mut self, node: &NodeId, now: Instant) {
        self.sightings.losses.remove(node);
        self.sightings.needs_review = true;
        self.sightings.write_by(now + LAST_SEEN_DELAY);
    }

    fn note_seen(&mut self, address: Ipv6Addr, unix_s: u64, now: Instant) {
        let is_first = self.sightings.last_seen.insert(address, unix_s).is_none();
        self.sightings.write_by(
            now + if is_first {
                LAST_SEEN_DELAY
            } else {
                LAST_SEEN_INTERVAL
            },
        );
    }

    /// Does the regular upkeep.
    pub fn review_sightings(&mut self, now: Instant) {
        let answering = self
            .view
            .peering
            .peers()
            .connected()
            .filter(|peer| !peer.is_overdue());
        for node in answering.map(|peer| peer.node()).collect::<Vec<_>>() {
            self.handle_peer_seen(&node, now);
        }
        self.note_earlier_losses(now);
        self.confirm_losses(now);

        if !std::mem::take(&mut self.sightings.needs_review) {
            return;
        }

        // Absences outlast the records of their reporters, so merge the known ones with the
        // reported ones, and drop those whose node has returned.
        let reported = self.queries().reported_sightings();
        let known = self
            .sightings
            .absences
            .values()
            .chain(reported.iter().map(|(_, sighting)| sighting));
        let absences: BTreeMap<NodeId, Sighting> = known
            .filter_map(|sighting| Some((self.queries().absent_node(sighting)?, *sighting)))
            .collect();
        self.sightings
            .observed
            .retain(|node, _| absences.contains_key(node));
        self.sightings.absences = absences;
        self.adopt_from_lighthouses(&reported);

        let own = self.view.membership.members().own_id();
        // A member has reported that we are gone.
        if self.sightings.absences.remove(&own).is_some() {
            self.refute_absence(now);
        }

        self.tell_absent_leaves();

        if !self.view.membership.is_revoked() && !self.view.membership.is_public() {
            self.publish_sightings(&reported);
            self.report_machine();
        }
    }

    /// Once we have become a lighthouse, others rely on our reports about all nodes that advertise a
    /// link to us. Some of those may have gone while we were a leaf.
    fn note_earlier_losses(&mut self, now: Instant) {
        let own = self.view.membership.members().own_id();
        let directory = self.view.directory;
        let is_lighthouse = directory.is_lighthouse(&own) && directory.has_all_soft_state(now);
        let was_lighthouse = std::mem::replace(&mut self.sightings.was_lighthouse, is_lighthouse);
        if was_lighthouse || !is_lighthouse {
            return;
        }

        let topology = self.view.peering.topology();
        let is_connected = |node: &NodeId| {
            self.view
                .peering
                .peers()
                .get(node)
                .is_some_and(Peer::is_connected)
        };
        let lost: Vec<NodeId> = topology
            .states()
            .map(|(node, _)| *node)
            .filter(|node| topology.advertises(node, &own) && !is_connected(node))
            .collect();
        for node in lost {
            self.handle_peer_gone(node, now);
        }
    }

    /// Lets a lighthouse repeat the absences that other lighthouses report, once their records are
    /// gone. Any member can sign a lease, so only the senior ones count.
    fn adopt_from_lighthouses(&mut self, reported: &[(NodeId, Sighting)]) {
        let directory = self.view.directory;
        if !directory.is_lighthouse(&self.view.membership.members().own_id()) {
            return;
        }

        let seniors = directory.senior_lighthouses(self.view.membership.members());
        for (_, sighting) in reported.iter().filter(|(by, _)| seniors.contains(by)) {
            if let Some(node) = self.queries().absent_node(sighting) {
                let sequence = self.queries().link_sequence(node);
                self.sightings.observed.insert(node, sequence);
            }
        }
    }

    /// Turns the losses of peers that have stayed away into absences.
    fn confirm_losses(&mut self, now: Instant) {
        let due: Vec<_> = self
            .sightings
            .losses
            .extract_if(.., |_, loss| now >= loss.at + OFFLINE_AFTER)
            .collect();
        for (node, loss) in due {
            let link_sequence = self.queries().link_sequence(node);
            // The upper half of a sequence counts the starts of its node.
            let has_restarted = link_sequence >> u32::BITS != loss.link_sequence >> u32::BITS;

            let address = self
                .view
                .membership
                .members()
                .credentials(&node)
                .map(wire::Claims::ipv6);
            let Some(&seen_s) = address.and_then(|address| self.sightings.last_seen.get(&address))
            else {
                continue;
            };

            // If all peers are gone, it is probably this machine that has lost its connection.
            let is_alone = self.view.peering.peers().is_alone();
            if !has_restarted && !is_alone && !self.view.directory.is_leaf() {
                self.sightings.absences.insert(
                    node,
                    Sighting::NodeGone {
                        node,
                        seen_s,
                        link_sequence,
                    },
                );
                self.sightings.observed.insert(node, link_sequence);
                self.sightings.needs_review = true;
            }
        }
    }

    /// Shows the leaves that we have sessions with the reports of their absence, so that they refute
    /// them.
    fn tell_absent_leaves(&mut self) {
        let presence = self.queries();
        let is_answering = |node: &NodeId| {
            let peer = self.view.peering.peers().get(node);
            peer.is_some_and(|peer| peer.is_connected() && !peer.is_overdue())
        };
        if !self.sightings.absences.keys().any(is_answering) {
            return;
        }

        let mut reports = BTreeMap::new();
        for record in self.view.membership.registry().of_kind(Kind::Sightings) {
            let sightings = presence.sightings_in(record);
            let absent = sightings.iter().filter_map(|it| presence.absent_node(it));
            reports.extend(
                absent
                    .filter(is_answering)
                    .map(|node| (node, record.clone())),
            );
        }
        for (node, record) in reports {
            let output = PresenceOutput::SendToLeaf(node, record);
            self.sightings.outputs.push_back(output);
        }
    }

    /// Publishes our link state again, because a member has reported that we are gone.
    fn refute_absence(&mut self, now: Instant) {
        if self
            .sightings
            .refuted
            .is_some_and(|at| now < at + REFUTATION_PAUSE)
        {
            self.sightings.needs_review = true;
            return;
        }
        self.sightings.refuted = Some(now);
        let key = Key::only(Kind::LinkState, self.view.membership.members().own_id());
        let held = self
            .view
            .membership
            .registry()
            .get(&key)
            .map(|record| record.content(&self.view.membership.members().id()));
        if let Some(Ok(content)) = held {
            self.sightings.publish(content, key);
        }
    }

    /// Publishes our sightings if a guest has changed, or if no record contains an absence.
    /// Absences that have ended do no harm, so they stay in our records until then, or until their
    /// node has disappeared.
    fn publish_sightings(&mut self, reported: &[(NodeId, Sighting)]) {
        let own = self.view.membership.members().own_id();
        let (ours, others): (Vec<_>, Vec<_>) =
            reported.iter().copied().partition(|(by, _)| *by == own);
        let absent_in = |sightings: &[(NodeId, Sighting)]| -> BTreeSet<NodeId> {
            sightings
                .iter()
                .filter_map(|(_, sighting)| self.queries().absent_node(sighting))
                .collect()
        };
        let by_us = absent_in(&ours);
        let by_others = absent_in(&others);

        let is_observed = |node: &NodeId| {
            let sequence = self.queries().link_sequence(*node);
            self.sightings.observed.get(node) == Some(&sequence)
        };
        let is_unreported =
            |node: &NodeId| is_observed(node) && !by_us.contains(node) && !by_others.contains(node);

        let is_of_guest = |sighting: &&Sighting| !matches!(sighting, Sighting::NodeGone { .. });
        let guests = ours
            .iter()
            .map(|(_, sighting)| sighting)
            .filter(is_of_guest);
        let has_disappeared = |(_, sighting): &(NodeId, Sighting)| match sighting {
            Sighting::NodeGone { node, .. } => self.view.membership.members().chain(node).is_none(),
            Sighting::GuestOnline { .. } | Sighting::GuestGone { .. } => false,
        };

        if guests.eq(&self.sightings.guests)
            && !ours.iter().any(has_disappeared)
            && !self.sightings.absences.keys().any(is_unreported)
        {
            return;
        }

        let absences = self.sightings.absences.iter();
        let absences = absences.filter(|(node, _)| by_us.contains(*node) || is_unreported(node));
        let pages = paginate(
            &self.sightings.guests,
            absences,
            self.view.membership.members().is_large(),
        );
        self.publish_pages(pages);
    }

    /// Publishes the pages that have changed. Those that are no longer needed become empty.
    fn publish_pages(&mut self, mut pages: BTreeMap<usize, Vec<Sighting>>) {
        let node = self.view.membership.members().own_id();
        let held = self
            .view
            .membership
            .registry()
            .of_owner(Kind::Sightings, node);
        for page in held.filter_map(|record| record.body().name.parse().ok()) {
            pages.entry(page).or_default();
        }

        for (page, sightings) in pages {
            let key = Key {
                kind: Kind::Sightings,
                owner: node,
                name: page.to_string(),
            };
            let held = self.view.membership.registry().get(&key);
            let held = held.map(|record| self.queries().sightings_in(record));
            if held.unwrap_or_default() != sightings {
                let content = Content::Sightings {
                    node,
                    page,
                    sightings,
                };
                self.sightings.publish(content, key);
            }
        }
    }
}

/// Divides sightings into pages, and leaves out those that do not fit. In a large network, an absence
/// has a fixed page, so that it changes no other.
fn paginate<'a>(
    guests: &[Sighting],
    absences: impl Iterator<Item = (&'a NodeId, &'a Sighting)>,
    is_large: bool,
) -> BTreeMap<usize, Vec<Sighting>> {
    let mut pages = BTreeMap::<usize, Vec<Sighting>>::new();
    let mut in_sequence = guests.to_vec();
    for (node, sighting) in absences {
        if is_large {
            let page = pages
                .entry(SEQUENTIAL_PAGES + usize::from(node.0[0]))
                .or_default();
            page.extend((page.len() < PAGE_SIGHTINGS_MAX).then_some(*sighting));
        } else {
            in_sequence.push(*sighting);
        }
    }

    let first_pages = in_sequence
        .chunks(PAGE_SIGHTINGS_MAX)
        .take(SEQUENTIAL_PAGES);
    pages.extend(first_pages.map(<[Sighting]>::to_vec).enumerate());
    pages
}

impl PresenceQueries<'_> {
    /// The sightings in all records, each with its reporter, in the order of their pages.
    pub fn reported_sightings(self) -> Vec<(NodeId, Sighting)> {
        let mut records: Vec<&Record> = self
            .view
            .membership
            .registry()
            .of_kind(Kind::Sightings)
            .collect();
        records.sort_by_key(|record| record.body().name.len());
        let with_reporter = |record: &Record| {
            let reporter = record.body().owner;
            self.sightings_in(record)
                .into_iter()
                .map(move |sighting| (reporter, sighting))
        };
        records.into_iter().flat_map(with_reporter).collect()
    }

    fn sightings_in(self, record: &Record) -> Vec<Sighting> {
        let Ok(Content::Sightings { sightings, .. }) =
            record.content(&self.view.membership.members().id())
        else {
            return vec![];
        };
        sightings
    }

    /// The member whose absence a sighting reports, unless it has returned since. A node without a
    /// link state needs no report: it has not been online since the nodes that are running now were
    /// started.
    pub fn absent_node(self, sighting: &Sighting) -> Option<NodeId> {
        let Sighting::NodeGone {
            node,
            link_sequence,
            ..
        } = *sighting
        else {
            return None;
        };
        (link_sequence != 0 && link_sequence == self.link_sequence(node)).then_some(node)
    }

    /// The sequence of a node's link state; 0 if we hold none.
    fn link_sequence(self, node: NodeId) -> u64 {
        self.view
            .membership
            .registry()
            .get(&Key::only(Kind::LinkState, node))
            .map_or(0, |record| record.body().sequence)
    }
}
