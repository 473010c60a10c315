//! A cable with link conditions: delay, jitter, loss, and deliberate faults.
//!
//! This works without netem in the kernel: both ends are TAP devices, and a thread of this process
//! copies frames between them. A wire transmits at most some ten thousand frames per second, so it
//! can measure throughput only with a [`Bottleneck`] below that.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ::wire::SplitMix64;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tun_rs::{DeviceBuilder, Layer, SyncDevice};

use crate::bottleneck::{Bottleneck, BottleneckKind, Passage, fraction};
use crate::frame::{alter_udp, udp_payload};
use crate::preconditions::Namespace;

/// Maximum length of an Ethernet frame with an MTU of 1500 and a VLAN tag, in bytes.
const FRAME: usize = 1518;
/// Maximum number of frames in transit in both directions, half a second at full rate. Further
/// frames are lost, as in any queue.
const IN_FLIGHT: usize = 16_384;
/// Number of frames to read from one end before reading from the other.
const BATCH: usize = 64;

/// The conditions that a wire applies to frames, in each direction. Shares are from 0 to 1.
#[derive(Debug, Clone, Default)]
pub struct LinkConditions {
    /// The delay of every frame.
    pub delay: Duration,
    /// Maximum additional delay, uniformly distributed. It does not reorder frames.
    pub jitter: Duration,
    /// The share of frames that are lost.
    pub loss: f64,
    /// Additional faults for UDP datagrams.
    pub fault: Option<Fault>,
    /// A limit for the rate.
    pub bottleneck: Option<Bottleneck>,
}

impl LinkConditions {
    /// A wire that delays every frame by `ms` milliseconds.
    #[must_use]
    pub fn delay_ms(ms: u64) -> Self {
        Self {
            delay: Duration::from_millis(ms),
            ..Self::default()
        }
    }

    /// A wire with a rate in Mbit/s, a round trip, and a queue in which a frame waits for at most
    /// `queue_ms`.
    #[must_use]
    pub fn limited(mbit_s: u32, round_trip_ms: u64, queue_ms: u64) -> Self {
        let bottleneck = Bottleneck {
            bit_s: f64::from(mbit_s) * 1e6,
            queue: Duration::from_millis(queue_ms),
            kind: BottleneckKind::Steady,
        };
        Self {
            bottleneck: Some(bottleneck),
            ..Self::delay_ms(round_trip_ms / 2)
        }
    }
}

/// Deliberate faults for UDP datagrams. Shares are from 0 to 1.
#[derive(Debug, Clone, Default)]
pub struct Fault {
    /// The first bytes of the affected payloads; empty if all datagrams are affected.
    pub kinds: Vec<u8>,
    /// The share of datagrams that are dropped.
    pub dropped: f64,
    /// The share of datagrams with flipped bits and a corrected checksum.
    pub altered: f64,
    /// The share of datagrams that are duplicated.
    pub duplicated: f64,
    /// The share of datagrams that are delayed by [`Fault::late`], so that others overtake them.
    pub reordered: f64,
    /// The additional delay of reordered datagrams.
    pub late: Duration,
}

