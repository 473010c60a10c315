//! Joins packets of one flow into superpackets, by the kernel's own rules (`tcp_gro_receive`,
//! `inet_gro_receive`). Only packets that a sender could have produced by segmentation are joined,
//! so no information is lost.
//!
//! ```text
//! batch ─open─▶ packets in one buffer ─push─▶ runs of consecutive packets
//!       ─finish─▶ the first packet's headers get the total length ─▶ one gather write: headers, payload, payload, …
//! ```
//!
//! Runs point into the buffer of the received datagrams; payloads are not copied. A packet that
//! cannot be joined is a run of its own. The order within a flow is kept; packets of different
//! flows may be reordered.

mod flow;

use super::Opened;
use crate::header::set_length;
use crate::tables::Port;
use flow::{Continuity, continuity};
use std::ops::Range;
use wire::offload::{Offload, RUN_MAX, Segments};
use wire::packet::Packet;
use wire::transport::{Transport, TransportKind};

/// Recent runs that a packet may extend, so that packets of this many flows may alternate.
const FLOWS_MAX: usize = 8;
/// Maximum length of an IP packet, in bytes.
const LENGTH_MAX: usize = 65_535;

const NONE: u32 = u32::MAX;

/// One or more packets that are written together.
#[derive(Debug, Clone)]
struct Run {
    /// Range of the first packet.
    first: Range<usize>,
    /// Length of the Ethernet header before it.
    link: u8,
    port: Port,
    packet: Packet,
    /// `None` if the packet is never joined with others.
    transport: Option<Transport>,
    is_checksum_offloaded: bool,
    /// First and last index in the list of pieces, which hold the payloads of all packets after the
    /// first.
    pieces: (u32, u32),
    count: usize,
    /// Payload bytes in each packet except the last.
    size: usize,
    /// Total payload bytes.
    payload: usize,
    /// Increment of the IPv4 identification, once there are two packets.
    step: Option<u16>,
    /// TCP flags of all packets; some are copied to the superpacket.
    flags: u8,
    is_closed: bool,
}

/// The payload of one packet, and the index of the next one in its run.
#[derive(Debug, Clone)]
struct Piece {
    range: Range<usize>,
    next: u32,
}

/// Collects the packets of one batch and joins those that belong together.
#[derive(Debug)]
pub struct Coalescer {
    runs: Vec<Run>,
    pieces: Vec<Piece>,
    joins: Joins,
}

/// The kinds of superpackets that the TUN accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Joins {
    /// None.
    Nothing,
    Tcp,
    TcpAndUdp,
}

impl Coalescer {
    /// Allocates room for a batch of this many packets. Larger batches cause a reallocation.
    #[must_use]
    pub fn with_room_for(packets: usize, joins: Joins) -> Self {
        Self {
            runs: Vec::with_capacity(packets),
            pieces: Vec::with_capacity(packets),
            joins,
        }
    }

    fn joins(&self, kind: TransportKind) -> bool {
        match self.joins {
            Joins::Nothing => false,
            Joins::Tcp => kind == TransportKind::Tcp,
            Joins::TcpAndUdp => true,
        }
    }

    /// Adds a packet that was decrypted in `bytes`.
    pub fn push(&mut self, opened: &Opened, bytes: &[u8]) {
        let Opened {
            range,
            packet,
            transport,
            is_checksum_offloaded,
            port,
            link,
        } = opened;

        let payload = transport.map_or(0, |transport| packet.length - transport.headers);
        let flags = transport.map_or(0, |transport| {
            flow::tcp_flags(&transport, &bytes[range.clone()])
        });

        // Packets that are not TCP or UDP are never joined. A packet without payload only ends the
        // run of its own flow.
        if let Some(transport) = transport
            .as_ref()
            .filter(|transport| self.joins(transport.kind))
            && let Some(at) = self.of_flow(transport, opened, bytes)
        {
            let run = &self.runs[at];
            match continuity(run, opened, bytes) {
                Continuity::Next { step } if self.may_join(at, opened, bytes) => {
                    return self.join(at, opened, payload, flags, step);
                }
                Continuity::Next { .. } | Continuity::None => self.runs[at].is_closed = true,
            }
        }

        let length = packet.length;
        self.runs.push(Run {
            first: range.start..range.start + length,
            link: *link,
            port: *port,
            packet: *packet,
            transport: *transport,
            is_checksum_offloaded: *is_checksum_offloaded,
            pieces: (NONE, NONE),
            count: 1,
            size: payload,
            payload,
            step: None,
            flags,
            is_closed: payload == 0 || flow::ends_run(flags) || flow::is_never_coalesced(flags),
        });
    }

    /// The latest run of a packet's flow, among the most recent runs.
    fn of_flow(&self, transport: &Transport, opened: &Opened, bytes: &[u8]) -> Option<usize> {
        let from = self.runs.len().saturating_sub(FLOWS_MAX);
        let is_same = |run: &Run| {
            (matches!((run.port, opened.port), (Port::Host, Port::Host))
                || run.shares_link(opened, bytes))
                && run.packet.source == opened.packet.source
                && run.packet.destination == opened.packet.destination
                && run.transport.is_some_and(|other| {
                    other.kind == transport.kind
                        && flow::ports(&other, &bytes[run.first.clone()])
                            == flow::ports(transport, &bytes[opened.range.clone()])
                })
        };
        self.runs[from..]
            .iter()
            .rposition(is_same)
            .map(|at| from + at)
    }

