//! The joiner's rendezvous record in the DHT, which tells the issuer where the joiner is, and the
//! issuer's reply.
//!
//! DHT nodes report the reflexive address of the joiner's socket, so a machine without peers can
//! learn it. The joiner publishes that address in the slot for the issuer. From the slot for the
//! joiner, it only accepts replies to its own records: by then, the issuer has opened its own NAT
//! for this joiner.
//!
//! If the issuer does not reply, the joiner also tries the two slots of a member that stands in for
//! it.
//!
//! Anyone could overwrite the slots of a public link. Its joiners and admins announce their
//! addresses instead (BEP 5).

use crate::identity::Identity;
use crate::limits::{
    DHT_LOOKUP_TIME, DHT_PING_INTERVAL, JOINER_POLL_INTERVAL, JOINER_REPUBLISH_INTERVAL,
    MEETING_INTERVAL, RENDEZVOUS_PUT_PAUSE, RENDEZVOUS_RECORDS_MAX, STAND_IN_AFTER,
};
use crate::node::{DhtEvent, DhtPings, DhtRequest, DhtState};
use crate::random::Random;
use nat::{Remote, SocketId, distinct};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use wire::address_record::{
    ADDRESS_RECORD_CANDIDATES_MAX, AddressRecord, AddressRecordBody, SealKey,
};
use wire::rendezvous::{Slot, day, days};
use wire::{Candidate, Invite, NodeId, open};

/// A joiner waits this long for its reflexive address before it publishes a record without one. If
/// the first DHT node does not reply, another one does by then.
const REFLEXIVE_ADDRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// Information about the joiner's machine.
#[derive(Debug, Clone)]
pub struct RendezvousParams {
    /// The socket on which to meet the issuer. It must not have been used before: a NAT in front of
    /// the issuer may block a sender whose datagrams arrived too early.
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
    /// With the issuer, and with its stand-in. A public link has none.
    exchanges: Vec<Exchange>,
    state: DhtState,
    pings: DhtPings,
    next_ping: Instant,
    /// Our reflexive address, as reported by each DHT node.
    seen: BTreeMap<SocketAddr, Candidate>,
    /// Whether any of our records was stored, so that the issuer may have received it.
    pub(super) has_published: bool,
    /// With a public link: when to announce us and look for entry nodes again.
    next_meeting: Option<Instant>,
}

/// Our record in one slot, and the reply in another.
struct Exchange {
    to_issuer: Slot,
    to_joiner: Slot,
    /// The only node whose reply counts; `None` for any.
    replier: Option<NodeId>,
    begins: Instant,
    record: Option<RendezvousRecord>,
    has_published: bool,
    /// Keys of the replies to our latest records, the most recent last.
    answers: VecDeque<SealKey>,
    /// When to look for a reply again.
    next_poll: Instant,
    /// The reply: when it was created, and the addresses of its sender.
    answer: Option<(u64, Vec<Candidate>)>,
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
        let is_link = invite.id == open::LINK_ID;
        let Invite { secret, issuer, .. } = invite;
        let mac_key = invite.mac_key();
        let exchanges = vec![
            Exchange::new(
                Slot::to_issuer(secret),
                Slot::to_joiner(secret),
                Some(*issuer),
                now,
            ),
            Exchange::new(
                Slot::to_member(&mac_key),
                Slot::from_member(&mac_key),
                None,
                now + STAND_IN_AFTER,
            ),
        ];

