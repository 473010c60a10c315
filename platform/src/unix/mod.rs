//! The code that Linux and macOS share. Each of them adds to `process`.

pub mod durable;
pub mod file;
pub(crate) mod folders;
pub(crate) mod lock;
pub(crate) mod process;
pub(crate) mod signal;
pub mod socket;
pub mod spare;
pub mod terminal;
