//! Limits the datagrams that workers pass to the Node, so that a flood of one kind leaves room for
//! the others.
//!
//! Workers call it, so it takes no lock. Every message was authenticated with a network secret or
//! an invite (`mac1_keys`), or is checked here. The limits protect against replayed messages and
//! misbehaving members:
//!
//! * Messages are recognised by their MAC. The same message is passed on only a few times per
//!   second, and an initiation that the Node has processed is never passed on again.
//! * Initiations with a valid cookie have their own budget, and each address range has a share of
//!   it.
//! * Initiations with a valid cookie from the address of an existing session have a separate,
//!   reserved budget, so that rekeying always works.
//! * For other initiations, the worker sends a cookie reply once there are too many, or if the
//!   response would exceed half of the initiation's length.

mod copies;
mod link;

use crate::drops::DropReason;
use crate::limits::{
    COOKIE_LIFE, COOKIE_REPLIES_MAX, COPIES_PER_SECOND, EARLIER_COOKIE_REPLIES_MAX,
    EARLIER_WITH_COOKIE, EARLIER_WITHOUT_COOKIE, ENROLMENTS_PER_INVITE, ENROLMENTS_PER_SOURCE,
    INITIATIONS_PER_PREFIX, INITIATIONS_PER_SESSION, INITIATIONS_WITH_COOKIE,
    INITIATIONS_WITHOUT_COOKIE, SHARES_COUNTED,
};
use crate::mac1_keys::Mac1Keys;
use copies::Copies;
use keys::Random;
use nat::Remote;
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::{Duration, Instant};
use wire::address::BlockSize;
use wire::datagram::{CookieReply, Enrolment, Initiation, write_cookie_reply};
use wire::limiter::{Counter, CounterTable};
use wire::mac::{self, Cookie, MAC_LENGTH};

/// Interval at which budgets are renewed.
const PERIOD: Duration = Duration::from_secs(1);

/// The decision about an initiation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Pass it to the Node.
    Admit,
    /// Send this cookie reply, so that the sender proves that it receives at its address.
    Reply(Vec<u8>),
    /// Drop it without a reply.
    Refuse(DropReason),
}

/// Limits per second for initiations under the latest network secret, or under previous ones.
struct Limits {
    without_cookie: u32,
    with_cookie: u32,
    replies: u32,
}

const LATEST: Limits = Limits {
    without_cookie: INITIATIONS_WITHOUT_COOKIE,
    with_cookie: INITIATIONS_WITH_COOKIE,
    replies: COOKIE_REPLIES_MAX,
};
const EARLIER: Limits = Limits {
    without_cookie: EARLIER_WITHOUT_COOKIE,
    with_cookie: EARLIER_WITH_COOKIE,
    replies: EARLIER_COOKIE_REPLIES_MAX,
};

/// Counters for [`Limits`].
#[derive(Default)]
struct Seen {
    without_cookie: Counter,
    with_cookie: Counter,
    replies: Counter,
}

/// Counters that the workers and the Node share.
struct Counts {
    /// Number of the current second.
    second: AtomicU32,
    copies: Copies,
    /// Budgets of address ranges, peers and invites. Owners whose hash selects the same counter
    /// share its budget.
    shares: CounterTable,
    latest: Seen,
    earlier: Seen,
    /// Enrolments with the public link. A proof of work takes the place of the cookie.
    link: Seen,
    /// Whether an initiation has arrived since the cookie secret changed.
    is_used: AtomicBool,
    /// Whether a budget is exhausted, so that the Node must renew it after this second.
    is_spent: AtomicBool,
}

/// One snapshot of the limiter. All snapshots share the same counters.
#[derive(Clone)]
pub struct HandshakeLimiter {
    /// The first secret creates cookies. Both are accepted.
    secrets: [[u8; 32]; 2],
    changed: Instant,
    renewed: Instant,
    counts: Arc<Counts>,
}

impl HandshakeLimiter {
    /// A limiter with full budgets and a fresh secret for cookies.
    pub fn new(random: &mut Random, now: Instant) -> Self {
        let counts = Counts {
            second: AtomicU32::new(0),
            copies: Copies::default(),
            shares: CounterTable::new(SHARES_COUNTED),
            latest: Seen::default(),
            earlier: Seen::default(),
            link: Seen::default(),
            is_used: AtomicBool::new(false),
            is_spent: AtomicBool::new(false),
        };
        Self {
            secrets: [random.bytes(), random.bytes()],
            changed: now,
            renewed: now,
            counts: Arc::new(counts),
        }
    }

