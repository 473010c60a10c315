//! The placement of workloads in virtual time. Each machine runs the agent's
//! [`work_placement::Planner`] on its own view, and a [`work_placement::Life`] and
//! [`work_placement::Lock`] for each replica.
//!
//! The registry, the runtime and etcd are models: records arrive with the delays of
//! `docs/internals/registry.md`, and etcd is one correct store behind a slow network on side 0 of
//! any partition. Dropping a [`World`] checks its history.

mod etcd;
mod history;
mod machine;
mod pod;
mod registry;
mod world;

pub use history::{Run, overlap};
pub use machine::Condition;
pub use pod::{BROKEN, JOB_MS};
pub use world::{GIB, World, name, spec};

/// The resolution of time.
const STEP_MS: u64 = 100;
