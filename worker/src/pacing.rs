//! Adapts a worker to its traffic, between two rounds. The measurements are in
//! docs/internals/performance.md.

use std::sync::Once;
use std::time::{Duration, Instant};

use platform::{clock, process};

/// A sender counts as streaming after this many packets without a datagram in the other direction.
const STREAM_PACKETS: usize = 4;
/// Lets the packets of a stream accumulate, like the interrupt moderation of a network card.
/// Otherwise each of them costs two wake-ups and a system call.
pub(super) const PAUSE: Duration = Duration::from_micros(100);
/// A round of this many bytes fills two batches, so a pause would gain nothing.
const BULK_BYTES: usize = 128 << 10;
/// Rounds between two clock reads.
const REVIEW_ROUNDS: u32 = 64;
/// Shortest time over which the CPU usage is measured: many time slices of the scheduler.
const REVIEW_TIME: Duration = Duration::from_millis(100);
/// A worker that uses more of a core loses its real-time priority, so that other programs can run.
const SHARE_MAX: f64 = 0.75;
/// The same limit while many datagrams carry no packets of members, because strangers can send
/// those.
const STRANGER_SHARE_MAX: f64 = 0.1;

/// The traffic of a worker.
#[derive(Default)]
pub(super) struct Load {
    /// Packets read since the last datagram or pause.
    pub(super) unanswered: usize,
    /// Bytes of this round, from devices and from sockets.
    pub(super) read_bytes: usize,
    pub(super) received_bytes: usize,
    /// Datagrams of this round that were neither a peer's packet nor relayed.
    pub(super) other_datagrams: u32,
    /// Whether this round has left an input unfinished.
    pub(super) has_backlog: bool,
    /// Whether the previous round suggests that more packets follow the first.
    pub(super) is_busy: bool,
}

impl Load {
    /// Starts the next round. Returns whether to wait for [`PAUSE`] first.
    pub(super) fn finish_round(&mut self) -> bool {
        let is_saturated = self.is_saturated();
        let is_answered = self.received_bytes > 0;
        let is_burst = self.unanswered >= STREAM_PACKETS;
        let unanswered = if is_burst || is_answered {
            0
        } else {
            self.unanswered
        };
        *self = Self {
            unanswered,
            is_busy: is_burst || is_saturated,
            ..Self::default()
        };
        is_burst && !is_answered && !is_saturated
    }

    fn is_saturated(&self) -> bool {
        self.has_backlog || self.read_bytes + self.received_bytes >= BULK_BYTES
    }
}

/// Lets the calling thread preempt other programs while it needs only a part of its core, as the
/// kernel does with its own packet processing. At normal priority, packets wait for the end of a
/// time slice on a busy machine.
pub(super) struct Priority {
    is_realtime: bool,
    since: Instant,
    cpu_before: Duration,
    rounds: u32,
    saturated_rounds: u32,
    other_datagrams: u32,
}

impl Priority {
    pub(super) fn set(is_realtime: bool) -> Self {
        // Many ordinary hosts refuse this, and it only affects latency under load, so it is no
        // problem for `status`.
        static LOGGED: Once = Once::new();
        if !process::set_realtime(is_realtime) {
            LOGGED.call_once(|| {
                tracing::info!("this machine refuses real-time priority; using the normal one")
            });
        }
        let since = clock::now();
        let cpu_before = clock::thread_cpu();
        Self {
            is_realtime,
            since,
            cpu_before,
            rounds: 0,
            saturated_rounds: 0,
            other_datagrams: 0,
        }
    }

    pub(super) fn finish_round(&mut self, load: &Load) {
        self.rounds += 1;
        self.saturated_rounds += u32::from(load.is_saturated());
        self.other_datagrams += load.other_datagrams;
        if self.rounds.is_multiple_of(REVIEW_ROUNDS) && clock::now() >= self.since + REVIEW_TIME {
            let share =
                (clock::thread_cpu() - self.cpu_before).div_duration_f64(clock::now() - self.since);
            let limit = if self.other_datagrams > self.rounds / 2 {
                STRANGER_SHARE_MAX
            } else {
                SHARE_MAX
            };
            // The workers of several networks can fill a core together, each with a small share.
            let is_overloaded = self.is_realtime && self.saturated_rounds > self.rounds / 2;
            *self = Self::set(share <= limit && !is_overloaded);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_of_single_packets_is_batched_until_it_slows_down() {
        let mut load = Load::default();
        let pauses = [1, 1, 1, 1, 20, 20, 1].map(|packets| {
            load.unanswered += packets;
            load.finish_round()
        });
        assert_eq!(pauses, [false, false, false, true, true, true, false]);
        assert!(!load.is_busy);
    }

    #[test]
    fn replies_cause_no_pause() {
        let mut load = Load {
            unanswered: 64,
            received_bytes: 100,
            ..Load::default()
        };
        assert!(!load.finish_round() && !load.finish_round());
    }

    #[test]
    fn a_saturated_worker_never_pauses() {
        assert!(
            !Load {
                unanswered: 64,
                has_backlog: true,
                ..Load::default()
            }
            .finish_round()
        );
        assert!(
            !Load {
                unanswered: 64,
                read_bytes: BULK_BYTES,
                ..Load::default()
            }
            .finish_round()
        );
    }
}
