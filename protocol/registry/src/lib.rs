//! Signed records: storage, merging and replication.
//!
//! A [`Registry`] is the set of records that one node holds. Its content depends only on the
//! records that the node has received, never on their order, so two nodes that have received the
//! same records hold the same set:
//!
//! * For each key, the highest sequence is kept; if sequences are equal, the higher bytes.
//! * If there are more keys than a quota in [`limits`] allows, the lowest keys are kept.
//!
//! Records are valid until they are replaced, but leases expire. An expired lease is remembered for
//! some time, so that it cannot return. [`Services`] and the [`Zone`] are derived from leases: they
//! determine which node owns a name ([`claim`]) and which instances are valid.
//!
//! Replication has three parts. [`HyParView`] maintains a few stable neighbours for each node, so
//! that all nodes are connected. [`Plumtree`] sends new records ([`Merge::is_new`]) along these
//! links. Anti-entropy finds records that were missed: nodes compare [`Registry::digest`] and, if
//! it differs, exchange [`Registry::summary`]. [`Registry::compare_digests`] then narrows down the
//! difference, and [`Registry::compare`] lists the records that each side lacks.
//!
//! **Anti-entropy terminates.** A digest covers exactly the content of summaries (key hashes and
//! sequences), so if two digests differ, the nodes always find a range that differs, and in it an
//! entry to exchange. If an owner signs two records with the same sequence, neither digests nor
//! summaries differ: two nodes may then hold different bytes and exchange nothing. Both versions
//! are signed by the owner. A node that receives both keeps the higher bytes, and the owner's next
//! sequence replaces them.
//!
//! This crate does not validate records beyond their signature, which every [`wire::Record`] has;
//! callers check [`wire::Record::content`] first. It reads no clock: the caller supplies `now` and
//! the presumed age of a lease. A member that lies about ages can end a lease early, if it delivers
//! it first and until the publisher renews it. It can also extend a lease by up to an hour plus its
//! time to live; after that, the wall clock rejects it.

mod anti_entropy;
mod audience;
pub mod claim;
mod guests;
pub mod hyparview;
pub mod limits;
pub mod plumtree;
mod range;
mod rate_limiter;
mod registry;
mod services;
pub mod zone;
pub mod zone_change;

pub use anti_entropy::Difference;
pub use audience::{Audience, End};
pub use guests::{Guest, Guests, ZoneGuest};
pub use hyparview::{HyParView, HyParViewOutput};
pub use plumtree::{Plumtree, PlumtreeOutput};
pub use rate_limiter::RateLimiter;
pub use registry::{Merge, RefusalReason, Registry, Sequence};
pub use services::{MemberNames, Ownership, Reservations, ReservedName, Services, ZoneInputs};
pub use zone::Zone;
