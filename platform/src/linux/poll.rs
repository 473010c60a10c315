//! Waiting with epoll, eventfd and timerfd.
//!
//! [`Udp`] maintains the set of its sockets, because another thread opens and closes spare ones. A
//! [`Poll`] adds the device and the wake to that set. Each round takes one system call, whose cost
//! depends on the number of ready descriptors.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};
use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use wire::SocketId;

use super::changes::register;
use super::vwire::DeviceSet;
use crate::clock;
use crate::poll::{Readiness, Ready, Token};
use crate::udp::{Family, Lane, SPARES_MAX, Udp};

/// Space for the device, vwires, the wake, the main and test sockets in both families, and
/// [`SPARES_MAX`] spares, so that one wait can report them all.
const EVENTS_MAX: usize = SPARES_MAX + 7;
/// A [`Timer`] is late by this time, so that deadlines that are close together share a wake-up.
const TIMER_SLACK: Duration = Duration::from_micros(500);

/// Ends another thread's wait. If that thread is awake, its next wait ends at once. Several wakes
/// count as one.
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
        Ok(Self {
            event: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
        })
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

/// The descriptors on which one thread sleeps. Each [`Udp`] or [`Lane`] can have only one `Poll` at
/// a time, because two would consume each other's wakes.
pub struct Poll<'a> {
    device: Option<Readiness<'a>>,
    epoll: &'a SocketSet,
    wake: &'a Wake,
    events: Vec<Event>,
    sockets: Vec<(SocketId, Family)>,
}

impl<'a> Poll<'a> {
    /// Prepares to wait for all of these.
    ///
    /// # Errors
    /// When the kernel has no memory for it.
    pub fn new(device: Option<Readiness<'a>>, udp: &'a Udp, wake: &'a Wake) -> io::Result<Self> {
        Self::on(&udp.set, device, wake)
    }

    /// Like [`Poll::new`], for the thread of an additional lane.
    ///
    /// # Errors
    /// When the kernel has no memory for it.
    pub fn new_on_lane(device: Readiness<'a>, lane: &'a Lane, wake: &'a Wake) -> io::Result<Self> {
        Self::on(&lane.set, Some(device), wake)
    }

    fn on(epoll: &'a SocketSet, device: Option<Readiness<'a>>, wake: &'a Wake) -> io::Result<Self> {
        let events = vec![
            Event {
                flags: EventFlags::empty(),
                data: EventData::new_u64(0)
            };
            EVENTS_MAX
        ];
        let sockets = Vec::with_capacity(EVENTS_MAX);
        let poll = Self {
            device,
            epoll,
            wake,
            events,
            sockets,
        };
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

    /// Sleeps until something is readable or `timeout` has passed. Without a timeout, this may take
    /// forever.
    ///
    /// # Errors
    /// Any error of the kernel. A signal is not an error: it ends the wait with nothing ready.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<Ready<'_>> {
        // If the timeout is too long for the kernel, wait without one.
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        let count = match epoll::wait(&self.epoll.0, &mut *self.events, timeout.as_ref()) {
            Err(Errno::INTR) => 0,
            count => count?,
        };

        let mut ready = Ready::default();
        self.sockets.clear();
        for &Event { data, .. } in &self.events[..count] {
            match Token::from_u64(data.u64()) {
                Token::Device => ready.device = true,
                Token::Vwires => ready.vwires = true,
                Token::Wake => ready.wake = true,
                Token::Udp(socket, family) => self.sockets.push((socket, family)),
            }
        }

        if ready.wake {
            self.wake.clear();
        }
        Ok(Ready {
            sockets: &self.sockets,
            ..ready
        })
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

/// A timer of the current tokio runtime that wakes its thread once (timerfd_create(2)). Tokio's
/// timer wakes it at each level of its wheel, so twice in a sleep of one second. Wake-ups are most
/// of an idle node's CPU time.
#[derive(Debug)]
pub struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    /// Creates a timer. Fails if the process has no free descriptors.
    pub fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        Ok(Self(register(timerfd_create(
            TimerfdClockId::Monotonic,
            flags,
        )?)?))
    }

    /// Waits until `deadline`. Cancel-safe.
    pub async fn sleep_until(&mut self, deadline: Instant) {
        let wait = deadline.saturating_duration_since(clock::now());
        // Even a deadline in the past must let the other tasks of the runtime run, which tokio's
        // timer ensures.
        if wait.is_zero() || self.sleep(wait + TIMER_SLACK).await.is_err() {
            tokio::time::sleep_until(deadline.into()).await;
        }
    }

    async fn sleep(&self, time: Duration) -> io::Result<usize> {
        let it_value = time.try_into().map_err(io::Error::other)?;
        let once = Itimerspec {
            it_value,
            it_interval: Timespec::default(),
        };
        // This also discards an expiry that a cancelled call has not read.
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
        self.0
            .async_io(Interest::READABLE, |timer| {
                Ok(rustix::io::read(timer, &mut [0; 8])?)
            })
            .await
    }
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
                Self::Udp(
                    SocketId(id),
                    if udp & 1 == 1 { Family::V6 } else { Family::V4 },
                )
            }
        }
    }
}

/// A set of descriptors that reports which of them are readable. The cost depends on the number of
/// ready descriptors, not on the size of the set.
///
/// The set is level-triggered: it reports a descriptor again until all its data has been read. Any
/// thread can add and remove descriptors, even while another thread sleeps on the set. The set
/// never owns its descriptors, and a report only means that a read is worth a try.
#[derive(Debug)]
pub(crate) struct SocketSet(OwnedFd);

impl SocketSet {
    /// Creates an empty set. Fails if the process has no free descriptors.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(epoll::create(CreateFlags::CLOEXEC)?))
    }

    /// Adds `source`, and wakes a thread that sleeps on the set if it is readable. Fails if
    /// `source` is in the set already, or if the kernel has no memory for it.
    pub(crate) fn add(&self, source: impl AsFd, token: Token) -> io::Result<()> {
        Ok(epoll::add(
            &self.0,
            source,
            EventData::new_u64(token.to_u64()),
            EventFlags::IN,
        )?)
    }

    /// Removes `source` from the set, if it is there.
    pub(crate) fn remove(&self, source: impl AsFd) {
        let _absent = epoll::delete(&self.0, source);
    }

    /// Waits in the current tokio runtime until a descriptor is ready. Cancel-safe.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        // Tokio reports only changes, so register a copy each time: that also reports data that is
        // already waiting.
        register(self.0.try_clone()?)?.readable().await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip() {
        let sockets = [0, 1, 2, 301, u16::MAX].map(SocketId);
        let udp = sockets
            .into_iter()
            .flat_map(|id| [Family::V4, Family::V6].map(|f| Token::Udp(id, f)));
        for token in [Token::Device, Token::Wake, Token::Vwires]
            .into_iter()
            .chain(udp)
        {
            assert_eq!(Token::from_u64(token.to_u64()), token);
        }
    }
}
