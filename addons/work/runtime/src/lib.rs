//! Runs pods with systemd or podman. The agent uses [`Runner`], the client of the root program `hopmesh-work-runner`.
//!
//! Each connection carries one request and its reply, as JSON with a 32-bit length. Pods outlive both programs.

pub mod check;
mod client;
pub mod limits;
pub mod message;

pub use client::Runner;
pub use message::{Link, Redirect};
