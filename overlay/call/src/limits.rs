//! The limits and durations of this crate, each with its reason.

use std::time::Duration;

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

/// The time for which both sides punch: plain probes, and then a whole search.
pub const MEETING_TIME: Duration = Duration::from_secs(36);
/// The same if no search can succeed. IPv6, a common LAN or an open filter need only a few probes.
pub const HOPELESS_MEETING_TIME: Duration = Duration::from_secs(12);
/// The listener only opens its own NAT for this long, in which the caller normally reads the answer.
/// Some NATs assign another port to a sender whose datagram has come too early.
pub const ANSWER_HOLD: Duration = Duration::from_millis(2500);
/// Paths that one meeting opens: one for each address of a call, and one that a search finds.
pub const MEETING_PATHS_MAX: usize = wire::call::CALL_CANDIDATES_MAX + 2;
/// Interval at which the DHT is asked for the other side's address, whose announcement follows its
/// message by a round trip.
pub const CONFIRMATION_RETRY: Duration = Duration::from_millis(1500);
