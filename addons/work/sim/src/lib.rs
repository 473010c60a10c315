//! The placement of workloads in virtual time. Each machine runs the agent's [`work_placement::Planner`] and [`work_placement::Lock`] on its own view.
//!
//! The registry, the runtime and etcd are models: records arrive with the delays of `docs/internals/registry.md`, and etcd is one correct store
//! behind a slow network on side 0 of any partition. Dropping a [`World`] checks its history.

mod etcd;
mod history;
mod machine;
mod registry;
mod world;

pub use history::{Run, overlap};
pub use machine::{BROKEN, Condition};
pub use world::{GIB, World, name, spec};

/// The resolution of time.
const STEP_MS: u64 = 100;
