//! TCP for tasks: listeners and streams.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use platform::clock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Mutex, mpsc};
use tokio::task::coop;

use super::Connection;
use crate::stack::ports::Binding;
use crate::stack::{Ends, Stack, stopped};

/// A TCP port in the mesh. Dropping it frees the port, and leaves the accepted connections open.
#[derive(Debug)]
pub struct TcpListener {
    stack: Stack,
    binding: Binding,
    backlog: Mutex<mpsc::UnboundedReceiver<Ends>>,
}

impl TcpListener {
    pub(in crate::stack) fn bind(stack: &Stack, binding: Binding) -> io::Result<Self> {
        let (sender, backlog) = mpsc::unbounded_channel();
        let mut state = stack.lock();
        state.require_running()?;
        let binding = state.tcp.listeners.bind(binding, sender)?;
        Ok(Self {
            stack: stack.clone(),
            binding,
            backlog: Mutex::new(backlog),
        })
    }

    /// The port that it listens on.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.binding.port()
    }

    /// Waits for a caller. Cancel-safe.
    ///
    /// # Errors
    /// `NotConnected` if the node has stopped.
    pub async fn next(&self) -> io::Result<Incoming> {
        let ends = self.backlog.lock().await.recv().await.ok_or_else(stopped)?;
        Ok(Incoming {
            stack: self.stack.clone(),
            ends,
        })
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        self.stack.lock().tcp.listeners.0.remove(&self.binding);
        while let Ok(ends) = self.backlog.get_mut().try_recv() {
            drop(Incoming {
                stack: self.stack.clone(),
                ends,
            });
        }
    }
}

/// A caller that has no answer yet. Dropping this refuses the connection.
#[derive(Debug)]
pub struct Incoming {
    stack: Stack,
    ends: Ends,
}

impl Incoming {
    /// The address of the caller.
    #[must_use]
    pub fn peer_addr(&self) -> SocketAddr {
        self.ends.remote
    }

    /// The address that it has called.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.ends.local
    }

    /// Answers the caller. Reads and writes of the stream wait for the end of the handshake.
    ///
    /// # Errors
    /// If there is no memory, or `NotConnected` if the node has stopped.
    pub fn accept(self) -> io::Result<TcpStream> {
        self.stack.change(|state| {
            state.require_running()?;
            state
                .tcp
                .accept(self.ends, state.settings.mtu, clock::now())
        })?;
        Ok(TcpStream {
            stack: self.stack.clone(),
            ends: self.ends,
        })
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.stack.change(|state| {
            let reset = state.tcp.refuse(self.ends);
            self.stack.answer(state, reset);
        });
    }
}

/// A TCP connection in the mesh.
///
/// It sends without delay, and fails with `TimedOut` if the other end is unreachable for five
/// minutes. It fails with `NotConnected` after the node has stopped. `shutdown` closes only this
/// direction. Dropping the stream closes it after the data that was written, or resets it if
/// received data is left unread.
#[derive(Debug)]
pub struct TcpStream {
    stack: Stack,
    ends: Ends,
}

impl TcpStream {
    pub(in crate::stack) async fn connect(stack: &Stack, remote: SocketAddr) -> io::Result<Self> {
        let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
        let ends = stack.change(|state| {
            state.require_running()?;
            let source = state.settings.source(remote.ip())?;
            state
                .tcp
                .connect(source, remote, state.settings.mtu, clock::now())
        })?;
        let stream = Self {
            stack: stack.clone(),
            ends,
        };
        poll_fn(|context| stream.poll(context, Connection::poll_established)).await?;
        Ok(stream)
    }

    /// The address of the other end.
    #[must_use]
    pub fn peer_addr(&self) -> SocketAddr {
        self.ends.remote
    }

    /// The address of this end.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.ends.local
    }

    /// Ends the connection at once with a reset, so that the other end does not take it for
    /// complete.
    pub fn reset(&self) {
        self.change(|connection| connection.reset(ErrorKind::ConnectionAborted));
    }

    /// Tries an operation, and gives other tasks their turn like tokio's own sockets.
    fn poll<T>(
        &self,
        context: &mut Context<'_>,
        operation: impl FnOnce(&mut Connection, &Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let turn = ready!(coop::poll_proceed(context));
        let done = self.stack.change(|state| {
            let entry = state.tcp.connections.get_mut(&self.ends).expect(STAYS);
            let done = ready!(operation(&mut entry.connection, context));
            if entry.connection.has_output() {
                state.tcp.touch(self.ends);
            }
            Poll::Ready(done)
        });
        done.map(|done| {
            turn.made_progress();
            done
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut Connection) -> T) -> T {
        self.stack
            .change(|state| change(state.tcp.touch(self.ends).expect(STAYS)))
    }
}

const STAYS: &str = "a connection stays in the table while its stream exists";

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(context, |connection, context| {
            connection.poll_read(context, buffer)
        })
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(context, |connection, context| {
            connection.poll_write(context, data)
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.change(Connection::shut_down))
    }
}

impl Drop for TcpStream {
    fn drop(&mut self) {
        self.change(Connection::orphan);
    }
}
