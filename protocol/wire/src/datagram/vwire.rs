//! The header of a virtual wire's datagrams. It uses bytes that are zero in the header of data, so
//! a wire has the same MTU as the mesh, and a hop forwards it like any other datagram.

use super::{Fragment, HEADER_LENGTH, OVERHEAD, Sealed, kind, u32_at};

/// The second byte of the header.
const IP: u8 = 1;
const ETHERNET: u8 = 2;
/// The bit of an address that is set for the endpoint's end.
const ENDPOINT: u32 = 1 << 31;

/// Identifies one end among the wires between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct VwireAddress(u32);

impl VwireAddress {
    /// `None` unless the number is below 2^31.
    #[must_use]
    pub fn new(number: u32, is_endpoint: bool) -> Option<Self> {
        (number < ENDPOINT).then_some(Self(if is_endpoint {
            number | ENDPOINT
        } else {
            number
        }))
    }

    /// Whether this end provides the service.
    #[must_use]
    pub fn is_endpoint(self) -> bool {
        self.0 & ENDPOINT != 0
    }

    /// The other end of the same wire.
    #[must_use]
    pub fn opposite(self) -> Self {
        Self(self.0 ^ ENDPOINT)
    }
}

/// The content of a wire's datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VwireForm {
    /// A packet or frame.
    Whole,
    /// One without a valid TCP or UDP checksum.
    ChecksumOffloaded,
    /// Half of one.
    Half(Fragment),
}

/// The start of the payload of a shaped datagram that carries a whole packet or frame of a wire.
/// The header of such a datagram has no room for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VwirePrefix {
    /// The receiving end.
    pub to: VwireAddress,
    /// Whether the wire carries Ethernet frames, and not IP packets.
    pub is_ethernet: bool,
    /// Whether the packet lacks a valid TCP or UDP checksum.
    pub is_checksum_offloaded: bool,
}

impl VwirePrefix {
    /// Its length in bytes.
    pub const LENGTH: usize = 6;

    /// Parses the start of a payload. `None` if it is too short or has an unknown value.
    #[must_use]
    pub fn parse(payload: &[u8]) -> Option<Self> {
        let &[link @ (IP | ETHERNET), unsummed @ (0 | 1), a, b, c, d] = payload.first_chunk()?
        else {
            return None;
        };
        Some(Self {
            to: VwireAddress(u32::from_le_bytes([a, b, c, d])),
            is_ethernet: link == ETHERNET,
            is_checksum_offloaded: unsummed == 1,
        })
    }

    /// Encodes the prefix.
    #[must_use]
    pub fn encode(&self) -> [u8; Self::LENGTH] {
        let link = if self.is_ethernet { ETHERNET } else { IP };
        let [a, b, c, d] = self.to.0.to_le_bytes();
        [link, self.is_checksum_offloaded.into(), a, b, c, d]
    }
}

/// The header of a wire's datagram. The cipher authenticates all of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VwireHeader {
    /// The session, and a counter below 2^48.
    pub sealed: Sealed,
    /// The receiving end.
    pub to: VwireAddress,
    /// Whether the wire carries Ethernet frames, and not IP packets.
    pub is_ethernet: bool,
    pub form: VwireForm,
}

impl VwireHeader {
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes
            .first_chunk::<OVERHEAD>()
            .filter(|bytes| matches!(bytes[1], IP | ETHERNET))?;
        let form = match bytes[0] {
            kind::DATA => VwireForm::Whole,
            kind::CHECKSUM_OFFLOADED => VwireForm::ChecksumOffloaded,
            kind::FIRST_HALF => VwireForm::Half(Fragment::First),
            kind::SECOND_HALF => VwireForm::Half(Fragment::Second),
            _ => return None,
        };

        let mut counter = [0; 8];
        counter[..6].copy_from_slice(&bytes[8..14]);
        Some(Self {
            sealed: Sealed {
                receiver: u32_at(bytes, 4)?,
                counter: u64::from_le_bytes(counter),
            },
            to: VwireAddress(u32::from_le_bytes([
                bytes[2], bytes[3], bytes[14], bytes[15],
            ])),
            is_ethernet: bytes[1] == ETHERNET,
            form,
        })
    }

    #[must_use]
    pub fn encode(&self) -> [u8; HEADER_LENGTH] {
        let mut header = match self.form {
            VwireForm::Whole => self.sealed.data_header(),
            VwireForm::ChecksumOffloaded => self.sealed.checksum_offloaded_header(),
            VwireForm::Half(half) => self.sealed.fragment_header(half),
        };
        header[1] = if self.is_ethernet { ETHERNET } else { IP };
        [header[2], header[3], header[14], header[15]] = self.to.0.to_le_bytes();
        header
    }
}
