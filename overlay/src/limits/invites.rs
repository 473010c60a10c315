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
/// [`super::ENROLMENTS_PER_INVITE`].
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
/// A joiner also looks for other members in the DHT after this long: the issuer of a new invite has
/// answered by then.
pub const STAND_IN_AFTER: Duration = Duration::from_secs(15);
/// An admin waits this long before it confirms or refuses a machine, so that the records of other
/// uses arrive first.
pub const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);
/// An admin stops revoking refused machines when it has this many revocations. The other half of
/// its quota is for its user, whatever a hostile member and the holder of an invite make up.
pub const REFUSALS_MAX: usize = wire::record::OWNER_VERDICTS_MAX / 2;
/// An admin that has made this many revocations in [`super::INVITE_MEMORY_S`] refuses only machines
/// whose use it has recorded itself. Others can make up any number of uses, and each refusal takes
/// two entries of its log.
pub const RECENT_REFUSALS_MAX: usize = super::REQUESTED_ENTRIES_MAX;
/// Credentials that an admin signs on the word of one other admin in [`super::INVITE_MEMORY_S`].
/// Each takes up to three of the 1,024 entries of its log. It admits further machines
/// provisionally.
pub const RELIANCES_PER_ADMIN: usize = 128;
/// An admin remembers this many such credentials, as many as its log can hold.
pub const RELIANCES_MAX: usize = 1024;
/// An admin acts on the absence of a record only after it has had peers for this long, and so has
/// their records.
pub const SYNC_DELAY: Duration = Duration::from_secs(60);
/// While some members are unreachable, an admin closes an invite only this many seconds after its
/// expiry: they may have admitted a machine.
pub const CLOSING_PATIENCE_S: u64 = 24 * 3600;
/// Shortest prefix of an id that selects a node or an invite, in characters.
pub const ID_PREFIX_MIN: usize = 4;
