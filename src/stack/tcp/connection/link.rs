//! Passes single packets to and from smoltcp.

use std::num::NonZeroUsize;

use smoltcp::iface::{Config, Interface, SocketSet};
use smoltcp::phy::{self, Checksum, DeviceCapabilities, Medium};
use smoltcp::time::Instant;
use smoltcp::wire::{HardwareAddress, TcpPacket};
use wire::packet::Packet;

use super::segments::with_checksum;

/// Bytes of a superpacket: as much as the worker sends in one system call.
const SUPERPACKET_LENGTH_MAX: usize = 60 << 10;
/// Bytes of an answer: the headers of IPv6 and TCP with all options.
const ANSWER_LENGTH_MAX: usize = 100;

/// An instance of smoltcp that accepts every address.
pub(super) fn interface() -> Interface {
    let mut config = Config::new(HardwareAddress::Ip);
    let mut seed = [0; 8];
    platform::entropy::fill(&mut seed);
    config.random_seed = u64::from_ne_bytes(seed);
    let mut link = Link {
        input: None,
        output: Output::new(&mut []),
    };
    let mut interface = Interface::new(config, &mut link, Instant::ZERO);
    interface.set_any_ip(true);
    interface
}

/// Whether a segment asks for a new connection.
pub(in crate::stack::tcp) fn is_opening(packet: &[u8]) -> bool {
    let segment = Packet::parse(packet)
        .map(|parsed| TcpPacket::new_checked(&packet[parsed.payload_offset..]));
    matches!(segment, Ok(Ok(tcp)) if tcp.syn() && !tcp.ack() && !tcp.rst())
}

/// The reset for a segment that belongs to no connection, if it needs one.
pub(in crate::stack::tcp) fn refuse(packet: &[u8]) -> Option<Vec<u8>> {
    with_checksum(receive(
        &mut interface(),
        &mut SocketSet::new(vec![]),
        packet,
        Instant::ZERO,
    )?)
}

/// Passes a segment to smoltcp, and returns its immediate answer without a checksum.
pub(super) fn receive(
    interface: &mut Interface,
    sockets: &mut SocketSet<'_>,
    packet: &[u8],
    time: Instant,
) -> Option<Vec<u8>> {
    let mut buffer = [0; ANSWER_LENGTH_MAX];
    let mut link = Link {
        input: Some(packet),
        output: Output::new(&mut buffer),
    };
    interface.poll_ingress_single(time, &mut link, sockets);
    let length = link.output.length?;
    Some(buffer[..length].to_vec())
}

/// Lets smoltcp write a superpacket without a checksum, and returns its length in bytes.
pub(super) fn transmit(
    interface: &mut Interface,
    sockets: &mut SocketSet<'_>,
    buffer: &mut [u8],
    time: Instant,
) -> Option<usize> {
    let mut link = Link {
        input: None,
        output: Output::new(buffer),
    };
    interface.poll_egress(time, &mut link, sockets);
    link.output.length
}

/// A device for one call of smoltcp. It has at most one packet, and takes at most one.
struct Link<'a> {
    input: Option<&'a [u8]>,
    output: Output<'a>,
}

struct Input<'a>(&'a [u8]);

struct Output<'a> {
    buffer: &'a mut [u8],
    /// Bytes of the packet in `buffer`.
    length: Option<usize>,
}

impl<'a> Output<'a> {
    fn new(buffer: &'a mut [u8]) -> Self {
        Self {
            buffer,
            length: None,
        }
    }
}

impl<'a> phy::Device for Link<'a> {
    type RxToken<'t>
        = Input<'a>
    where
        Self: 't;
    type TxToken<'t>
        = &'t mut Output<'a>
    where
        Self: 't;

    fn receive(&mut self, _: Instant) -> Option<(Input<'a>, &mut Output<'a>)> {
        Some((Input(self.input.take()?), &mut self.output))
    }

    fn transmit(&mut self, _: Instant) -> Option<&mut Output<'a>> {
        Some(&mut self.output)
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ip;
        // With the real MTU, smoltcp 0.14 would drop its own IPv6 superpackets.
        capabilities.max_transmission_unit = SUPERPACKET_LENGTH_MAX;
        // The device has verified what needs it, and the tunnel carries segments without a
        // checksum.
        capabilities.checksum.ipv4 = Checksum::Tx;
        capabilities.checksum.tcp = Checksum::None;
        capabilities.segmentation.tcpv4 = NonZeroUsize::new(SUPERPACKET_LENGTH_MAX);
        capabilities.segmentation.tcpv6 = NonZeroUsize::new(SUPERPACKET_LENGTH_MAX);
        capabilities
    }
}

impl phy::RxToken for Input<'_> {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(self.0)
    }
}

impl phy::TxToken for &mut Output<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, write: F) -> R {
        match self.buffer.get_mut(..length) {
            Some(packet) => {
                self.length = Some(length);
                write(packet)
            }
            // An ICMP error about an IPv6 extension header, which is not worth sending.
            None => write(&mut vec![0; length]),
        }
    }
}
