//! Makes Wintun pollable. A thread sleeps until the first packet of a burst arrives, and hands its
//! buffer to the worker. The worker reads the rest of the burst itself, and then returns the
//! buffer.

use std::io::{self, ErrorKind};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use super::Link;
use crate::poll::{Readiness, Wake};
use crate::sync::lock;

/// Maximum length of an IP packet in bytes.
const PACKET_LENGTH_MAX: usize = 65_535;

pub(super) struct Reader {
    link: Arc<Link>,
    /// Set while the worker should read.
    wake: Arc<Wake>,
    /// Only one worker locks it.
    turn: Mutex<Turn>,
    /// `None` ends the thread.
    to_thread: SyncSender<Option<Vec<u8>>>,
    thread: Option<JoinHandle<()>>,
}

struct Turn {
    from_thread: Receiver<(Vec<u8>, io::Result<usize>)>,
    /// The buffer, during a burst.
    held: Option<Vec<u8>>,
}

impl Reader {
    pub(super) fn start(link: Arc<Link>) -> io::Result<Self> {
        let wake = Arc::new(Wake::new()?);
        let (to_thread, returned) = sync_channel(1);
        let (to_worker, from_thread) = sync_channel(1);

        let thread = std::thread::Builder::new()
            .name("wintun".to_owned())
            .spawn({
                let link = link.clone();
                let wake = wake.clone();
                move || {
                    let returned = returned.iter().map_while(|buffer| buffer);
                    for mut buffer in std::iter::once(vec![0; PACKET_LENGTH_MAX]).chain(returned) {
                        let outcome = link.device.recv(&mut buffer);
                        let _worker_may_be_gone = to_worker.send((buffer, outcome));
                        wake.wake();
                    }
                }
            })?;

        Ok(Self {
            link,
            wake,
            turn: Mutex::new(Turn {
                from_thread,
                held: None,
            }),
            to_thread,
            thread: Some(thread),
        })
    }

    pub(super) fn readiness(&self) -> Readiness<'_> {
        self.wake.readiness()
    }

    /// Reads one packet, or fails with `WouldBlock`.
    pub(super) fn recv(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut turn = lock(&self.turn);
        if turn.held.is_some() {
            let outcome = self.link.device.try_recv(buffer);
            if outcome
                .as_ref()
                .is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
            {
                self.wake.clear();
                let _thread_may_be_gone = self.to_thread.send(turn.held.take());
            }
            return outcome;
        }

        // The thread's wake may arrive after the end of its burst.
        self.wake.clear();
        let (first, outcome) = turn
            .from_thread
            .try_recv()
            .map_err(|_| ErrorKind::WouldBlock)?;
        self.wake.wake();

        let first = turn.held.insert(first);
        let length = outcome?;
        buffer
            .get_mut(..length)
            .ok_or(ErrorKind::InvalidInput)?
            .copy_from_slice(&first[..length]);
        Ok(length)
    }
}

impl Drop for Reader {
    /// Waits for the thread, so that the next node can create an adapter with the same name.
    fn drop(&mut self) {
        if self.link.device.shutdown().is_ok()
            && self.to_thread.send(None).is_ok()
            && let Some(thread) = self.thread.take()
        {
            let _panic_was_reported = thread.join();
        }
    }
}
