//! TCP: connects to the target for each client, and copies data in both directions until both sides
//! have closed.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};

use super::Upstream;
use super::connection_limit::Permit;
use super::limits::{CHUNK_LENGTH, CHUNK_LENGTH_MIN};
use super::listening::Bound;
use super::socket::{Flow, Incoming, ResetOnDrop, TcpListener};
use crate::net::Connection;

/// Accepts connections on one socket, forever. Dropping the future closes them.
pub(super) async fn serve(listener: Bound<TcpListener>, upstream: Arc<Upstream>) {
    let serving =
        listener.socket.serve_all(
            |flow, client, tasks| match upstream.permit(flow.source.ip()) {
                Some(permit) => {
                    drop(tasks.spawn(forward_traffic(flow, client, permit, upstream.clone())))
                }
                None => upstream.count(|counters| counters.refused += 1),
            },
        );
    serving.await;
}

async fn forward_traffic(flow: Flow, client: Incoming, _permit: Permit, upstream: Arc<Upstream>) {
    match upstream.connect(flow).await {
        Ok((target, _caller)) => {
            upstream.count(|counters| counters.passed += 1);
            if let Ok(client) = client.accept() {
                let _reset = copy(client, target).await;
            }
        }
        Err(error) => {
            tracing::debug!(?flow, %error, "cannot proxy a connection");
            upstream.count(|counters| counters.unreached += 1);
        }
    }
}

/// Copies data between two connections until both sides have closed. After one side has closed, the
/// other can still send. An error, or dropping the future, resets both.
///
/// # Errors
/// That of either connection.
pub async fn relay(client: Connection, target: Connection) -> io::Result<()> {
    copy(ResetOnDrop::new(client), ResetOnDrop::new(target)).await
}

async fn copy(mut client: ResetOnDrop, mut target: ResetOnDrop) -> io::Result<()> {
    let (from_client, to_client) = split(client.connection());
    let (from_target, to_target) = split(target.connection());
    tokio::try_join!(
        copy_one_way(from_client, to_target),
        copy_one_way(from_target, to_client)
    )?;
    drop((client.into_inner(), target.into_inner()));
    Ok(())
}

/// Unlike [`tokio::io::copy`], this holds no buffer while it waits for data, so idle connections
/// need little memory. It reads little more than the other side took last time, so slow ones do not
/// either.
async fn copy_one_way(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut length = CHUNK_LENGTH_MIN;
    loop {
        let reading = poll_fn(|context| {
            let mut chunk = Vec::with_capacity(length);
            let read = pin!(from.read_buf(&mut chunk)).poll(context);
            read.map_ok(|_| chunk)
        });
        let chunk = reading.await?;
        if chunk.is_empty() {
            return to.shutdown().await;
        }
        let taken = to.write(&chunk).await?;
        to.write_all(&chunk[taken..]).await?;
        length = (2 * taken).clamp(CHUNK_LENGTH_MIN, CHUNK_LENGTH);
    }
}
