//! The daemon and the command line. This crate uses the clock, sockets, TUN, files and the operating system. It never
//! makes protocol decisions: those belong to `overlay`.

pub mod discovery;
pub mod dns;
pub mod driver;
mod error;
mod guests;
pub mod health;
pub mod host;
pub mod proxy;
pub mod reach;
pub mod store;
pub mod stream;
mod worker;

pub use error::{CallError, CallErrorKind};
