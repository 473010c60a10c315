//! The outbound queues of the streams, and the handle with which any thread fills them.
//!
//! The table of queues is replaced as a whole when a stream opens or closes, so senders read it
//! without a lock. Each queue is limited in datagrams and in bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};

use arc_swap::ArcSwap;
use tokio::sync::{Notify, mpsc};
use worker::StreamQueues;

use super::limits::{BACKLOG_BYTES, DATAGRAM_LENGTH_MAX, QUEUE_BYTES_MAX, QUEUE_LENGTH_MAX};

/// The reason why a datagram was not queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SendError {
    /// The stream has closed or never existed.
    #[error("there is no such stream")]
    NoStream,
    /// The stream is slower than its senders.
    #[error("the stream's queue is full")]
    Full,
    /// The datagram is longer than [`DATAGRAM_LENGTH_MAX`].
    #[error("the datagram is too long")]
    TooLong,
}

/// The queues of all streams, which any thread may fill.
#[derive(Default)]
pub(crate) struct StreamSender {
    table: ArcSwap<BTreeMap<u32, Queue>>,
    last_number: AtomicU32,
    dropped: AtomicU64,
}

impl StreamSender {
    /// Queues a datagram for the stream with this number. Never waits.
    ///
    /// # Errors
    /// [`SendError`]. The datagram is dropped and counted.
    pub(crate) fn try_send(&self, number: u32, bytes: Vec<u8>) -> Result<(), SendError> {
        let queued = match self.table.load().get(&number) {
            Some(queue) => queue.push(bytes),
            None => Err(SendError::NoStream),
        };
        if queued.is_err() {
            self.dropped.fetch_add(1, Relaxed);
        }
        queued
    }

    /// The number of datagrams that [`StreamSender::try_send`] has rejected, on all streams since
    /// the start.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    /// Registers a new stream with an unused number.
    pub(super) fn register(self: &Arc<Self>) -> Registered {
        let (to_datagrams, datagrams) = mpsc::channel(QUEUE_LENGTH_MAX);
        let queue = Queue {
            datagrams: to_datagrams,
            bytes: Arc::default(),
            stop: Arc::default(),
        };

        let number = loop {
            let number = self.last_number.fetch_add(1, Relaxed).wrapping_add(1);
            if number != 0 && !self.table.load().contains_key(&number) {
                break number;
            }
        };

        self.table.rcu(|table| {
            let mut table = BTreeMap::clone(table);
            table.insert(number, queue.clone());
            table
        });

        let Queue { bytes, stop, .. } = queue;
        Registered {
            number,
            datagrams,
            bytes,
            stop,
            outbound: Arc::clone(self),
        }
    }

    /// Signals the task of a stream to end.
    pub(super) fn close(&self, number: u32) {
        if let Some(queue) = self.table.load().get(&number) {
            queue.stop.notify_one();
        }
    }
}

impl StreamQueues for StreamSender {
    fn queue(&self, number: u32, bytes: Vec<u8>) -> bool {
        self.try_send(number, bytes).is_ok()
    }

    fn has_backlog(&self, number: u32) -> bool {
        self.table
            .load()
            .get(&number)
            .is_some_and(|queue| queue.bytes.load(Relaxed) > BACKLOG_BYTES)
    }
}

/// The sender's side of one queue.
#[derive(Clone)]
struct Queue {
    datagrams: mpsc::Sender<Vec<u8>>,
    bytes: Arc<AtomicUsize>,
    stop: Arc<Notify>,
}

impl Queue {
    fn push(&self, bytes: Vec<u8>) -> Result<(), SendError> {
        let length = bytes.len();
        if length > DATAGRAM_LENGTH_MAX {
            return Err(SendError::TooLong);
        }
        // Add the length first, so that concurrent senders cannot exceed the limit together.
        let fits = self.bytes.fetch_add(length, Relaxed) + length <= QUEUE_BYTES_MAX;
        let pushed = if fits {
            self.datagrams.try_send(bytes).map_err(refusal)
        } else {
            Err(SendError::Full)
        };
        if pushed.is_err() {
            self.bytes.fetch_sub(length, Relaxed);
        }
        pushed
    }
}