        Self {
            params,
            began: now,
            entered: now,
            exchanges: if is_link { vec![] } else { exchanges },
            state: DhtState::default(),
            pings: DhtPings::default(),
            next_ping: now,
            seen: BTreeMap::new(),
            has_published: false,
            next_meeting: is_link.then_some(now),
        }
    }

    /// The addresses in the replies.
    pub(super) fn remotes(&self) -> impl Iterator<Item = Remote> + '_ {
        let socket = self.params.socket;
        let answers = self
            .exchanges
            .iter()
            .filter_map(|exchange| exchange.answer.as_ref());
        let candidates = answers.flat_map(|(_, candidates)| candidates);
        candidates.map(move |candidate| Remote::Udp {
            socket,
            address: candidate.socket_address(),
        })
    }

    /// Processes an event from the DHT. Returns whether there are new addresses of the issuer.
    pub(super) fn handle_dht(&mut self, event: DhtEvent, invite: &Invite, now: Instant) -> bool {
        if let DhtEvent::State(state) = event {
            if state.is_entered && !self.state.is_entered {
                self.next_ping = now;
                self.entered = now;
            }
            self.state = state;
            return false;
        }
        let mut is_new = false;
        for exchange in &mut self.exchanges {
            is_new |= exchange.handle_dht(&event, invite, now);
            self.has_published |= exchange.has_published;
        }
        is_new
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

    /// Our addresses: first the reflexive ones, starting with the one that most DHT nodes report,
    /// then the machine's own.
    fn candidates(&self) -> Vec<Candidate> {
        let reports =
            |candidate: &Candidate| self.seen.values().filter(|seen| *seen == candidate).count();
        let mut seen: Vec<Candidate> = self.seen.values().copied().collect();
        seen.sort_by_key(|candidate| (std::cmp::Reverse(reports(candidate)), *candidate));
        distinct(
            seen.iter().chain(&self.params.local).copied(),
            ADDRESS_RECORD_CANDIDATES_MAX,
        )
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
        let ping = |address| {
            (
                Remote::Udp { socket, address },
                self.pings.create(address, random),
            )
        };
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
        let port = self
            .candidates()
            .first()
            .map(|own| own.socket_address().port());
        let lookup = |day| DhtRequest::Lookup {
            info_hash: open::entry_nodes(&invite.network, day),
        };
        let announcement = port.map(|port| DhtRequest::Announce { info_hash, port });
        days(unix_s)
            .into_iter()
            .map(lookup)
            .chain(announcement)
            .collect()
    }

    fn meeting_due(&self) -> Option<Instant> {
        if !self.state.is_entered {
            return None;
        }

        let at = self.next_meeting?;
        Some(if self.seen.is_empty() {
            at.max(self.addresses_known())
        } else {
            at
        })
    }

    /// When to stop waiting for our reflexive address.
    fn addresses_known(&self) -> Instant {
        if self.seen.is_empty() {
            self.entered + REFLEXIVE_ADDRESS_TIMEOUT
        } else {
            self.entered
        }
    }

    /// The DHT requests that are due now: to publish our records, or else to look for replies.
    pub(super) fn requests(
        &mut self,
        invite: &Invite,
        identity: &Identity,
        random: &mut Random,
        now: Instant,
    ) -> Vec<DhtRequest> {
        let unix_s = self.params.unix_s + now.saturating_duration_since(self.began).as_secs();

        let mut requests = vec![];
        for at in 0..self.exchanges.len() {
            let is_due = |due: Option<Instant>| due.is_some_and(|due| now >= due);
            if is_due(self.rendezvous_due(&self.exchanges[at])) {
                let body = AddressRecordBody {
                    node: identity.node(),
                    noise_key: identity.noise_key(),
                    candidates: self.candidates(),
                    unix_s,
                    stream: None,
                };
                requests.push(self.exchanges[at].put(body, invite, identity, random, now));
            } else if is_due(self.look_due(&self.exchanges[at])) {
                // Wait until the end of this lookup is reported, or until it times out.
                self.exchanges[at].next_poll = now + DHT_LOOKUP_TIME;
                requests.push(DhtRequest::Get {
                    seed: *self.exchanges[at].to_joiner.seed(),
                });
            }
        }

        requests
    }

    fn ping_due(&self) -> Option<Instant> {
        (!self.state.contacts.is_empty()).then_some(self.next_ping)
    }

    /// When to publish our record: as soon as we know our addresses, again soon after they change,
    /// and at a regular interval.
    fn rendezvous_due(&self, exchange: &Exchange) -> Option<Instant> {
        let candidates = self.candidates();
        if !self.state.is_entered || candidates.is_empty() {
            return None;
        }
        let Some(last) = &exchange.record else {
            return Some(self.addresses_known().max(exchange.begins));
        };
        let is_new = last.candidates != candidates || last.is_refused;
        Some(
            last.at
                + if is_new {
                    RENDEZVOUS_PUT_PAUSE
                } else {
                    JOINER_REPUBLISH_INTERVAL
                },
        )
    }

    fn look_due(&self, exchange: &Exchange) -> Option<Instant> {
        (self.state.is_entered && exchange.has_published).then_some(exchange.next_poll)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let exchanges = self
            .exchanges
            .iter()
            .flat_map(|it| [self.rendezvous_due(it), self.look_due(it)]);
        exchanges
            .chain([self.ping_due(), self.meeting_due()])
            .flatten()
            .min()
    }
}

