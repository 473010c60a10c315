//! A TCP/IP stack in user space. It takes the place of the kernel and the TUN device for a node
//! without privileges.
//!
//! ```text
//!   tasks ⇄ TcpStream, TcpListener, UdpSocket ⇄ State ⇄ StackDevice ⇄ worker ⇄ peers
//!                                                 ▲
//!                                  host: addresses, MTU and routes
//! ```
//!
//! The stack has no thread. The worker passes packets in and takes packets out, and tasks of any
//! runtime read and write the sockets' buffers. They share one lock. A task only wakes the worker
//! when a timer of TCP expires.
//!
//! TCP is smoltcp's, except for loss recovery; only `tcp/connection` knows that. The stack also
//! answers pings, and fragments and reassembles UDP. A port is closed unless a socket is bound to
//! it.

mod device;
mod fragments;
mod host;
mod icmp;
mod ip;
mod limits;
mod ports;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use platform::clock;
use platform::host::Host;
use platform::poll::Wake;
use platform::sync::lock;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::sync::{Task, sleep_until};
use limits::{CLOSE_POLL_INTERVAL, CLOSE_TIMEOUT, QUEUED_LENGTH_MAX};
use ports::Binding;

pub(crate) use device::StackDevice;
pub(crate) use host::Route;
pub(crate) use tcp::{Incoming, TcpListener, TcpStream};
pub(crate) use udp::UdpSocket;

/// Creates a stack, and the device through which a node carries its packets. Dropping the device
/// stops the stack: all sockets then fail. Must be called in a tokio runtime.
///
/// # Errors
/// When the process has no free descriptors.
pub(crate) fn open() -> io::Result<(StackDevice, Stack)> {
    let stack = Stack(Arc::new(Shared {
        state: Mutex::default(),
        wake: Wake::new()?,
        has_output: Notify::new(),
        deadline_changed: Notify::new(),
        routes_changed: Notify::new(),
        queue_room: Arc::new(Semaphore::new(QUEUED_LENGTH_MAX)),
    }));
    let timers = Task(tokio::spawn(stack.clone().run_timers()));
    Ok((StackDevice::new(stack.clone(), timers), stack))
}

/// Opens sockets in the mesh. It is cheap to clone.
#[derive(Clone)]
pub struct Stack(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Set while the stack may have packets for the worker.
    wake: Wake,
    /// The same for a task that takes the place of the worker.
    has_output: Notify,
    deadline_changed: Notify,
    routes_changed: Notify,
    /// The bytes that [`State::queued`] can still take.
    queue_room: Arc<Semaphore>,
}

#[derive(Default)]
struct State {
    settings: host::Settings,
    tcp: tcp::Table,
    udp: ports::Ports<udp::Inbox>,
    reassembly: fragments::Reassembly,
    /// Complete packets for the worker. TCP's data waits in its connections instead.
    queued: VecDeque<(Vec<u8>, OwnedSemaphorePermit)>,
    /// Whether [`Shared::wake`] is set.
    is_woken: bool,
    /// When the task of the timers wakes next.
    deadline: Option<Instant>,
    is_turn_of_tcp: bool,
    is_stopped: bool,
}

/// The two ends of a connection or a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ends {
    remote: SocketAddr,
    local: SocketAddr,
}

impl Stack {
    /// The [`Host`] through which a node gives this stack its addresses and routes. It changes
    /// nothing on the machine.
    #[must_use]
    pub fn host(&self) -> Box<dyn Host> {
        Box::new(self.clone())
    }

