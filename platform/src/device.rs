//! The device through which IP packets enter and leave the mesh on this machine.
//!
//! A batch is a superpacket: up to 64 KiB of one flow with an [`Offload`] that describes its
//! segments. A device without offloads passes one packet at a time.

use std::io;

use wire::offload::Offload;

use crate::poll::Readiness;

/// One queue of a device. One worker thread owns it. No method ever waits.
pub trait Device: Send {
    /// The name for messages and reports. For a TUN device, this is the name of its interface.
    fn name(&self) -> &str;

    /// The superpackets that [`Device::send`] accepts.
    fn offloads(&self) -> Offloads;

    /// Opens a queue for another worker. The packets of one flow must stay in one queue.
    /// `None` if this kind of device has only one queue, so that the node runs one worker.
    fn another_queue(&self) -> Option<io::Result<Box<dyn Device>>> {
        None
    }

    /// Wakes the worker for as long as [`Device::recv`] has a packet or an error. A device that the
    /// system does not know owns a [`crate::poll::Wake`], and returns the readiness of that.
    fn readiness(&self) -> Readiness<'_>;

    /// Reads one packet or superpacket into `buffer`, after the first
    /// [`wire::offload::OFFLOAD_LENGTH`] bytes, which the device may overwrite. Returns its offload
    /// information and its length in bytes.
    ///
    /// # Errors
    /// `WouldBlock` if there is no packet, and `InvalidInput` if an unusable packet was dropped.
    /// Any other error means that the device is gone, and ends the node.
    fn recv(&self, buffer: &mut [u8]) -> io::Result<(Offload, usize)>;

    /// Writes one packet or superpacket, which is composed of up to [`wire::offload::RUN_MAX`]
    /// parts. With [`Offloads::None`], it is always a single packet with complete checksums.
    /// Returns the number of bytes written, including any header of the device.
    ///
    /// # Errors
    /// Any error means that this packet was dropped.
    fn send(&self, offload: Offload, parts: &mut dyn Iterator<Item = &[u8]>) -> io::Result<usize>;
}

/// The offloads of a device: it segments the superpackets that we write, and completes their
/// checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offloads {
    /// None: packets are read and written one by one.
    None,
    /// For TCP (TUN since Linux 2.6.27).
    Tcp,
    /// For UDP as well (TUN since Linux 6.2).
    TcpAndUdp,
}
