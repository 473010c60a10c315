//! The TUN device, through which packets enter and leave the machine's network stack.
//!
//! It is synchronous and non-blocking; a worker polls it. Addresses, routes, MTU and link state are
//! set through netlink. The device is not persistent: it disappears when its last descriptor
//! closes, even after kill -9.
//!
//! With offload (IFF_VNET_HDR, which every supported Linux has), one read returns a superpacket of
//! up to 64 KiB that the kernel has not segmented, and one write accepts such a superpacket. An
//! [`Offload`] describes its segments. If the kernel refuses offload, packets are read and written
//! one by one, and [`Device::offloads`] says so.

use std::ffi::c_int;
use std::fmt;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, IntoRawFd};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use anyhow::{anyhow, ensure};
use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use rustix::net::netdevice::name_to_index;
use tun_rs::{DeviceBuilder, DeviceBuilderGuard, SyncDevice};
use wire::offload::{OFFLOAD_LENGTH, Offload};

use super::vwire::{IFNAMSIZ, IFREQ_LENGTH};
use crate::device::{Device, Offloads};
use crate::poll::Readiness;
use crate::tun::{NAME_LENGTH_MAX, Queues};

/// The device file through which TUN interfaces are created.
pub(super) const DEVICE: &str = "/dev/net/tun";
/// From Linux's `if_tun.h`: the call that creates a device, and the flags `IFF_TUN` and
/// `IFF_NO_PI`.
const TUNSETIFF: Opcode = opcode::write::<c_int>(b'T', 202);
const PLAIN_TUN: u16 = 0x0001 | 0x1000;

/// One queue of our TUN interface.
pub struct Tun {
    device: SyncDevice,
    name: String,
    index: u32,
}

impl Tun {
    /// Creates the interface `name` in the network namespace of the calling thread. It is down and
    /// has no addresses.
    ///
    /// # Errors
    /// A sentence with a solution. An existing interface with this name is not changed.
    pub fn create(name: &str, queues: Queues) -> anyhow::Result<Self> {
        ensure!(
            is_name(name),
            "{name:?} is not a valid interface name: use 1 to {NAME_LENGTH_MAX} characters \
             without spaces, `/`, `:` or `%`"
        );
        Self::open(name, queues).map_err(|error| refusal(&error, name))
    }

    fn open(name: &str, queues: Queues) -> io::Result<Self> {
        // Check this first, because tun-rs would create a missing device file.
        if !Path::new(DEVICE).exists() {
            return Err(Errno::NOENT.into());
        }

        // Otherwise, the kernel would give us an existing persistent TUN with this name, whichever
        // program has created it. Any socket will do: it only identifies the network namespace.
        match name_to_index(UnixDatagram::unbound()?, name) {
            Err(Errno::NODEV) => {}
            found => return Err(found.err().unwrap_or(Errno::EXIST).into()),
        }

        let builder = DeviceBuilder::new()
            .name(name)
            .packet_information(false)
            .inherit_enable_state();
        let set_queues = |builder: &mut DeviceBuilderGuard<'_>| {
            builder.multi_queue(queues == Queues::Several);
        };
        let device = builder
            .offload(true)
            .with(set_queues)
            .build_sync()
            .or_else(|_| open_plain(name))?;

        device.set_nonblocking(true)?;
        let index = device.if_index()?;
        Ok(Self {
            device,
            name: name.to_owned(),
            index,
        })
    }

    /// The index of the interface in its network namespace.
    #[must_use]
    pub fn index(&self) -> u32 {
        self.index
    }
}

impl Device for Tun {
    fn name(&self) -> &str {
        &self.name
    }

    fn offloads(&self) -> Offloads {
        match (self.device.tcp_gso(), self.device.udp_gso()) {
            (false, _) => Offloads::None,
            (true, false) => Offloads::Tcp,
            (true, true) => Offloads::TcpAndUdp,
        }
    }

    /// Fails unless the interface was created with [`Queues::Several`], and has offload.
    fn another_queue(&self) -> Option<io::Result<Box<dyn Device>>> {
        Some(self.device.try_clone().and_then(|device| {
            device.set_nonblocking(true)?;
            Ok(Box::new(Self {
                device,
                name: self.name.clone(),
                index: self.index,
            }) as _)
        }))
    }

