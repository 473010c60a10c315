//! The arguments, output and errors that `hopmesh` and `hopmeshd` share.
//!
//! `hopmesh` passes some commands on to `hopmeshd` unchanged, so both programs must parse them
//! alike, and print their results and errors alike. All output passes through [`context::Context`],
//! which removes control characters. The exit status is 0 for success, 1 for a failure and 2 for
//! invalid usage.

pub mod arguments;
mod changes;
pub mod configuration;
pub mod context;
pub mod failure;
pub mod hint;
pub mod input;
pub mod ready;

pub use arguments::Global;
pub use changes::{Changes, UNSAVED_WARNING};
pub use context::Context;
pub use failure::Failure;
