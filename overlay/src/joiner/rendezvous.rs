//! The joiner's rendezvous record in the DHT, which tells the issuer where the joiner is, and the issuer's reply.
//!
//! DHT nodes report the reflexive address of the joiner's socket, so a machine without peers can learn it. The joiner
//! publishes that address in the slot for the issuer. From the slot for the joiner, it only accepts replies to its own
//! records: by then, the issuer has opened its own NAT for this joiner.
//!
//! Anyone could overwrite the slots of a public link. Its joiners and admins announce their addresses instead (BEP 5).

use crate::identity::Identity;
use crate::limits::{
    DHT_LOOKUP_TIME, DHT_PING_INTERVAL, JOINER_POLL_INTERVAL, JOINER_REPUBLISH_INTERVAL, MEETING_INTERVAL,
    RENDEZVOUS_PUT_PAUSE, RENDEZVOUS_RECORDS_MAX,
};
use crate::node::{DhtEvent, DhtPings, DhtRequest, DhtState};
use crate::random::Random;
use nat::{Remote, SocketId, distinct};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use wire::address_record::{ADDRESS_RECORD_CANDIDATES_MAX, AddressRecord, AddressRecordBody, SealKey};
use wire::rendezvous::{Slot, day, days};
use wire::{Candidate, Invite, open};

/// A joiner waits this long for its reflexive address before it publishes a record without one. If the first DHT node
/// does not reply, another one does by then.
const REFLEXIVE_ADDRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// Information about the joiner's machine.
#[derive(Debug, Clone)]
pub struct RendezvousParams {
    /// The socket on which to meet the issuer. It must not have been used before: a NAT in front of the issuer may
    /// block a sender whose datagrams arrived too early.
    pub socket: SocketId,
    /// The machine's own addresses of that socket.
    pub local: Vec<Candidate>,
    /// The wall clock, in seconds since 1970.
    pub unix_s: u64,
}

/// State of a joiner's DHT exchange.
pub(super) struct Rendezvous {
    pub(super) params: RendezvousParams,
    began: Instant,
    entered: Instant,
    to_issuer: Slot,
    to_joiner: Slot,
    state: DhtState,
    pings: DhtPings,
    next_ping: Instant,
    /// Our reflexive address, as reported by each DHT node.
    seen: BTreeMap<SocketAddr, Candidate>,
    record: Option<RendezvousRecord>,
    /// Whether any of our records was stored, so that the issuer may have received it.
    pub(super) has_published: bool,
    /// Keys of the replies to our latest records, the most recent last.
    answers: VecDeque<SealKey>,
    /// When to look for a reply again.
    next_poll: Instant,
    /// The issuer's reply: when it was created, and the issuer's addresses.
    answer: Option<(u64, Vec<Candidate>)>,
    /// With a public link: when to announce us and look for entry nodes again.
    next_meeting: Option<Instant>,
}

/// The record that we published last.
struct RendezvousRecord {
    candidates: Vec<Candidate>,
    at: Instant,
    sequence: u64,
    /// Whether no DHT node has stored it.
    is_refused: bool,
}

impl Rendezvous {
    pub(super) fn new(invite: &Invite, params: RendezvousParams, now: Instant) -> Self {
        Self {
            params,
            began: now,
            entered: now,
            to_issuer: Slot::to_issuer(&invite.secret),
            to_joiner: Slot::to_joiner(&invite.secret),
            state: DhtState::default(),
            pings: DhtPings::default(),
            next_ping: now,
            seen: BTreeMap::new(),
            record: None,
            has_published: false,
            answers: VecDeque::new(),
            next_poll: now,
            answer: None,
            next_meeting: (invite.id == open::LINK_ID).then_some(now),
        }
    }

