//! The parts of `hopmesh doctor` and `hopmesh bug-report` that depend on Linux.
//!
//! Each check collects facts, and evaluates them in `judge`, a pure function that is tested with
//! real examples. **Must never** change anything, or send anything to other machines.

pub mod advice;
mod daemon;
mod machine;
mod route;

pub use daemon::{check_capabilities, is_replaced, service_program};
pub use machine::{check_tun, describe_system, dns_obstacle};
pub use route::{check_routes, default_interface};
