//! Batches of datagrams: the buffers for received ones, and the division of those to send into
//! system calls.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;

use quinn_udp::RecvMeta;
use rustix::io::Errno;

use super::canonical;

/// Buffer size for one segment batch, in bytes. Both the largest datagram and the longest segment
/// batch have 16 bits of length.
pub(crate) const RECEIVE_SIZE: usize = 65_536;
/// Maximum number of segment batches in a batch. Small datagrams from many remotes share one system
/// call, and bulk data still fits into the CPU's caches.
pub const SEGMENT_BATCHES_MAX: usize = 16;
/// Size of the IPv6 and UDP headers in bytes, which count towards the 16 bits of length.
const HEADERS_SIZE: usize = 48;

/// Buffers for one batch of received datagrams. Each thread allocates them once and reuses them.
pub struct ReceiveBuffers {
    /// [`SEGMENT_BATCHES_MAX`] consecutive buffers. The kernel allocates their pages only when data
    /// arrives.
    pub(crate) bytes: Box<[u8]>,
    pub(crate) meta: [RecvMeta; SEGMENT_BATCHES_MAX],
}

/// A segment batch: consecutive datagrams from one remote, which the kernel has coalesced. All have
/// the same length, but the last may be shorter.
#[derive(Debug, Clone)]
pub struct ReceivedSegments {
    /// The sender. Never an IPv4-mapped IPv6 address, or one that NAT64 has synthesised.
    pub remote: SocketAddr,
    /// The position of the segment batch in [`ReceiveBuffers::bytes`].
    pub range: Range<usize>,
    /// The length of each datagram except the last. At least 1.
    pub stride: usize,
}

impl ReceivedSegments {
    /// The position of each datagram. An empty segment batch contains one empty datagram.
    pub fn datagrams(&self) -> impl Iterator<Item = Range<usize>> + use<> {
        let Self {
            range: Range { start, end },
            stride,
            ..
        } = *self;
        let empty = (start == end).then_some(start..end);
        (start..end)
            .step_by(stride)
            .map(move |begin| begin..end.min(begin + stride))
            .chain(empty)
    }
}

impl ReceiveBuffers {
    /// The segment batch at this position in the latest batch.
    #[must_use]
    pub fn segment_batch(&self, position: usize) -> ReceivedSegments {
        let begin = position * RECEIVE_SIZE;
        let meta = &self.meta[position];
        let range = begin..begin + meta.len.min(RECEIVE_SIZE);
        let remote = crate::nat64::inbound(canonical(meta.addr));
        ReceivedSegments {
            remote,
            range,
            stride: meta.stride.max(1),
        }
    }

    /// All buffers, as one slice.
    #[must_use]
    pub fn bytes(&mut self) -> &mut [u8] {
        &mut self.bytes
    }

    /// Allocates the buffers.
    #[must_use]
    pub fn new() -> Self {
        Self {
            bytes: vec![0; SEGMENT_BATCHES_MAX * RECEIVE_SIZE].into_boxed_slice(),
            meta: [RecvMeta::default(); SEGMENT_BATCHES_MAX],
        }
    }
}

impl Default for ReceiveBuffers {
    fn default() -> Self {
        Self::new()
    }
}

/// How the kernel has sent datagrams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendMode {
    /// Without fragmentation, as far as the kernel reports.
    Whole,
    /// In fragments, because they are too long for the path.
    InFragments,
}

/// Calls `send` with as many segments at a time as `segments_max` permits. If an interface refuses
/// segmentation, quinn-udp reduces that number to 1 permanently, and the refused bytes are sent
/// again one by one.
pub(super) fn send_in_batches(
    mut bytes: &[u8],
    segment_size: usize,
    segments_max: impl Fn() -> usize,
    mut send: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<SendMode> {
    let mut sent = SendMode::Whole;
    while !bytes.is_empty() {
        let segments = segments_max().max(1);
        // One system call can send at most the length of one datagram, whatever the number of
        // segments.
        let fitting = (RECEIVE_SIZE - 1 - HEADERS_SIZE) / segment_size;
        let segments_now = segments.min(fitting.max(1));
        let (batch, rest) =
            bytes.split_at(bytes.len().min(segments_now.saturating_mul(segment_size)));

        match send(batch) {
            Ok(()) => bytes = rest,
            Err(_) if segments > 1 && segments_max() == 1 => {}
            // The segments are too long for the path. Send them one by one, so that the kernel can
            // fragment them.
            Err(error) if batch.len() > segment_size && is_too_long(&error) => {
                batch.chunks(segment_size).try_for_each(&mut send)?;
                (bytes, sent) = (rest, SendMode::InFragments);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(sent)
}

pub(super) fn is_too_long(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::MSGSIZE)
}
