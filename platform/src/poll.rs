//! Lets a worker wait until its device or a UDP socket is readable, a [`Wake`] is triggered, or a
//! timeout has passed; and the control thread until a [`Timer`] expires.

use rustix::fd::BorrowedFd;
use wire::SocketId;

use crate::udp::Family;

pub(crate) use crate::network::poll::SocketSet;
pub use crate::network::poll::{Poll, Timer, Wake};

/// The source through which a device wakes its worker.
#[derive(Debug, Clone, Copy)]
pub struct Readiness<'a>(pub(crate) BorrowedFd<'a>);

/// The reasons why a wait ended. All are unset after a timeout. A descriptor with an error counts
/// as ready, so that the next read returns the error.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ready<'a> {
    /// The device has a packet from this machine.
    pub device: bool,
    /// The device of a vwire has a packet.
    pub vwires: bool,
    /// Another thread called [`Wake::wake`]. The wake has been reset.
    pub wake: bool,
    /// The sockets with datagrams. They are reported again until their datagrams are read, and may
    /// have been closed since.
    pub sockets: &'a [(SocketId, Family)],
}

/// The source that is readable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Token {
    /// The queue of the node's device.
    Device,
    /// The `Wake` of the sleeping thread.
    Wake,
    /// The set with the devices of vwires.
    #[cfg_attr(
        any(feature = "portable", not(target_os = "linux")),
        expect(dead_code, reason = "only Linux has vwires")
    )]
    Vwires,
    /// One of the UDP sockets.
    Udp(SocketId, Family),
}

#[cfg(test)]
mod tests;
