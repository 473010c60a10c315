//! Limits on the work that other machines can cause. Each crate keeps its own numbers, with their reasons, in its
//! `limits.rs`.
//!
//! | limit | type |
//! |---|---|
//! | a rate with a burst | [`TokenBucket`] |
//! | a number per second | [`Window`]; [`Counter`] if threads share it |
//! | a number per second for each source address, and in total | [`PrefixLimiter`] |
//! | a number at the same time, for each key and in total | [`Quota`] |
//!
//! None of them reads a clock or takes a lock, and none allocates for a request that it rejects.

mod bucket;
mod quota;
mod window;

pub use bucket::{Rate, TokenBucket};
pub use quota::{Permit, Quota};
pub use window::{Counter, CounterTable, PrefixLimiter, PrefixLimits, Window};
