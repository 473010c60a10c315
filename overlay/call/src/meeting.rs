//! A meeting: the hole punch of two machines that have exchanged a call and its answer.
//!
//! They have no session yet, so the probes are knocks, which every node answers on each of its
//! sockets. A few go to the addresses that the other side names. A search for ports sends thousands,
//! so it waits until the DHT has seen the other side at its address.
//!
//! An answer does not say who has sent it: a private address may belong to a neighbour, or to this
//! machine. A meeting therefore goes on until its owner has reached the other side.

use super::{CallOutput, Slot};
use crate::limits::{
    ANSWER_HOLD, CONFIRMATION_RETRY, HOPELESS_MEETING_TIME, LISTEN_INTERVAL_SLOW,
    MEETING_PATHS_MAX, MEETING_TIME,
};
use dht::session::Request as DhtRequest;
use nat::{Punch, PunchOutput, PunchParams, Remote, Side, SocketId, Strategy, stun};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use wire::call::Call;

/// The facts from a call and its answer.
pub struct MeetingParams {
    /// Our addresses and our NAT.
    pub ours: Side,
    /// The other machine's.
    pub theirs: Side,
    /// The transaction ID of our knocks.
    pub transaction: [u8; 12],
    /// Determines the order of ports.
    pub seed: u64,
}

/// The hole punch that follows a call.
pub struct Meeting {
    params: MeetingParams,
    strategy: Strategy,
    /// The slot and the tag of each message of the other side, the latest last.
    messages: Vec<(Slot, u64)>,
    /// `None` until the first message.
    plain: Option<Punch>,
    search: Search,
    search_start: Instant,
    sockets: Option<(SocketId, u16)>,
    paths: Vec<Remote>,
    knocks: u32,
    began: Instant,
    next: Instant,
}

enum Search {
    /// Contains the time of the next question to the DHT.
    Unconfirmed(Instant),
    /// It waits for its start, or for another search.
    Confirmed,
    Running(Box<Punch>),
    /// No search is possible.
    None,
}

impl Meeting {
    /// Prepares a meeting. It begins with [`Meeting::handle_message`].
    pub fn new(params: MeetingParams, now: Instant) -> Self {
        let (strategy, delay) = nat::search_without_start(&params.ours, &params.theirs);
        let may_search = strategy.is_hard() && params.theirs.public.is_some();
        Self {
            params,
            strategy,
            messages: vec![],
            plain: None,
            search: if may_search {
                Search::Unconfirmed(now + delay.saturating_sub(CONFIRMATION_RETRY))
            } else {
                Search::None
            },
            search_start: now + delay,
            sockets: None,
            paths: vec![],
            knocks: 0,
            began: now,
            next: now,
        }
    }

    /// Whether a message between these sides continues this meeting.
    pub fn is_between(&self, ours: &Side, theirs: &Side) -> bool {
        self.params.ours.is_like(ours) && self.params.theirs.is_like(theirs)
    }

    /// Handles the other side's call or answer. After an answer, its NAT is open for us.
    pub fn handle_message(&mut self, slot: Slot, message: &Call, now: Instant) {
        self.messages.push((slot, message.tag()));
        let start = match (message.answers, &self.plain) {
            (Some(_), _) => now,
            (None, None) => now + ANSWER_HOLD,
            (None, Some(_)) => return,
        };
        self.plain = Some(self.punch(Strategy::LowTtl, SocketId::MAIN, start));
        self.next = now;
    }

    /// DHT nodes have seen the writer with this tag at this address.
    pub fn handle_confirmed(&mut self, tag: u64, ip: IpAddr, now: Instant) {
        let is_theirs = self.messages.iter().any(|(_, own)| *own == tag)
            && self.params.theirs.aim().is_some_and(|aim| aim.ip() == ip);
        if is_theirs && matches!(self.search, Search::Unconfirmed(_)) {
            self.search = Search::Confirmed;
            self.next = now;
        }
    }

    /// Handles a knock. If it may be the other side's, we knock back.
    pub fn handle_knock(&mut self, socket: SocketId, from: SocketAddr, now: Instant) {
        let theirs = &self.params.theirs;
        let mut named = theirs.public.iter().chain(&theirs.candidates);
        if let Some(plain) = &mut self.plain
            && named.any(|it| it.socket_address().ip() == from.ip())
        {
            plain.handle_probe(socket, from, now);
            self.next = now;
        }
    }

