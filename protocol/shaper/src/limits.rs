//! Every limit and duration of this crate, with its reason.

use std::time::Duration;

// Memory.

/// Maximum memory for the packets of one peer that are queued, in flight or held back, in bytes:
/// the window and the queue of 400 Mbit/s over 300 ms.
pub const PEER_BYTES_MAX: usize = 32 << 20;
/// The same for all peers together.
pub const TOTAL_BYTES_MAX: usize = 96 << 20;
/// Maximum memory for the packets that leave at once. They wait only for the end of a batch.
pub(crate) const EXPRESS_BYTES_MAX: usize = 4 << 20;
/// Memory that a packet needs beside its bytes.
pub(crate) const PACKET_OVERHEAD: usize = 192;
/// Maximum number of flows per peer, as in RFC 8290. Further ones are neither queued nor
/// repaired.
pub(crate) const FLOWS_MAX: usize = 1024;
/// Maximum number of packets that are dropped from the longest queue at once, so that a flood
/// rarely causes a search for it.
pub(crate) const DROP_BATCH_MAX: usize = 64;
/// The state of a peer can be dropped after this time without a datagram. Its measurements are
/// outdated by then.
pub const IDLE_TIME: Duration = Duration::from_secs(10);

// Queues.

/// Bytes of a datagram beside its packet: our header and tag, and the headers of UDP and IPv4.
pub(crate) const DATAGRAM_OVERHEAD: usize = 60;
/// Length of a full datagram in bytes: the unit of windows, and a flow's share in one turn.
pub(crate) const SEGMENT: usize = 1500;
/// Longer datagrams belong to a transfer or a video.
pub(crate) const SHORT_DATAGRAM_MAX: usize = SEGMENT / 2;
/// Minimum of CoDel's target. Packets leave in batches, one for each report, so the 5 ms of RFC
/// 8289 are too short.
pub(crate) const CODEL_TARGET_MIN: Duration = Duration::from_millis(20);
/// Minimum of CoDel's interval (RFC 8289).
pub(crate) const CODEL_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// CoDel's interval in round trips. A TCP that waits for our queue and for repairs needs this long
/// to react.
pub(crate) const CODEL_INTERVAL_ROUND_TRIPS: u32 = 4;
/// A path is saturated if most packets wait for this long.
pub(crate) const SATURATED_SOJOURN: Duration = Duration::from_millis(5);
/// It is saturated too if it loses more than this per cent of at least so many datagrams a second.
pub(crate) const SATURATED_LOSS_PERCENT: u64 = 15;
pub(crate) const SATURATED_DATAGRAMS_MIN: u64 = 100;
/// So many long TCP segments a second are enough as well. Behind a narrow policer, a transfer has few
/// datagrams, and even the minimum window is too large to make them wait.
pub(crate) const SATURATED_SEGMENTS_MIN: u32 = 16;
/// Bytes per round trip that sparse flows may send beyond the window, or an eighth of the window if
/// that is more.
pub(crate) const OVERDRAFT_MIN: usize = 4 * SEGMENT;

// Calls and games.

/// Packets that are neither TCP nor ICMP are real-time traffic if they come more often than this.
/// Calls and games send 20 to 120 a second.
pub(crate) const REAL_TIME_INTERVAL_MAX: Duration = Duration::from_millis(100);
/// Such traffic still counts as present for this long after its last packet.
pub(crate) const REAL_TIME_HOLD: Duration = Duration::from_secs(1);
/// A flow is light up to this many bytes per second, with the outer headers: a call or a game, but
/// no video.
pub(crate) const LIGHT_RATE_MAX: f64 = 300e3 / 8.0;
/// A light flow may be ahead of that rate by this time, and so may all copies together of theirs.
pub(crate) const LIGHT_BURST_TIME: Duration = Duration::from_millis(100);
/// A heavy flow becomes light again after at most this pause.
pub(crate) const LIGHT_DEBT_MAX: Duration = Duration::from_secs(1);
/// Maximum rate of all copies to one peer, in bytes per second.
pub(crate) const COPY_RATE_MAX: f64 = 3.0 * LIGHT_RATE_MAX;
/// A copy follows after this time. That outlasts a collision on Wi-Fi, and no jitter buffer
/// notices it.
pub(crate) const COPY_DELAY: Duration = Duration::from_millis(4);
/// Copies overload the path if its queue exceeds [`QUEUE_TARGET`] for this long. The pauses of
/// Wi-Fi are shorter.
pub(crate) const OVERLOAD_TIME: Duration = Duration::from_millis(300);
/// They also overload it if [`HEAVY_LOSS`] of so many datagrams are lost.
pub(crate) const OVERLOAD_DATAGRAMS: u64 = 64;
/// No copies are sent for this long afterwards.
pub(crate) const COPY_PAUSE: Duration = Duration::from_secs(60);

