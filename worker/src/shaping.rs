//! Runs the shapers for the packets and datagrams of a round, and when their timers expire.
//!
//! The packets and the reports of one peer may reach different workers, so each shaper has a lock.
//! A worker takes it once for a batch, and only if it has shaped traffic. There are as many shapers
//! as workers, and the peers are divided among them. The timer of a shaper is kept by the worker
//! that last had an input for it.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fastpath::{Arrival, Deliveries, Queued, Shaper};
use node::Drops;

use super::{Buffers, ToNode, Worker};
use crate::limits::READ_BYTES_MAX;
use platform::clock;
use platform::sync::lock;

/// A shaper, and the number of the worker that keeps its timer.
pub(super) struct Shard {
    shaper: Shaper,
    timekeeper: usize,
}

/// Creates the shapers of a node.
pub(super) fn shards(workers: usize, drops: &Arc<Drops>) -> Box<[Mutex<Shard>]> {
    // The start of a minute, so that machines with correct clocks drain the queue of a shared link
    // at the same time.
    let epoch = clock::now().checked_sub(Duration::from_millis(clock::unix_ms() % 60_000));
    let shapers = Shaper::several(workers, drops, epoch.unwrap_or_else(clock::now));
    shapers
        .map(|shaper| {
            Mutex::new(Shard {
                shaper,
                timekeeper: 0,
            })
        })
        .collect()
}

/// One worker's inputs for the shapers, and its timers.
pub(super) struct Shaping {
    pub(super) arrivals: Vec<Arrival>,
    queued: Vec<Queued>,
    deliveries: Deliveries,
    /// The deadline of each shaper whose timer we keep, and the earliest of them.
    deadlines: Box<[Option<Instant>]>,
    deadline: Option<Instant>,
}

impl Shaping {
    pub(super) fn new(shards: usize) -> Self {
        let deadlines = vec![None; shards].into();
        Self {
            arrivals: vec![],
            queued: vec![],
            deliveries: Deliveries::default(),
            deadlines,
            deadline: None,
        }
    }

    /// How long the worker may sleep.
    pub(super) fn timeout(&self) -> Option<Duration> {
        self.deadline
            .map(|at| at.saturating_duration_since(clock::now()))
    }
}

impl Worker {
    /// Passes the inputs to the shapers, sends what is due, and delivers the packets that are
    /// ready.
    #[inline]
    pub(super) fn shape(&self, buffers: &mut Buffers) {
        let Shaping {
            arrivals, deadline, ..
        } = &buffers.shaping;
        if deadline.is_some() || !arrivals.is_empty() || buffers.sending.batches.has_queued() {
            self.run_shapers(buffers);
        }
    }

    #[inline(never)]
    fn run_shapers(&self, buffers: &mut Buffers) {
        let count = self.shared.shards.len();
        // A delivery to a guest can cause a reply, which is queued in turn.
        loop {
            buffers
                .shaping
                .queued
                .extend(buffers.sending.batches.take_queued());

            let now = clock::now();
            for number in 0..count {
                let Shaping {
                    arrivals,
                    queued,
                    deadlines,
                    ..
                } = &buffers.shaping;
                let mut peers = arrivals
                    .iter()
                    .map(|arrival| arrival.peer)
                    .chain(queued.iter().map(|queued| queued.peer));
                let has_input = peers.any(|peer| peer % count == number);
                if has_input || deadlines[number].is_some_and(|at| now >= at) {
                    buffers.shaping.deadlines[number] = self.run_shaper(number, has_input, buffers);
                }
            }

            if !buffers.sending.batches.has_queued() {
                break;
            }
        }

        buffers.shaping.deadline = buffers.shaping.deadlines.iter().flatten().min().copied();
    }

    /// Returns the shaper's deadline, if we keep its timer. Packets leave under its lock, so that
    /// they stay in order.
    fn run_shaper(&self, number: usize, has_input: bool, buffers: &mut Buffers) -> Option<Instant> {
        let Buffers {
            shaping:
                Shaping {
                    arrivals,
                    queued,
                    deliveries,
                    ..
                },
            coalescer,
            sending,
            ..
        } = buffers;

        let mut shard = lock(&self.shared.shards[number]);
        if has_input {
            shard.timekeeper = self.lane.number();
        } else if shard.timekeeper != self.lane.number() {
            return None;
        }

        // Both are read under the lock, so that neither goes back for a shaper.
        let (tables, now) = (self.shared.tables.load(), clock::now());
        let is_ours = |peer: usize| peer % self.shared.shards.len() == number;
        for arrival in arrivals.extract_if(.., |arrival| is_ours(arrival.peer)) {
            shard.shaper.handle_arrival(&tables, arrival, now);
        }
        for packet in queued.extract_if(.., |packet| is_ours(packet.peer)) {
            shard.shaper.handle_packet(&tables, packet, now);
        }

        let mut send = |batch: &_| self.send_segment_batch(batch);
        let has_backlog = |number| {
            self.shared
                .streams
                .as_ref()
                .is_some_and(|streams| streams.has_backlog(number))
        };
        shard.shaper.run(
            &tables,
            deliveries,
            &mut sending.batches,
            &mut send,
            &has_backlog,
            now,
        );
        self.flush(sending);

        for opened in deliveries.packets.drain(..) {
            self.deliver_opened(&tables, &opened, &mut deliveries.bytes, coalescer, sending);
        }
        self.write_merged(coalescer, &mut deliveries.bytes);
        deliveries.bytes.clear();
        deliveries.bytes.shrink_to(4 * READ_BYTES_MAX);

        deliveries
            .notices
            .drain(..)
            .for_each(|(input, remote)| self.notify_node(ToNode::Slow(input, remote)));
        shard.shaper.deadline()
    }
}
