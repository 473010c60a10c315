//! The flow of a packet, and the packet's role in it.

use crate::Traffic;
use crate::limits::EPHEMERAL_PORT_MIN;
use std::net::IpAddr;
use wire::packet::Packet;
use wire::packet::protocol::{ICMP, ICMPV6, TCP, UDP};
use wire::transport::tcp_flag::{ACK, RST, SYN};

/// Length of a TCP header without options in bytes.
const TCP_HEADER_LENGTH: usize = 20;
/// Length of a UDP or ICMP header in bytes. An ICMP error quotes at least this much of any header
/// (RFC 792).
const SHORT_HEADER_LENGTH: usize = 8;

/// Addresses, protocol and ports in one direction. In a ping, both ports are its identifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Flow {
    pub(super) source: IpAddr,
    pub(super) destination: IpAddr,
    pub(super) protocol: u8,
    pub(super) source_port: u16,
    pub(super) destination_port: u16,
    is_ping: bool,
    is_broadcast: bool,
}

/// The role of a packet in its flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// A TCP segment without an acknowledgement, or an echo request.
    Request,
    /// An echo reply.
    Reply,
    /// UDP and other protocols, whose requests and replies look alike.
    Either,
    /// A TCP segment that cannot open a connection.
    Segment,
    /// A TCP reset without data.
    Reset,
    /// A fragment without ports.
    LaterFragment,
    /// An ICMP error about a packet of this flow.
    Error(Flow),
}

impl Flow {
    /// `None` if the transport header is incomplete or could be overwritten by a fragment (RFC
    /// 1858, RFC 7112).
    pub(super) fn of(packet: &Packet, bytes: &[u8]) -> Option<(Self, Role)> {
        let payload = bytes.get(packet.payload_offset..packet.length)?;
        let flow = Self::read(packet, payload)?;

        let role = if packet.later_fragment {
            // Receivers of IPv6 discard overlapping fragments (RFC 5722).
            let offset = usize::from(u16::from_be_bytes([bytes[6], bytes[7]]) & 0x1fff) * 8;
            let overlaps =
                packet.source.is_ipv4() && packet.protocol == TCP && offset < TCP_HEADER_LENGTH;
            (!overlaps).then_some(Role::LaterFragment)?
        } else if packet.protocol == TCP {
            match payload.first_chunk::<TCP_HEADER_LENGTH>()?[13] & (SYN | RST | ACK) {
                RST if payload.len() == TCP_HEADER_LENGTH && !packet.is_fragment => Role::Reset,
                flags if flags & ACK != 0 || flags == RST => Role::Segment,
                _ => Role::Request,
            }
        } else {
            match icmp_type(packet, payload) {
                Some(IcmpType::EchoRequest) => Role::Request,
                Some(IcmpType::EchoReply) => Role::Reply,
                Some(IcmpType::Error) => {
                    Role::Error(Self::quoted(payload.get(SHORT_HEADER_LENGTH..)?)?)
                }
                None => Role::Either,
            }
        };
        Some((flow, role))
    }

    fn quoted(quote: &[u8]) -> Option<Self> {
        let packet = Packet::parse_quote(quote)?;
        Self::read(&packet, quote.get(packet.payload_offset..)?)
    }

    fn read(packet: &Packet, payload: &[u8]) -> Option<Self> {
        let Packet {
            source,
            destination,
            protocol,
            ..
        } = *packet;
        let word = |at: usize| {
            let header = payload.first_chunk::<SHORT_HEADER_LENGTH>()?;
            Some(u16::from_be_bytes([header[at], header[at + 1]]))
        };

        let is_ping = matches!(
            icmp_type(packet, payload),
            Some(IcmpType::EchoRequest | IcmpType::EchoReply)
        );
        let (source_port, destination_port) = match protocol {
            _ if packet.later_fragment => (0, 0),
            TCP | UDP => (word(0)?, word(2)?),
            _ if is_ping => (word(4)?, word(4)?),
            _ => (0, 0),
        };

        Some(Self {
            source,
            destination,
            protocol,
            source_port,
            destination_port,
            is_ping,
            is_broadcast: false,
        })
    }

    pub(super) fn reversed(&self) -> Self {
        Self {
            source: self.destination,
            destination: self.source,
            source_port: self.destination_port,
            destination_port: self.source_port,
            ..*self
        }
    }

    /// The form in which the copy of a broadcast is recorded. It has no destination port, because
    /// servers such as those of SSDP reply from another one.
    pub(super) fn as_broadcast(&self) -> Self {
        Self {
            destination_port: 0,
            is_broadcast: true,
            ..*self
        }
    }

    /// Whether a broadcast looks like a client's query. Servers announce themselves from the port
    /// on which they listen, again and again, so replies to other broadcasts would open that port
    /// for good.
    pub(super) fn is_query(&self) -> bool {
        self.is_ping
            || (self.source_port >= EPHEMERAL_PORT_MIN && self.source_port != self.destination_port)
    }

    /// False if only the destination port is ephemeral. Some clients, such as NFS, have low ports
    /// too.
    pub(super) fn may_be_from_client(&self) -> bool {
        self.source_port >= EPHEMERAL_PORT_MIN || self.destination_port < EPHEMERAL_PORT_MIN
    }

    pub(super) fn traffic(&self) -> Traffic {
        if self.is_ping {
            Traffic::PING
        } else {
            Traffic::new(self.protocol, self.destination_port)
        }
    }
}

enum IcmpType {
    EchoRequest,
    EchoReply,
    /// Destination unreachable, packet too big, time exceeded or parameter problem.
    Error,
}

/// The types of RFC 792 and RFC 4443 that the filter distinguishes.
fn icmp_type(packet: &Packet, payload: &[u8]) -> Option<IcmpType> {
    match (packet.source.is_ipv4(), packet.protocol, payload.first()?) {
        (true, ICMP, 8) | (false, ICMPV6, 128) => Some(IcmpType::EchoRequest),
        (true, ICMP, 0) | (false, ICMPV6, 129) => Some(IcmpType::EchoReply),
        (true, ICMP, 3 | 11 | 12) | (false, ICMPV6, 1..=4) => Some(IcmpType::Error),
        _ => None,
    }
}
