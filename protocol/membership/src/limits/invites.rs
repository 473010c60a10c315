//! Limits for invites that other nodes redeem, and for provisional members.

use std::time::Duration;

/// A member chooses another responder after this long without an answer: the joiner has asked three
/// times.
pub const RESPONDER_PATIENCE: Duration = Duration::from_millis(1400);
/// A member tries to connect to admins for this long before it admits provisionally: two attempts
/// of a handshake.
pub const ADMIN_CALL_TIME: Duration = Duration::from_millis(1900);
/// Admins that it tries at once.
pub const ADMINS_CALLED_MAX: usize = 8;
/// Members on a LAN that handle each datagram which a joiner sends to all of them, on average.
pub const LAN_RESPONDERS: usize = 3;
/// Names and addresses that a member reserves for joiners: four seconds of
/// `ENROLMENTS_PER_INVITE`.
pub const OFFERS_MAX: usize = 256;
/// A member offers one of this many of the lowest free addresses. No admin is there to settle a
/// conflict with a member in another partition.
pub const OFFERED_ADDRESSES: usize = 128;
/// A joiner without any answer stops asking for the responder that ranks first after this long.
/// Members have skipped several silent ones by then.
pub const RANKED_PATIENCE: Duration = Duration::from_secs(8);
/// A joiner that a member other than the issuer has refused looks for another responder for this
/// long.
pub const REFUSAL_DOUBT_TIME: Duration = Duration::from_secs(10);
/// A joiner's call is also for other members after this long: the issuer has normally answered by
/// then.
pub const STAND_IN_AFTER: Duration = Duration::from_secs(15);
/// An admin waits this long before it confirms or refuses a machine, so that the records of other
/// uses arrive first.
pub const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);
/// An admin acts on the absence of a record only after it has had peers for this long, and so has
/// their records.
pub const SYNC_DELAY: Duration = Duration::from_secs(60);
/// While some members are unreachable, an admin closes an invite only this many seconds after its
/// expiry: they may have admitted a machine.
pub const CLOSING_PATIENCE_S: u64 = 24 * 3600;
/// Shortest prefix of an id that selects a node or an invite, in characters.
pub const ID_PREFIX_MIN: usize = 4;
/// Pending joins of one invite. Its holder can sign any number of them.
pub const PENDING_JOINS_MAX: usize = 256;
/// The expiry in credentials that do not expire, in seconds since 1970: the end of the year 9999.
pub const NEVER_S: u64 = 253_402_300_799;
/// Entries that an admin writes without a command: a large rollout at once, and then one a second.
/// Members and the holders of invites can cause them.
pub const UNASKED_ENTRY_RATE: wire::limiter::Rate = wire::limiter::Rate::per_second(1, 2048);
/// The root key signs that it has seen new names and addresses at most this often.
pub const WITNESS_PAUSE: Duration = Duration::from_secs(600);
/// After its command, a lent root key gives other admins their intermediate certificates and address
/// pools for this time: enough for them to ask twice.
pub const ROOT_KEY_LOAN_FOR_DUTIES: Duration = Duration::from_secs(10);
/// After its command, a lent root key waits for the joiner of an admin's invite for this time.
pub const ROOT_KEY_LOAN_FOR_INVITE: Duration = Duration::from_secs(3600);
/// Credentials that an admin signs on request in one second.
pub const CREDENTIALS_PER_SECOND: u32 = 64;
/// `status` describes this many decisions that do not hold, and counts the others.
pub const SETBACKS_SHOWN_MAX: usize = 10;
/// An admin remembers this many refused machines that it could approve. A former admin can invent
/// any number.
pub const REFUSED_REMEMBERED_MAX: usize = 32;
/// It forgets one this long after its last handshake: several retries.
pub const REFUSED_MEMORY: Duration = Duration::from_secs(600);
