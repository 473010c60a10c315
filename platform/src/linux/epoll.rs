//! A set of descriptors that reports which of them are readable. The cost depends on the number of ready descriptors,
//! not on the size of the set.
//!
//! The set is level-triggered: it reports a descriptor again until all its data has been read. Any thread can add and
//! remove descriptors, even while another thread sleeps on the set. The set never owns its descriptors, and a report
//! only means that a read is worth a try.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::io::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use wire::SocketId;

use super::udp::Family;

/// The source that is readable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Token {
    /// The queue of the node's device.
    Device,
    /// The `Wake` of the sleeping thread.
    Wake,
    /// The set with the devices of vwires.
    Vwires,
    /// One of the UDP sockets.
    Udp(SocketId, Family),
}

/// Larger than any value that a socket's id and family bit can have.
const DEVICE: u64 = 1 << 32;
const WAKE: u64 = 2 << 32;
const VWIRES: u64 = 3 << 32;

impl Token {
    fn to_u64(self) -> u64 {
        match self {
            Self::Device => DEVICE,
            Self::Wake => WAKE,
            Self::Vwires => VWIRES,
            Self::Udp(SocketId(id), family) => u64::from(id) << 1 | u64::from(family == Family::V6),
        }
    }

    fn from_u64(data: u64) -> Self {
        match data {
            DEVICE => Self::Device,
            WAKE => Self::Wake,
            VWIRES => Self::Vwires,
            udp => {
                let id = u16::try_from(udp >> 1).expect("only what `to_u64` gave is in a set");
                Self::Udp(SocketId(id), if udp & 1 == 1 { Family::V6 } else { Family::V4 })
            }
        }
    }
}

/// Buffer for the events of one wait. It is allocated once.
pub(super) struct Events(Vec<Event>);

impl Events {
    /// Space for `count` events. If more descriptors are ready, the next wait reports the rest.
    pub(super) fn with_room_for(count: usize) -> Self {
        let none = Event { flags: EventFlags::empty(), data: EventData::new_u64(0) };
        Self(vec![none; count])
    }
}

/// The set of descriptors.
#[derive(Debug)]
pub(super) struct Epoll {
    fd: OwnedFd,
}

impl Epoll {
    /// Creates an empty set.
    ///
    /// # Errors
    /// When the process has no free descriptors.
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { fd: epoll::create(CreateFlags::CLOEXEC)? })
    }

    /// Adds `source` to the set. Wakes a thread that sleeps on the set if `source` is readable.
    ///
    /// # Errors
    /// When `source` is in the set already, or when the kernel has no memory for it.
    pub(super) fn add(&self, source: impl AsFd, token: Token) -> io::Result<()> {
        Ok(epoll::add(&self.fd, source, EventData::new_u64(token.to_u64()), EventFlags::IN)?)
    }

    /// Removes `source` from the set, if it is there.
    pub(super) fn remove(&self, source: impl AsFd) {
        let _absent = epoll::delete(&self.fd, source);
    }

    /// Waits in the current tokio runtime until a descriptor is ready. Cancel-safe.
    pub(super) async fn readable(&self) -> io::Result<()> {
        // Tokio reports only changes, so register a copy each time: that also reports data that is already waiting.
        let copy = self.fd.try_clone()?;
        // SAFETY: the `AsyncFd` owns the descriptor from here on.
        #[expect(unsafe_code, reason = "tokio asks that the descriptor stays open while it is registered")]
        let copy = unsafe { AsyncFd::register_with_interest(copy, Interest::READABLE) }?;
        copy.readable().await.map(drop)
    }

    /// Sleeps until a descriptor is ready or `timeout` has passed, and calls `each` for every ready one. A signal
    /// ends the wait with none. A descriptor with an error counts as ready, so that the next read returns the error.
    ///
    /// # Errors
    /// Any error of the kernel, except for interruptions.
    pub(super) fn wait(
        &self,
        events: &mut Events,
        timeout: Option<Duration>,
        mut each: impl FnMut(Token),
    ) -> io::Result<()> {
        // If the timeout is too long for the kernel, wait without one.
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        let count = match epoll::wait(&self.fd, &mut *events.0, timeout.as_ref()) {
            Ok(count) => count,
            Err(Errno::INTR) => 0,
            Err(error) => return Err(error.into()),
        };
        for event in &events.0[..count] {
            let data = event.data;
            each(Token::from_u64(data.u64()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip() {
        let sockets = [0, 1, 2, 301, u16::MAX].map(SocketId);
        let udp = sockets.into_iter().flat_map(|id| [Family::V4, Family::V6].map(|f| Token::Udp(id, f)));
        for token in [Token::Device, Token::Wake, Token::Vwires].into_iter().chain(udp) {
            assert_eq!(Token::from_u64(token.to_u64()), token);
        }
    }
}