impl Exchange {
    fn new(to_issuer: Slot, to_joiner: Slot, replier: Option<NodeId>, begins: Instant) -> Self {
        Self {
            to_issuer,
            to_joiner,
            replier,
            begins,
            record: None,
            has_published: false,
            answers: VecDeque::new(),
            next_poll: begins,
            answer: None,
        }
    }

    /// The request that publishes our record.
    fn put(
        &mut self,
        mut body: AddressRecordBody,
        invite: &Invite,
        identity: &Identity,
        random: &mut Random,
        now: Instant,
    ) -> DhtRequest {
        let sequence = self
            .record
            .as_ref()
            .map_or(body.unix_s, |last| body.unix_s.max(last.sequence + 1));
        body.unix_s = sequence;
        let address_record = AddressRecord::sign(&body, &invite.network, &identity.signing)
            .expect("candidates are bounded, and the node is the key's");

        let nonce = random.bytes();
        if self.answers.len() >= RENDEZVOUS_RECORDS_MAX {
            self.answers.pop_front();
        }
        self.answers
            .push_back(self.to_joiner.seal_key().answer_to(&nonce));
        self.record = Some(RendezvousRecord {
            candidates: body.candidates,
            at: now,
            sequence,
            is_refused: false,
        });

        let value = address_record.seal(self.to_issuer.seal_key(), nonce);
        DhtRequest::Put {
            seed: *self.to_issuer.seed(),
            value,
            sequence,
        }
    }

    /// Processes an event that may concern these slots. Returns whether it is a new reply.
    fn handle_dht(&mut self, event: &DhtEvent, invite: &Invite, now: Instant) -> bool {
        match event {
            DhtEvent::Put { seed, nodes } if seed == self.to_issuer.seed() => {
                if let Some(record) = &mut self.record {
                    record.is_refused = *nodes == 0;
                    self.has_published |= *nodes > 0;
                }
            }
            DhtEvent::Got { seed } if seed == self.to_joiner.seed() => {
                self.next_poll = now + JOINER_POLL_INTERVAL
            }
            DhtEvent::Value { seed, bytes } if seed == self.to_joiner.seed() => {
                return self.take_answer(bytes, invite);
            }
            DhtEvent::State(_)
            | DhtEvent::Put { .. }
            | DhtEvent::Got { .. }
            | DhtEvent::Value { .. }
            | DhtEvent::Peers(_) => {}
        }
        false
    }

    fn take_answer(&mut self, bytes: &[u8], invite: &Invite) -> bool {
        let open = |key| AddressRecord::open(key, &invite.network, bytes).ok();
        let Some(address_record) = self.answers.iter().find_map(open) else {
            return false;
        };
        let body = address_record.body();
        if self.replier.is_some_and(|replier| body.node != replier)
            || self
                .answer
                .as_ref()
                .is_some_and(|(unix_s, _)| *unix_s >= body.unix_s)
        {
            return false;
        }
        self.answer = Some((body.unix_s, body.candidates.clone()));
        true
    }
}
