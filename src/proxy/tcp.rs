//! TCP: copies data between each accepted connection and a new one to the target, in both directions, until both sides
//! have closed.

use std::sync::Arc;

use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpStream};

use super::Upstream;
use super::connection_limit::Permit;
use super::limits::CHUNK_LENGTH;
use super::listening::Bound;
use crate::socket::accept_all;
use platform::proxy::{prepare, reset_when_closed};

/// Accepts connections on one socket, forever. Dropping the future closes them.
pub(super) async fn serve(listener: Bound<TcpListener>, upstream: Arc<Upstream>) {
    accept_all(&listener.socket, |stream, source, tasks| match upstream.permit(source) {
        Some(permit) => drop(tasks.spawn(forward_traffic(stream, permit, upstream.clone()))),
        None => {
            upstream.count(|counters| counters.refused += 1);
            reset_when_closed(&stream);
        }
    })
    .await;
}

async fn forward_traffic(client: TcpStream, _permit: Permit, upstream: Arc<Upstream>) {
    let client = ResetOnDrop { stream: client, is_over: false };
    match upstream.common.dialer.connect(&upstream.target).await {
        Ok(target) => {
            upstream.count(|counters| counters.passed += 1);
            copy(client, ResetOnDrop { stream: target, is_over: false }).await;
        }
        Err(error) => {
            tracing::debug!(target = %upstream.target, %error, "cannot proxy a connection");
            upstream.count(|counters| counters.unreached += 1);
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
