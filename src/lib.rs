//! The daemon and the command line. This crate uses the clock, sockets, TUN, files and the operating system. It never
//! makes protocol decisions: those belong to `overlay`.

pub mod cli;
pub mod control;
pub mod daemon;
pub mod discovery;
pub mod dns;
pub mod doctor;
pub mod exit;
pub mod forwarding;
mod guests;
pub mod health;
pub mod io;
pub mod metrics;
pub mod proxy;
pub mod reach;
pub mod redact;
mod rego;
pub mod resolver;
pub mod store;
pub mod systemd;
