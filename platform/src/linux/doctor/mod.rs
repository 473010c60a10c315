//! The parts of `hopmesh doctor` and `hopmesh bug-report` that depend on Linux.
//!
//! Each check collects facts, and evaluates them in `judge`, a pure function that is tested with real examples. **Must
//! never** change anything, or send anything to other machines.

pub mod advice;
mod capability;
mod executable;
mod firewall;
mod nsswitch;
mod report;
mod route;
mod tun;

pub use capability::check_capabilities;
pub use executable::{is_replaced, service_program};
pub use firewall::check_firewall;
pub use nsswitch::dns_obstacle;
pub use report::describe_system;
pub use route::{check_routes, default_interface};
pub use tun::check_tun;
