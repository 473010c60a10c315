//! The limits and durations of this crate, each with its reason.

pub(crate) mod invites;
mod open;

pub use invites::*;
pub use open::*;

use fastpath::limits::ENROLMENTS_PER_SOURCE;
use std::time::Duration;

/// Minimum time between two renames of a member, in seconds.
pub const RENAME_PAUSE_S: u64 = 60;
/// Admins rename a member on its own request at most this often, and each notes at most this many
/// of its certificates. A member therefore cannot fill the ledger.
pub const REQUESTED_ENTRIES_MAX: usize = 64;
/// A node that wants another name asks one admin after the other, at this interval.
pub const RENAME_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A rename fails after this long: a user is waiting for it.
pub const RENAME_TIMEOUT: Duration = Duration::from_secs(10);

/// Two machines with the same keys are reported for this long after the last sign of both. Longer
/// than the interval at which the machine without a session sends initiations.
pub const DUPLICATE_REPORT_TIME: Duration = Duration::from_secs(300);

/// Two machines with the same keys overwrite each other's member record. Each of them republishes
/// it at most this often.
pub const DUPLICATE_REPUBLISH_PAUSE: Duration = Duration::from_secs(60);

/// Minimum time between two epochs, so that several revocations in a short time share one new
/// secret.
pub const EPOCH_PAUSE: Duration = Duration::from_secs(10);
/// An admin that learns of a revocation without a new epoch waits this long before it creates one.
/// Normally the revoking admin does that, and after an absence records arrive in any order.
pub const EPOCH_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// Admins take turns by node id, each this much later than the one before, so that only one creates
/// the epoch. Its record reaches all nodes within this time.
pub const EPOCH_STAGGER: Duration = Duration::from_secs(2);
/// Upper limit for the turns that an admin waits.
pub const EPOCH_STAGGER_STEPS_MAX: u32 = 15;
/// A node that has the record of an epoch but not its secret requests it from this many peers at a
/// time.
pub const SECRET_REQUEST_FANOUT: usize = 2;
/// Delay before the first of these requests: usually the admin that created the secret sends it by
/// then.
pub const SECRET_REQUEST_DELAY: Duration = Duration::from_millis(150);
/// The delay doubles with each request, up to this.
pub const SECRET_REQUEST_DELAY_MAX: Duration = Duration::from_secs(8);
/// Minimum time between two transmissions of the secret to one peer.
pub const SECRET_SEND_PAUSE: Duration = Duration::from_millis(100);
/// After requesting the secret for this long without success, a node reports that it is missing.
pub const SECRET_MISSED_AFTER: Duration = Duration::from_secs(5);
/// After requesting the secret for this long without success, an admin creates another: all nodes
/// that had it may be gone.
pub const SECRET_LOST_AFTER: Duration = Duration::from_secs(30);

/// Used and expired invites are stored for this long after their expiry, in seconds, so that their
/// holders receive an explanation.
pub const INVITE_MEMORY_S: u64 = wire::invite::MEMORY_S;
/// Longest validity of an invite.
pub const INVITE_LIFE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Datagrams per second that an issuer processes from joiners with open invites, and as many again
/// with used or expired ones. Each costs up to 1 ms.
pub const ENROLMENTS_PER_SECOND: u32 = 128;
/// An enrolment must finish within this time.
pub const ENROLMENT_LIFE: Duration = Duration::from_secs(20);
/// Members that an admin asks to relay enrolments for its invites. One of them is likely to be
/// online.
pub const ENROLMENT_RELAYING_MEMBERS_MAX: usize = 3;
/// An admin answers calls through the DHT for this many of its open invites, the latest ones.
pub const CALLED_INVITES_MAX: usize = 64;
/// Joiners whose enrolments a member relays at the same time. [`JOINERS_PER_INVITE_MAX`] limits
/// those with one invite, so that a machine that keeps retrying does not block others.
pub const JOINERS_MAX: usize = 128;
/// See [`JOINERS_MAX`]. A fleet may start with one invite.
pub const JOINERS_PER_INVITE_MAX: usize = 64;
/// Datagrams of joiners that a member relays per second: as many as a responder accepts from it
/// with one invite.
pub const RELAYED_ENROLMENTS_PER_SECOND: u32 = 2 * ENROLMENTS_PER_SOURCE;
/// A joiner retries after this long without a reply.
pub const ENROLMENT_RETRY: Duration = Duration::from_millis(500);
/// If the issuer or the relaying member replied once and then stays silent for this long, the
/// joiner starts over at all addresses. The wait grows with each attempt.
pub const ENROLMENT_RESTART_AFTER: Duration = Duration::from_secs(2);
/// The joiner gives up after this long without any reply.
pub const ENROLMENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Interval of the regular review. It is the only periodic wake-up of an idle node besides its
/// probes: other routine work sets no deadline, and is done at the first poll after it is due. The
/// driver's own routine work follows it too, and health checks need it this often.
pub const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// Proofs of decisions from before the ledger that a node collects from one peer before it has them
/// verified. That takes at most 300 kB, and some 50 ms.
pub const PROOFS_PER_BATCH: usize = 256;

