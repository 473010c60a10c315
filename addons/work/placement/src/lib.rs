//! Decides without a leader which machine runs which replica.
//!
//! Machines publish four kinds of records:
//!
//! 1. A [`Head`] names one version of an object. It is permanent, and [`winner`] picks the current
//!    one.
//! 2. An [`Offer`] is the machine's only lease. While it is renewed, the machine counts as alive.
//! 3. A [`Slot`] claims one replica. It is permanent, so that it is known during the grace period
//!    and can pin a volume.
//! 4. A [`Custody`] names the machine that has the data of a volume. It outlives that machine.
//!
//! The agent collects them in a [`View`]. `holder.rs` gives each slot to one machine, and the
//! [`Planner`] of each machine acts on that. Each replica that it starts has a [`Life`]. Views
//! differ during a partition, so a slot can run twice. Exclusive work also needs a [`Lock`].
//!
//! All times are milliseconds on `CLOCK_BOOTTIME`, which continues while the machine sleeps. They
//! are never compared between machines.

mod claim;
mod custody;
mod head;
mod holder;
mod job;
mod life;
pub mod limits;
mod lock;
mod planner;
mod review;
mod rollout;
mod share;
mod view;
mod why;

pub use custody::{Custody, Home};
pub use head::{Founder, Head, winner};
pub use holder::Presence;
pub use job::{Concurrency, Job, Runs};
pub use life::{Exposure, Life, Output, Problem, Report, Status, Step};
pub use lock::Lock;
pub use planner::{Plan, Planner};
pub use review::Hold;
pub use rollout::Rollout;
pub use share::Share;
pub use view::{Machine, Mode, Offer, Resources, Slot, SlotState, Spec, View};
pub use why::{Obstacle, Verdict, founders, obstacle_to_change, obstacle_to_move, why};

/// The ID of a node. Records never name a machine by its address.
pub type NodeId = String;
/// Keys and values by which machines are selected.
pub type Labels = std::collections::BTreeMap<String, String>;
