//! The limits and durations of this crate, each with its reason.

pub use access::limits::*;
pub use call::limits::*;
pub use certificates::limits::*;
pub use component::limits::*;
pub use directory::limits::*;
pub use fastpath::limits::*;
pub use keys::limits::*;
pub use ledger::limits::FORMER_NAME_LIFE_S;
pub use membership::limits::*;
pub use naming::limits::*;
pub use overlay::limits::*;
pub use wire::record::LINKS_ADVERTISED_MAX;

use std::time::Duration;
use wire::limiter::Rate;
use wire::rendezvous::DAY_S;

/// The lease of an ephemeral member must arrive within this time after its handshake.
pub(crate) const LEASE_AFTER_HANDSHAKE: Duration = Duration::from_secs(5);

/// Changes of members that are not peers apply to routes and rules within this time. Each update
/// reads all members, and a joiner receives thousands of changes a second.
pub const MEMBER_CHANGES_DELAY: Duration = Duration::from_secs(1);
/// `status` lists the members that are not peers only up to this size of the network, and this many
/// former ones.
pub const MEMBERS_SHOWN_MAX: usize = 256;

/// After a state file has been rewritten, the next write that is not urgent waits one second for this
/// many bytes of its size.
pub(crate) const REWRITE_BYTES_PER_SECOND: usize = 4096;
/// Upper limit of that pause.
pub(crate) const REWRITE_PAUSE_MAX: Duration = Duration::from_secs(900);
/// A failed write is retried after this long. A full disk is not fixed any sooner.
pub const PERSIST_RETRY: Duration = Duration::from_secs(5);
/// An invited member may get this many times as many bytes of entries. It needs all of them when it
/// joins: 10 MB for 20,000 present and former machines.
pub const ENTRY_REPLY_FACTOR: u64 = 16;

/// Every version of the policy whose number is a multiple of this has all files. The others have
/// only their changes, so this limits the work of reading one.
pub const POLICY_SNAPSHOT_INTERVAL: u64 = 32;

/// Nodes in the view of the mesh: more cannot be displayed usefully, and the reply stays below a
/// megabyte.
pub const MESH_SHOWN_MAX: usize = 256;

/// Copies per second that a node sends of them, so that a larger network does not fill its uplink.
pub const BROADCAST_COPIES_PER_SECOND: u32 = 2000;
/// Up to this many other invited members, a broadcast opens sessions with all of them, which costs
/// 200 kB. In a larger network it uses only the open sessions: one chatty program on each machine
/// would otherwise keep a full mesh alive.
pub const BROADCAST_DIALLED_MAX: usize = 100;
/// Broadcasts that wait for sessions; the oldest is dropped first. A program that starts sends
/// about ten.
pub const BROADCASTS_STAGED_MAX: usize = 32;

/// For how many days an admin can certify names without the root key, unless the network chooses
/// otherwise. A former admin keeps that power for as long.
pub const ADMIN_DAYS_DEFAULT: u16 = 30;
/// The least that a network can choose: a week covers clocks that are a day apart, and a weekend.
pub const ADMIN_DAYS_MIN: u16 = 7;

const YEAR_S: u64 = 365 * DAY_S;

/// Largest error of a clock that a node copes with, in seconds. A machine without a battery starts
/// in 1970.
pub const CLOCK_ERROR_S_MAX: u64 = 200 * YEAR_S;
/// A larger change of the system clock, in seconds, makes a node compare clocks again. Two smaller
/// ones stay within the tolerance of leases.
pub const CLOCK_STEP_S: u64 = 900;
/// A peer without a session votes on the time for this long after its last handshake, which covers
/// a short outage.
pub const CLOCK_READING_LIFE: Duration = Duration::from_secs(600);
/// Number of nodes that vote on the time, the senior ones. More would not make the result more
/// reliable.
pub const CLOCK_VOTERS_MAX: usize = 15;

/// `status` describes this many decisions that do not hold, and counts the others.
pub const SETBACKS_SHOWN_MAX: usize = 10;

