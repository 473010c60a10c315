//! TUN and TAP devices that another process has created, usually in another network namespace.

use std::collections::VecDeque;
use std::ffi::c_uint;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Mutex, MutexGuard};

use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::fs::{FileType, fstat, makedev};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use tokio::sync::watch;
use wire::offload::{OFFLOAD_LENGTH, Offload, RUN_MAX};

use crate::sync::lock;

pub use super::netlink::Surroundings;

/// From Linux's `if_tun.h` and `if.h`.
const TUNGETIFF: Opcode = opcode::read::<c_uint>(b'T', 210);
const IFF_TAP: u16 = 0x0002;
const IFF_VNET_HDR: u16 = 0x4000;
pub(super) const IFNAMSIZ: usize = 16;
pub(super) const IFREQ_LENGTH: usize = 40;
/// Threads that close devices. The kernel sleeps for some 20 ms in each close, and these waits
/// overlap.
const CLOSERS_MAX: usize = 32;
/// Devices that a worker reads before its other inputs get their turn. The kernel reports ready
/// ones in rotation.
const READY_MAX: usize = 16;

/// Checks that this system has virtual wires, as Linux does.
pub fn check_supported() -> io::Result<()> {
    Ok(())
}

/// A non-blocking device with offload. Any thread may drop it: another one does the slow closing.
#[derive(Debug)]
pub struct VwireDevice {
    /// `None` only during the drop.
    descriptor: Option<OwnedFd>,
    name: String,
    is_ethernet: bool,
    open: watch::Sender<()>,
}

impl VwireDevice {
    /// Takes over a descriptor. This waits while the kernel configures any interface.
    ///
    /// # Errors
    /// Unless it belongs to an existing TUN or TAP device with IFF_VNET_HDR.
    #[expect(
        unsafe_code,
        reason = "no library reads the flags of a device in another namespace"
    )]
    pub fn adopt(descriptor: OwnedFd) -> io::Result<Self> {
        let file = fstat(&descriptor)?;
        if FileType::from_raw_mode(file.st_mode) != FileType::CharacterDevice
            || file.st_rdev != makedev(10, 200)
        {
            return Err(io::Error::other("it is not a TUN or TAP device"));
        }

        let mut request = [0u8; IFREQ_LENGTH];
        // SAFETY: the descriptor belongs to the TUN driver, which writes one `struct ifreq` for
        // this opcode.
        unsafe { ioctl(&descriptor, Updater::<TUNGETIFF, _>::new(&mut request)) }?;
        let flags = u16::from_ne_bytes([request[IFNAMSIZ], request[IFNAMSIZ + 1]]);
        if flags & IFF_VNET_HDR == 0 {
            return Err(io::Error::other("it lacks IFF_VNET_HDR"));
        }

        rustix::io::ioctl_fionbio(&descriptor, true)?;
        let name = request[..IFNAMSIZ]
            .split(|byte| *byte == 0)
            .next()
            .unwrap_or_default();
        let name = String::from_utf8_lossy(name).into_owned();
        let is_ethernet = flags & IFF_TAP != 0;
        Ok(Self {
            descriptor: Some(descriptor),
            name,
            is_ethernet,
            open: watch::Sender::new(()),
        })
    }

    /// The name of the interface when it was adopted.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether it is a TAP device.
    #[must_use]
    pub fn is_ethernet(&self) -> bool {
        self.is_ethernet
    }

    /// Completes when the descriptor is closed.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut open = self.open.subscribe();
        async move { _ = open.changed().await }
    }

    /// See [`crate::device::Device::recv`].
    pub fn recv(&self, buffer: &mut [u8]) -> io::Result<(Offload, usize)> {
        read(self.as_fd(), buffer)
    }

    /// See [`crate::device::Device::send`].
    pub fn send<'a>(
        &self,
        offload: Offload,
        parts: impl Iterator<Item = &'a [u8]>,
    ) -> io::Result<usize> {
        write(self.as_fd(), Some(offload), parts)
    }
}

