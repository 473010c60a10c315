//! TCP: copies data between each accepted connection and a new one to the target, in both directions, until both sides
//! have closed.

use std::net::IpAddr;
use std::sync::Arc;

use overlay::Target;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::connection_limit::{ConnectionLimit, Permit};
use super::limits::{CHUNK_LENGTH, SOCKET_RETRY_DELAY};
use super::{Common, counters::Counters};
use platform::proxy::{prepare, reset_when_closed};

/// State that the connections of one proxied service share.
#[derive(Debug)]
pub(super) struct Connections {
    pub(super) target: Target,
    pub(super) common: Arc<Common>,
    pub(super) permits: ConnectionLimit,
    pub(super) counters: Arc<Counters>,
}

/// Accepts connections on one socket, forever. Dropping the future closes them.
pub(super) async fn serve(listener: Arc<TcpListener>, proxied: Arc<Connections>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, source)) => match proxied.admit(source.ip()) {
                    Some(permit) => drop(connections.spawn(forward_traffic(stream, permit, proxied.clone()))),
                    None => reset_when_closed(&stream),
                },
                Err(_) => tokio::time::sleep(SOCKET_RETRY_DELAY).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

impl Connections {
    fn admit(&self, source: IpAddr) -> Option<Permit> {
        let permit = self.permits.take_within(&self.common.connections, source);
        if permit.is_none() {
            self.counters.refused();
            self.common.counters.refused();
        }
        permit
    }
}

async fn forward_traffic(client: TcpStream, _permit: Permit, proxied: Arc<Connections>) {
    let client = ResetOnDrop { stream: client, is_over: false };
    match proxied.common.reach.connect(&proxied.target).await {
        Ok(target) => {
            proxied.counters.passed();
            proxied.common.counters.passed();
            copy(client, ResetOnDrop { stream: target, is_over: false }).await;
        }
        Err(error) => {
            tracing::debug!(target = %proxied.target, %error, "cannot proxy a connection");
            proxied.counters.unreached();
            proxied.common.counters.unreached();
        }
    }
}

/// Copies until both sides have closed. After one side has closed, the other can still send.
async fn copy(mut client: ResetOnDrop, mut target: ResetOnDrop) {
    for stream in [&client.stream, &target.stream] {
        // These options are only optimizations.
        let _refused = prepare(stream);
    }
    let near = &mut client.stream;
    let far = &mut target.stream;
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