    /// The issuer's addresses, from its reply.
    pub(super) fn remotes(&self) -> impl Iterator<Item = Remote> + '_ {
        let socket = self.params.socket;
        let candidates = self.answer.iter().flat_map(|(_, candidates)| candidates);
        candidates.map(move |candidate| Remote::Udp { socket, address: candidate.socket_address() })
    }

    /// Processes an event from the DHT. Returns whether there are new addresses of the issuer.
    pub(super) fn handle_dht(&mut self, event: DhtEvent, invite: &Invite, now: Instant) -> bool {
        match event {
            DhtEvent::State(state) => {
                if state.is_entered && !self.state.is_entered {
                    self.next_ping = now;
                    self.entered = now;
                }
                self.state = state;
            }
            DhtEvent::Put { seed, nodes } if seed == *self.to_issuer.seed() => {
                if let Some(record) = &mut self.record {
                    record.is_refused = nodes == 0;
                    self.has_published |= nodes > 0;
                }
            }
            DhtEvent::Got { seed } if seed == *self.to_joiner.seed() => {
                self.next_poll = now + JOINER_POLL_INTERVAL;
            }
            DhtEvent::Value { seed, bytes } if seed == *self.to_joiner.seed() => {
                return self.take_answer(&bytes, invite);
            }
            DhtEvent::Put { .. } | DhtEvent::Got { .. } | DhtEvent::Value { .. } | DhtEvent::Peers(_) => {}
        }
        false
    }

    fn take_answer(&mut self, bytes: &[u8], invite: &Invite) -> bool {
        let open = |key| AddressRecord::open(key, &invite.network, bytes).ok();
        let Some(address_record) = self.answers.iter().find_map(open) else { return false };
        let body = address_record.body();
        if body.node != invite.issuer
            || self.answer.as_ref().is_some_and(|(unix_s, _)| *unix_s >= body.unix_s)
        {
            return false;
        }
        self.answer = Some((body.unix_s, body.candidates.clone()));
        true
    }

    /// Processes a datagram that may be the reply of a DHT node to our ping.
    pub(super) fn handle_datagram(&mut self, bytes: &[u8], remote: Remote) {
        if let Remote::Udp { socket, address } = remote
            && socket == self.params.socket
            && let Some(observed) = self.pings.take_answer(bytes, address)
        {
            self.seen.insert(address, observed);
        }
    }

    /// Our addresses: first the reflexive ones, starting with the one that most DHT nodes report, then the machine's own.
    fn candidates(&self) -> Vec<Candidate> {
        let reports = |candidate: &Candidate| self.seen.values().filter(|seen| *seen == candidate).count();
        let mut seen: Vec<Candidate> = self.seen.values().copied().collect();
        seen.sort_by_key(|candidate| (std::cmp::Reverse(reports(candidate)), *candidate));
        distinct(seen.iter().chain(&self.params.local).copied(), ADDRESS_RECORD_CANDIDATES_MAX)
    }

    /// The pings to send now, from the socket on which to meet the issuer.
    pub(super) fn pings(&mut self, random: &mut Random, now: Instant) -> Vec<(Remote, Vec<u8>)> {
        if self.ping_due().is_none_or(|at| now < at) {
            return vec![];
        }
        self.next_ping = now + DHT_PING_INTERVAL;
        let servers = self.state.servers();
        self.seen.retain(|server, _| servers.contains(server));
        self.pings = DhtPings::default();
        let socket = self.params.socket;
        let ping = |address| (Remote::Udp { socket, address }, self.pings.create(address, random));
        servers.into_iter().map(ping).collect()
    }

    /// The DHT requests for a public link that are due now.
    pub(super) fn meet(&mut self, invite: &Invite, now: Instant) -> Vec<DhtRequest> {
        if self.meeting_due().is_none_or(|at| now < at) {
            return vec![];
        }
        self.next_meeting = Some(now + MEETING_INTERVAL);
        self.has_published = true;
        let unix_s = self.params.unix_s + now.saturating_duration_since(self.began).as_secs();
        let info_hash = open::joiners(&invite.network, day(unix_s));
        let port = self.candidates().first().map(|own| own.socket_address().port());
        let lookup = |day| DhtRequest::Lookup { info_hash: open::entry_nodes(&invite.network, day) };
        let announcement = port.map(|port| DhtRequest::Announce { info_hash, port });
        days(unix_s).into_iter().map(lookup).chain(announcement).collect()
    }

    fn meeting_due(&self) -> Option<Instant> {
        let at = self.next_meeting.filter(|_| self.state.is_entered)?;
        Some(if self.seen.is_empty() { at.max(self.addresses_known()) } else { at })
    }

    /// When to stop waiting for our reflexive address.
    fn addresses_known(&self) -> Instant {
        if self.seen.is_empty() { self.entered + REFLEXIVE_ADDRESS_TIMEOUT } else { self.entered }
    }

    /// The DHT request that is due now, if any: to publish our record, or else to look for a reply.
    pub(super) fn request(
        &mut self,
        invite: &Invite,
        identity: &Identity,
        random: &mut Random,
        now: Instant,
    ) -> Option<DhtRequest> {
        if self.rendezvous_due().is_none_or(|at| now < at) {
            self.look_due().filter(|at| now >= *at)?;
            // Wait until the end of this lookup is reported, or until it times out.
            self.next_poll = now + DHT_LOOKUP_TIME;
            return Some(DhtRequest::Get { seed: *self.to_joiner.seed() });
        }
        let candidates = self.candidates();
        let unix_s = self.params.unix_s + now.saturating_duration_since(self.began).as_secs();
        let sequence = self.record.as_ref().map_or(unix_s, |last| unix_s.max(last.sequence + 1));
        let body = AddressRecordBody {
            node: identity.node(),
            noise_key: identity.noise_key(),
            candidates: candidates.clone(),
            unix_s: sequence,
            stream: None,
        };
        let address_record = AddressRecord::sign(&body, &invite.network, &identity.signing)
            .expect("candidates are bounded, and the node is the key's");
        let nonce = random.bytes();
        if self.answers.len() >= RENDEZVOUS_RECORDS_MAX {
            self.answers.pop_front();
        }
        self.answers.push_back(self.to_joiner.seal_key().answer_to(&nonce));
        self.record = Some(RendezvousRecord { candidates, at: now, sequence, is_refused: false });
        let value = address_record.seal(self.to_issuer.seal_key(), nonce);
        Some(DhtRequest::Put { seed: *self.to_issuer.seed(), value, sequence })
    }

    fn ping_due(&self) -> Option<Instant> {
        (!self.state.contacts.is_empty()).then_some(self.next_ping)
    }

    /// When to publish our record: as soon as we know our addresses, again soon after they change, and at a regular interval.
    fn rendezvous_due(&self) -> Option<Instant> {
        let candidates = self.candidates();
        if !self.state.is_entered || candidates.is_empty() || self.next_meeting.is_some() {
            return None;
        }
        let Some(last) = &self.record else { return Some(self.addresses_known()) };
        let is_new = last.candidates != candidates || last.is_refused;
        Some(last.at + if is_new { RENDEZVOUS_PUT_PAUSE } else { JOINER_REPUBLISH_INTERVAL })
    }

    fn look_due(&self) -> Option<Instant> {
        (self.state.is_entered && self.has_published && self.next_meeting.is_none()).then_some(self.next_poll)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let deadlines = [self.ping_due(), self.rendezvous_due(), self.look_due(), self.meeting_due()];
        deadlines.into_iter().flatten().min()
    }
}