// Reports and repair.

/// Interval of requests for reports during a transfer. A loss is repaired at most this much later
/// than it could be.
pub(crate) const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// The same for packets that are not repaired, while the window has room. It lets a call notice a
/// dead path within 0.1 s, for about 10 kbit/s of reports.
pub(crate) const REQUEST_INTERVAL_SPARSE: Duration = Duration::from_millis(45);
/// Maximum number of datagrams between two requests, so that a report can list all arrivals.
pub(crate) const REQUEST_DATAGRAMS_MAX: u32 = 48;
/// A report repeats the counters of this many reports, which may have been lost.
pub(crate) const REPORTS_REPEATED: usize = 4;
/// Minimum number of counters in a report, for the same reason.
pub(crate) const REPORT_COUNTERS_MIN: u32 = 128;
/// Maximum number of paths that wait for a report; more than a peer uses.
pub(crate) const REQUESTS_MAX: usize = 8;
/// Counters that a receiver remembers, and therefore the greatest distance of a retransmission: a
/// session's replay window.
pub(crate) const COUNTERS_REMEMBERED: u32 = 8192;
/// Maximum number of datagrams in flight on a path.
pub(crate) const FLIGHT_DATAGRAMS_MAX: usize = 16_384;
/// A TCP segment is queued, retransmitted or awaited for at most this long: three round trips over
/// a geostationary satellite. By then, TCP has retransmitted it itself.
pub(crate) const REPAIR_TIME: Duration = Duration::from_secs(2);
/// A datagram is lost when one that was sent this much later has arrived (RFC 8985). It grows if
/// the path reorders.
pub(crate) const REORDER_WINDOW_MIN: Duration = Duration::from_millis(1);
/// That window is halved after this time in which half of it would have been enough.
pub(crate) const REORDER_MEMORY: Duration = Duration::from_secs(5);
/// Lost datagrams that are remembered, to notice if they were only late.
pub(crate) const LOST_REMEMBERED: usize = 128;
/// The round trip before the first measurement.
pub(crate) const ROUND_TRIP_INITIAL: Duration = Duration::from_millis(100);
/// The timeout of a request before the first measurement (RFC 9002 section 6.2.2).
pub(crate) const TIMEOUT_INITIAL: Duration = Duration::from_secs(1);
/// Minimum margin for a report on top of the round trip, because machines pause.
pub(crate) const TIMEOUT_MARGIN_MIN: Duration = Duration::from_millis(15);
/// A path has stalled after this many timeouts in a row. One may be a single lost datagram.
pub(crate) const STALL_TIMEOUTS: u32 = 2;

// Congestion control.