    /// Authenticates an initiation and applies the limits. `reply_is_long` states whether the
    /// response would exceed half of its length, and `has_session` whether there is a session with
    /// the peer at `remote`.
    pub(crate) fn admit(
        &self,
        mac1_keys: &Mac1Keys,
        initiation: &Initiation<'_>,
        remote: Remote,
        reply_is_long: bool,
        has_session: impl FnOnce() -> bool,
    ) -> Verdict {
        let macs = &initiation.macs;
        let shows_cookie = macs.mac2 != [0; MAC_LENGTH];
        let has_too_many_copies =
            self.counts.copies.of(&macs.mac1, self.second()) >= COPIES_PER_SECOND;
        // Replays are dropped here, before any cryptography. A message that was already processed
        // is useless even with a cookie.
        if self.counts.copies.is_processed(&macs.mac1) || (has_too_many_copies && !shows_cookie) {
            return Verdict::Refuse(DropReason::Handshake);
        }

        let passes = |keys: &mac::MacKeys| macs.passes(keys);
        if let Err(reason) = mac1_keys.admit(macs.mark, passes) {
            return Verdict::Refuse(reason);
        }
        let Some(place) = mac1_keys.place(macs.mark, passes) else {
            return Verdict::Refuse(DropReason::BadMac1);
        };

        let (seen, limits) = if place == 0 {
            (&self.counts.latest, LATEST)
        } else {
            (&self.counts.earlier, EARLIER)
        };
        self.counts.is_used.store(true, Relaxed);

        let address = address_of(remote);
        if shows_cookie
            && self
                .secrets
                .iter()
                .any(|secret| macs.shows(&cookie(secret, address)))
        {
            let may = (self.take_share(
                BlockSize::HOST.block_of(address.ip()),
                INITIATIONS_PER_PREFIX,
            ) && self.take(&seen.with_cookie, limits.with_cookie))
                || (has_session() && self.take_share(address, INITIATIONS_PER_SESSION));
            return if may {
                Verdict::Admit
            } else {
                Verdict::Refuse(DropReason::HandshakeFlood)
            };
        }

        if has_too_many_copies {
            return Verdict::Refuse(DropReason::Handshake);
        }
        self.note_copy(&macs.mac1);
        if !reply_is_long && self.take(&seen.without_cookie, limits.without_cookie) {
            return Verdict::Admit;
        }

        if let Some(keys) = mac1_keys.keys(place)
            && self.take(&seen.replies, limits.replies)
        {
            return Verdict::Reply(self.cookie_reply(initiation, address, keys));
        }
        Verdict::Refuse(DropReason::HandshakeFlood)
    }

    /// Checks any other message. `passes` verifies it, unless too many copies have arrived.
    pub(crate) fn admit_copy(
        &self,
        mac: &[u8; MAC_LENGTH],
        passes: impl FnOnce() -> Result<(), DropReason>,
    ) -> Result<(), DropReason> {
        if self.counts.copies.of(mac, self.second()) >= COPIES_PER_SECOND {
            return Err(DropReason::Handshake);
        }
        passes()?;
        self.note_copy(mac);
        Ok(())
    }

    /// Charges the budgets of an authentic enrolment datagram's source and invite. Returns `false`
    /// if one is exhausted. Each stage has its own, so that new joiners do not hold up those that
    /// are almost done.
    pub fn take_enrolment(&self, message: &Enrolment<'_>, source: impl Hash) -> bool {
        self.take_share(
            (message.invite, message.stage, source),
            ENROLMENTS_PER_SOURCE,
        ) && self.take_share((message.invite, message.stage), ENROLMENTS_PER_INVITE)
    }

    /// Charges this owner's budget for the current second. Returns `false` if it is exhausted.
    pub fn take_share(&self, owner: impl Hash, most: u32) -> bool {
        self.take(self.counts.shares.counter(self.secrets[1], owner), most)
    }

    /// Notes that the Node has processed this initiation. Copies of it are dropped from now on.
    pub fn note_processed(&self, mac1: &[u8; MAC_LENGTH]) {
        self.counts.copies.note_processed(mac1, self.second());
    }

    fn note_copy(&self, mac: &[u8; MAC_LENGTH]) {
        if self.counts.copies.note(mac, self.second()) >= COPIES_PER_SECOND {
            self.counts.is_spent.store(true, Relaxed);
        }
    }

    fn take(&self, counter: &Counter, most: u32) -> bool {
        let before = counter.increment(self.second());
        if before + 1 >= most {
            self.counts.is_spent.store(true, Relaxed);
        }
        before < most
    }

    fn second(&self) -> u32 {
        self.counts.second.load(Relaxed)
    }

    /// Creates a cookie reply. Its nonce is derived from the content, so it needs no randomness and
    /// is never reused for another one.
    fn cookie_reply(
        &self,
        initiation: &Initiation<'_>,
        address: SocketAddr,
        keys: &mac::MacKeys,
    ) -> Vec<u8> {
        let cookie = cookie(&self.secrets[0], address);
        let mac1 = &initiation.macs.mac1;
        let nonce = mac::mac(&self.secrets[0], &[b"nonce", &cookie, mac1]);
        let sealed = keys.seal_cookie(&cookie, &nonce, mac1);
        write_cookie_reply(&CookieReply::new(initiation.sender, nonce, sealed, keys))
    }

    /// Whether the current second is over.
    pub fn is_due(&self, now: Instant) -> bool {
        now >= self.renewed + PERIOD
    }

    /// Starts the next second. Returns whether the cookie secret has changed, which the workers
    /// must know.
    pub fn renew(&mut self, random: &mut Random, now: Instant) -> bool {
        self.renewed = now;
        self.counts.second.fetch_add(1, Relaxed);
        self.counts.is_spent.store(false, Relaxed);
        let is_old = now >= self.changed + COOKIE_LIFE && self.counts.is_used.swap(false, Relaxed);
        if is_old {
            self.changed = now;
            self.secrets = [random.bytes(), self.secrets[0]];
        }
        is_old
    }

    /// When to renew an exhausted budget.
    pub fn deadline(&self) -> Option<Instant> {
        self.counts
            .is_spent
            .load(Relaxed)
            .then_some(self.renewed + PERIOD)
    }
}

/// The address that represents a remote in cookies and budgets. For circuits and streams, it is
/// derived from their number.
pub fn address_of(remote: Remote) -> SocketAddr {
    let number = match remote {
        Remote::Udp { address, .. } => return address,
        Remote::Stream(number) => u64::from(number),
        Remote::Circuit(label) => label,
    };
    SocketAddr::new(IpAddr::V6((u128::from(number) << 64).into()), 0)
}

fn cookie(secret: &[u8; 32], remote: SocketAddr) -> Cookie {
    let ip = match remote.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    mac::mac(secret, &[&ip.octets(), &remote.port().to_be_bytes()])
}

#[cfg(test)]
mod tests;