impl Fault {
    fn concerns(&self, frame: &[u8]) -> bool {
        let Some(payload) = udp_payload(frame) else {
            return false;
        };
        self.kinds.is_empty()
            || payload
                .first()
                .is_some_and(|first| self.kinds.contains(first))
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WireCounters {
    /// Number of frames that arrived, including duplicates.
    pub carried: u64,
    /// Number of frames that were lost, dropped, or exceeded the queue.
    pub lost: u64,
    /// Number of datagrams that a [`Fault`] affected.
    pub concerned: u64,
    /// Number of altered datagrams.
    pub altered: u64,
    /// Number of duplicated datagrams.
    pub duplicated: u64,
    /// Number of delayed datagrams.
    pub reordered: u64,
}

/// A running wire. Dropping it removes both ends.
pub struct Wire {
    shared: Arc<Shared>,
    stop: UnixStream,
    carrier: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    conditions: Mutex<LinkConditions>,
    tally: Mutex<WireCounters>,
}

impl Wire {
    /// Creates an interface in each namespace and starts to copy frames between them. Both
    /// interfaces are still down.
    pub(crate) fn new(
        near: (&Namespace, &str),
        far: (&Namespace, &str),
        conditions: LinkConditions,
    ) -> Self {
        let ends = [near, far].map(|(namespace, link)| namespace.enter(|| tap(link)));
        let shared = Arc::new(Shared {
            conditions: Mutex::new(conditions),
            ..Shared::default()
        });
        let (stop, stopped) = UnixStream::pair().expect("two descriptors are free");
        let carrier = Carrier {
            ends,
            shared: Arc::clone(&shared),
            in_flight: BTreeMap::new(),
            numbered: 0,
            latest: [Instant::now(); 2],
            passages: [(); 2].map(|()| Passage::new(Instant::now())),
            rng: SplitMix64::new(1),
        };
        let carrier = std::thread::spawn(move || carrier.run(&stopped));
        Self {
            shared,
            stop,
            carrier: Some(carrier),
        }
    }

    /// Changes the link conditions. Frames in transit are not affected.
    pub fn behave(&self, conditions: LinkConditions) {
        *self
            .shared
            .conditions
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = conditions;
    }

    /// The current counters.
    #[must_use]
    pub fn tally(&self) -> WireCounters {
        *self
            .shared
            .tally
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        let _carrier_is_gone = self.stop.shutdown(std::net::Shutdown::Both);
        let _panicked = self.carrier.take().map(JoinHandle::join);
    }
}

fn tap(name: &str) -> SyncDevice {
    let device = DeviceBuilder::new()
        .name(name)
        .layer(Layer::L2)
        .inherit_enable_state()
        .build_sync();
    let device =
        device.unwrap_or_else(|error| panic!("cannot create the TAP device {name}: {error}"));
    device
        .set_nonblocking(true)
        .expect("the device must accept non-blocking mode");
    device
}

/// A frame in transit.
struct Frame {
    to: usize,
    bytes: Vec<u8>,
}

struct Carrier {
    ends: [SyncDevice; 2],
    shared: Arc<Shared>,
    /// Frames in transit, ordered by arrival time and then by order of departure.
    in_flight: BTreeMap<(Instant, u64), Frame>,
    numbered: u64,
    /// Arrival time of the last frame to each end that was not deliberately reordered.
    latest: [Instant; 2],
    /// The bottleneck towards each end.
    passages: [Passage; 2],
    rng: SplitMix64,
}

impl Carrier {
    fn run(mut self, stopped: &UnixStream) {
        loop {
            let wait = self.in_flight.first_key_value().map(|((due, _), _)| {
                Timespec::try_from(due.saturating_duration_since(Instant::now()))
                    .expect("less than an age")
            });
            let mut polled = [
                PollFd::new(&self.ends[0], PollFlags::IN),
                PollFd::new(&self.ends[1], PollFlags::IN),
                PollFd::new(stopped, PollFlags::IN),
            ];
            let interrupted = poll(&mut polled, wait.as_ref()).is_err();
            let [near, far, stop] = polled.map(|fd| !interrupted && !fd.revents().is_empty());
            // When a namespace is removed, its interface disappears and the wire ends.
            if stop || near && !self.take_in(0) || far && !self.take_in(1) {
                return;
            }
            self.deliver(Instant::now());
        }
    }

    /// Reads frames from one end. Returns `false` if that end no longer exists.
    fn take_in(&mut self, from: usize) -> bool {
        let shared = Arc::clone(&self.shared);
        let conditions = shared
            .conditions
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let mut tally = shared.tally.lock().unwrap_or_else(PoisonError::into_inner);
        let mut buffer = [0; FRAME];
        for _ in 0..BATCH {
            match self.ends[from].recv(&mut buffer) {
                Ok(size) => self.send(1 - from, buffer[..size].to_vec(), &conditions, &mut tally),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
        true
    }

    /// Applies the link conditions to a frame.
    fn send(
        &mut self,
        to: usize,
        mut bytes: Vec<u8>,
        conditions: &LinkConditions,
        tally: &mut WireCounters,
    ) {
        let mut now = Instant::now();
        if let Some(bottleneck) = conditions.bottleneck {
            let Some(passed) = self.passages[to].pass(bottleneck, bytes.len(), now) else {
                tally.lost += 1;
                return;
            };
            now = passed;
        }
        let jitter = conditions.jitter.mul_f64(fraction(&mut self.rng));
        // Jitter must not reorder frames.
        let mut due = (now + conditions.delay + jitter).max(self.latest[to]);
        self.latest[to] = due;
        let mut lost = fraction(&mut self.rng) < conditions.loss;
        let mut copies = 1;
        if let Some(fault) = conditions
            .fault
            .as_ref()
            .filter(|fault| fault.concerns(&bytes))
        {
            tally.concerned += 1;
            lost |= fraction(&mut self.rng) < fault.dropped;
            if fraction(&mut self.rng) < fault.altered {
                tally.altered += 1;
                let position = self.rng.below(FRAME);
                alter_udp(&mut bytes, position, 1 << self.rng.below(8));
            }
            if fraction(&mut self.rng) < fault.duplicated {
                tally.duplicated += 1;
                copies = 2;
            }
            if fraction(&mut self.rng) < fault.reordered {
                tally.reordered += 1;
                due += fault.late;
            }
        }
        if lost || self.in_flight.len() >= IN_FLIGHT {
            tally.lost += 1;
            return;
        }
        for _ in 0..copies {
            self.numbered += 1;
            self.in_flight.insert(
                (due, self.numbered),
                Frame {
                    to,
                    bytes: bytes.clone(),
                },
            );
        }
    }

    /// Delivers all frames that are due by `now`.
    fn deliver(&mut self, now: Instant) {
        let mut arrived = 0;
        while let Some(first) = self.in_flight.first_entry() {
            if first.key().0 > now {
                break;
            }
            let Frame { to, bytes } = first.remove();
            // If an interface is down or its queue is full, the frame is lost, as on any link.
            arrived += u64::from(self.ends[to].send(&bytes).is_ok());
        }
        if arrived > 0 {
            self.shared
                .tally
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .carried += arrived;
        }
    }
}
