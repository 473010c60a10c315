//! The devices of wires, which the control thread shares with the workers. A lookup takes no lock.
//!
//! While a wire has no session, no worker reads its device. So its first packets wait in the
//! kernel's bounded queue.

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use node::{Port, VwireEnd};
use wire::record::GUESTS_MAX;

use platform::sync::lock;
use platform::vwire::{DeviceSet, VwireDevice};

/// Ends on one node. systemd passes the names of their descriptors in one variable of at most 128
/// KiB. It must agree with `FileDescriptorStoreMax` in `hopmesh@.service`.
pub const ENDS_MAX: usize = 8192;

/// The destination of a device's packets.
#[derive(Debug, Clone, Copy)]
pub enum Target {
    /// To an end on another node.
    Remote(VwireEnd),
    /// To another end on this node.
    Local(VwireEnd),
    /// Into the mesh, as the guest at this position.
    Guest(u32),
}

/// How the guest of a wire reaches the internet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum InternetAccess {
    /// Only if this node uses an exit or is one.
    #[default]
    ThroughExit,
    /// Through the exit that this node uses, or else through the machine's own network.
    Direct,
    /// Not at all.
    Denied,
}

/// The traffic of an end. Like the kernel, it counts a superpacket as one packet.
#[derive(Default)]
pub struct Counters {
    /// Written to the device.
    pub rx: Counter,
    /// Read from the device.
    pub tx: Counter,
}

/// The traffic in one direction.
#[derive(Default)]
pub struct Counter {
    bytes: AtomicU64,
    packets: AtomicU64,
}

impl Counter {
    pub(crate) fn count(&self, length: usize) {
        self.bytes.fetch_add(length as u64, Relaxed);
        self.packets.fetch_add(1, Relaxed);
    }

    /// The number of bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// The number of packets.
    pub fn packets(&self) -> u64 {
        self.packets.load(Relaxed)
    }
}

/// The device of an end.
pub struct Attached {
    /// The number of its port.
    pub port: u32,
    pub(crate) target: Target,
    /// The device itself.
    pub device: Arc<VwireDevice>,
    pub(crate) counters: Arc<Counters>,
    internet: ArcSwap<InternetAccess>,
    /// The worker that reads it. It changes only while `reading` is locked.
    worker: AtomicUsize,
    reading: Mutex<Reading>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    Active,
    Paused,
    Stopped,
}

impl Attached {
    /// Sets how its guest reaches the internet.
    pub fn set_internet(&self, access: InternetAccess) {
        self.internet.store(access.into());
    }

    pub(crate) fn internet(&self) -> InternetAccess {
        **self.internet.load()
    }

    /// Whether it was removed, or a worker has found it deleted.
    pub fn is_stopped(&self) -> bool {
        *lock(&self.reading) == Reading::Stopped
    }
}

/// All devices.
pub struct Devices {
    /// Indexed by the slot of their port; the entries of guests follow in a second range. Most
    /// nodes never allocate this table.
    slots: OnceLock<Box<[ArcSwapOption<Attached>]>>,
    /// One for each worker.
    sets: Vec<DeviceSet>,
    /// The number of workers that run, which may be lower than planned.
    workers: AtomicUsize,
}

/// The slot of a port. Ports count upwards, so a queued packet of a closed wire does not match the
/// next one in the same slot.
#[must_use]
pub fn slot_of(port: u32) -> usize {
    port as usize % ENDS_MAX
}

impl Devices {
    /// An empty set for this number of workers.
    ///
    /// # Errors
    /// If the process has run out of file descriptors.
    pub fn new(workers: usize) -> io::Result<Self> {
        let sets = (0..workers)
            .map(|_| DeviceSet::new())
            .collect::<io::Result<_>>()?;
        Ok(Self {
            slots: OnceLock::new(),
            sets,
            workers: AtomicUsize::new(1),
        })
    }

    /// Notes that a worker runs, and returns the set that it must wait for.
    pub(crate) fn join(&self, worker: usize) -> &DeviceSet {
        self.workers.fetch_max(worker + 1, Relaxed);
        &self.sets[worker]
    }

    /// The ports of some devices that a worker should read now.
    pub(crate) fn ready(&self, worker: usize) -> impl Iterator<Item = u32> {
        self.sets[worker].ready()
    }

    /// Calls `work` with the device behind a port, if there is one.
    pub(crate) fn with<T>(&self, port: Port, work: impl FnOnce(&Attached) -> T) -> Option<T> {
        let slots = self.slots.get()?;
        match port {
            Port::Host => None,
            Port::Guest(guest) => slots
                .get(ENDS_MAX + guest as usize)?
                .load()
                .as_deref()
                .map(work),
            Port::Vwire(port) => slots[slot_of(port)]
                .load()
                .as_deref()
                .filter(|it| it.port == port)
                .map(work),
        }
    }

    /// Moves a device to the worker that receives its peer's datagrams, so that a reply wakes no
    /// other thread.
    pub(crate) fn follow(&self, attached: &Attached, worker: usize) {
        if matches!(attached.target, Target::Remote(_)) && attached.worker.load(Relaxed) != worker {
            self.change(attached, Some(worker), None);
        }
    }

    pub(crate) fn stop_reading(&self, attached: &Attached) {
        self.change(attached, None, Some(Reading::Stopped));
    }

    /// Adds a device, which is not read before [`Devices::set_ready`].
    pub fn insert(
        &self,
        port: u32,
        target: Target,
        device: VwireDevice,
        counters: Arc<Counters>,
    ) -> Arc<Attached> {
        let worker = AtomicUsize::new(port as usize % self.workers.load(Relaxed));
        let device = Arc::new(device);
        let reading = Mutex::new(Reading::Paused);
        let internet = ArcSwap::default();
        let attached = Arc::new(Attached {
            port,
            target,
            device,
            counters,
            internet,
            worker,
            reading,
        });
        self.store(&attached, Some(&attached));
        attached
    }

    /// Starts or pauses reading a device.
    pub fn set_ready(&self, attached: &Attached, is_ready: bool) {
        self.change(
            attached,
            None,
            Some(if is_ready {
                Reading::Active
            } else {
                Reading::Paused
            }),
        );
    }

    /// Takes a device from the workers.
    pub fn remove(&self, attached: &Attached) {
        self.stop_reading(attached);
        self.store(attached, None);
    }

    fn store(&self, at: &Attached, value: Option<&Arc<Attached>>) {
        let slots = self.slots.get_or_init(|| {
            (0..ENDS_MAX + GUESTS_MAX)
                .map(|_| ArcSwapOption::empty())
                .collect()
        });
        slots[slot_of(at.port)].store(value.cloned());
        if let Target::Guest(guest) = at.target {
            slots[ENDS_MAX + guest as usize].store(value.cloned());
        }
    }

    /// Changes the worker that reads a device, or whether it does. A stopped device stays stopped.
    #[cold]
    fn change(&self, attached: &Attached, worker: Option<usize>, next: Option<Reading>) {
        let mut reading = lock(&attached.reading);
        if *reading == Reading::Stopped {
            return;
        }
        let before = attached.worker.load(Relaxed);
        let worker = worker.unwrap_or(before);
        self.sets[before].remove(&attached.device);
        attached.worker.store(worker, Relaxed);
        *reading = next.unwrap_or(*reading);
        if *reading != Reading::Stopped
            && let Err(error) =
                self.sets[worker].add(&attached.device, attached.port, *reading == Reading::Paused)
        {
            tracing::warn!(%error, "cannot read the device of a wire: raise fs.epoll.max_user_watches");
        }
    }
}
