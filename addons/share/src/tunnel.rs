//! Carries TCP connections and UDP payloads on a QUIC connection. Both ends use the same code.

use std::hash::Hash;
use std::io;
use std::num::NonZero;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use lru::LruCache;
use quinn::{Connection, RecvStream, SendStream, VarInt};
use sdk::Quota;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::task::{JoinSet, spawn_local};
use tokio_util::sync::CancellationToken;

use crate::limits::{LARGE_PAYLOADS_MAX, PAYLOAD_BYTES_MAX, STREAMS_MAX};

/// The code that resets a stream if the service does not accept the connection.
pub(crate) const UNREACHABLE: VarInt = VarInt::from_u32(1);

/// Copies both directions until both have ended. A failure or cancellation, also by `end`, resets
/// the TCP connection, so that truncated data never looks complete.
pub(crate) async fn splice(
    mut tcp: TcpStream,
    mut send: SendStream,
    mut receive: RecvStream,
    end: &CancellationToken,
) -> io::Result<()> {
    SockRef::from(&tcp).set_linger(Some(Duration::ZERO))?;
    let (mut reader, mut writer) = tcp.split();
    let outbound = async {
        match tokio::io::copy(&mut reader, &mut send).await {
            Ok(_) => Ok(send.finish()?),
            // The other end has stopped reading, but its answer or its close reason may still be in
            // flight.
            Err(error)
                if error
                    .get_ref()
                    .is_some_and(|cause| cause.is::<quinn::WriteError>()) =>
            {
                Ok(())
            }
            Err(error) => Err(error),
        }
    };
    let inbound = async {
        tokio::io::copy(&mut receive, &mut writer).await?;
        tokio::io::AsyncWriteExt::shutdown(&mut writer).await
    };
    let result = tokio::select! {
        result = async { tokio::try_join!(outbound, inbound) } => result,
        () = end.cancelled() => Err(io::ErrorKind::ConnectionAborted.into()),
    };
    if let Err(error) = result {
        let _closed = send.reset(0u32.into());
        return Err(error);
    }
    SockRef::from(&tcp).set_linger(None)
}

/// UDP payloads, each with the number of its flow.
#[derive(Clone)]
pub(crate) struct Payloads {
    connection: Connection,
    large: Rc<Quota<()>>,
}

impl Payloads {
    pub(crate) fn new(connection: Connection) -> Self {
        Self {
            connection,
            large: Quota::new(LARGE_PAYLOADS_MAX as usize).into(),
        }
    }

    /// Sends a payload in a datagram, or in a stream if it does not fit. Drops it if the path is
    /// congested.
    pub(crate) fn send(&self, flow: u32, payload: &[u8]) {
        let bytes = [&flow.to_be_bytes(), payload].concat();
        let connection = self.connection.clone();
        if Some(bytes.len()) <= connection.max_datagram_size() {
            let _closed = connection.send_datagram(bytes.into());
        } else if let Some(permit) = self.large.acquire(()) {
            spawn_local(async move {
                let _permit = permit;
                connection
                    .open_uni()
                    .await
                    .ok()?
                    .write_all(&bytes)
                    .await
                    .ok()
            });
        }
    }

    /// The next payload, or `None` when the connection has ended. `large` holds the streams that
    /// are being read.
    pub(crate) async fn receive(
        &self,
        large: &mut JoinSet<Option<Vec<u8>>>,
    ) -> Option<(u32, Bytes)> {
        loop {
            let mut bytes = tokio::select! {
                datagram = self.connection.read_datagram() => datagram.ok()?,
                Ok(mut stream) = self.connection.accept_uni(), if large.len() < LARGE_PAYLOADS_MAX as usize => {
                    large.spawn_local(async move { stream.read_to_end(PAYLOAD_BYTES_MAX).await.ok() });
                    continue;
                }
                Some(read) = large.join_next() => read.ok().flatten().unwrap_or_default().into(),
            };
            if let Ok(flow) = bytes.try_get_u32() {
                return Some((flow, bytes));
            }
        }
    }
}

/// The UDP flows of a connection. A new flow replaces the least recently used one if there are too
/// many.
pub(crate) fn flows<K: Hash + Eq, V>() -> LruCache<K, V> {
    LruCache::new(NonZero::new(STREAMS_MAX as usize).expect("the limit is not zero"))
}
