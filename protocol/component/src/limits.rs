//! The limits and durations that several components share, each with its reason.

use std::time::Duration;

/// A peer that has not responded for this long is shown as offline instead of connecting.
pub const OFFLINE_AFTER: Duration = Duration::from_secs(10);

/// Total length of the service names that one credential delegates, in bytes: it must fit into a
/// member's record.
pub const DELEGATED_LENGTH_MAX: usize = 96;
/// Tags of a machine or a guest: as many as one entry of the ledger can give. An invite has room for
/// only [`wire::credential::TAGS_MAX`].
pub const MACHINE_TAGS_MAX: usize = ledger::limits::ITEMS_MAX;
/// Invites that an admin stores, including used and expired ones.
pub const INVITES_MAX: usize = wire::record::OWNER_INVITE_NOTES_MAX;

/// Simultaneous overlay pings.
pub const PINGS_MAX: usize = 64;

/// A larger change of the system clock, in seconds, makes a node compare clocks again. Two smaller
/// ones stay within the tolerance of leases.
pub const CLOCK_STEP_S: u64 = 900;
/// Number of nodes that vote on the time, the senior ones. More would not make the result more
/// reliable.
pub const CLOCK_VOTERS_MAX: usize = 15;

/// If the latest address record of a node is dated further in the future than this, in seconds, it
/// does not block older ones: the node's clock was wrong.
pub const CLOCK_SKEW_S: u64 = 3600;

/// Groups of one user. The header of an HTTPS request names all of them.
pub const GROUPS_PER_USER_MAX: usize = 32;
