//! Users, their devices and their logins. `guides/company.rs` follows the usual case.

mod ssh;
mod sso;
mod users;
mod workloads;
