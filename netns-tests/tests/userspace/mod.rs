//! Nodes without root and without a TUN device.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

mod ends;
mod incoming;
mod life;
mod outgoing;
mod programs;
mod routing;
