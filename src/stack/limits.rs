//! Every deadline and limit of this folder, with its reason.

use std::time::Duration;

/// TCP connections in any state.
pub(super) const CONNECTIONS_MAX: usize = 4096;
/// A peer can open a connection only while there are fewer than this, so that this node can always
/// open its own.
pub(super) const INCOMING_MAX: usize = 3584;

/// Bytes of the buffer for each direction of a connection: 140 Mbit/s at a round trip of 30 ms.
pub(super) const BUFFER_LENGTH_MAX: usize = 512 << 10;
/// The same while memory is short.
pub(super) const BUFFER_LENGTH_MIN: usize = 16 << 10;
/// Bytes that the buffers of all connections should use. Buffers cannot grow, so a new one gets a
/// share of the rest.
pub(super) const BUFFERS_BUDGET: usize = 40 << 20;
/// That share is one in this many.
pub(super) const BUFFER_SHARE_DIVISOR: usize = 48;
/// The part of a buffer that was never written needs no memory. One in this many of its bytes
/// counts, so that idle connections leave large buffers for busy ones. If all of them become busy,
/// the buffers need at most 200 MiB.
pub(super) const UNUSED_BUFFER_DIVISOR: usize = 2;

/// Time for the handshake of TCP. It includes that of a new session.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time until data is sent again while the round trip is unknown (RFC 6298).
pub(super) const RETRANSMISSION_TIMEOUT_FIRST: Duration = Duration::from_secs(1);
/// Later it is the round trip and at least this much, as on Linux: peers delay their
/// acknowledgements.
pub(super) const RETRANSMISSION_MARGIN: Duration = Duration::from_millis(200);
/// The time doubles up to this, so that a connection resumes soon after its path has returned.
pub(super) const RETRANSMISSION_TIMEOUT_MAX: Duration = Duration::from_secs(15);
/// Separate ranges that a peer can report as arrived: every second segment of a full window.
pub(super) const SACK_RANGES_MAX: usize = 256;
/// Interval of the probes on an idle connection.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// A connection ends if the other end is silent for this long. It outlasts a tunnel on a train.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(300);
/// The same after the stream was dropped and its data has arrived. It is Linux's `tcp_fin_timeout`.
pub(super) const ORPHAN_TIMEOUT: Duration = Duration::from_secs(60);
/// The least time between two polls of a connection that had nothing to send, so that none can keep
/// the worker busy.
pub(super) const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// Time for the last data when the node stops: several round trips.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a stopping node checks whether that data has arrived.
pub(super) const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Bytes of datagrams and answers that wait for the worker.
pub(super) const QUEUED_LENGTH_MAX: usize = 1 << 20;
/// Bytes of datagrams that wait in one UDP socket: twice Linux's default.
pub(super) const INBOX_LENGTH_MAX: usize = 416 << 10;
/// Packets that are reassembled at the same time. A further one replaces the oldest, if possible of
/// its own source.
pub(super) const REASSEMBLIES_MAX: usize = 64;
/// Fragments of one packet: 64 KiB over a link with an MTU of 576 bytes.
pub(super) const FRAGMENTS_MAX: usize = 128;
/// Time for all fragments of a packet. It is short, because IPv4's identification repeats (RFC
/// 4963).
pub(super) const REASSEMBLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The bytes that a waiting packet counts for. The addition stands for its bookkeeping, and limits
/// empty ones.
pub(super) fn cost(packet: &[u8]) -> u32 {
    // A packet has at most 64 KiB.
    packet.len() as u32 + 256
}
