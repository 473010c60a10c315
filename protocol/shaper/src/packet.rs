//! Classifies inner packets: only TCP segments are queued and repaired.

use std::net::IpAddr;
use wire::datagram::ShapedContent;
use wire::packet::protocol::{ICMP, ICMPV6, TCP};
use wire::transport::{Transport, TransportKind, tcp_flag};

use crate::limits::{DATAGRAM_OVERHEAD, PACKET_OVERHEAD};

/// The packets that share a queue, and whose order is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
    /// The source and destination ports; zeros for fragments and for protocols without ports.
    ports: [u8; 4],
    protocol: u8,
    source: IpAddr,
    destination: IpAddr,
}

/// How the sender treats a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// A TCP segment. It waits for the window, is repaired, and is delivered in order.
    Segment,
    /// A TCP packet that is not repaired, such as a bare acknowledgement or a fragment.
    OtherTcp,
    /// ICMP, such as a ping.
    Icmp,
    /// UDP or any other protocol. It may belong to a call or a game.
    RealTime,
}

/// An inner packet to send.
#[derive(Debug, Clone)]
pub struct Packet {
    pub(crate) bytes: Vec<u8>,
    pub(crate) content: ShapedContent,
    pub(crate) flow: Flow,
    pub(crate) class: Class,
}

impl Packet {
    /// Classifies the IP packet that starts at `start` in the payload of a datagram. `None` if it
    /// is malformed.
    #[must_use]
    pub fn new(bytes: Vec<u8>, start: usize, content: ShapedContent) -> Option<Self> {
        let packet = bytes.get(start..)?;
        let parsed = wire::packet::Packet::parse(packet).ok()?;
        let transport = Transport::of(&parsed, packet);

        let ports = transport.and_then(|it| packet[it.start..].first_chunk().copied());
        let flow = Flow {
            ports: ports.unwrap_or_default(),
            protocol: parsed.protocol,
            source: parsed.source,
            destination: parsed.destination,
        };

        let needs_repair = |transport: Transport| {
            let control = tcp_flag::SYN | tcp_flag::FIN | tcp_flag::RST;
            transport.kind == TransportKind::Tcp
                && (parsed.length > transport.headers
                    || packet[transport.start + 13] & control != 0)
        };
        let class = match parsed.protocol {
            TCP if transport.is_some_and(needs_repair) => Class::Segment,
            TCP => Class::OtherTcp,
            ICMP | ICMPV6 => Class::Icmp,
            _ => Class::RealTime,
        };

        Some(Self {
            bytes,
            content,
            flow,
            class,
        })
    }

    /// The length of its datagram with the outer headers, in bytes.
    pub(crate) fn datagram_length(&self) -> usize {
        self.bytes.len() + DATAGRAM_OVERHEAD
    }

    /// The memory that it needs, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.bytes.len() + PACKET_OVERHEAD
    }
}
