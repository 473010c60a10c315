//! Waiting with poll(2), which Windows calls WSAPoll. It is level-triggered, as the workers expect.
//!
//! Its cost grows with the number of sockets. There are seven of them, and some hundreds only
//! during a hole punch.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fd::{AsFd, BorrowedFd};
use rustix::io::Errno;
use wire::SocketId;

use super::vwire::DeviceSet;
use crate::poll::{Readiness, Ready, Token};
use crate::udp::{Family, Lane, SPARES_MAX, Udp};

/// Space for two wakes, the device, the main and test sockets in both families, the spares, and the
/// sockets of single addresses.
const SOURCES_MAX: usize = SPARES_MAX + 32;
/// Interval at which a task checks the sockets. Only a joining node does that, because it has no
/// worker yet.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Ends another thread's wait. If that thread is awake, its next wait ends at once. Several wakes
/// count as one.
#[derive(Debug)]
pub struct Wake {
    /// Windows can poll only sockets. This one is connected to itself, so it accepts no other
    /// sender.
    socket: UdpSocket,
}

impl Wake {
    /// Creates a wake. Share it with an `Arc`.
    ///
    /// # Errors
    /// When the process has no free descriptors.
    pub fn new() -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.connect(socket.local_addr()?)?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket })
    }

    /// Ends the current or the next wait on this.
    pub fn wake(&self) {
        // This fails only if the buffer is full, and then a wake is pending anyway.
        let _ = self.socket.send(&[0]);
    }

    /// Makes a device without a descriptor ready from [`Wake::wake`] until [`Wake::clear`].
    #[must_use]
    pub fn readiness(&self) -> Readiness<'_> {
        Readiness(self.socket.as_fd())
    }

    /// Cancels a pending wake.
    pub fn clear(&self) {
        while self.socket.recv(&mut [0]).is_ok() {}
    }
}

/// The sources on which one thread sleeps. Each [`Udp`] or [`Lane`] can have only one `Poll` at a
/// time, because two would consume each other's wakes.
pub struct Poll<'a> {
    device: Option<Readiness<'a>>,
    set: &'a SocketSet,
    wake: &'a Wake,
    sockets: Vec<(SocketId, Family)>,
}

impl<'a> Poll<'a> {
    /// Prepares to wait for all of these. Never fails.
    pub fn new(device: Option<Readiness<'a>>, udp: &'a Udp, wake: &'a Wake) -> io::Result<Self> {
        Ok(Self {
            device,
            set: &udp.set,
            wake,
            sockets: Vec::with_capacity(SOURCES_MAX),
        })
    }

    /// Like [`Poll::new`], for the thread of an additional lane.
    pub fn new_on_lane(device: Readiness<'a>, lane: &'a Lane, wake: &'a Wake) -> io::Result<Self> {
        Ok(Self {
            device: Some(device),
            set: &lane.set,
            wake,
            sockets: Vec::with_capacity(SOURCES_MAX),
        })
    }

    /// Does nothing, because the set is always empty.
    pub fn add_vwires(&self, _: &DeviceSet) -> io::Result<()> {
        Ok(())
    }

    /// Sleeps until something is readable or `timeout` has passed. Without a timeout, this may take
    /// forever.
    ///
    /// # Errors
    /// Any system error. A signal is not an error: it ends the wait with nothing ready.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<Ready<'_>> {
        let device = self.device.map(|Readiness(device)| (device, Token::Device));
        let own = device
            .into_iter()
            .chain([(self.wake.socket.as_fd(), Token::Wake)]);
        let mut ready = Ready::default();
        self.sockets.clear();
        self.set.wait(own, timeout, |token| match token {
            Token::Device => ready.device = true,
            Token::Vwires => ready.vwires = true,
            Token::Wake => ready.wake = true,
            Token::Udp(socket, family) => self.sockets.push((socket, family)),
        })?;
        if ready.wake {
            self.wake.clear();
        }
        Ok(Ready {
            sockets: &self.sockets,
            ..ready
        })
    }
}

/// A timer of the current tokio runtime.
#[derive(Debug)]
pub struct Timer(());

impl Timer {
    /// Creates a timer. Never fails.
    pub fn new() -> io::Result<Self> {
        Ok(Self(()))
    }

    /// Waits until `deadline`. Cancel-safe.
    pub async fn sleep_until(&mut self, deadline: Instant) {
        tokio::time::sleep_until(deadline.into()).await;
    }
}

/// A set of sockets. Any thread can add and remove them, even while another thread sleeps on the
/// set.
#[derive(Debug)]
pub(crate) struct SocketSet {
    sockets: ArcSwap<Vec<(Arc<UdpSocket>, Token)>>,
    /// Makes the sleeping thread load the sockets again.
    changed: Wake,
}

impl SocketSet {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            sockets: ArcSwap::default(),
            changed: Wake::new()?,
        })
    }

    pub(crate) fn add(&self, socket: &Arc<UdpSocket>, token: Token) -> io::Result<()> {
        self.sockets
            .rcu(|all| [&all[..], &[(socket.clone(), token)]].concat());
        self.changed.wake();
        Ok(())
    }

    pub(crate) fn remove(&self, socket: &Arc<UdpSocket>) {
        let stays = |(other, _): &&(Arc<UdpSocket>, Token)| !Arc::ptr_eq(other, socket);
        self.sockets
            .rcu(|all| all.iter().filter(stays).cloned().collect::<Vec<_>>());
        self.changed.wake();
    }

    /// Waits in the current tokio runtime until a socket is ready. Cancel-safe.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        loop {
            let mut is_ready = false;
            self.wait(std::iter::empty(), Some(Duration::ZERO), |_| {
                is_ready = true
            })?;
            if is_ready {
                return Ok(());
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits for the sockets and for `others`, and calls `report` for each ready one. A change of
    /// the set restarts the timeout.
    fn wait<'a>(
        &self,
        others: impl Iterator<Item = (BorrowedFd<'a>, Token)> + Clone,
        timeout: Option<Duration>,
        mut report: impl FnMut(Token),
    ) -> io::Result<()> {
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        loop {
            let sockets = self.sockets.load_full();

            // The first source signals a change of the set. It also fills the unused entries.
            let mut sources: [_; SOURCES_MAX] =
                std::array::from_fn(|_| PollFd::new(&self.changed.socket, PollFlags::RDNORM));
            let mut end = 1;
            for (source, _) in others.clone() {
                sources[end] = PollFd::from_borrowed_fd(source, PollFlags::RDNORM);
                end += 1;
            }
            for (socket, _) in sockets.iter() {
                sources[end] = PollFd::new(socket, PollFlags::RDNORM);
                end += 1;
            }

            match rustix::event::poll(&mut sources[..end], timeout.as_ref()) {
                Ok(0) | Err(Errno::INTR) => return Ok(()),
                outcome => outcome?,
            };
            if !sources[0].revents().is_empty() {
                self.changed.clear();
                continue;
            }

            let tokens = others
                .map(|(_, token)| token)
                .chain(sockets.iter().map(|(_, token)| *token));
            for (source, token) in sources[1..].iter().zip(tokens) {
                if !source.revents().is_empty() {
                    report(token);
                }
            }
            return Ok(());
        }
    }
}