fn refusal(error: mpsc::error::TrySendError<Vec<u8>>) -> SendError {
    match error {
        mpsc::error::TrySendError::Full(_) => SendError::Full,
        mpsc::error::TrySendError::Closed(_) => SendError::NoStream,
    }
}

/// The stream's side of its queue. Dropping it removes the stream from the table.
pub(super) struct Registered {
    pub(super) number: u32,
    datagrams: mpsc::Receiver<Vec<u8>>,
    bytes: Arc<AtomicUsize>,
    stop: Arc<Notify>,
    outbound: Arc<StreamSender>,
}

impl Registered {
    /// Waits for the next datagram. Cancel-safe.
    pub(super) async fn next(&mut self) -> Vec<u8> {
        let bytes = self
            .datagrams
            .recv()
            .await
            .expect("the table holds a sender until this is dropped");
        self.taken(bytes)
    }

    /// Returns the next datagram, if there is one.
    pub(super) fn try_next(&mut self) -> Option<Vec<u8>> {
        self.datagrams
            .try_recv()
            .ok()
            .map(|bytes| self.taken(bytes))
    }

    fn taken(&self, bytes: Vec<u8>) -> Vec<u8> {
        self.bytes.fetch_sub(bytes.len(), Relaxed);
        bytes
    }

    /// Notified when the stream must end.
    pub(super) fn stop(&self) -> Arc<Notify> {
        Arc::clone(&self.stop)
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.outbound.table.rcu(|table| {
            let mut table = BTreeMap::clone(table);
            table.remove(&self.number);
            table
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream() -> (Arc<StreamSender>, Registered) {
        let outbound = Arc::new(StreamSender::default());
        (outbound.clone(), outbound.register())
    }

    #[test]
    fn a_queue_is_limited_in_bytes() {
        let (sender, mut stream) = stream();
        let sent =
            (0..QUEUE_BYTES_MAX / 1024).map(|_| sender.try_send(stream.number, vec![0; 1024]));
        assert!(sent.collect::<Result<(), _>>().is_ok());
        assert_eq!(
            sender.try_send(stream.number, vec![0; 1]),
            Err(SendError::Full)
        );
        assert_eq!(sender.dropped(), 1);
        assert_eq!(stream.try_next().map(|bytes| bytes.len()), Some(1024));
        assert_eq!(
            sender.try_send(stream.number, vec![0; 1025]),
            Err(SendError::Full)
        );
        assert_eq!(sender.try_send(stream.number, vec![0; 1024]), Ok(()));
        assert_eq!(sender.dropped(), 2);
    }

    #[test]
    fn a_queue_is_limited_in_datagrams() {
        let (sender, mut stream) = stream();
        let sent = (0..QUEUE_LENGTH_MAX).map(|_| sender.try_send(stream.number, vec![]));
        assert!(sent.collect::<Result<(), _>>().is_ok());
        assert_eq!(
            sender.try_send(stream.number, vec![1; 9]),
            Err(SendError::Full)
        );
        assert_eq!(stream.try_next(), Some(vec![]));
        assert_eq!(sender.try_send(stream.number, vec![1; 9]), Ok(()));
    }

    #[test]
    fn datagrams_that_are_too_long_or_have_no_stream_are_rejected_and_counted() {
        let (sender, stream) = stream();
        assert_eq!(
            sender.try_send(stream.number, vec![0; 65_536]),
            Err(SendError::TooLong)
        );
        assert_eq!(sender.try_send(stream.number, vec![0; 65_535]), Ok(()));
        assert_eq!(
            sender.try_send(stream.number + 1, vec![]),
            Err(SendError::NoStream)
        );
        let number = stream.number;
        drop(stream);
        assert_eq!(sender.try_send(number, vec![]), Err(SendError::NoStream));
        assert_eq!(sender.dropped(), 3);
    }

    #[test]
    fn stream_numbers_in_use_are_skipped_after_wrapping() {
        let outbound = Arc::new(StreamSender::default());
        let first = outbound.register();
        let second = outbound.register();
        assert_eq!((first.number, second.number), (1, 2));
        outbound.last_number.store(u32::MAX - 1, Relaxed);
        assert_eq!(outbound.register().number, u32::MAX);
        drop(second);
        assert_eq!(outbound.register().number, 2);
    }
}