    /// The node's mesh addresses, IPv4 first.
    #[must_use]
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.lock().settings.addresses.clone()
    }

    /// The way that traffic to `destination` must take.
    #[must_use]
    pub fn route(&self, destination: IpAddr) -> Route {
        self.lock().settings.route(destination.to_canonical())
    }

    /// Waits until traffic to `destination` may no longer take [`Route::Outside`].
    pub(crate) async fn diverted(&self, destination: IpAddr) {
        loop {
            let changed = self.0.routes_changed.notified();
            if self.route(destination) != Route::Outside {
                return;
            }
            changed.await;
        }
    }

    /// Connects to a mesh address, which may be the node's own, or to an address that a member
    /// routes.
    ///
    /// # Errors
    /// `ConnectionRefused`, `HostUnreachable`, `PermissionDenied` (the access policy), `TimedOut`
    /// after 30 s, `QuotaExceeded` if the node has too many connections, or `NotConnected` if it
    /// has stopped.
    pub async fn connect(&self, remote: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::connect(self, remote).await
    }

    /// Listens on a TCP port of all mesh addresses. Port 0 selects a free one.
    ///
    /// # Errors
    /// `AddrInUse`, or `NotConnected` if the node has stopped.
    pub fn listen(&self, port: u16) -> io::Result<TcpListener> {
        TcpListener::bind(self, Binding::Port(port))
    }

    /// Binds a UDP port of all mesh addresses. Port 0 selects a free one.
    ///
    /// # Errors
    /// Like [`Stack::listen`].
    pub fn bind(&self, port: u16) -> io::Result<UdpSocket> {
        UdpSocket::bind(self, Binding::Port(port))
    }

    /// Receives what peers send to the prefixes for which this node is a router or an exit.
    ///
    /// # Errors
    /// Like [`Stack::listen`].
    pub fn forwarded(&self) -> io::Result<(TcpListener, UdpSocket)> {
        Ok((
            TcpListener::bind(self, Binding::Forwarded)?,
            UdpSocket::bind(self, Binding::Forwarded)?,
        ))
    }

    /// The TCP ports that have a listener.
    pub(crate) fn tcp_server_ports(&self) -> Vec<u16> {
        self.lock().tcp.server_ports()
    }

    /// Resets the connections that still wait for an address that `is_gone`.
    pub(crate) fn reset_connections(&self, is_gone: impl Fn(IpAddr) -> bool) {
        self.change(|state| state.tcp.reset_to(is_gone));
    }

    /// Waits until the device may have packets again, after it has had none.
    pub(crate) async fn output(&self) {
        self.0.has_output.notified().await;
    }

    /// Waits until the peers have acknowledged the data that was written before this call.
    ///
    /// # Errors
    /// `TimedOut` if they acknowledge none of it for `patience`; `ConnectionReset` if a connection
    /// fails meanwhile before it has sent all of its data, or if an outgoing one has done so since
    /// the last call, after its stream was dropped.
    pub(crate) async fn deliver(&self, patience: Duration) -> io::Result<()> {
        let known_loss = self.change(|state| state.tcp.lost() - state.tcp.take_unnoticed_loss());
        let written = self.lock().tcp.written();
        let mut least = u64::MAX;
        let mut progressed = clock::now();

        loop {
            let left = self.lock().tcp.unacknowledged(&written);
            if left == 0 {
                break;
            } else if left < least {
                least = left;
                progressed = clock::now();
            } else if clock::now() >= progressed + patience {
                let message = format!(
                    "{left} written bytes may be lost: their receiver has stopped reading, or is \
                     gone"
                );
                return Err(io::Error::new(ErrorKind::TimedOut, message));
            }
            tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
        }

        let lost = self.change(|state| {
            state.tcp.take_unnoticed_loss();
            state.tcp.lost().saturating_sub(known_loss)
        });
        if lost > 0 {
            let message = format!("{lost} written bytes are lost: their connection has failed");
            return Err(io::Error::new(ErrorKind::ConnectionReset, message));
        }
        Ok(())
    }

    /// Delivers the data that was written, and resets the connections that are still open, because
    /// no kernel does that after the node has gone. Takes at most [`CLOSE_TIMEOUT`] for each of the
    /// two.
    pub(crate) async fn close(&self) {
        self.wait_until(|state| state.tcp.is_delivered() && state.queued.is_empty())
            .await;
        self.change(|state| state.tcp.reset_open());
        self.wait_until(|state| !state.is_woken).await;
    }

    async fn wait_until(&self, is_done: impl Fn(&mut State) -> bool) {
        let deadline = clock::now() + CLOSE_TIMEOUT;
        while !is_done(&mut self.lock()) && clock::now() < deadline {
            tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
        }
    }

    async fn run_timers(self) {
        loop {
            let deadline = self.change(|state| {
                state.tcp.handle_timeout(clock::now());
                state.deadline = state.tcp.deadline();
                state.deadline
            });
            tokio::select! {
                () = sleep_until(deadline) => {}
                () = self.0.deadline_changed.notified() => {}
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0.state)
    }

    /// Changes the state, and wakes the worker or the timers if that has given them work.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        let next = state.tcp.deadline();
        if next.is_some_and(|next| state.deadline.is_none_or(|planned| next < planned)) {
            state.deadline = next;
            self.0.deadline_changed.notify_one();
        }
        if !state.is_woken && (state.tcp.has_output() || !state.queued.is_empty()) {
            state.is_woken = true;
            // The worker may preempt this thread at once, and needs the lock.
            drop(state);
            self.0.wake.wake();
            self.0.has_output.notify_one();
        }
        result
    }

    /// Queues the stack's own answer to a packet, unless the queue is full.
    fn answer(&self, state: &mut State, packet: Option<Vec<u8>>) {
        let Some(packet) = packet else { return };
        if let Ok(room) = self
            .0
            .queue_room
            .clone()
            .try_acquire_many_owned(limits::cost(&packet))
        {
            state.queued.push_back((packet, room));
        }
    }
}

impl State {
    fn require_running(&self) -> io::Result<()> {
        if self.is_stopped {
            Err(stopped())
        } else {
            Ok(())
        }
    }
}

fn stopped() -> io::Error {
    io::Error::new(ErrorKind::NotConnected, "the node has stopped")
}

impl std::fmt::Debug for Stack {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Stack").finish_non_exhaustive()
    }
}
