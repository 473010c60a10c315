//! Calls: how two machines meet when no member can introduce them. Members and joiners share this
//! part.
//!
//! ```text
//! caller ── call ──▶ the listener's slot in the DHT ◀── polls ── listener
//! caller ── polls ──▶ the same slot ◀── answer ───────────────── listener
//! caller ◀────────── meeting: knocks, as `nat::Punch` says ────▶ listener
//! ```
//!
//! The result is a path on which a knock was answered. A handshake or an enrolment follows there.

mod caller;
pub mod limits;
mod meeting;

pub use caller::Caller;
pub use meeting::Meeting;
pub use meeting::MeetingParams;

use dht::session::Request as DhtRequest;
use keys::{Identity, Random};
use nat::{Observations, Remote, Side, SocketId, distinct};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wire::address_record::SealKey;
use wire::call::{CALL_CANDIDATES_MAX, Call};
use wire::{Candidate, NatProfile, NetworkId};

/// First socket id for hard attempts.
pub const PUNCH_FIRST: u16 = 64;

/// The seed of a slot.
pub type Slot = [u8; 32];

/// An action for a call or a meeting.
pub enum CallOutput {
    /// Send a request to the DHT.
    Dht(DhtRequest),
    /// Open UDP sockets with consecutive ids.
    OpenSockets { first: SocketId, count: u16 },
    /// Send a datagram, with a short time to live if one is given.
    Knock {
        remote: Remote,
        bytes: Vec<u8>,
        ttl: Option<u8>,
    },
}

/// Our side of a call. `own` are the addresses that we know without observers, best first.
pub fn own_side(
    own: impl Iterator<Item = Candidate>,
    profile: NatProfile,
    seen: &Observations,
    now: Instant,
) -> Side {
    Side {
        profile,
        candidates: distinct(own, CALL_CANDIDATES_MAX),
        public: seen.public(now).or_else(|| seen.tentative(now).pop()),
        predicted: None,
    }
}

/// Signs and seals our calls and answers.
pub struct Writer<'a> {
    /// The keys that sign it.
    pub identity: &'a Identity,
    /// The network of both machines.
    pub network: NetworkId,
    /// Its date, in seconds since 1970.
    pub unix_s: u64,
    /// For its nonce.
    pub random: &'a mut Random,
}

impl Writer<'_> {
    /// A new call, or the answer to the call with this ID.
    pub fn create(&mut self, ours: &Side, answers: Option<u64>) -> Call {
        Call {
            node: self.identity.node(),
            id: self.random.u64(),
            unix_s: self.unix_s,
            profile: ours.profile,
            candidates: ours.candidates.clone(),
            public: ours.public,
            answers,
        }
    }

    /// The request that stores a call in a slot, for the holders of these keys.
    pub fn write<'k>(
        &mut self,
        slot: Slot,
        call: &Call,
        keys: impl IntoIterator<Item = &'k SealKey>,
    ) -> DhtRequest {
        let signing = &self.identity.signing;
        let seal = |key| call.seal(&self.network, signing, key, self.random.bytes());
        DhtRequest::Write {
            seed: slot,
            value: keys.into_iter().flat_map(seal).collect(),
            // With the same sequence, two writers would not notice each other.
            sequence: self.unix_s << u16::BITS | u64::from(self.random.u32() as u16),
            tag: call.tag(),
        }
    }
}

/// The sender's side of a call or an answer.
pub fn side_of(call: &Call) -> Side {
    Side {
        profile: call.profile,
        candidates: call.candidates.clone(),
        public: call.public,
        predicted: None,
    }
}

/// The slots that the DHT polls for us, with their intervals.
#[derive(Default)]
pub struct Polled(BTreeMap<Slot, Duration>);

impl Polled {
    /// Returns the requests after which exactly these slots are polled. The shortest interval of a
    /// slot counts.
    pub fn replace(
        &mut self,
        wanted: impl IntoIterator<Item = (Slot, Duration)>,
    ) -> Vec<DhtRequest> {
        let before = std::mem::take(&mut self.0);
        for (slot, interval) in wanted {
            let shortest = self.0.entry(slot).or_insert(interval);
            *shortest = interval.min(*shortest);
        }

        let ended = before.keys().filter(|slot| !self.0.contains_key(*slot));
        let changed = self
            .0
            .keys()
            .filter(|it| before.get(*it) != self.0.get(*it));
        let listen = |slot: &Slot| DhtRequest::Listen {
            seed: *slot,
            interval: self.0.get(slot).copied(),
        };
        ended.chain(changed).map(listen).collect()
    }
}
