//! The limits and durations of calls through the DHT.

use std::time::Duration;
use wire::limiter::Rate;

/// Interval at which a listener polls its slot. A poll takes about 500 bytes, so 13 MB a day.
pub const LISTEN_INTERVAL: Duration = Duration::from_millis(3250);
/// The same for joiners whom a reachable member normally introduces, and on a metered link.
pub const LISTEN_INTERVAL_SLOW: Duration = Duration::from_secs(15);
/// The same while a call or an answer is expected at any moment...
pub const LISTEN_INTERVAL_HURRIED: Duration = Duration::from_millis(400);
/// ...which is for this long after a call: a lookup, and two rounds of the listener's polls.
pub const CALL_HURRY: Duration = Duration::from_secs(20);
/// A caller waits at most this long to learn its address and its NAT. A private DHT may have too few
/// nodes for that.
pub const CALL_SURVEY_TIME: Duration = Duration::from_secs(3);
/// Minimum time between two versions of a call, while reports of our address arrive.
pub const CALL_REWRITE_PAUSE: Duration = Duration::from_millis(250);
/// An unanswered call is repeated at this interval.
pub const CALL_REPEAT: Duration = Duration::from_secs(10);
/// A caller that was overwritten waits one to three times this long, so that the other gets its
/// answer.
pub const CALL_BACKOFF: Duration = Duration::from_secs(2);
/// A member gives up a call after this long.
pub const CALL_TIME: Duration = Duration::from_secs(45);
/// Pauses between the calls to a peer. The last one repeats. A peer that returns calls us.
pub const CALL_PAUSES: [Duration; 3] = [
    Duration::from_secs(2),
    Duration::from_secs(60),
    Duration::from_secs(1800),
];
/// Simultaneous calls. One peer that answers can introduce the others.
pub const CALLS_MAX: usize = 3;
/// A call that we find as we begin to listen has waited in the DHT, unless its date is within this
/// many seconds of ours. A caller with a wrong clock is heard when it repeats the call.
pub const CALL_AGE_MAX_S: u64 = 20;
/// Keys that are tried on one call. Each of a peer takes an X25519 operation, so 5 ms in all.
pub const CALL_KEYS_MAX: usize = 100;
/// Slots of absent issuers at which a member listens.
pub const STAND_IN_SLOTS_MAX: usize = 2;
/// Answers to calls. Each costs 30 kB, and sends a few knocks to addresses of the caller's choice.
pub const ANSWER_RATE: Rate = Rate::every(Duration::from_secs(20), 30);

/// The time for which both sides punch: plain probes, and then a whole search.
pub const MEETING_TIME: Duration = Duration::from_secs(36);
/// The same if no search can succeed. IPv6, a common LAN or an open filter need only a few probes.
pub const HOPELESS_MEETING_TIME: Duration = Duration::from_secs(12);
/// The listener only opens its own NAT for this long, in which the caller normally reads the answer.
/// Some NATs assign another port to a sender whose datagram has come too early.
pub const ANSWER_HOLD: Duration = Duration::from_millis(2500);
/// `status` and `why` report a failed meeting for this long. A peer that is still running has called
/// again by then.
pub const MEETING_MEMORY: Duration = Duration::from_secs(45 * 60);
/// Paths that one meeting opens: one for each address of a call, and one that a search finds.
pub const MEETING_PATHS_MAX: usize = wire::call::CALL_CANDIDATES_MAX + 2;
/// Simultaneous meetings.
pub const MEETINGS_MAX: usize = 8;
/// Interval at which the DHT is asked for the other side's address, whose announcement follows its
/// message by a round trip.
pub const CONFIRMATION_RETRY: Duration = Duration::from_millis(1500);
/// Searches for ports. One that fails sends 1 MB, and costs our NAT 6,000 mappings.
pub const SEARCH_RATE: Rate = Rate::every(Duration::from_secs(300), 10);
