//! Stands between smoltcp and the peer, and edits their segments so that a [`Sender`] controls the
//! data that we send.

use std::time::Instant;

use smoltcp::wire::{Ipv4Packet, Ipv6Packet, TcpPacket, TcpSeqNumber};
use wire::mss::clamp_mss;
use wire::offload::{self, Offload};
use wire::packet::Packet;
use wire::transport::Transport;

use super::sender::Sender;

/// Bytes of a TCP header without options.
const TCP_LENGTH: usize = 20;
/// The MSS of a peer that announces none (RFC 9293 section 3.7.1). We also use it instead of a
/// smaller one.
const MSS_DEFAULT: u16 = 536;
/// The largest shift of a window (RFC 7323 section 2.3).
const WINDOW_SCALE_MAX: u8 = 14;

pub(super) struct Segments {
    pub(super) sender: Sender,
    /// Bytes of the longest packet.
    pub(super) mtu: u16,
    peer_mss: u16,
    peer_window_scale: u8,
    is_peer_full: bool,
    /// The sequence number of the first byte that is not acknowledged; `None` before our SYN.
    first: Option<TcpSeqNumber>,
    /// The headers of smoltcp's last segment, without options. They have its latest acknowledgement
    /// and window.
    headers: Vec<u8>,
}

impl Segments {
    pub(super) fn new(mtu: u16) -> Self {
        Self {
            sender: Sender::new(MSS_DEFAULT.into()),
            mtu,
            peer_mss: MSS_DEFAULT,
            peer_window_scale: 0,
            is_peer_full: false,
            first: None,
            headers: vec![],
        }
    }

    /// Reads a segment of the peer, and narrows its window to the sender's. smoltcp holds `queued`
    /// bytes for the peer.
    pub(super) fn incoming(
        &mut self,
        packet: &mut [u8],
        queued: usize,
        is_established: bool,
        now: Instant,
    ) {
        let Ok(Packet { payload_offset, .. }) = Packet::parse(packet) else {
            return;
        };
        let Ok(mut tcp) = TcpPacket::new_checked(&mut packet[payload_offset..]) else {
            return;
        };
        let Ok(options) = tcp.options_summary() else {
            return;
        };

        if tcp.syn() && !is_established {
            let room = self
                .mtu
                .saturating_sub((payload_offset + TCP_LENGTH) as u16);
            self.peer_mss = options
                .max_segment_size
                .unwrap_or(0)
                .min(room)
                .max(MSS_DEFAULT);
            self.peer_window_scale = options.window_scale.unwrap_or(0).min(WINDOW_SCALE_MAX);
            self.sender = Sender::new(self.peer_mss.into());
        }

        if !tcp.ack() || tcp.rst() {
            return;
        }
        let Some(first) = self.first else {
            return;
        };
        // The addition is for the FIN.
        let Some(length) = distance(first, tcp.ack_number()).filter(|length| *length <= queued + 1)
        else {
            return;
        };

        let first = *self.first.insert(tcp.ack_number());
        let position = |number: u32| distance(first, TcpSeqNumber(number.cast_signed()));
        let ranges = options.sack_ranges.into_iter().flatten();
        let ranges = ranges.filter_map(|(start, end)| Some(position(start)?..position(end)?));
        self.sender.handle_acknowledgement(length, ranges, now);

        self.is_peer_full = tcp.window_len() == 0;
        let unit = if tcp.syn() {
            1
        } else {
            1 << self.peer_window_scale
        };
        let window = u16::try_from(self.sender.window().div_ceil(unit)).unwrap_or(u16::MAX);
        tcp.set_window_len(tcp.window_len().min(window));
    }

    /// Takes a segment of smoltcp, and removes the data that was sent before. Returns its offload
    /// information and its new length in bytes; `None` if the sender has missed data, so that the
    /// connection must end.
    pub(super) fn outgoing(&mut self, packet: &mut [u8], now: Instant) -> Option<(Offload, usize)> {
        let parsed = Packet::parse(packet).ok()?;
        let Transport { start, headers, .. } = Transport::of(&parsed, packet)?;
        self.advertise(packet, start);

        let mut length = packet.len();
        let tcp = TcpPacket::new_unchecked(&packet[start..]);
        let number = tcp.seq_number();
        if tcp.syn() {
            self.first = Some(number + 1);
            clamp_mss(&parsed, packet, self.mtu, false);
        }

        let is_window_probe = self.is_peer_full && length == headers + 1;
        if let Some(first) = self.first
            && length > headers
            && !is_window_probe
        {
            let repeated = distance(number, first + self.sender.sent())?;
            let old = repeated.min(length - headers);
            self.sender.handle_sent(&packet[headers + old..], now);
            // What starts earlier is a keepalive, or smoltcp has missed an acknowledgement. It
            // needs an answer.
            if repeated > 0 && number >= first {
                TcpPacket::new_unchecked(&mut packet[start..]).set_seq_number(number + repeated);
                packet.copy_within(headers + old.., headers);
                length -= old;
            }
        }

        self.finish(&mut packet[..length])
    }