/// The first window in bytes. The flows inside have their own slow start, and must not notice ours.
pub(crate) const WINDOW_INITIAL: f64 = 64.0 * SEGMENT as f64;
/// The minimum window (RFC 9002 section 7.2).
pub(crate) const WINDOW_MIN: f64 = 2.0 * SEGMENT as f64;
/// The maximum window.
pub(crate) const WINDOW_MAX: f64 = (PEER_BYTES_MAX / 2) as f64;
/// Traffic with fewer bytes in flight causes no congestion, so its losses and delays do not reduce
/// the window.
pub(crate) const FLIGHT_NEGLIGIBLE: f64 = 2.5 * SEGMENT as f64;
/// The queue at the bottleneck may grow to this delay. It covers the pauses of Wi-Fi, and a call
/// does not notice it.
pub(crate) const QUEUE_TARGET: Duration = Duration::from_millis(20);
/// The same beside real-time traffic. On a lossy link, a TCP without repair would leave no queue.
pub(crate) const REAL_TIME_QUEUE_TARGET: Duration = Duration::from_millis(2);
/// The same on a TCP stream, whose own bursts come on top.
pub(crate) const STREAM_QUEUE_TARGET: Duration = Duration::from_millis(12);
/// The same on a stream that pauses often. Its datagrams wait for its retransmissions, and a
/// shorter queue runs dry.
pub(crate) const LOSSY_STREAM_QUEUE_TARGET: Duration = Duration::from_millis(110);
/// The queue must exceed the target for this long. Shorter peaks are jitter.
pub(crate) const QUEUE_STANDING_TIME: Duration = Duration::from_millis(25);
/// The same beside real-time traffic, whose frames are bursts: one interval at 15 frames a second.
pub(crate) const REAL_TIME_STANDING_TIME: Duration = Duration::from_millis(70);
/// Beside it, the queue of a lossy path grows by this much per round.
pub(crate) const REAL_TIME_STEP: Duration = Duration::from_millis(1);
/// After such a path has slowed down, the window grows for this long only up to that of a TCP
/// without repair. A mobile link usually slows down again within this time.
pub(crate) const SLOWDOWN_MEMORY: Duration = Duration::from_secs(20);
/// The rate of a path has risen if it has idled, and then carries this many times more.
pub(crate) const HEADROOM_RISE: f64 = 1.3;
/// With fewer bytes in flight, the rate changes that much whenever another sender backs off.
pub(crate) const HEADROOM_FLIGHT_MIN: usize = 16 * SEGMENT;
/// Each rise counts as this much, up to the following maximum. Beyond two, it lengthens the queue.
pub(crate) const HEADROOM_STEP: Duration = Duration::from_millis(25);
pub(crate) const HEADROOM_MAX: Duration = Duration::from_millis(150);
/// The additional queue fades with this time constant.
pub(crate) const HEADROOM_MEMORY: Duration = Duration::from_secs(12);
/// A shorter queue counts as drained.
pub(crate) const QUEUE_DRAINED: Duration = Duration::from_millis(5);
/// A buffer in which the first of these queues has stood cannot overflow with the second.
pub(crate) const QUEUE_DEEP: Duration = Duration::from_millis(18);
pub(crate) const QUEUE_SHALLOW: Duration = Duration::from_millis(12);
/// That is trusted for this long.
pub(crate) const DEPTH_MEMORY: Duration = Duration::from_secs(30);
/// A shorter queue counts as empty, so it cannot have overflowed.
pub(crate) const QUEUE_EMPTY: Duration = Duration::from_millis(1);
/// The limits of the queue grow with the time of two datagrams and with a recent pause of the path,
/// but with each at most by this.
pub(crate) const QUEUE_SLACK_MAX: Duration = Duration::from_millis(100);
/// A jump of the delay counts as a pause of the path only if the queue before it was at most this
/// long.
pub(crate) const PAUSE_QUEUE_MAX: Duration = Duration::from_millis(8);
/// The memory of a pause fades with this time constant. Rare pauses are not worth a longer queue.
pub(crate) const PAUSE_MEMORY: Duration = Duration::from_millis(500);
/// A path pauses often if its pauses add up to more than this, while their sum fades with the
/// following time constant.
pub(crate) const PAUSES_RARE_MAX: Duration = Duration::from_millis(150);
pub(crate) const PAUSES_MEMORY: Duration = Duration::from_secs(8);
/// Other traffic holds the queue if this many reductions in a row have not drained it.
pub(crate) const FUTILE_REDUCTIONS_MAX: u32 = 2;
/// The same beside real-time traffic. It leaves us a part of the link, so our queue drains slowly.
pub(crate) const REAL_TIME_FUTILE_REDUCTIONS_MAX: u32 = 5;
/// Interval at which a sender drains its own share of the queue, to check its assumptions, like
/// BBR's ProbeRTT.
pub(crate) const DRAIN_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum duration of that, so that it overlaps with the drain of a sender with another round
/// trip.
pub(crate) const DRAIN_TIME_MIN: Duration = Duration::from_millis(120);
/// The delay of the empty path is the lowest in three periods of this length. Clocks drift by at
/// most 3 ms meanwhile.
pub(crate) const BASE_DELAY_PERIOD: Duration = Duration::from_secs(10);
/// A sudden fall of the delay is believed after this many datagrams. Single ones may have taken a
/// shortcut.
pub(crate) const DELAY_DOUBTS_MAX: u32 = 3;
/// A round with a greater share of losses is congested, whatever the random loss is.
pub(crate) const HEAVY_LOSS: f64 = 0.3;
/// The pacer permits bursts of this duration, because timers have a resolution of a millisecond.
pub(crate) const BURST_TIME: Duration = Duration::from_micros(1500);
/// Some systems have coarser timers. The bursts then grow up to this duration.
pub(crate) const BURST_TIME_MAX: Duration = Duration::from_millis(20);
/// A TCP stream gets the datagrams of this much time at once. Each batch ends in a short segment,
/// which takes a whole place in the queues of routers.
pub(crate) const STREAM_BATCH_TIME: Duration = Duration::from_millis(4);
/// A stream with a backlog is tried again after this time.
pub(crate) const STREAM_RETRY: Duration = Duration::from_millis(1);
/// A backlog that lasts for this long is ignored: it is that of unshaped traffic to another peer.
pub(crate) const STREAM_WAIT_MAX: Duration = Duration::from_millis(300);
/// Period over which the rate and the loss are measured for display.
pub(crate) const STATISTICS_PERIOD: Duration = Duration::from_secs(1);
