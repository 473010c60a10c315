//! The limits and durations of this crate, each with its reason.

use std::time::Duration;
use wire::limiter::Rate;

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

/// Entries that one user may ask for within [`USER_REQUEST_PERIOD_S`]: several for each device, and
/// too few to fill the ledger.
pub const USER_ENTRIES_MAX: usize = 100;
/// See [`USER_ENTRIES_MAX`], in seconds.
pub const USER_REQUEST_PERIOD_S: u64 = 30 * 24 * 3600;
/// Users cannot take this many of an admin's `INVITES_MAX` invites.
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
