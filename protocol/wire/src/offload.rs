//! The header before each packet of a TUN device with offload: `struct virtio_net_hdr` (virtio 1.2
//! section 5.1.6, Linux's `include/uapi/linux/virtio_net.h`), in native byte order.
//!
//! It describes the work that the kernel has left to us in a packet that we read, and that we leave
//! to the kernel in a packet that we write. The checksum may be incomplete, and the packet may be a
//! superpacket that has to be split into segments.

/// Length of the header in bytes.
pub const OFFLOAD_LENGTH: usize = 10;
/// Maximum number of packets that are joined into one superpacket (`UDP_GRO_CNT_MAX` in Linux).
pub const RUN_MAX: usize = 64;

const NEEDS_CHECKSUM: u8 = 1;
const SEGMENT_NONE: u8 = 0;
const SEGMENT_TCP4: u8 = 1;
const SEGMENT_TCP6: u8 = 4;
const SEGMENT_UDP: u8 = 5;
/// An additional flag: the first segment has CWR set.
const SEGMENT_ECN: u8 = 0x80;

/// The offload state of a packet at the TUN device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Offload {
    /// The checksum that has to be completed; `None` if it is complete or there is none.
    pub checksum: Option<PartialChecksum>,
    /// How to split the packet; `None` for an ordinary packet.
    pub segments: Option<Segments>,
}

/// An incomplete checksum: its field contains only the sum of the pseudo-header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartialChecksum {
    /// Offset of the first byte that the checksum covers. It covers the rest of the packet.
    pub start: u16,
    /// Offset of the checksum field from `start`.
    pub offset: u16,
}

/// How a superpacket is split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segments {
    /// The protocol of the segments.
    pub kind: SegmentKind,
    /// Payload length of each segment in bytes. The last segment may be shorter.
    pub size: u16,
    /// Length of all headers in bytes. The kernel uses it only as a hint.
    pub headers: u16,
}

/// The protocol of a superpacket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentKind {
    /// TCP over IPv4.
    Tcp4,
    /// TCP over IPv6.
    Tcp6,
    /// UDP over IPv4 or IPv6.
    Udp,
}

/// An unknown offload type. The packet cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unknown offload type {0:#x}")]
pub struct UnknownOffload(u8);

impl Offload {
    /// An ordinary packet with a complete checksum.
    pub const NONE: Self = Self {
        checksum: None,
        segments: None,
    };

    /// Parses a header.
    ///
    /// # Errors
    /// [`UnknownOffload`] for a type of segmentation that we have not enabled.
    pub fn parse(header: &[u8; OFFLOAD_LENGTH]) -> Result<Self, UnknownOffload> {
        let word = |at: usize| u16::from_ne_bytes([header[at], header[at + 1]]);
        let checksum = (header[0] & NEEDS_CHECKSUM != 0).then(|| PartialChecksum {
            start: word(6),
            offset: word(8),
        });
        let kind = match header[1] & !SEGMENT_ECN {
            SEGMENT_NONE => None,
            SEGMENT_TCP4 => Some(SegmentKind::Tcp4),
            SEGMENT_TCP6 => Some(SegmentKind::Tcp6),
            SEGMENT_UDP => Some(SegmentKind::Udp),
            unknown => return Err(UnknownOffload(unknown)),
        };
        let segments = kind.map(|kind| Segments {
            kind,
            size: word(4),
            headers: word(2),
        });
        Ok(Self { checksum, segments })
    }

    /// The same state after a link header of this length is added, or removed if it is negative.
    #[inline]
    #[must_use]
    pub fn shifted(self, by: i16) -> Self {
        Self {
            checksum: self.checksum.map(|it| PartialChecksum {
                start: it.start.wrapping_add_signed(by),
                ..it
            }),
            segments: self.segments.map(|it| Segments {
                headers: it.headers.saturating_add_signed(by),
                ..it
            }),
        }
    }

    /// Encodes the header.
    #[must_use]
    pub fn encode(&self) -> [u8; OFFLOAD_LENGTH] {
        let mut header = [0; OFFLOAD_LENGTH];
        let mut put =
            |at: usize, word: u16| header[at..at + 2].copy_from_slice(&word.to_ne_bytes());
        if let Some(Segments { size, headers, .. }) = self.segments {
            put(2, headers);
            put(4, size);
        }
        if let Some(PartialChecksum { start, offset }) = self.checksum {
            put(6, start);
            put(8, offset);
            header[0] = NEEDS_CHECKSUM;
        }
        header[1] = match self.segments.map(|segments| segments.kind) {
            None => SEGMENT_NONE,
            Some(SegmentKind::Tcp4) => SEGMENT_TCP4,
            Some(SegmentKind::Tcp6) => SEGMENT_TCP6,
            Some(SegmentKind::Udp) => SEGMENT_UDP,
        };
        header
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offload_headers_round_trip() {
        let checksum = Some(PartialChecksum {
            start: 20,
            offset: 16,
        });
        for kind in [SegmentKind::Tcp4, SegmentKind::Tcp6, SegmentKind::Udp] {
            let segments = Some(Segments {
                kind,
                size: 1368,
                headers: 52,
            });
            let offload = Offload { checksum, segments };
            assert_eq!(Offload::parse(&offload.encode()), Ok(offload));
        }
        assert_eq!(Offload::NONE.encode(), [0; OFFLOAD_LENGTH]);
        assert_eq!(Offload::parse(&[0; OFFLOAD_LENGTH]), Ok(Offload::NONE));
    }

    #[test]
    fn the_encoding_matches_the_kernel_layout() {
        let segments = Some(Segments {
            kind: SegmentKind::Tcp6,
            size: 0x0102,
            headers: 60,
        });
        let offload = Offload {
            checksum: Some(PartialChecksum {
                start: 40,
                offset: 16,
            }),
            segments,
        };
        let ne = |word: u16| word.to_ne_bytes();
        let expected = [&[1, 4][..], &ne(60), &ne(0x0102), &ne(40), &ne(16)].concat();
        assert_eq!(offload.encode().to_vec(), expected);
    }

    #[test]
    fn unknown_offloads_are_rejected() {
        for kind in [2, 3, 6, 0x7f] {
            let mut header = [0; OFFLOAD_LENGTH];
            header[1] = kind;
            assert_eq!(Offload::parse(&header), Err(UnknownOffload(kind)));
        }
        let mut header = [0; OFFLOAD_LENGTH];
        header[1] = SEGMENT_TCP4 | SEGMENT_ECN;
        assert!(Offload::parse(&header).unwrap().segments.is_some());
    }
}
