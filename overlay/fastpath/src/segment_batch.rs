//! Batches of datagrams with the same length and destination, stored one after the other, which the
//! kernel sends with one system call.
//!
//! A worker flushes its batches before it sleeps, so that a single packet is not delayed. The order
//! of datagrams to one destination is kept: a datagram that does not fit into its batch causes the
//! batch to be sent first.

use super::Queued;
use nat::Remote;
use wire::datagram::{LABEL_LENGTH, write_label};

/// Batches that are filled at the same time, so that packets to this many peers may alternate
/// without one system call each.
const SEGMENT_BATCHES_MAX: usize = 8;
/// Maximum size of a batch in bytes: the longest payload of a UDP datagram over IPv6, which Linux
/// enforces for `UDP_SEGMENT`.
const SEGMENT_BATCH_LENGTH_MAX: usize = 65_535 - 48;
/// Room for the longest packet that a TUN can deliver.
const ROOM: usize = 65_535 + LABEL_LENGTH + wire::datagram::OVERHEAD;
/// Maximum number of datagrams in a batch (`UDP_MAX_SEGMENTS` in Linux before 6.9).
const DATAGRAMS_MAX: usize = 64;

/// The next destination of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Destination {
    /// The peer, or the first hop of its circuit.
    pub remote: Remote,
    /// The label by which the remote, if it is a hop, knows the circuit.
    pub label: Option<u64>,
    /// Whether routers may fragment the datagram if it is too long for the path.
    pub in_fragments: bool,
}

/// Datagrams for one destination. All have the same length, except that the last may be shorter.
pub struct SegmentBatch {
    to: Destination,
    bytes: Box<[u8]>,
    used: usize,
    /// Length of each datagram except the last, in bytes.
    segment: usize,
    count: usize,
    /// Whether the last datagram is shorter, so that none may follow.
    is_closed: bool,
}

impl SegmentBatch {
    fn new() -> Self {
        let to = Destination {
            remote: Remote::Circuit(0),
            label: None,
            in_fragments: false,
        };
        let bytes = vec![0; ROOM].into_boxed_slice();
        Self {
            to,
            bytes,
            used: 0,
            segment: 0,
            count: 0,
            is_closed: false,
        }
    }

    #[must_use]
    pub fn remote(&self) -> Remote {
        self.to.remote
    }

    /// Whether routers may fragment these datagrams if they are too long for the path.
    #[must_use]
    pub fn in_fragments(&self) -> bool {
        self.to.in_fragments
    }

    /// All datagrams, and the length of each except the last.
    #[must_use]
    pub fn segments(&self) -> (&[u8], usize) {
        (&self.bytes[..self.used], self.segment)
    }

    /// The datagrams, one by one.
    pub fn datagrams(&self) -> impl Iterator<Item = &[u8]> {
        self.bytes[..self.used].chunks(self.segment.max(1))
    }

    fn is_empty(&self) -> bool {
        self.count == 0
    }

    fn takes(&self, length: usize) -> bool {
        self.is_empty()
            || (!self.is_closed
                && self.count < DATAGRAMS_MAX
                && length <= self.segment
                && self.used + length <= SEGMENT_BATCH_LENGTH_MAX)
    }

    fn add(&mut self, length: usize) -> &mut [u8] {
        if self.is_empty() {
            self.segment = length;
        }
        self.is_closed = length < self.segment;
        self.count += 1;
        let begin = self.used;
        self.used += length;
        &mut self.bytes[begin..self.used]
    }

    fn clear(&mut self) {
        (self.used, self.count, self.is_closed) = (0, 0, false);
    }
}

/// The batches of one worker.
pub struct SegmentBatches {
    batches: Vec<SegmentBatch>,
    /// Position of the batch that is sent first if another destination needs one.
    oldest: usize,
    /// Packets that are encrypted later, when a shaper lets them leave.
    pub(super) queued: Vec<Queued>,
}

impl Default for SegmentBatches {
    fn default() -> Self {
        Self::new()
    }
}

impl SegmentBatches {
    /// Creates empty batches. The kernel allocates their memory only when it is used.
    #[must_use]
    pub fn new() -> Self {
        Self {
            batches: std::iter::repeat_with(SegmentBatch::new)
                .take(SEGMENT_BATCHES_MAX)
                .collect(),
            oldest: 0,
            queued: vec![],
        }
    }

    /// Returns room for a datagram of `length` bytes, and writes the label before it. `None` if it
    /// exceeds the maximum length.
    pub(crate) fn slot(
        &mut self,
        to: Destination,
        length: usize,
        send: &mut impl FnMut(&SegmentBatch),
    ) -> Option<&mut [u8]> {
        let whole = length + to.label.map_or(0, |_| LABEL_LENGTH);
        if whole > ROOM {
            return None;
        }
        let position = self.position(to, send);
        let segment_batch = &mut self.batches[position];
        if !segment_batch.takes(whole) {
            send(segment_batch);
            segment_batch.clear();
        }
        segment_batch.to = to;
        let slot = segment_batch.add(whole);
        let Some(label) = to.label else {
            return Some(slot);
        };
        let (header, datagram) = slot.split_first_chunk_mut::<LABEL_LENGTH>()?;
        write_label(header, label);
        Some(datagram)
    }