/// An admin forgets a login whose joiner has been silent for this long.
pub const LOGIN_IDLE: Duration = Duration::from_secs(30);
/// Logins that an admin serves at once. Anyone can begin one, and each holds up to 12 kB.
pub const LOGINS_MAX: usize = 256;
/// Those of them that use a code. Each causes a request to the provider every few seconds.
pub const CODE_LOGINS_MAX: usize = 32;
/// Logins for which an admin turns to the provider. Strangers must not exhaust the network's quota
/// there.
pub const PROVIDER_REQUEST_RATE: Rate = Rate::per_second(4, 64);
/// Those of them from one prefix, which may be a whole office.
pub const PREFIX_REQUEST_RATE: Rate = Rate::per_second(1, 32);
/// Those of them through one member, which can invent prefixes.
pub const RELAY_REQUEST_RATE: Rate = Rate::per_second(2, 32);
/// Former admins in the link for logins. Each takes 8 of its 2048 characters.
pub const LINK_FORMER_ADMINS_MAX: usize = 64;

/// `status` warns this many seconds before a login ends, but not before the last quarter of it.
pub const LOGIN_WARNING_S: u64 = 7 * 24 * 3600;
/// Accounts that an admin checks at once: enough for 10,000 users in 20 minutes.
pub const CHECKS_AT_ONCE: usize = 8;
/// A check without a result is repeated after this long at the latest.
pub const CHECK_RETRY: Duration = Duration::from_secs(60);
/// New refresh tokens wait this long for each user before they are written. That limits the writes
/// to some 100 kB/s, and a crash loses about 1 % of the tokens that a provider replaces.
pub const SESSION_WRITE_DELAY: Duration = Duration::from_millis(10);

/// The longest remaining life of a token that names no machine, in seconds. Admins remember such
/// a token for that long.
pub const TOKEN_LIFE_S_MAX: u64 = 25 * 3600;
/// The clocks of an issuer and of the admins may differ by this many seconds.
pub const TOKEN_SKEW_S: u64 = 300;
/// Records in which an admin lists the tokens that machines have used. Each has room for 40.
pub const SPENT_TOKEN_RECORDS: u64 = 64;

/// Interval at which a node forgets public members that have gone. It is longer than any handshake.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// A guest counts as online for this long after a handshake. WireGuard renews a session in use
/// after two minutes, and ends it after three.
pub const GUEST_ONLINE_TIME: Duration = Duration::from_secs(180);
/// A node answers the report that it is gone at most this often, so that a member that lies cannot
/// make it flood the network.
pub const REFUTATION_PAUSE: Duration = Duration::from_secs(30);
/// The times at which machines were last seen are written this long after a peer was first seen or
/// has gone, so that a burst causes one write.
pub const LAST_SEEN_DELAY: Duration = Duration::from_secs(5);
/// Otherwise they are written at this interval, and at a shutdown. A power failure makes them too
/// early by at most this much.
pub const LAST_SEEN_INTERVAL: Duration = Duration::from_secs(3600);

/// Entries that one user may ask for within [`USER_REQUEST_PERIOD_S`]: several for each device, and
/// too few to fill the ledger.
pub const USER_ENTRIES_MAX: usize = 100;
/// See [`USER_ENTRIES_MAX`], in seconds.
pub const USER_REQUEST_PERIOD_S: u64 = 30 * 24 * 3600;
/// Users cannot take this many of an admin's [`super::INVITES_MAX`] invites.
pub const INVITES_KEPT_FOR_COMMANDS: usize = 100;
/// Requests of one user that a node looks at: those of a few commands, with their repetitions.
pub const USER_REQUEST_RATE: Rate = Rate::per_second(4, 32);
/// A request is repeated at this interval.
pub const USER_REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// A request goes to the next admin after this long without an answer. Both may carry it out.
pub const USER_REQUEST_PATIENCE: Duration = Duration::from_secs(3);
/// A request fails after this long: a person is waiting for it.
pub const USER_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Requests of this machine that wait for their answers.
pub const USER_REQUESTS_MAX: usize = 16;
/// Requests that a node has carried out, and remembers so that a repetition gets the same answer.
pub const SERVED_REQUESTS_MAX: usize = 256;
/// A request for an SSH certificate fails after this long, and ssh then tries its other methods.
pub const SSH_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Such requests that are under way, as a client and as a server: enough for Ansible's forks.
pub const SSH_REQUESTS_MAX: usize = 256;
/// Those of one machine that a server looks at. sshd itself takes fewer connections.
pub const SSH_REQUEST_RATE: Rate = Rate::per_second(10, 50);
