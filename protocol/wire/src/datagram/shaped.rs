//! Datagrams of shaped traffic, and the reports that answer them.
//!
//! The counter has four bytes here, and the [`ShapedHeader`] takes the six bytes that this leaves.
//! So shaping does not change the MTU. The first byte is that of data, so a hop forwards these
//! datagrams like any others.

use super::{HEADER_LENGTH, OVERHEAD, Sealed, kind, u32_at};

/// The second byte of the datagram. The headers of virtual wires use 1 and 2.
pub(super) const MARKER: u8 = 3;
/// Length of the part that is not encrypted, in bytes: type, marker, receiver index and counter.
pub const SHAPED_CLEAR_LENGTH: usize = 10;
/// Length of a [`ShapedHeader`], in bytes.
pub const SHAPED_HEADER_LENGTH: usize = HEADER_LENGTH - SHAPED_CLEAR_LENGTH;
/// Maximum number of arrivals in a [`Report`].
pub const REPORT_ARRIVALS_MAX: usize = 64;
/// Maximum number of counters in the bitmap of a [`Report`].
pub const REPORT_COUNTERS_MAX: u32 = 4096;

/// Unit of the age of an arrival, in microseconds. Two bytes then cover a second.
const AGE_UNIT_US: u32 = 16;
const REPORT_HEADER_LENGTH: usize = 13;

impl Sealed {
    /// Parses the clear part of a shaped datagram.
    pub(super) fn parse_shaped(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.first_chunk::<OVERHEAD>()?;
        Some(Self {
            receiver: u32_at(bytes, 2)?,
            counter: u32_at(bytes, 6)?.into(),
        })
    }

    /// The clear part of a shaped datagram. `None` unless the counter is below 2^32.
    #[must_use]
    pub fn shaped_header(&self) -> Option<[u8; SHAPED_CLEAR_LENGTH]> {
        let mut header = [kind::DATA, MARKER, 0, 0, 0, 0, 0, 0, 0, 0];
        header[2..6].copy_from_slice(&self.receiver.to_le_bytes());
        header[6..].copy_from_slice(&u32::try_from(self.counter).ok()?.to_le_bytes());
        Some(header)
    }
}

/// The kind of payload after a [`ShapedHeader`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShapedContent {
    /// Nothing: the datagram only requests a report.
    Empty = 0,
    /// An inner packet.
    Packet = 1,
    /// An inner packet without a valid TCP or UDP checksum.
    ChecksumOffloaded = 2,
    Report = 3,
    /// A [`super::VwirePrefix`], and a packet or frame of a virtual wire.
    Vwire = 4,
}

/// The start of the plaintext of a shaped datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShapedHeader {
    /// The kind of payload.
    pub content: ShapedContent,
    /// Whether the receiver should send a report at once.
    pub is_request: bool,
    /// How many counters ago this packet was first sent; 0 unless it is sent again. That
    /// counter identifies the packet.
    pub original_distance: u16,
    /// How many counters before that the previous packet of the flow was first sent, which must be
    /// delivered first. 0 if this packet need not wait.
    pub previous_distance: u16,
}

impl ShapedHeader {
    /// A header that has no relation to other packets, and requests no report.
    #[must_use]
    pub fn of(content: ShapedContent) -> Self {
        Self {
            content,
            is_request: false,
            original_distance: 0,
            previous_distance: 0,
        }
    }

    /// Parses the start of a plaintext. `None` if it is too short or has an unknown value.
    #[must_use]
    pub fn parse(plaintext: &[u8]) -> Option<Self> {
        let &[content, request @ (0 | 1), a, b, c, d] = plaintext.first_chunk()? else {
            return None;
        };
        let content = match content {
            0 => ShapedContent::Empty,
            1 => ShapedContent::Packet,
            2 => ShapedContent::ChecksumOffloaded,
            3 => ShapedContent::Report,
            4 => ShapedContent::Vwire,
            _ => return None,
        };
        Some(Self {
            content,
            is_request: request == 1,
            original_distance: u16::from_le_bytes([a, b]),
            previous_distance: u16::from_le_bytes([c, d]),
        })
    }

    #[must_use]
    pub fn encode(&self) -> [u8; SHAPED_HEADER_LENGTH] {
        let [a, b] = self.original_distance.to_le_bytes();
        let [c, d] = self.previous_distance.to_le_bytes();
        [self.content as u8, self.is_request.into(), a, b, c, d]
    }
}

/// Which shaped datagrams of a session have arrived, and when (compare RFC 8888).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The counter of the request that this answers.
    pub request: u32,
    /// The counter of the lowest bit in `bitmap`.
    pub first: u32,
    /// The receiver's clock in microseconds. It wraps around, and has no fixed origin.
    pub time_us: u32,
    /// Counters that have arrived since the last report, each with that clock at its arrival. At
    /// most [`REPORT_ARRIVALS_MAX`] are encoded, and only those within the bitmap and the last
    /// second.
    pub arrivals: Vec<(u32, u32)>,
    /// One bit for each counter from `first` on, the lowest bit of a byte first.
    pub bitmap: Vec<u8>,
}