    /// Takes smoltcp's immediate answer to a segment.
    pub(super) fn answer(&mut self, mut packet: Vec<u8>) -> Option<Vec<u8>> {
        let parsed = Packet::parse(&packet).ok()?;
        let transport = Transport::of(&parsed, &packet)?;
        self.advertise(&mut packet, transport.start);
        with_checksum(packet)
    }

    /// Narrows our window by one unit of its scale, and remembers the headers. smoltcp rounds the
    /// window down, so its end can move backwards. It would then ignore even the acknowledgements
    /// of a peer that has used all of it.
    fn advertise(&mut self, packet: &mut [u8], start: usize) {
        let mut tcp = TcpPacket::new_unchecked(&mut packet[start..]);
        tcp.set_window_len(tcp.window_len().saturating_sub(1));
        if !tcp.rst() {
            packet[..start + TCP_LENGTH].clone_into(&mut self.headers);
        }
    }

    /// Writes a lost segment into `buffer`, if one is due. Returns its offload information and its
    /// length in bytes.
    pub(super) fn poll_retransmission(
        &mut self,
        buffer: &mut [u8],
        now: Instant,
    ) -> Option<(Offload, usize)> {
        let (headers, data) = buffer.split_at_mut(self.headers.len());
        let positions = self.sender.poll_retransmission(data, now)?;
        self.write_headers(headers, positions.start)?;
        self.finish(&mut buffer[..self.headers.len() + positions.len()])
    }

    /// The answer to a SYN. A peer that has forgotten the connection resets it, and can then use
    /// its port again (RFC 5961 section 4.2).
    pub(super) fn challenge(&self) -> Option<Vec<u8>> {
        let mut packet = self.headers.clone();
        self.write_headers(&mut packet, self.sender.sent())?;
        set_length(&mut packet);
        with_checksum(packet)
    }

    /// Writes the headers for the data at a position of the sender.
    fn write_headers(&self, headers: &mut [u8], position: usize) -> Option<()> {
        headers.copy_from_slice(&self.headers);
        let mut tcp = TcpPacket::new_unchecked(headers.last_chunk_mut::<TCP_LENGTH>()?);
        tcp.set_header_len(TCP_LENGTH as u8);
        tcp.clear_flags();
        tcp.set_ack(true);
        tcp.set_seq_number(self.first? + position);
        Some(())
    }

    /// Sets the length of a packet, and leaves its checksum and its segmentation to the worker.
    fn finish(&self, packet: &mut [u8]) -> Option<(Offload, usize)> {
        let length = packet.len();
        set_length(packet);
        let parsed = Packet::parse(packet).ok()?;
        let transport = Transport::of(&parsed, packet)?;

        let at = transport.start + transport.checksum_offset();
        packet[at..at + 2].copy_from_slice(&transport.pseudo_header(&parsed).folded());

        let headers = transport.headers as u16;
        let size = self.peer_mss.min(self.mtu - headers);
        // Even a single segment is described as a superpacket, so that the fast path may split it
        // for a narrow path.
        let segments = offload::Segments {
            kind: transport.segment_kind(&parsed),
            size,
            headers,
        };
        let segments = (length > transport.headers).then_some(segments);

        Some((
            Offload {
                checksum: Some(transport.partial_checksum()),
                segments,
            },
            length,
        ))
    }
}

/// Removes the FIN from a segment with data, and returns it as a segment of its own. smoltcp would
/// accept a FIN even if it had no room for all data before it.
pub(super) fn split_fin(packet: &mut [u8]) -> Option<Vec<u8>> {
    let Transport { start, headers, .. } = Transport::of(&Packet::parse(packet).ok()?, packet)?;
    let data_length = packet.len() - headers;
    if data_length == 0 || !TcpPacket::new_unchecked(&packet[start..]).fin() {
        return None;
    }
    let mut fin = packet[..headers].to_vec();
    TcpPacket::new_unchecked(&mut packet[start..]).set_fin(false);
    let mut tcp = TcpPacket::new_unchecked(&mut fin[start..]);
    tcp.set_seq_number(tcp.seq_number() + data_length);
    set_length(&mut fin);
    Some(fin)
}

/// Makes the IP header state the length of `packet`.
fn set_length(packet: &mut [u8]) {
    let length = packet.len();
    if packet[0] >> 4 == 4 {
        let mut ip = Ipv4Packet::new_unchecked(packet);
        ip.set_total_len(length as u16);
        ip.fill_checksum();
    } else {
        let mut ip = Ipv6Packet::new_unchecked(packet);
        ip.set_payload_len((length - ip.header_len()) as u16);
    }
}

/// The segment with its checksum.
pub(super) fn with_checksum(mut packet: Vec<u8>) -> Option<Vec<u8>> {
    let parsed = Packet::parse(&packet).ok()?;
    Transport::of(&parsed, &packet)?.complete(&parsed, &mut packet);
    Some(packet)
}

/// The bytes from one sequence number to another; `None` if that one is earlier.
fn distance(from: TcpSeqNumber, to: TcpSeqNumber) -> Option<usize> {
    to.0.wrapping_sub(from.0).try_into().ok()
}