impl AsFd for VwireDevice {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor
            .as_ref()
            .expect("only the drop takes the descriptor")
            .as_fd()
    }
}

pub(super) fn read(device: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<(Offload, usize)> {
    let read = rustix::io::read(device, &mut *buffer)?;
    let header = buffer
        .get(..read)
        .and_then(|bytes| Offload::parse(bytes.first_chunk()?).ok());
    Ok(header.map_or((Offload::NONE, 0), |offload| {
        (offload, read - OFFLOAD_LENGTH)
    }))
}

/// `offload` is `None` for a device without that header.
pub(super) fn write<'a>(
    device: BorrowedFd<'_>,
    offload: Option<Offload>,
    parts: impl Iterator<Item = &'a [u8]>,
) -> io::Result<usize> {
    let header = offload.unwrap_or_default().encode();
    let mut slices = [IoSlice::new(&header); RUN_MAX + 1];
    let mut end = 1;
    for (slice, part) in slices[1..].iter_mut().zip(parts) {
        *slice = IoSlice::new(part);
        end += 1;
    }
    Ok(rustix::io::writev(
        device,
        &slices[usize::from(offload.is_none())..end],
    )?)
}

/// The descriptors that wait to be closed, and the number of threads that close them.
struct Closing {
    queue: VecDeque<(Option<OwnedFd>, watch::Sender<()>)>,
    threads: usize,
}

fn closing() -> MutexGuard<'static, Closing> {
    static CLOSING: Mutex<Closing> = Mutex::new(Closing {
        queue: VecDeque::new(),
        threads: 0,
    });
    lock(&CLOSING)
}

impl Drop for VwireDevice {
    fn drop(&mut self) {
        let mut state = closing();
        state
            .queue
            .push_back((self.descriptor.take(), self.open.clone()));
        if state.threads < CLOSERS_MAX {
            state.threads += 1;
            drop(state);
            if std::thread::Builder::new()
                .name("closer".to_owned())
                .spawn(close_queued)
                .is_err()
            {
                close_queued();
            }
        }
    }
}

fn close_queued() {
    let next = || {
        let mut state = closing();
        state.threads -= usize::from(state.queue.is_empty());
        state.queue.pop_front()
    };
    std::iter::from_fn(next).for_each(drop);
}

/// The devices that one worker reads. The set is readable while one of them is ready.
#[derive(Debug)]
pub struct DeviceSet(OwnedFd);

impl DeviceSet {
    /// Creates an empty set. Fails if the process has no free descriptors.
    pub fn new() -> io::Result<Self> {
        Ok(Self(epoll::create(CreateFlags::CLOEXEC)?))
    }

    /// Reports a device as `token` when it is deleted and, unless it `is_paused`, while it has
    /// packets.
    pub fn add(&self, device: &VwireDevice, token: u32, is_paused: bool) -> io::Result<()> {
        // A device never has priority data, but its deletion only wakes threads that poll for some
        // kind of input.
        let flags = if is_paused {
            EventFlags::PRI
        } else {
            EventFlags::IN
        };
        Ok(epoll::add(
            &self.0,
            device,
            EventData::new_u64(token.into()),
            flags,
        )?)
    }

    /// Removes a device, if it is there.
    pub fn remove(&self, device: &VwireDevice) {
        let _absent = epoll::delete(&self.0, device);
    }

    /// The tokens of some ready devices. Does not wait.
    pub fn ready(&self) -> impl Iterator<Item = u32> {
        let mut events = [Event {
            flags: EventFlags::empty(),
            data: EventData::new_u64(0),
        }; READY_MAX];
        let count = epoll::wait(&self.0, &mut events, Some(&Timespec::default())).unwrap_or(0);
        events
            .into_iter()
            .take(count)
            .map(|Event { data, .. }| data.u64() as u32)
    }
}

impl AsFd for DeviceSet {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