    /// Whether a packet that continues a run may be joined to it: there must be room, and both
    /// checksums must be correct or left out.
    fn may_join(&self, at: usize, opened: &Opened, bytes: &[u8]) -> bool {
        let run = &self.runs[at];
        let (Some(theirs), Some(ours)) = (run.transport, opened.transport) else {
            return false;
        };
        let payload = opened.packet.length - ours.headers;
        let fits = !run.is_closed
            && run.count < RUN_MAX
            && (1..=run.size).contains(&payload)
            && theirs.headers + run.payload + payload <= LENGTH_MAX;
        let first_is_right = || {
            run.is_checksum_offloaded
                || run.count > 1
                || theirs.verifies(&run.packet, &bytes[run.first.clone()])
        };
        let is_right = || {
            opened.is_checksum_offloaded
                || ours.verifies(&opened.packet, &bytes[opened.range.clone()])
        };
        fits && first_is_right() && is_right()
    }

    fn join(&mut self, at: usize, opened: &Opened, payload: usize, flags: u8, step: Option<u16>) {
        let position = self.pieces.len() as u32;
        let end = opened.range.start + opened.packet.length;
        self.pieces.push(Piece {
            range: end - payload..end,
            next: NONE,
        });
        let run = &mut self.runs[at];
        match run.pieces.1 {
            NONE => run.pieces.0 = position,
            last => self.pieces[last as usize].next = position,
        }
        run.pieces.1 = position;
        run.count += 1;
        run.payload += payload;
        run.step = step;
        run.flags |= flags;
        run.is_closed = payload < run.size || flow::ends_run(flags);
    }

    /// Updates the headers of all runs to their final length.
    pub fn finish(&mut self, bytes: &mut [u8]) {
        for run in self
            .runs
            .iter_mut()
            .filter(|run| run.count > 1 || run.is_checksum_offloaded)
        {
            run.finish(&mut bytes[run.first.clone()]);
        }
    }

    /// The packets and superpackets to write, in order.
    pub fn written(&self) -> impl Iterator<Item = Written<'_>> {
        self.runs.iter().map(|run| Written {
            run,
            pieces: &self.pieces,
        })
    }

    /// Removes all packets.
    pub fn clear(&mut self) {
        self.runs.clear();
        self.pieces.clear();
    }
}

impl Run {
    /// Whether a packet has the same port and link header. It is not inlined, to keep the host's
    /// packets fast.
    #[inline(never)]
    fn shares_link(&self, opened: &Opened, bytes: &[u8]) -> bool {
        let header = |length: u8, end: usize| &bytes[end - usize::from(length)..end];
        self.port == opened.port
            && header(self.link, self.first.start) == header(opened.link, opened.range.start)
    }

    fn finish(&mut self, head: &mut [u8]) {
        let Some(transport) = self.transport else {
            return;
        };
        self.packet.length = transport.headers + self.payload;
        let length = self.packet.length;
        if self.count > 1 {
            set_length(
                &mut head[..transport.headers],
                &self.packet,
                &transport,
                length,
            );
            if transport.kind == TransportKind::Tcp {
                head[transport.start + 13] |= self.flags & flow::SUPERPACKET_FLAGS;
            }
        }
        let at = transport.start + transport.checksum_offset();
        head[at..at + 2].copy_from_slice(&transport.pseudo_header(&self.packet).folded());
    }

    fn offload(&self) -> Offload {
        if self.count <= 1 && !self.is_checksum_offloaded {
            return Offload::NONE;
        }
        let Some(transport) = self.transport else {
            return Offload::NONE;
        };

        let checksum = transport.partial_checksum();
        let kind = transport.segment_kind(&self.packet);
        let segments = Segments {
            kind,
            size: self.size as u16,
            headers: transport.headers as u16,
        };
        Offload {
            checksum: Some(checksum),
            segments: (self.count > 1).then_some(segments),
        }
    }
}

/// One packet or superpacket to write.
#[derive(Debug, Clone, Copy)]
pub struct Written<'a> {
    run: &'a Run,
    pieces: &'a [Piece],
}

impl<'a> Written<'a> {
    /// The offload information that precedes it in the TUN.
    #[must_use]
    pub fn offload(&self) -> Offload {
        self.run.offload().shifted(self.run.link.into())
    }

    /// The port through which it leaves.
    #[must_use]
    pub fn port(&self) -> Port {
        self.run.port
    }

    /// Number of packets in it.
    #[must_use]
    pub fn count(&self) -> usize {
        self.run.count
    }

    /// Ranges of its parts in the buffer, at most [`RUN_MAX`].
    pub fn parts(&self) -> impl Iterator<Item = Range<usize>> + use<'a> {
        let mut next = self.run.pieces.0;
        let pieces = self.pieces;
        let behind = std::iter::from_fn(move || {
            let piece = pieces.get(next as usize)?;
            next = piece.next;
            Some(piece.range.clone())
        });
        std::iter::once(self.run.first.start - usize::from(self.run.link)..self.run.first.end)
            .chain(behind)
    }
}

#[cfg(test)]
mod tests;
