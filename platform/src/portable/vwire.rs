//! Virtual wires need the network namespaces of Linux, so no device of one can exist here.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;

use wire::offload::Offload;

/// Always fails with `Unsupported`.
pub fn check_supported() -> io::Result<()> {
    Err(refusal())
}

fn refusal() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "this system has no virtual wires: open the wire on a Linux machine",
    )
}

/// The device of a wire. It cannot be created.
#[derive(Debug)]
pub struct VwireDevice(Infallible);

impl VwireDevice {
    /// Always fails with `Unsupported`.
    pub fn adopt<D>(_descriptor: D) -> io::Result<Self> {
        Err(refusal())
    }

    pub fn name(&self) -> &str {
        match self.0 {}
    }

    pub fn is_ethernet(&self) -> bool {
        match self.0 {}
    }

    pub fn closed(&self) -> impl Future<Output = ()> + Send + use<> {
        std::future::ready(())
    }

    pub fn recv(&self, _: &mut [u8]) -> io::Result<(Offload, usize)> {
        match self.0 {}
    }

    pub fn send<'a>(&self, _: Offload, _: impl Iterator<Item = &'a [u8]>) -> io::Result<usize> {
        match self.0 {}
    }
}

#[cfg(unix)]
impl std::os::fd::AsFd for VwireDevice {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        match self.0 {}
    }
}

/// Finds the internet for the guests of wires. It cannot be created.
#[derive(Debug)]
pub struct Surroundings(Infallible);

impl Surroundings {
    /// Always fails with `Unsupported`.
    pub fn open(_mesh_index: u32) -> io::Result<Self> {
        Err(refusal())
    }

    pub fn is_routed_away(&self, _: IpAddr) -> bool {
        match self.0 {}
    }

    pub fn is_local(&self, _: IpAddr) -> bool {
        match self.0 {}
    }

    pub fn is_near(&self, _: IpAddr) -> bool {
        match self.0 {}
    }
}

/// The devices that one worker reads. It is always empty.
#[derive(Debug)]
pub struct DeviceSet(());

impl DeviceSet {
    pub fn new() -> io::Result<Self> {
        Ok(Self(()))
    }

    pub fn add(&self, device: &VwireDevice, _token: u32, _is_paused: bool) -> io::Result<()> {
        match device.0 {}
    }

    pub fn remove(&self, _: &VwireDevice) {}

    pub fn ready(&self) -> impl Iterator<Item = u32> {
        std::iter::empty()
    }
}
