//! Limits for users, and for their requests about their own devices.

use std::time::Duration;

use wire::limiter::Rate;

/// Groups of one user. The header of an HTTPS request names all of them.
pub const GROUPS_PER_USER_MAX: usize = 32;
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
