//! The limits of a worker's queues, rounds and responses, each with its reason.

use fastpath::RUN_MAX;
use platform::udp::SEGMENT_BATCHES_MAX;
use wire::address::BlockSize;
use wire::limiter::PrefixLimits;

/// Maximum number of packets that wait for the first worker: many times the number that one peer
/// stages.
pub const RELEASED_MAX: usize = 4096;
/// Maximum length of a packet or superpacket, with the Ethernet header of a wire.
pub(crate) const PACKET_LENGTH_MAX: usize = 65_535 + wire::frame::LINK_LENGTH_MAX;
/// Maximum number of reads from a device or socket before the other inputs get their turn.
pub(crate) const READS_MAX: usize = 64;
/// Maximum number of bytes in a round from the device, from sockets, and from wires. Beyond it,
/// each input gets one read.
pub(crate) const READ_BYTES_MAX: usize = 256 << 10;
/// Usual number of datagrams in a batch. Buffers grow if there are more.
pub(crate) const BATCH_CAPACITY: usize = SEGMENT_BATCHES_MAX * RUN_MAX;

/// Maximum length of a Binding request, in bytes: 576, IPv4's minimum reassembly size, less the
/// headers (RFC 8489 section 6.1). No legitimate request is longer.
pub(crate) const STUN_REQUEST_LENGTH_MAX: usize = 548;
/// Responses to unauthenticated senders, which are STUN responses or ICMP errors. The total is at
/// most 5 kB/s of STUN, and each member may send several requests. Households and small parts of a
/// carrier's network stay below the limit of their block, and the victim of a forged source address
/// receives at most 480 bytes per second.
pub(crate) const RESPONSE_LIMITS: PrefixLimits = PrefixLimits {
    block: BlockSize::SITE,
    per_block: 10,
    total: 100,
    counters: 1024,
};
/// Unknown attributes listed in an error response: enough for diagnosis, and the response stays
/// small.
pub(crate) const STUN_UNKNOWN_MAX: usize = 8;
