//! The access policy.

mod admins;
mod traffic;