impl Report {
    /// Whether the bitmap shows this counter as arrived.
    #[must_use]
    pub fn contains(&self, counter: u32) -> bool {
        let Some(bit) = counter.checked_sub(self.first) else {
            return false;
        };
        self.bitmap
            .get(bit as usize / 8)
            .is_some_and(|byte| byte >> (bit % 8) & 1 == 1)
    }

    /// Parses a report. `None` if it is truncated or exceeds a limit.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (header, rest) = bytes.split_first_chunk::<REPORT_HEADER_LENGTH>()?;
        let count = usize::from(header[12]);
        let (arrivals, bitmap) = rest.split_at_checked(4 * count)?;
        if count > REPORT_ARRIVALS_MAX || bitmap.len() > REPORT_COUNTERS_MAX as usize / 8 {
            return None;
        }

        let (request, first, time_us) =
            (u32_at(header, 0)?, u32_at(header, 4)?, u32_at(header, 8)?);
        let arrival = |&[a, b, c, d]: &[u8; 4]| {
            let age_us = u32::from(u16::from_le_bytes([c, d])) * AGE_UNIT_US;
            Some((
                first.checked_add(u16::from_le_bytes([a, b]).into())?,
                time_us.wrapping_sub(age_us),
            ))
        };
        let (arrivals, _) = arrivals.as_chunks();
        let arrivals = arrivals.iter().map(arrival).collect::<Option<_>>()?;

        Some(Self {
            request,
            first,
            time_us,
            arrivals,
            bitmap: bitmap.to_vec(),
        })
    }

    /// Encodes the report.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let relative = |(counter, at_us): &(u32, u32)| {
            let offset = u16::try_from(counter.checked_sub(self.first)?).ok()?;
            let age = u16::try_from(self.time_us.wrapping_sub(*at_us) / AGE_UNIT_US).ok()?;
            Some([offset, age].map(u16::to_le_bytes))
        };
        let mut bytes = [self.request, self.first, self.time_us]
            .map(u32::to_le_bytes)
            .concat();
        bytes.push(0);
        for arrival in self
            .arrivals
            .iter()
            .filter_map(relative)
            .take(REPORT_ARRIVALS_MAX)
        {
            bytes[REPORT_HEADER_LENGTH - 1] += 1;
            bytes.extend(arrival.as_flattened());
        }
        bytes.extend(&self.bitmap);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::datagram::{Datagram, LABEL_LENGTH, SLOW_LENGTH_MAX, write_label};

    fn report() -> Report {
        let arrivals = vec![(100, u32::MAX - 25), (109, 6)];
        Report {
            request: 109,
            first: 100,
            time_us: 6,
            arrivals,
            bitmap: vec![0b1, 0b10],
        }
    }

    #[test]
    fn a_shaped_datagram_is_parsed_and_relayed() {
        let sealed = Sealed {
            receiver: 7,
            counter: u32::MAX.into(),
        };
        let mut datagram = sealed.shaped_header().unwrap().to_vec();
        datagram.resize(OVERHEAD, 0);
        assert_eq!(Datagram::parse(&datagram), Some(Datagram::Shaped(sealed)));
        assert_eq!(Datagram::parse(&datagram[..OVERHEAD - 1]), None);
        let mut label = [0; LABEL_LENGTH];
        write_label(&mut label, 1);
        assert!(matches!(
            Datagram::parse(&[&label, &datagram[..]].concat()),
            Some(Datagram::Labelled(_))
        ));
        assert_eq!(
            Sealed {
                receiver: 7,
                counter: 1 << 32
            }
            .shaped_header(),
            None
        );
    }

    #[test]
    fn headers_round_trip_and_unknown_values_are_rejected() {
        let content = ShapedContent::ChecksumOffloaded;
        let header = ShapedHeader {
            content,
            is_request: true,
            original_distance: 0x102,
            previous_distance: 3,
        };
        assert_eq!(header.encode(), [2, 1, 2, 1, 3, 0]);
        assert_eq!(ShapedHeader::parse(&header.encode()), Some(header));
        for bytes in [
            &[5, 0, 0, 0, 0, 0][..],
            &[1, 2, 0, 0, 0, 0],
            &[1, 0, 0, 0, 0],
        ] {
            assert_eq!(ShapedHeader::parse(bytes), None, "{bytes:?}");
        }
    }

    #[test]
    fn a_report_round_trips_across_the_wrap_of_its_clock() {
        assert_eq!(Report::parse(&report().encode()), Some(report()));
        let arrived: Vec<u32> = (0..200)
            .filter(|counter| report().contains(*counter))
            .collect();
        assert_eq!(arrived, [100, 109]);
    }

    #[test]
    fn the_longest_report_fits_every_path_and_a_longer_one_is_rejected() {
        let bitmap = vec![0xff; REPORT_COUNTERS_MAX as usize / 8];
        let longest = Report {
            arrivals: vec![(100, 6); 100],
            bitmap,
            ..report()
        }
        .encode();
        assert!(longest.len() + OVERHEAD + LABEL_LENGTH <= SLOW_LENGTH_MAX);
        assert_eq!(
            Report::parse(&longest).unwrap().arrivals.len(),
            REPORT_ARRIVALS_MAX
        );
        assert_eq!(Report::parse(&[&longest[..], &[0]].concat()), None);
        assert_eq!(Report::parse(&longest[..20]), None);
    }
}
