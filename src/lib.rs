//! The daemon and the command line. This crate uses the clock, sockets, TUN, files and the operating system. It never
//! makes protocol decisions: those belong to `overlay`.

pub mod control;
pub mod discovery;
pub mod dns;
pub mod driver;
mod guests;
pub mod health;
pub mod host;
pub mod metrics;
pub mod proxy;
pub mod reach;
pub mod rego;
pub mod store;
pub mod stream;
mod worker;
