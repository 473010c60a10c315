//! Passes single packets to and from smoltcp.

use std::num::NonZeroUsize;

use smoltcp::iface::{Config, Interface, SocketSet};
use smoltcp::phy::{self, Checksum, DeviceCapabilities, Medium};
use smoltcp::time::Instant;
use smoltcp::wire::{HardwareAddress, Ipv4Packet, Ipv6Packet, TcpPacket, TcpSeqNumber};
use wire::mss::{clamp_mss, is_syn};
use wire::offload::{Offload, Segments};
use wire::packet::Packet;
use wire::transport::Transport;

/// Bytes of a superpacket: as much as the worker sends in one system call.
const SUPERPACKET_LENGTH_MAX: usize = 60 << 10;
/// Bytes of an answer: the headers of IPv6 and TCP with all options.
const ANSWER_LENGTH_MAX: usize = 100;
/// Bytes of a TCP header without options.
const TCP_LENGTH: u8 = 20;
/// The MSS of a peer that announces none (RFC 9293 section 3.7.1). We also use it instead of a smaller one.
const MSS_DEFAULT: u16 = 536;

/// The limits for the segments that we send, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    pub(super) mtu: u16,
    peer_mss: u16,
}

impl Sizes {
    pub(super) fn new(mtu: u16) -> Self {
        Self { mtu, peer_mss: MSS_DEFAULT }
    }

    /// Notes the MSS in a SYN.
    pub(super) fn learn(&mut self, packet: &[u8]) {
        let announced = segment(packet).and_then(|(_, tcp)| tcp.options_summary().ok()?.max_segment_size);
        self.peer_mss = announced.map_or(self.peer_mss, |mss| mss.max(MSS_DEFAULT));
    }
}

/// An instance of smoltcp that accepts every address.
pub(super) fn interface() -> Interface {
    let mut config = Config::new(HardwareAddress::Ip);
    let mut seed = [0; 8];
    platform::entropy::fill(&mut seed);
    config.random_seed = u64::from_ne_bytes(seed);
    let mut link = Link { input: None, output: Output::new(&mut []) };
    let mut interface = Interface::new(config, &mut link, Instant::ZERO);
    interface.set_any_ip(true);
    interface
}

/// Whether a segment asks for a new connection.
pub(in crate::stack::tcp) fn is_opening(packet: &[u8]) -> bool {
    segment(packet).is_some_and(|(_, tcp)| tcp.syn() && !tcp.ack() && !tcp.rst())
}

/// The reset for a segment that belongs to no connection, if it needs one.
pub(in crate::stack::tcp) fn refuse(packet: &[u8]) -> Option<Vec<u8>> {
    receive(&mut interface(), &mut SocketSet::new(vec![]), packet, Instant::ZERO)
}

/// Passes a segment to smoltcp, and returns its immediate answer.
pub(super) fn receive(
    interface: &mut Interface,
    sockets: &mut SocketSet<'_>,
    packet: &[u8],
    time: Instant,
) -> Option<Vec<u8>> {
    let mut buffer = [0; ANSWER_LENGTH_MAX];
    let mut link = Link { input: Some(packet), output: Output::new(&mut buffer) };
    interface.poll_ingress_single(time, &mut link, sockets);
    let length = link.output.length?;
    let packet = Packet::parse(&buffer[..length]).ok()?;
    Transport::of(&packet, &buffer)?.complete(&packet, &mut buffer);
    Some(buffer[..length].to_vec())
}

/// Lets smoltcp write a superpacket whose segments fit `sizes`. Returns its offload information and its length in bytes.
pub(super) fn transmit(
    interface: &mut Interface,
    sockets: &mut SocketSet<'_>,
    buffer: &mut [u8],
    sizes: Sizes,
    time: Instant,
) -> Option<(Offload, usize)> {
    let mut link = Link { input: None, output: Output::new(buffer) };
    interface.poll_egress(time, &mut link, sockets);
    let length = link.output.length?;
    let packet = Packet::parse(&buffer[..length]).ok()?;
    if is_syn(&packet, buffer) {
        clamp_mss(&packet, buffer, sizes.mtu, false);
    }
    let transport = Transport::of(&packet, buffer)?;
    let at = transport.start + transport.checksum_offset();
    buffer[at..at + 2].copy_from_slice(&transport.pseudo_header(&packet).folded());
    let headers = transport.headers as u16;
    let size = sizes.peer_mss.min(sizes.mtu - headers);
    // Even a single segment is described as a superpacket, so that the fast path may split it for a narrow path.
    let segments = Segments { kind: transport.segment_kind(&packet), size, headers };
    let segments = (packet.length > transport.headers).then_some(segments);
    Some((Offload { checksum: Some(transport.partial_checksum()), segments }, packet.length))
}

/// A copy of a segment without its options and its data.
pub(super) struct Acknowledgement {
    bytes: [u8; ANSWER_LENGTH_MAX],
    /// Where the TCP header starts.
    start: usize,
}

impl Acknowledgement {
    /// `None` if the segment acknowledges nothing.
    pub(super) fn of(packet: &[u8]) -> Option<Self> {
        let (start, _) = segment(packet).filter(|(_, tcp)| tcp.ack() && !tcp.rst())?;
        let length = start + usize::from(TCP_LENGTH);
        let mut bytes = [0; ANSWER_LENGTH_MAX];
        bytes.get_mut(..length)?.copy_from_slice(&packet[..length]);
        if bytes[0] >> 4 == 4 {
            Ipv4Packet::new_unchecked(&mut bytes).set_total_len(length as u16);
        } else {
            let mut header = Ipv6Packet::new_unchecked(&mut bytes);
            header.set_payload_len((length - header.header_len()) as u16);
        }
        let mut tcp = TcpPacket::new_unchecked(&mut bytes[start..]);
        tcp.set_header_len(TCP_LENGTH);
        tcp.clear_flags();
        tcp.set_ack(true);
        Some(Self { bytes, start })
    }

    pub(super) fn number(&self) -> TcpSeqNumber {
        TcpPacket::new_unchecked(&self.bytes[self.start..]).ack_number()
    }

    /// The packet, with another acknowledgement number.
    pub(super) fn with_number(&mut self, number: TcpSeqNumber) -> &[u8] {
        TcpPacket::new_unchecked(&mut self.bytes[self.start..]).set_ack_number(number);
        &self.bytes[..self.start + usize::from(TCP_LENGTH)]
    }
}

/// The TCP segment of a packet, and its offset.
fn segment(packet: &[u8]) -> Option<(usize, TcpPacket<&[u8]>)> {
    let start = Packet::parse(packet).ok()?.payload_offset;
    Some((start, TcpPacket::new_checked(&packet[start..]).ok()?))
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
        Self { buffer, length: None }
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
        // The device has verified what needs it, and the tunnel carries segments without a checksum.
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
