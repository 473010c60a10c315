//! Nodes without root and without a TUN device.

mod incoming;
mod life;
mod outgoing;
mod programs;
mod routing;
