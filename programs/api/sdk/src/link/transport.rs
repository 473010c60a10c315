//! HTTP/2 on an authenticated TCP connection.

use std::io;
use std::time::Duration;

use anyhow::Result;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{client, server};
use hyper_util::rt::{TokioExecutor, TokioIo};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use crate::LocalExecutor;

/// The client's handle of a link. It is cheap to clone.
pub type Sender = client::conn::http2::SendRequest<Full<Bytes>>;
/// The future that drives the client's end of a link until it closes.
pub type Connection =
    client::conn::http2::Connection<TokioIo<TcpStream>, Full<Bytes>, TokioExecutor>;
/// A request that the server has received.
pub type Request = hyper::Request<Incoming>;
/// The server's response.
pub type Response = hyper::Response<Full<Bytes>>;

/// The settings of both ends of an add-on's links.
#[derive(Debug, Clone, Copy)]
pub struct LinkOptions {
    /// The TCP port, at the mesh addresses.
    pub port: u16,
    /// A link fails if its data stays unacknowledged this long.
    pub ack_timeout: Duration,
    /// With `None`, an idle link sends nothing, and so does not notice that the other machine is
    /// gone.
    pub keepalive: Option<Keepalive>,
    /// The receive window of one request or stream, in bytes. `None` for hyper's default.
    pub stream_window: Option<u32>,
    /// The receive window of the whole link, in bytes. `None` for hyper's default.
    pub connection_window: Option<u32>,
}

/// The schedule of TCP keepalives.
#[derive(Debug, Clone, Copy)]
pub struct Keepalive {
    /// Idle time before the first one.
    pub idle: Duration,
    /// Interval of further ones.
    pub interval: Duration,
}

impl LinkOptions {
    pub(super) async fn handshake(&self, socket: TcpStream) -> Result<(Sender, Connection)> {
        self.detect_silence(&socket)?;
        Ok(client::conn::http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(self.stream_window)
            .initial_connection_window_size(self.connection_window)
            .handshake(TokioIo::new(socket))
            .await?)
    }

    /// With `None` for `streams_max`, hyper's default applies.
    pub(super) async fn serve<F: Future<Output = Result<Response>> + 'static>(
        &self,
        socket: TcpStream,
        streams_max: Option<u32>,
        respond: impl Fn(Request) -> F,
    ) -> Result<()> {
        self.detect_silence(&socket)?;
        let mut builder = server::conn::http2::Builder::new(LocalExecutor);
        builder.initial_stream_window_size(self.stream_window);
        builder.initial_connection_window_size(self.connection_window);
        if let Some(streams_max) = streams_max {
            builder.max_concurrent_streams(streams_max);
        }
        Ok(builder
            .serve_connection(TokioIo::new(socket), hyper::service::service_fn(respond))
            .await?)
    }

    fn detect_silence(&self, socket: &TcpStream) -> io::Result<()> {
        let socket = SockRef::from(socket);
        if let Some(Keepalive { idle, interval }) = self.keepalive {
            socket
                .set_tcp_keepalive(&TcpKeepalive::new().with_time(idle).with_interval(interval))?;
        }
        socket.set_tcp_user_timeout(Some(self.ack_timeout))
    }
}
