//! Every deadline and maximum of the ledger, with its reason.

use std::time::Duration;

/// Parents of an entry. An admin that knows more heads merges them in further entries.
pub const PARENTS_MAX: usize = 6;
/// Bytes of a statement in one entry, so that the entry fits in a datagram with all its parents.
pub const PART_LENGTH_MAX: usize = 800;
/// Entries of one statement: enough for the longest policy.
pub const PARTS_MAX: usize = 64;
/// Tags, service names and prefixes in one decision.
pub const ITEMS_MAX: usize = 32;

/// Bytes of the entries of a network, except for those of the root key. A node can store a third
/// more, so the root key can always end an admin that has filled the ledger.
pub const LEDGER_SIZE_MAX: usize = 96 << 20;
/// Bytes of the entries of one admin: about 100,000 admissions.
pub const ADMIN_SIZE_MAX: usize = 40 << 20;
/// The last bytes of both limits, which an admin uses only to take access away: enough for about
/// 1,000 revocations.
pub const REMOVAL_RESERVE: usize = 512 << 10;
/// The last bytes that an admin uses for no version of the policy, so that long policies do not stop
/// its other work: enough for about 4,000 more entries.
pub const POLICY_RESERVE: usize = 2 << 20;
/// Concurrent entries of one admin. Each restored backup adds one, until the admin has caught up.
pub const BRANCHES_MAX: usize = 16;
/// Entries of a former admin beyond its cut. They count for nothing, but admins must learn that a
/// removal was lost.
pub const VOID_ENTRIES_MAX: usize = 1024;
/// Entries of a member that was never an admin. It reports its upgrade, and it leaves.
pub const MEMBER_ENTRIES_MAX: usize = 4;

/// Devices that a user may have without a command of an admin, unless an admin sets another limit:
/// more than most people have.
pub const DEVICES_PER_USER: u16 = 10;

/// A full list grows by this fraction of its length. That bounds the waste, and each item is still
/// copied only so many times on average.
pub(crate) const GROWTH_DIVISOR: usize = 16;
/// A machine with at most so many entries is read from them for each query, in some microseconds.
pub(crate) const REREAD_ENTRIES_MAX: usize = 8;

/// A machine's previous name keeps working for this many seconds.
pub const FORMER_NAME_LIFE_S: u64 = 30 * 24 * 3600;

/// Datagrams in the answer to one request: few enough for the queue of a slow receiver, and
/// enough for 700 kB a second at a round trip of 50 ms.
pub const ANSWER_PARTS_MAX: usize = 32;
/// A peer whose answer has this many new entries is the only one that is asked for more. Even the
/// longest entries fill an answer with so many.
pub const SOURCE_ENTRIES_MIN: usize = ANSWER_PARTS_MAX;
/// The others are still asked at this interval. The first that delivers as many takes over.
pub const SPARED_MAX: Duration = Duration::from_secs(2);
/// Entries of all peers that wait for their parents: as many as one admin can sign.
pub const ORPHANS_MAX: usize = ADMIN_SIZE_MAX / 128;
/// The first pause before a peer is asked again. New entries that were pushed arrive within it.
pub const RETRY: Duration = Duration::from_millis(500);
/// The longest such pause.
pub const RETRY_MAX: Duration = Duration::from_secs(16);
/// With so many peers, a node checks only after [`PUSH_CHECK_DELAY_MAX`] whether its pushes have arrived.
pub const MANY_PEERS: usize = 8;
/// One check then covers the entries of several seconds.
pub const PUSH_CHECK_DELAY_MAX: Duration = Duration::from_secs(4);
