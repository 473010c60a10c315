//! A TUN device with one queue and no offloads: utun on macOS, Wintun on Windows.
//!
//! It disappears with its process, even after kill -9, and takes its addresses and routes along.

mod link;
#[cfg(windows)]
mod reader;

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;

use anyhow::anyhow;
use tun_rs::{DeviceBuilder, SyncDevice};
use wire::offload::{OFFLOAD_LENGTH, Offload};

use super::diversion;
use crate::device::{Device, Offloads};
use crate::poll::Readiness;
use crate::tun::Queues;

pub(super) use link::Link;

/// Our TUN interface.
pub struct Tun {
    link: Arc<Link>,
    #[cfg(windows)]
    reader: reader::Reader,
}

impl Tun {
    /// Creates the interface `name`, without addresses. macOS chooses the name itself, unless it
    /// starts with `utun`.
    ///
    /// # Errors
    /// A sentence with a solution.
    pub fn create(name: &str, _: Queues) -> anyhow::Result<Self> {
        Self::open(name).map_err(|error| refusal(error, name))
    }

    fn open(name: &str) -> io::Result<Self> {
        // Wintun would open the adapter of another program.
        if if_addrs::get_if_addrs()?
            .iter()
            .any(|other| other.name == name && other.is_oper_up())
        {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let link = Link::register(build(name)?)?;
        cfg_select! {
            windows => { Ok(Self { reader: reader::Reader::start(link.clone())?, link }) }
            _ => { link.device.set_nonblocking(true).map(|()| Self { link }) }
        }
    }

    /// The index of the interface.
    #[must_use]
    pub fn index(&self) -> u32 {
        self.link.index
    }

    fn write(&self, packet: &[u8]) -> io::Result<usize> {
        cfg_select! {
            windows => { self.link.device.try_send(packet) }
            _ => { self.link.device.send(packet) }
        }
    }
}

impl std::fmt::Debug for Tun {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tun")
            .field("name", &self.link.name)
            .finish_non_exhaustive()
    }
}

fn build(name: &str) -> io::Result<SyncDevice> {
    let builder = DeviceBuilder::new();
    cfg_select! {
        windows => {
            use crate::windows::wintun;
            builder.name(name).device_guid(wintun::guid(name)).wintun_file(wintun::library()?).build_sync()
        }
        target_os = "macos" => {
            // tun-rs adds and removes the four bytes with which utun starts each packet.
            let builder = builder.packet_information(false).associate_route(false);
            if name.starts_with("utun") { builder.name(name).build_sync() } else { builder.build_sync() }
        }
        _ => { builder.name(name).build_sync() }
    }
}

fn refusal(error: io::Error, name: &str) -> anyhow::Error {
    let kind = error.kind();
    if kind == ErrorKind::PermissionDenied {
        let how = crate::advice::WITH_PRIVILEGES;
        anyhow!(
            "creating a network interface needs privileges: run hopmesh {how}, or use --userspace"
        )
    } else if matches!(kind, ErrorKind::AlreadyExists | ErrorKind::ResourceBusy) {
        anyhow!(
            "an interface named {name} already exists: set another `interface.name` in the \
             configuration"
        )
    } else if kind == ErrorKind::NotFound && cfg!(windows) {
        // Wintun is missing, and the error says where to get it.
        error.into()
    } else {
        anyhow!("cannot create a TUN interface ({error}): use --userspace to run without one")
    }
}

impl Device for Tun {
    fn name(&self) -> &str {
        &self.link.name
    }

    fn offloads(&self) -> Offloads {
        Offloads::None
    }

    fn readiness(&self) -> Readiness<'_> {
        cfg_select! {
            windows => { self.reader.readiness() }
            _ => { Readiness(std::os::fd::AsFd::as_fd(&self.link.device)) }
        }
    }

    /// Fails with `Interrupted` after a packet that is not for the mesh.
    fn recv(&self, buffer: &mut [u8]) -> io::Result<(Offload, usize)> {
        let buffer = &mut buffer[OFFLOAD_LENGTH..];
        let length = cfg_select! {
            windows => { self.reader.recv(buffer) }
            _ => { self.link.device.recv(buffer) }
        }?;
        match addresses(&buffer[..length]) {
            // macOS sends packets for the interface's own IPv4 address through it, instead of
            // through loopback.
            Some((source, destination)) if source == destination => {
                drop(self.write(&buffer[..length]))
            }
            Some((_, destination)) if diversion::is_blocked(self.link.index, destination) => {}
            _ => return Ok((Offload::NONE, length)),
        }
        Err(ErrorKind::Interrupted.into())
    }

    fn send(&self, _: Offload, parts: &mut dyn Iterator<Item = &[u8]>) -> io::Result<usize> {
        let first = parts.next().unwrap_or_default();
        let Some(second) = parts.next() else {
            return self.write(first);
        };
        self.write(
            &[first, second]
                .into_iter()
                .chain(parts)
                .collect::<Vec<_>>()
                .concat(),
        )
    }
}

/// The source and the destination of an IP packet.
fn addresses(packet: &[u8]) -> Option<(IpAddr, IpAddr)> {
    let v4 = |offset: usize| {
        packet
            .get(offset..)?
            .first_chunk::<4>()
            .copied()
            .map(IpAddr::from)
    };
    let v6 = |offset: usize| {
        packet
            .get(offset..)?
            .first_chunk::<16>()
            .copied()
            .map(IpAddr::from)
    };
    if packet.first()? >> 4 == 4 {
        v4(12).zip(v4(16))
    } else {
        v6(8).zip(v6(24))
    }
}