/// Records and contacts are written this long after a change, so that a burst causes one write.
pub const PERSIST_DELAY: Duration = Duration::from_millis(500);

/// Up to this many peers, a node keeps sessions with all of them: a small network is ready for
/// every packet and shows all machines in `status`. 20 idle peers cost 110 bytes per second.
pub const FULL_MESH_MAX: usize = 20;
/// If a peer's own log removes it, or demotes its admitter, the peer keeps its session for at most
/// this long, so that we can read on to an entry that undoes that. It is time for thousands of
/// entries.
pub const EVICTION_DELAY_MAX: Duration = Duration::from_secs(30);
/// An admin reads the log of a revoked admin that calls it at most once in this time. One reading
/// usually finds all its undelivered entries, and a thief must not keep the admin busy.
pub const HEARING_PAUSE: Duration = Duration::from_secs(3600);
/// A joiner tries TCP sooner: a user is waiting, it contacts the few addresses of its invite every
/// second, and the only cost is a connection that may not be needed.
pub const JOINER_STREAM_AFTER: Duration = Duration::from_millis(1500);
/// TCP connections that a node opens at the same time.
pub const STREAM_DIALS_MAX: usize = 6;

/// A network with more members than this is large: it has lighthouses, and the other nodes no longer
/// hold the soft state of all members. Up to here, that state is smaller than 100 kB.
pub const LARGE_NETWORK_MEMBERS: usize = 64;

/// Lifetime of an intermediate in days. One that must end sooner begins in the past.
pub const INTERMEDIATE_LIFE_DAYS: u32 = 730;
/// For how many days an admin can certify names without the root key, unless the network chooses
/// otherwise. A former admin keeps that power for as long.
pub const ADMIN_DAYS_DEFAULT: u16 = 30;
/// The most that it can choose, and the choice of version 0.2.
pub const ADMIN_DAYS_MAX: u16 = INTERMEDIATE_LIFE_DAYS as u16;

/// A joiner starts to use the DHT after this long without a reply, which is longer than most round
/// trips.
pub const JOINER_DHT_AFTER: Duration = Duration::from_millis(400);
/// A joiner that has entered the DHT gives up after this long: a round of the slowest listener's
/// polls, and a meeting.
pub const RENDEZVOUS_TIMEOUT: Duration = Duration::from_secs(120);
/// The same while a call has no answer, if the invite has expired by the joiner's clock. That clock
/// may be fast, and 95 of 100 calls are answered by then.
pub const RENDEZVOUS_TIMEOUT_EXPIRED: Duration = Duration::from_secs(20);

/// A login fails after this long: enough to find a phone, and to ask a colleague for a confirmation.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// A joiner asks for the result of its login at this interval. That also keeps its path open.
pub const LOGIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A joiner accepts another admin when its own has been silent for this long. The new one starts
/// over, so a lost datagram must not cause that.
pub const LOGIN_ADMIN_PATIENCE: Duration = Duration::from_secs(8);

/// How long an admin admits a workload's machines with one invite, which takes three entries.
pub const WORKLOAD_INVITE_LIFE: Duration = Duration::from_secs(7 * 24 * 3600);
