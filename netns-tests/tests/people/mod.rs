//! Users and their devices. `guides/company.rs` follows the usual case.

mod users;
