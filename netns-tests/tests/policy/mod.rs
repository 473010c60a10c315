//! The access policy.

mod traffic;
