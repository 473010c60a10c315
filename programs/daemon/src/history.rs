//! The traffic and the delays of the last hour, for the console's charts. They are kept only in
//! memory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use hopmesh::engine::Driver;
use node::PeerState;

use crate::grpc::{self, convert::milliseconds};

/// Shortest time between two samples. The node takes one when it is awake anyway.
const INTERVAL: Duration = Duration::from_secs(30);
/// Number of samples in an hour.
const SAMPLES_MAX: usize = 120;
/// Maximum number of machines in a sample, busiest first. It limits the history to about 400 KiB.
const MACHINES_MAX: usize = 64;

/// The figures of peers and guests, by their IPv6 mesh addresses.
type Readings = BTreeMap<IpAddr, Reading>;

/// The bytes of inner packets from and to a machine, and its latest round-trip time.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Reading {
    rx_bytes: u64,
    tx_bytes: u64,
    round_trip: Option<Duration>,
}

/// The latest samples, oldest first.
pub(crate) struct History {
    samples: VecDeque<Sample>,
    /// The counters at the end of the latest sample.
    counters: Readings,
    sampled: Instant,
}

/// The traffic in one interval.
struct Sample {
    end_unix: u64,
    duration: Duration,
    total: Reading,
    machines: Box<[(IpAddr, Reading)]>,
}

/// Reads the counters of all peers, and of this node's guests.
pub(crate) fn read(driver: &Driver, now: Instant) -> Readings {
    let view = driver.status(now);
    // A machine with new keys has the address of its former self.
    let peers = view
        .peers
        .into_iter()
        .filter(|peer| peer.state != PeerState::Revoked);
    let peers = peers.filter_map(|peer| {
        let round_trip = if peer.state == PeerState::Connected {
            peer.round_trip
        } else {
            None
        };
        let reading = Reading {
            rx_bytes: peer.rx_bytes,
            tx_bytes: peer.tx_bytes,
            round_trip,
        };
        Some((*peer.addresses.last()?, reading))
    });

    let guests = grpc::guests(driver).into_iter().filter_map(|guest| {
        let reading = Reading {
            rx_bytes: guest.rx_bytes,
            tx_bytes: guest.tx_bytes,
            round_trip: None,
        };
        Some((guest.addresses.last()?.parse().ok()?, reading))
    });

    peers
        .chain(guests)
        .filter(|(_, reading)| *reading != Reading::default())
        .collect()
}

impl History {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            samples: VecDeque::new(),
            counters: Readings::new(),
            sampled: now,
        }
    }

    /// When [`Self::record`] is due.
    pub(crate) fn deadline(&self) -> Instant {
        self.sampled + INTERVAL
    }

    /// Ends the current interval.
    pub(crate) fn record(&mut self, counters: Readings, unix_s: u64, now: Instant) {
        // The clock may have been set back.
        self.samples.retain(|sample| sample.end_unix < unix_s);
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(self.current(&counters, unix_s, now));
        self.counters = counters;
        self.sampled = now;
    }

    /// The samples of one machine, or the totals. The last one is the interval that has not ended
    /// yet.
    pub(crate) fn samples(
        &self,
        machine: Option<IpAddr>,
        counters: &Readings,
        unix_s: u64,
        now: Instant,
    ) -> Vec<api::TrafficSample> {
        let current = self.current(counters, unix_s, now);
        let earlier = self
            .samples
            .iter()
            .filter(|sample| sample.end_unix <= unix_s);
        earlier
            .chain([&current])
            .filter_map(|sample| sample.message(machine))
            .collect()
    }

    fn current(&self, counters: &Readings, end_unix: u64, now: Instant) -> Sample {
        let mut total = Reading::default();
        let mut machines = vec![];
        for (address, counter) in counters {
            let reading = counter.since(self.counters.get(address).copied().unwrap_or_default());
            total.rx_bytes += reading.rx_bytes;
            total.tx_bytes += reading.tx_bytes;
            if reading != Reading::default() {
                machines.push((*address, reading));
            }
        }
        machines.sort_by_key(|(_, reading)| Reverse(reading.rx_bytes + reading.tx_bytes));
        machines.truncate(MACHINES_MAX);
        let duration = now.saturating_duration_since(self.sampled);
        Sample {
            end_unix,
            duration,
            total,
            machines: machines.into(),
        }
    }
}

impl Reading {
    /// The increase of the counters. They start again at zero when a machine gets new keys.
    fn since(self, earlier: Self) -> Self {
        Self {
            rx_bytes: self
                .rx_bytes
                .checked_sub(earlier.rx_bytes)
                .unwrap_or(self.rx_bytes),
            tx_bytes: self
                .tx_bytes
                .checked_sub(earlier.tx_bytes)
                .unwrap_or(self.tx_bytes),
            round_trip: self.round_trip,
        }
    }
}

impl Sample {
    /// `None` if busier machines may have displaced this one.
    fn message(&self, machine: Option<IpAddr>) -> Option<api::TrafficSample> {
        let reading = match self
            .machines
            .iter()
            .find(|(address, _)| Some(*address) == machine)
        {
            Some((_, reading)) => *reading,
            None if machine.is_none() => self.total,
            None if self.machines.len() < MACHINES_MAX => Reading::default(),
            None => return None,
        };
        Some(api::TrafficSample {
            end_unix: self.end_unix,
            duration_s: self.duration.as_secs_f64(),
            rx_bytes: reading.rx_bytes,
            tx_bytes: reading.tx_bytes,
            rtt_ms: reading.round_trip.map(milliseconds),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u16) -> IpAddr {
        [0xfd00, 0, 0, 0, 0, 0, 0, number].into()
    }

    fn counters(received: impl IntoIterator<Item = u64>) -> Readings {
        let reading = |rx_bytes| Reading {
            rx_bytes,
            ..Reading::default()
        };
        (0..)
            .map(address)
            .zip(received.into_iter().map(reading))
            .collect()
    }

    fn received(history: &History, machine: Option<u16>, unix_s: u64) -> Vec<u64> {
        let samples = history.samples(
            machine.map(address),
            &history.counters,
            unix_s,
            history.deadline(),
        );
        samples.iter().map(|sample| sample.rx_bytes).collect()
    }

    #[test]
    fn samples_are_differences_even_if_a_counter_starts_again() {
        let mut history = History::new(platform::clock::now());
        for (unix_s, bytes) in [(30, [100, 1]), (60, [250, 1]), (90, [40, 3])] {
            history.record(counters(bytes), unix_s, history.deadline());
        }
        assert_eq!(received(&history, Some(0), 100), [100, 150, 40, 0]);
        assert_eq!(received(&history, Some(1), 100), [1, 0, 2, 0]);
        assert_eq!(received(&history, None, 100), [101, 150, 42, 0]);
        assert_eq!(
            received(&history, None, 45),
            [101, 0],
            "the clock was set back"
        );
    }

    #[test]
    fn only_the_last_hour_and_the_busiest_machines_are_kept() {
        let mut history = History::new(platform::clock::now());
        for round in 1..=200 {
            history.record(
                counters((1..=100).map(|rate| rate * round)),
                round * 30,
                history.deadline(),
            );
        }
        assert_eq!(history.samples.len(), SAMPLES_MAX);
        assert_eq!(
            received(&history, None, 6001)[0],
            5050,
            "the total must include all machines"
        );
        assert_eq!(received(&history, Some(99), 6001)[0], 100);
        assert_eq!(
            received(&history, Some(0), 6001),
            [0],
            "unknown traffic must not appear as zero"
        );
    }
}
