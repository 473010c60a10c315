//! This node's settings on its machine: addresses, routes, DNS, forwarding and the kill switch.
//!
//! ```text
//! Node, user, other networks ──▶ HostManager ──▶ `desired` ──▶ HostState ──▶ platform::host::Host ──▶ the machine
//! ```
//!
//! `manager` takes the inputs and orders the changes. `offline` works while no node runs.
//!
//! **Must never** change the machine except through a [`platform::host::Host`].

pub(crate) mod consent;
mod desired;
mod dns_entries;
mod error;
mod exit;
mod manager;
mod name_service;
mod offline;
mod routes;
mod split;

pub use dns_entries::DnsEntryView;
pub use error::RequestError;
pub use exit::Choice;
pub use manager::HostManager;
pub(crate) use manager::{HostOutput, HostParams};
pub use name_service::NameServiceView;
pub(crate) use name_service::NameSources;
pub(crate) use offline::{GuardedHost, give_up_system, recover, release};
pub(crate) use offline::{close_exit, close_fence, open_exit, restore_host};
pub use routes::Offers;
pub use split::Split;