    /// Adds a complete datagram. One that exceeds the maximum length is dropped.
    pub fn carry(&mut self, remote: Remote, datagram: &[u8], send: &mut impl FnMut(&SegmentBatch)) {
        let to = Destination {
            remote,
            label: None,
            in_fragments: false,
        };
        if let Some(slot) = self.slot(to, datagram.len(), send) {
            slot.copy_from_slice(datagram);
        }
    }

    /// Position of the batch for a destination. If there is none, takes an empty one, or sends and
    /// reuses the oldest.
    fn position(&mut self, to: Destination, send: &mut impl FnMut(&SegmentBatch)) -> usize {
        let of_destination =
            |segment_batch: &SegmentBatch| segment_batch.to == to && !segment_batch.is_empty();
        if let Some(position) = self
            .batches
            .iter()
            .position(of_destination)
            .or_else(|| self.batches.iter().position(SegmentBatch::is_empty))
        {
            return position;
        }
        let position = self.oldest;
        self.oldest = (position + 1) % SEGMENT_BATCHES_MAX;
        send(&self.batches[position]);
        self.batches[position].clear();
        position
    }

    /// Whether there are packets for a [`super::Shaper`].
    #[must_use]
    pub fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Removes and returns the packets for a [`super::Shaper`].
    pub fn take_queued(&mut self) -> impl Iterator<Item = Queued> {
        self.queued.drain(..)
    }

    /// Removes and returns all datagrams, for callers that do not send batches.
    pub fn take(&mut self) -> Vec<(Remote, Vec<u8>)> {
        let mut taken = vec![];
        self.flush(&mut |segment_batch: &SegmentBatch| {
            taken.extend(
                segment_batch
                    .datagrams()
                    .map(|datagram| (segment_batch.remote(), datagram.to_vec())),
            );
        });
        taken
    }

    /// Sends all datagrams.
    pub fn flush(&mut self, send: &mut impl FnMut(&SegmentBatch)) {
        for segment_batch in self
            .batches
            .iter_mut()
            .filter(|segment_batch| !segment_batch.is_empty())
        {
            send(segment_batch);
            segment_batch.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to(port: u16) -> Destination {
        Destination {
            remote: Remote::udp(([192, 0, 2, 1], port).into()),
            label: None,
            in_fragments: false,
        }
    }

    /// Adds datagrams, each given as port and length. Returns the batches that were sent, each as
    /// its port and lengths.
    fn sent(datagrams: &[(u16, usize)]) -> Vec<(u16, Vec<usize>)> {
        let mut batches = SegmentBatches::new();
        let mut sent = vec![];
        let mut send = |segment_batch: &SegmentBatch| {
            let port = segment_batch.remote().address().unwrap().port();
            sent.push((port, segment_batch.datagrams().map(<[u8]>::len).collect()));
        };
        for (port, length) in datagrams {
            batches.slot(to(*port), *length, &mut send).unwrap().fill(1);
        }
        batches.flush(&mut send);
        batches.flush(&mut send);
        sent
    }

    #[test]
    fn equal_lengths_share_a_batch_and_a_shorter_one_ends_it() {
        assert_eq!(sent(&[(1, 90); 5]), [(1, vec![90; 5])]);
        assert_eq!(
            sent(&[(1, 90), (1, 90), (1, 40), (1, 40)]),
            [(1, vec![90, 90, 40]), (1, vec![40])]
        );
        assert_eq!(sent(&[(1, 40), (1, 90)]), [(1, vec![40]), (1, vec![90])]);
        assert_eq!(sent(&[]), []);
    }

    #[test]
    fn batches_grow_to_the_kernels_limit() {
        let many = sent(&[(1, 90); 130]);
        assert_eq!(
            many.iter()
                .map(|(_, lengths)| lengths.len())
                .collect::<Vec<_>>(),
            [64, 64, 2]
        );
        let long = sent(&[(1, 1452); 50]);
        assert_eq!(
            long.iter()
                .map(|(_, lengths)| lengths.len())
                .collect::<Vec<_>>(),
            [45, 5]
        );
        assert!(
            SegmentBatches::new()
                .slot(to(1), ROOM + 1, &mut |_| {})
                .is_none()
        );
    }

    #[test]
    fn each_remote_has_its_own_batch_up_to_the_limit() {
        let alternating: Vec<(u16, usize)> = (0..40).map(|n| (n % 8, 90)).collect();
        assert_eq!(
            sent(&alternating),
            (0..8).map(|port| (port, vec![90; 5])).collect::<Vec<_>>()
        );
        let many: Vec<(u16, usize)> = (0..18).map(|n| (n % 9, 90)).collect();
        let all = sent(&many);
        assert_eq!(
            all.iter().map(|(_, lengths)| lengths.len()).sum::<usize>(),
            18
        );
        assert!(
            all.len() > 9 && all[0] == (0, vec![90]),
            "the oldest batch must be sent first"
        );
    }

    #[test]
    fn each_datagram_is_prefixed_with_its_label() {
        let mut batches = SegmentBatches::new();
        let mut bytes = vec![];
        let to = Destination {
            label: Some(0x0102),
            ..to(1)
        };
        for _ in 0..2 {
            batches.slot(to, 40, &mut |_| {}).unwrap().fill(7);
        }
        batches.flush(&mut |segment_batch| bytes.push(segment_batch.segments().0.to_vec()));
        let mut one = [0; LABEL_LENGTH + 40];
        one[LABEL_LENGTH..].fill(7);
        write_label(one.first_chunk_mut().unwrap(), 0x0102);
        assert_eq!(bytes, [[one, one].concat()]);
    }
}
