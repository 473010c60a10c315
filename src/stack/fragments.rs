//! Reassembles fragmented packets. smoltcp does that only for IPv4, and only for its own sockets.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use wire::packet::Packet;

use super::ip::{Header, Place};
use super::limits::{FRAGMENTS_MAX, REASSEMBLIES_MAX, REASSEMBLY_TIMEOUT};

/// Incomplete packets, the oldest first.
#[derive(Default)]
pub(super) struct Reassembly(VecDeque<Partial>);

struct Partial {
    header: Header,
    /// The payloads, by their offset. They never overlap.
    parts: BTreeMap<usize, Vec<u8>>,
    /// Bytes of the whole payload, once the last fragment has arrived.
    length: Option<usize>,
    started: Instant,
}

impl Reassembly {
    /// Takes a fragment, and returns its packet if that is now complete.
    pub(super) fn add(&mut self, packet: &Packet, bytes: &[u8], now: Instant) -> Option<Vec<u8>> {
        let (header, place) = Header::of_fragment(packet, bytes)?;
        self.0
            .retain(|partial| now < partial.started + REASSEMBLY_TIMEOUT);

        let known = self.0.iter().position(|partial| partial.header == header);
        let position = known.unwrap_or_else(|| {
            if self.0.len() >= REASSEMBLIES_MAX {
                // A source that floods us displaces its own packets first.
                let own = self
                    .0
                    .iter()
                    .position(|partial| partial.header.source == header.source);
                self.0.remove(own.unwrap_or(0));
            }

            self.0.push_back(Partial {
                header,
                parts: BTreeMap::new(),
                length: None,
                started: now,
            });
            self.0.len() - 1
        });

        let partial = &mut self.0[position];
        if !partial.add(place, &bytes[packet.payload_offset..packet.length]) {
            self.0.remove(position);
            return None;
        }

        let payload = partial.payload()?;
        self.0.remove(position);
        Some(header.write(Place::WHOLE, &payload))
    }
}

impl Partial {
    /// Returns false if the packet must be dropped. An overlap could replace a port that the policy
    /// has checked (RFC 1858, RFC 5722).
    fn add(&mut self, place: Place, part: &[u8]) -> bool {
        let end = place.offset + part.len();
        let before = self.parts.range(..end).next_back();
        let overlaps = before.is_some_and(|(offset, other)| offset + other.len() > place.offset);
        let is_too_long =
            self.header.length() + end > u16::MAX.into() || self.parts.len() >= FRAGMENTS_MAX;
        if overlaps || is_too_long || part.is_empty() {
            return false;
        }
        self.parts.insert(place.offset, part.to_vec());
        self.length = self.length.or(place.is_last.then_some(end));
        true
    }

    fn payload(&self) -> Option<Vec<u8>> {
        let (offset, last) = self.parts.last_key_value()?;
        let received: usize = self.parts.values().map(Vec::len).sum();
        let is_complete = self.length == Some(received) && offset + last.len() == received;
        is_complete.then(|| self.parts.values().flatten().copied().collect())
    }
}