    /// Handles a STUN response. Returns whether it answers our knocks on a new path.
    pub fn handle_response(&mut self, bytes: &[u8], remote: Remote) -> bool {
        let is_ours = stun::response_transaction(bytes) == Some(self.params.transaction);
        let is_new =
            is_ours && !self.paths.contains(&remote) && self.paths.len() < MEETING_PATHS_MAX;
        self.paths.extend(is_new.then_some(remote));
        is_new
    }

    /// Sends what is due. A search begins only if `begin_search` returns the first of 256 free
    /// socket IDs.
    pub fn poll(
        &mut self,
        begin_search: impl FnOnce() -> Option<SocketId>,
        outputs: &mut Vec<CallOutput>,
        now: Instant,
    ) {
        if now < self.next {
            return;
        }
        self.next = self.end();

        match (&mut self.search, self.messages.last()) {
            (Search::Unconfirmed(due), Some(&(seed, tag))) => {
                if now >= *due {
                    *due = now + CONFIRMATION_RETRY;
                    outputs.push(CallOutput::Dht(DhtRequest::Confirm { seed, tag }));
                }
                self.next = self.next.min(*due);
            }
            (Search::Confirmed, _) if now < self.search_start => self.next = self.search_start,
            (Search::Confirmed, _) => {
                if let Some(first) = begin_search() {
                    self.sockets = Some((first, 0));
                    self.search = Search::Running(self.punch(self.strategy, first, now).into());
                }
            }
            (Search::Unconfirmed(_) | Search::Running(_) | Search::None, _) => {}
        }

        let search = if let Search::Running(punch) = &mut self.search {
            Some(punch.as_mut())
        } else {
            None
        };
        for punch in self.plain.iter_mut().chain(search) {
            loop {
                match punch.poll_output(now) {
                    PunchOutput::OpenSockets { first, count } => {
                        self.sockets = Some((first, count));
                        outputs.push(CallOutput::OpenSockets { first, count });
                    }
                    // The owner closes them when the meeting ends.
                    PunchOutput::CloseSockets { .. } => {}
                    PunchOutput::Probe {
                        socket,
                        address,
                        ttl,
                    } => {
                        self.knocks += 1;
                        outputs.push(CallOutput::Knock {
                            remote: Remote::Udp { socket, address },
                            bytes: stun::request(self.params.transaction),
                            ttl,
                        });
                    }
                    PunchOutput::Wait(at) => break self.next = self.next.min(at),
                    PunchOutput::Over(_) => break,
                }
            }
        }
    }

    fn punch(&self, strategy: Strategy, first_socket: SocketId, start: Instant) -> Punch {
        Punch::repeated(&PunchParams {
            ours: self.params.ours.clone(),
            theirs: self.params.theirs.clone(),
            strategy,
            first_socket,
            seed: self.params.seed,
            start,
        })
    }

    /// The slot that must stay polled: our answer may be on its way there, and its nodes confirm
    /// the other side's address.
    pub fn slot(&self) -> Option<(Slot, Duration)> {
        let (slot, _) = self.messages.last()?;
        Some((*slot, LISTEN_INTERVAL_SLOW))
    }

    /// The paths on which a knock was answered.
    pub fn paths(&self) -> &[Remote] {
        &self.paths
    }

    /// The first socket ID of the search, and the number of its sockets; `None` before a search.
    pub fn sockets(&self) -> Option<(SocketId, u16)> {
        self.sockets
    }

    /// The addresses and the NAT of the other machine.
    pub fn theirs(&self) -> &Side {
        &self.params.theirs
    }

    /// The strategy of the search, once it has begun.
    pub fn search(&self) -> Option<Strategy> {
        self.sockets.map(|_| self.strategy)
    }

    /// The number of knocks so far, and the time of the first.
    pub fn knocks(&self) -> (u32, Instant) {
        (self.knocks, self.began)
    }

    /// Whether the two NATs leave no port to search for.
    pub fn is_hopeless(&self) -> bool {
        matches!(self.strategy, Strategy::Hopeless(_))
    }

    /// When it is given up.
    pub fn end(&self) -> Instant {
        self.began
            + if self.is_hopeless() {
                HOPELESS_MEETING_TIME
            } else {
                MEETING_TIME
            }
    }

    /// When the next knock is due.
    pub fn deadline(&self) -> Instant {
        self.next.min(self.end())
    }
}
