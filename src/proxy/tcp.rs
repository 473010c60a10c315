//! TCP: copies data between each accepted connection and a new one to the target, in both directions, until both sides
//! have closed.

use std::net::IpAddr;
use std::sync::Arc;

use overlay::Target;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::connection_limit::{ConnectionLimit, Seat};
use super::limits::{CHUNK_LENGTH, SOCKET_AGAIN};
use super::{Common, counters::Counters};
use crate::io::proxy::{prepare, reset_when_closed};

/// State that the connections of one proxied service share.
#[derive(Debug)]
pub(super) struct Connections {
    pub(super) target: Target,
    pub(super) common: Arc<Common>,
    pub(super) seats: ConnectionLimit,
    pub(super) counters: Arc<Counters>,
}

/// Accepts connections on one socket, forever. Dropping the future closes them.
pub(super) async fn serve(listener: Arc<TcpListener>, front: Arc<Connections>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, source)) => match front.admit(source.ip()) {
                    Some(seat) => drop(connections.spawn(pass_on(stream, seat, front.clone()))),
                    None => reset_when_closed(&stream),
                },
                Err(_) => tokio::time::sleep(SOCKET_AGAIN).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

impl Connections {
    fn admit(&self, source: IpAddr) -> Option<Seat> {
        let seat = self.seats.take(&self.common.connections, source);
        if seat.is_none() {
            self.counters.refused();
            self.common.counters.refused();
        }
        seat
    }
}

async fn pass_on(client: TcpStream, _seat: Seat, front: Arc<Connections>) {
    let client = ResetOnDrop { stream: client, is_over: false };
    match front.common.reach.connect(&front.target).await {
        Ok(target) => {
            front.counters.passed();
            front.common.counters.passed();
            copy(client, ResetOnDrop { stream: target, is_over: false }).await;
        }
        Err(error) => {
            tracing::debug!(target = %front.target, %error, "cannot proxy a connection");
            front.counters.unreached();
            front.common.counters.unreached();
        }
    }
}

/// Copies until both sides have closed. After one side has closed, the other can still send.
async fn copy(mut client: ResetOnDrop, mut target: ResetOnDrop) {
    for stream in [&client.stream, &target.stream] {
        // These options are only optimizations.
        let _refused = prepare(stream);
    }
    let (near, far) = (&mut client.stream, &mut target.stream);
    let copied = copy_bidirectional_with_sizes(near, far, CHUNK_LENGTH, CHUNK_LENGTH).await;
    client.is_over = copied.is_ok();
    target.is_over = copied.is_ok();
}

/// A connection that is reset when dropped, unless all data was copied: an interrupted transfer must not look complete.
struct ResetOnDrop {
    stream: TcpStream,
    is_over: bool,
}

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if !self.is_over {
            reset_when_closed(&self.stream);
        }
    }
}
