//! Shapes the packets to one peer, so that the tunnel is better than a slow or lossy link.
//!
//! ```text
//! other packet ─────────────────────────────────────────┐
//!                                                       ▼
//! segment ─▶ queue of its flow ─▶ a path with room ─▶ datagram ─▶ Receiver ─▶ packets, each TCP flow in order
//!                 ▲                      ▲                           │
//!                 └─── lost segments ────┴─ congestion control ◀─ report: which counters arrived, and when
//! ```
//!
//! * The [`Sender`] sends TCP no faster than the path carries, so the queue forms here, where flows
//!   take turns.
//! * It retransmits lost TCP segments. The [`Receiver`] holds back the later segments of the same
//!   flow, and nothing else.
//! * Repair hides congestion from TCP, so the sender does the congestion control itself.
//! * All other packets leave at once, and TCP yields to them. On a lossy path, those of light flows
//!   are sent twice.
//! * With several paths, TCP uses all of them.
//!
//! The crate does no I/O, and knows neither keys nor addresses. Datagrams are numbered by the
//! counter of their session. `docs/internals/shaping.md` explains the design.

mod congestion;
mod limits;
mod packet;
mod receiver;
mod sender;

pub use limits::{IDLE_TIME, PEER_BYTES_MAX, TOTAL_BYTES_MAX};
pub use packet::Packet;
pub use receiver::Receiver;
pub use sender::{Copying, Sender, Statistics, Transmit};

use std::time::Instant;

/// The clock in reports: microseconds since `epoch`, modulo 2^32.
fn clock_us(epoch: Instant, now: Instant) -> u32 {
    now.saturating_duration_since(epoch).as_micros() as u32
}
