//! Splits superpackets into packets, like the kernel's own segmentation (`tcp_gso_segment`,
//! `udp_gso_segment`).
//!
//! Each packet gets a copy of the headers. Lengths, IPv4 identification and TCP sequence numbers
//! are adjusted; CWR is only set in the first packet, FIN and PSH only in the last. TCP and UDP
//! checksums are left out.

use crate::header::{CWR, FIN, PSH, put, set_length};
use std::ops::Range;
use wire::offload::Offload;
use wire::packet::Packet;
use wire::transport::{Transport, TransportKind};

/// How one superpacket is split.
#[derive(Debug, Clone, Copy)]
pub struct Segmenter {
    packet: Packet,
    transport: Transport,
    /// Payload bytes in each packet except the last.
    size: usize,
}

impl Segmenter {
    /// `None` if the superpacket is not of the kind that `offload` states, or has no payload.
    /// `packet` must be parsed from `bytes`.
    #[must_use]
    pub fn of(offload: Offload, packet: Packet, bytes: &[u8]) -> Option<Self> {
        let segments = offload.segments?;
        let transport = Transport::of(&packet, bytes)?;
        let kind = transport.segment_kind(&packet);
        let is_whole = bytes.len() == packet.length && packet.length > transport.headers;
        let size = usize::from(segments.size);
        (kind == segments.kind && is_whole && size > 0).then_some(Self {
            packet,
            transport,
            size,
        })
    }

    /// Splits a single TCP segment into packets no longer than `longest`. `None` if there is no
    /// room for payload.
    pub(super) fn of_one(packet: Packet, transport: Transport, longest: usize) -> Option<Self> {
        Self {
            packet,
            transport,
            size: packet.length - transport.headers,
        }
        .within(longest)
    }

    /// Splits TCP into packets no longer than `longest`. `None` for UDP, whose datagram boundaries
    /// matter.
    pub(super) fn within(self, longest: usize) -> Option<Self> {
        let room = longest
            .checked_sub(self.transport.headers)
            .filter(|room| *room > 0)?;
        let is_tcp = self.transport.kind == TransportKind::Tcp;
        (is_tcp && self.size > 0).then_some(Self {
            size: self.size.min(room),
            ..self
        })
    }

    /// Length of the longest packet, in bytes.
    pub(super) fn longest(&self) -> usize {
        self.length(0)
    }

    /// Number of packets, at least 1.
    #[must_use]
    pub fn count(&self) -> usize {
        (self.packet.length - self.transport.headers).div_ceil(self.size)
    }

    /// Range of one packet's payload in the superpacket.
    fn payload(&self, number: usize) -> Range<usize> {
        let begin = self.transport.headers + number * self.size;
        begin..(begin + self.size).min(self.packet.length)
    }

    /// Length of one packet, in bytes. `number` must be less than [`Segmenter::count`].
    #[must_use]
    pub fn length(&self, number: usize) -> usize {
        self.transport.headers + self.payload(number).len()
    }

    /// Writes one packet, except for its TCP or UDP checksum. `into` must have its length, and
    /// `superpacket` must be the one that this was created from.
    pub fn write(&self, number: usize, superpacket: &[u8], into: &mut [u8]) {
        let (headers, payload) = into.split_at_mut(self.transport.headers);
        headers.copy_from_slice(&superpacket[..headers.len()]);
        payload.copy_from_slice(&superpacket[self.payload(number)]);
        let length = headers.len() + payload.len();
        if self.packet.source.is_ipv4() {
            let identification =
                u16::from_be_bytes([headers[4], headers[5]]).wrapping_add(number as u16);
            put(headers, 4, identification.into());
        }
        set_length(headers, &self.packet, &self.transport, length);
        if self.transport.kind == TransportKind::Tcp {
            self.patch_tcp(&mut headers[self.transport.start..], number);
        }
    }

    fn patch_tcp(&self, tcp: &mut [u8], number: usize) {
        let sequence = u32::from_be_bytes([tcp[4], tcp[5], tcp[6], tcp[7]]);
        // A superpacket has at most 64 KiB.
        let sequence = sequence.wrapping_add((number * self.size) as u32);
        tcp[4..8].copy_from_slice(&sequence.to_be_bytes());
        if number > 0 {
            tcp[13] &= !CWR;
        }
        if number + 1 < self.count() {
            tcp[13] &= !(FIN | PSH);
        }
    }
}
