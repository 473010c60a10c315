//! Inner packets, each with a unique mark, and what happened to them.

use std::net::IpAddr;
use std::time::Duration;

/// Length of the canary, the part of the mark that all packets of a world share.
pub(crate) const CANARY_LENGTH: usize = 8;
/// IANA's protocol number for experiments.
const PROTOCOL: u8 = 253;
/// The same for TCP, and the header of a segment from port 7 to port 9.
const TCP: u8 = 6;
const TCP_HEADER: [u8; 20] = [
    0, 7, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0x50, 0x10, 0, 0, 0, 0, 0, 0,
];

/// One inner packet.
#[derive(Debug, Clone)]
pub struct Sent {
    /// The machine whose program sent it.
    pub from: usize,
    /// The machine that it is addressed to.
    pub to: usize,
    /// Its source address.
    pub source: IpAddr,
    /// Its destination address.
    pub destination: IpAddr,
    /// When it was sent.
    pub at: Duration,
    /// Whether the source or destination is forged.
    pub is_spoofed: bool,
    /// When the receiving machine wrote it to its TUN.
    pub arrived: Option<Duration>,
    /// Whether the sending machine dropped the packet or reported it as undeliverable.
    pub refused: bool,
    pub(crate) bytes: Vec<u8>,
}

/// All inner packets of a world.
pub struct Packets {
    canary: [u8; CANARY_LENGTH],
    sent: Vec<Sent>,
}

impl Packets {
    pub(crate) fn new(canary: [u8; CANARY_LENGTH]) -> Self {
        Self {
            canary,
            sent: vec![],
        }
    }

    pub(crate) fn canary(&self) -> [u8; CANARY_LENGTH] {
        self.canary
    }

    /// Returns a packet.
    ///
    /// # Panics
    /// If no packet has this number.
    #[must_use]
    pub fn get(&self, number: usize) -> &Sent {
        &self.sent[number]
    }

    /// All packets, in the order in which they were sent.
    #[must_use]
    pub fn all(&self) -> &[Sent] {
        &self.sent
    }

    pub(crate) fn get_mut(&mut self, number: usize) -> &mut Sent {
        &mut self.sent[number]
    }

    /// Creates a packet, which may be a TCP segment, and returns its number.
    pub(crate) fn enter(&mut self, mut sent: Sent, is_tcp: bool, filling: &[u8]) -> usize {
        let number = self.sent.len();
        let (protocol, header) = if is_tcp {
            (TCP, &TCP_HEADER[..])
        } else {
            (PROTOCOL, &[][..])
        };
        let payload = [
            header,
            &self.canary[..],
            &(number as u64).to_be_bytes(),
            filling,
        ]
        .concat();
        sent.bytes = packet(sent.source, sent.destination, protocol, &payload);
        self.sent.push(sent);
        number
    }

    /// Returns the number in the mark of a packet.
    pub(crate) fn number(&self, packet: &[u8]) -> Option<usize> {
        let at = packet
            .windows(CANARY_LENGTH)
            .position(|window| window == self.canary)?
            + CANARY_LENGTH;
        let number = u64::from_be_bytes(packet.get(at..at + 8)?.try_into().ok()?) as usize;
        (number < self.sent.len()).then_some(number)
    }
}

/// An IP packet without a checksum. It is empty if the addresses are of different families.
#[must_use]
pub fn packet(source: IpAddr, destination: IpAddr, protocol: u8, payload: &[u8]) -> Vec<u8> {
    match (source, destination) {
        (IpAddr::V4(source), IpAddr::V4(destination)) => {
            let length = (20 + payload.len() as u16).to_be_bytes();
            let head = [
                0x45, 0, length[0], length[1], 0, 0, 0, 0, 64, protocol, 0, 0,
            ];
            [&head[..], &source.octets(), &destination.octets(), payload].concat()
        }
        (IpAddr::V6(source), IpAddr::V6(destination)) => {
            let length = (payload.len() as u16).to_be_bytes();
            let head = [0x60, 0, 0, 0, length[0], length[1], protocol, 64];
            [&head[..], &source.octets(), &destination.octets(), payload].concat()
        }
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => vec![],
    }
}
