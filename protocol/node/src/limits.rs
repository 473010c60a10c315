//! Every limit and every duration of a node. Each is defined, with its reason, in the crate that
//! uses it.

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
pub use presence::limits::*;
pub use users::limits::*;
pub use wire::record::LINKS_ADVERTISED_MAX;

use std::time::Duration;

/// The lease of an ephemeral member must arrive within this time after its handshake.
pub const LEASE_AFTER_HANDSHAKE: Duration = Duration::from_secs(5);

/// Changes of members that are not peers apply to routes and rules within this time. Each update
/// reads all members, and a joiner receives thousands of changes a second.
pub const MEMBER_CHANGES_DELAY: Duration = Duration::from_secs(1);
/// `status` lists the members that are not peers only up to this size of the network, and this many
/// former ones.
pub const MEMBERS_SHOWN_MAX: usize = 256;

/// After a state file has been rewritten, the next write that is not urgent waits one second for this
/// many bytes of its size.
pub const REWRITE_BYTES_PER_SECOND: usize = 4096;
/// Upper limit of that pause.
pub const REWRITE_PAUSE_MAX: Duration = Duration::from_secs(900);
/// A failed write is retried after this long. A full disk is not fixed any sooner.
pub const PERSIST_RETRY: Duration = Duration::from_secs(5);
/// An invited member may get this many times as many bytes of entries. It needs all of them when it
/// joins: 10 MB for 20,000 present and former machines.
pub const ENTRY_REPLY_FACTOR: u64 = 16;

/// The least that a network can choose: a week covers clocks that are a day apart, and a weekend.
pub const ADMIN_DAYS_MIN: u16 = 7;