    fn readiness(&self) -> Readiness<'_> {
        Readiness(self.device.as_fd())
    }

    /// The length is 0 if the kernel's header is invalid.
    fn recv(&self, buffer: &mut [u8]) -> io::Result<(Offload, usize)> {
        if self.offloads() == Offloads::None {
            return Ok((
                Offload::NONE,
                self.device.recv(&mut buffer[OFFLOAD_LENGTH..])?,
            ));
        }
        super::vwire::read(self.device.as_fd(), buffer)
    }

    /// Fails with `InvalidInput` if this is not an IP packet, and with EIO while the interface is
    /// down.
    fn send(&self, offload: Offload, parts: &mut dyn Iterator<Item = &[u8]>) -> io::Result<usize> {
        let header = (self.offloads() != Offloads::None).then_some(offload);
        super::vwire::write(self.device.as_fd(), header, parts)
    }
}

impl fmt::Debug for Tun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tun")
            .field("name", &self.name)
            .field("index", &self.index)
            .finish_non_exhaustive()
    }
}

/// Whether the kernel accepts the name (`dev_valid_name`). Excludes patterns with `%d`, which the
/// kernel would fill in.
#[must_use]
pub(super) fn is_name(name: &str) -> bool {
    (1..=NAME_LENGTH_MAX).contains(&name.len())
        && name != "."
        && name != ".."
        && !name.contains(|c: char| c.is_whitespace() || c.is_control() || "/:%".contains(c))
}

/// Creates a device with one queue and no offload. tun-rs cannot do that on a kernel that refuses
/// `TUNSETOFFLOAD`, as sandboxes do, because it uses that call to turn offload off.
#[expect(
    unsafe_code,
    reason = "no library creates a device without further calls"
)]
fn open_plain(name: &str) -> io::Result<SyncDevice> {
    let file = File::options().read(true).write(true).open(DEVICE)?;
    let mut request = [0u8; IFREQ_LENGTH];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[IFNAMSIZ..][..2].copy_from_slice(&PLAIN_TUN.to_ne_bytes());
    // SAFETY: the descriptor belongs to the TUN driver, which reads and writes one `struct ifreq`
    // for this opcode.
    unsafe { ioctl(&file, Updater::<TUNSETIFF, _>::new(&mut request)) }?;
    // SAFETY: we own the descriptor, and its device has neither packet information nor a header for
    // offload.
    unsafe { SyncDevice::from_fd(file.into_raw_fd()) }
}

fn refusal(error: &io::Error, name: &str) -> anyhow::Error {
    match Errno::from_io_error(error) {
        Some(Errno::PERM | Errno::ACCESS) => {
            anyhow!(
                "creating a network interface needs root or CAP_NET_ADMIN: run hopmesh with sudo, \
                 or add --userspace"
            )
        }
        Some(Errno::BUSY | Errno::EXIST) => anyhow!(
            "an interface named {name} already exists: set another `interface.name` in the \
             configuration, or remove it with `ip link del {name}`"
        ),
        Some(Errno::NODEV | Errno::NXIO | Errno::NOENT) => anyhow!(
            "{DEVICE} is missing: load it with `modprobe tun`, or add it to the container \
             (`--device {DEVICE}`); --userspace needs no device"
        ),
        _ => anyhow!("cannot create a TUN interface: {error}; --userspace needs none"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_and_template_names_are_rejected_early() {
        for name in [
            "",
            "a-name-of-16-chr",
            ".",
            "..",
            "a b",
            "a/b",
            "a:b",
            "hm%d",
            "a\tb",
            "a\0b",
            "é\u{a0}",
        ] {
            assert!(
                Tun::create(name, Queues::One)
                    .unwrap_err()
                    .to_string()
                    .contains("not a valid interface name"),
                "{name:?} must be refused"
            );
        }
        for name in ["hm-home", "a-name-of-15-ch", "x", "hm.1"] {
            assert!(is_name(name), "{name:?} must be accepted");
        }
    }

    #[test]
    fn an_interface_that_exists_is_left_alone() {
        let error = Tun::create("lo", Queues::One).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("interface named lo already exists"),
            "{error}"
        );
    }

    #[test]
    fn kernel_errors_map_to_specific_errors() {
        let of = |errno: Errno| refusal(&errno.into(), "hm-x").to_string();
        assert!(of(Errno::PERM).contains("needs root"));
        assert!(of(Errno::BUSY).contains("already exists"));
        assert!(of(Errno::NODEV).contains("is missing"));
        assert!(of(Errno::NOMEM).starts_with("cannot create"));
    }
}
