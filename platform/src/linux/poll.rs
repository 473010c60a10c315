//! Lets a worker wait until its device or a UDP socket is readable, a [`Wake`] is triggered, or a timeout has passed.
//!
//! [`Udp`] maintains the set of its sockets, because another thread opens and closes spare ones. A [`Poll`] adds the
//! device and the wake to that set. Each round takes one system call, whose cost depends on the number of ready
//! descriptors.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::{EventfdFlags, eventfd};
use wire::SocketId;

use super::epoll::{Epoll, Events, Token};
use super::udp::{Family, Lane, SPARES_MAX, Udp};
use super::vwire::DeviceSet;

/// Space for the device, vwires, the wake, the main and test sockets in both families, and [`SPARES_MAX`] spares, so that one
/// wait can report them all.
const EVENTS_MAX: usize = SPARES_MAX + 7;

/// Ends another thread's wait. If that thread is awake, its next wait ends at once. Several wakes count as one.
#[derive(Debug)]
pub struct Wake {
    event: OwnedFd,
}

impl Wake {
    /// Creates a wake. Share it with an `Arc`.
    ///
    /// # Errors
    /// When the process has no free descriptors.
    pub fn new() -> io::Result<Self> {
        Ok(Self { event: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)? })
    }

    /// Ends the current or the next wait on this.
    pub fn wake(&self) {
        // This fails only if the counter is full, and then a wake is pending anyway.
        let _ = rustix::io::write(&self.event, &1u64.to_ne_bytes());
    }

    /// Makes a device without a descriptor ready from [`Wake::wake`] until [`Wake::clear`].
    #[must_use]
    pub fn readiness(&self) -> Readiness<'_> {
        Readiness(self.event.as_fd())
    }

    /// Cancels a pending wake.
    pub fn clear(&self) {
        let _ = rustix::io::read(&self.event, &mut [0; 8]);
    }
}

/// The source through which a device wakes its worker.
#[derive(Debug, Clone, Copy)]
pub struct Readiness<'a>(pub(super) BorrowedFd<'a>);

/// The reasons why a wait ended. All are unset after a timeout. A descriptor with an error counts as ready, so that
/// the next read returns the error.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ready<'a> {
    /// The device has a packet from this machine.
    pub device: bool,
    /// The device of a vwire has a packet.
    pub vwires: bool,
    /// Another thread called [`Wake::wake`]. The wake has been reset.
    pub wake: bool,
    /// The sockets with datagrams. They are reported again until their datagrams are read, and may have been closed since.
    pub sockets: &'a [(SocketId, Family)],
}

/// The descriptors on which one thread sleeps. Each [`Udp`] or [`Lane`] can have only one `Poll` at a time, because
/// two would consume each other's wakes.
pub struct Poll<'a> {
    device: Option<Readiness<'a>>,
    epoll: &'a Epoll,
    wake: &'a Wake,
    events: Events,
    sockets: Vec<(SocketId, Family)>,
}

impl<'a> Poll<'a> {
    /// Prepares to wait for all of these.
    ///
    /// # Errors
    /// When the kernel has no memory for it.
    pub fn new(device: Option<Readiness<'a>>, udp: &'a Udp, wake: &'a Wake) -> io::Result<Self> {
        Self::on(udp.epoll(), device, wake)
    }

    /// Like [`Poll::new`], for the thread of an additional lane.
    ///
    /// # Errors
    /// When the kernel has no memory for it.
    pub fn new_on_lane(device: Readiness<'a>, lane: &'a Lane, wake: &'a Wake) -> io::Result<Self> {
        Self::on(lane.epoll(), Some(device), wake)
    }

    fn on(epoll: &'a Epoll, device: Option<Readiness<'a>>, wake: &'a Wake) -> io::Result<Self> {
        let events = Events::with_room_for(EVENTS_MAX);
        let sockets = Vec::with_capacity(EVENTS_MAX);
        let poll = Self { device, epoll, wake, events, sockets };
        poll.epoll.add(&wake.event, Token::Wake)?;
        if let Some(Readiness(device)) = device {
            poll.epoll.add(device, Token::Device)?;
        }
        Ok(poll)
    }

    /// Also waits for these devices, as long as their set exists.
    ///
    /// # Errors
    /// When the kernel has no memory for it.
    pub fn add_vwires(&self, devices: &DeviceSet) -> io::Result<()> {
        self.epoll.add(devices, Token::Vwires)
    }

    /// Sleeps until something is readable or `timeout` has passed. Without a timeout, this may take forever.
    ///
    /// # Errors
    /// Any error of the kernel. A signal is not an error: it ends the wait with nothing ready.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<Ready<'_>> {
        let mut ready = Ready::default();
        let sockets = &mut self.sockets;
        sockets.clear();
        self.epoll.wait(&mut self.events, timeout, |token| match token {
            Token::Device => ready.device = true,
            Token::Vwires => ready.vwires = true,
            Token::Wake => ready.wake = true,
            Token::Udp(socket, family) => sockets.push((socket, family)),
        })?;
        if ready.wake {
            self.wake.clear();
        }
        Ok(Ready { sockets: &self.sockets, ..ready })
    }
}

impl Drop for Poll<'_> {
    fn drop(&mut self) {
        self.epoll.remove(&self.wake.event);
        if let Some(Readiness(device)) = self.device {
            self.epoll.remove(device);
        }
    }
}

#[cfg(test)]
mod tests;
