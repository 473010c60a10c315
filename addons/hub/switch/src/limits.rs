//! Every limit and deadline of the switch.

use std::time::Duration;

/// Maximum length of a name or an ID, in bytes. LiveStore's names join a few UUIDs.
pub(crate) const TEXT_MAX: usize = 256;
/// Maximum nesting of a frame. The client's decoder is recursive, and so is ours.
pub(crate) const DEPTH_MAX: usize = 128;
/// Maximum number of fields in a packet. The largest one has ten.
pub(crate) const FIELDS_MAX: usize = 16;
/// Maximum number of nodes on the path from a worker to its program.
pub(crate) const HOPS_MAX: usize = 8;
/// Maximum number of names of one program, including its own. A tab has a few workers.
pub(crate) const PROGRAM_NAMES_MAX: usize = 32;
/// Maximum number of names at one hub. Their list must fit in one link message.
pub(crate) const HUB_NAMES_MAX: usize = 1024;
/// Maximum number of channels of one program. Beyond this, the channel that has been idle longest
/// is dropped until its next use.
pub(crate) const CHANNELS_MAX: usize = 256;

/// Maximum number of undelivered messages of a channel. This allows 1,700 a second at a round trip
/// of 600 ms.
pub(crate) const QUEUE_MESSAGES_MAX: usize = 1024;
/// A channel with this many undelivered bytes accepts no further message.
pub(crate) const QUEUE_BYTES_MAX: usize = 1 << 20;
/// With this many undelivered bytes in all channels, only empty channels accept a message. Stuck
/// channels thus leave room for working ones.
pub(crate) const QUEUES_BYTES_SHARED: usize = 16 << 20;
/// With this many undelivered bytes in all channels, none accepts a message.
pub(crate) const QUEUES_BYTES_MAX: usize = 64 << 20;
/// A connection with this many unsent bytes gets no payloads. It holds the full queue of one
/// channel.
pub(crate) const UNSENT_CONGESTED: usize = 2 << 20;
/// A connection with this many unsent bytes is closed: it keeps sending requests without reading
/// the answers.
pub(crate) const UNSENT_MAX: usize = 8 << 20;
/// A channel that is unused for this long is forgotten with its messages. A laptop may sleep for a
/// weekend.
pub(crate) const CHANNEL_LIFETIME: Duration = Duration::from_hours(72);
/// Interval of the search for such channels.
pub(crate) const EXPIRY_INTERVAL: Duration = Duration::from_hours(1);
/// Message numbers advance by this at each start, so that none is reused after a power failure.
pub(crate) const NUMBERS_PER_RUN: u64 = 1 << 40;

/// The package abandons an attempt to send after this long.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);
/// The package's pause after the first attempt. It doubles with each further one.
pub(crate) const FIRST_BACKOFF: Duration = Duration::from_millis(10);
/// Allowance for the rounding of JavaScript's timers.
pub(crate) const TIMER_SLACK: Duration = Duration::from_millis(5);
/// Interval of probes while a resend is possible. Three of them fit in [`ATTEMPT_TIMEOUT`].
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// The number of attempts that a trial observes.
pub(crate) const TRIAL_ATTEMPTS: u32 = 5;
/// Jitter that a trial allows. A new message takes 550 ms and a resend at least 700 ms; this is
/// half the difference.
pub(crate) const TRIAL_TOLERANCE: Duration = Duration::from_millis(75);
/// Maximum number of messages of a channel whose resends are recognised: a full queue of concurrent
/// sends.
pub(crate) const RECENT_MAX: usize = QUEUE_MESSAGES_MAX;
/// A resend is expected for at most this long. The package's pause is about as long as the outage
/// before it.
pub(crate) const RECENT_LIFETIME: Duration = Duration::from_hours(1);

/// Time after which a channel that does not open is reported. A program that means to create it
/// needs milliseconds.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Unanswered invitations of one program that are reported. They all have the same cause.
pub(crate) const INVITATIONS_MAX: usize = 8;
