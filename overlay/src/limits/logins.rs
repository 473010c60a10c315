//! Limits for logins at an identity provider, and for the tokens of workloads.

use std::time::Duration;

use wire::limiter::Rate;

/// A login fails after this long: enough to find a phone, and to ask a colleague for a confirmation.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// A joiner asks for the result of its login at this interval. That also keeps its path open.
pub const LOGIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A joiner accepts another admin when its own has been silent for this long. The new one starts
/// over, so a lost datagram must not cause that.
pub const LOGIN_ADMIN_PATIENCE: Duration = Duration::from_secs(8);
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

/// How long an admin admits a workload's machines with one invite, which takes three entries.
pub const WORKLOAD_INVITE_LIFE: Duration = Duration::from_secs(7 * 24 * 3600);
/// The longest remaining life of a token that names no machine, in seconds. Admins remember such
/// a token for that long.
pub const TOKEN_LIFE_S_MAX: u64 = 25 * 3600;
/// The clocks of an issuer and of the admins may differ by this many seconds.
pub const TOKEN_SKEW_S: u64 = 300;
/// Records in which an admin lists the tokens that machines have used. Each has room for 40.
pub const SPENT_TOKEN_RECORDS: u64 = 64;
