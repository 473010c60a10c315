//! The limits and durations of this crate, each with its reason.

use std::time::Duration;

/// Interval at which that condition is checked.
pub const CLAIM_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Minimum time between an admin's reviews of claimed names: a large network has many.
pub const ATTEST_PAUSE: Duration = Duration::from_secs(1);
/// A claim must have held its name for this long before an admin attests it. A simultaneous claim
/// is known by then.
pub const ATTEST_AFTER: Duration = Duration::from_secs(3);
/// Additional delay for each admin that ranks before us, so that usually only one attests.
pub const ATTEST_STEP: Duration = Duration::from_secs(4);
/// Upper limit for the admins counted for [`ATTEST_STEP`], so that many admins do not delay
/// attestations.
pub const ATTEST_STEPS_MAX: u32 = 7;
/// Attestations that an admin signs in one review, at most one review per [`ATTEST_PAUSE`]: other
/// nodes do not forward records faster.
pub const ATTEST_AT_ONCE: usize = 16;
/// An attestation is withdrawn this long after its claim disappeared. The owner may lack valid
/// credentials for a moment, for example after the admin that signed them was revoked.
pub const ATTESTATION_GRACE: Duration = Duration::from_secs(60);
/// An admin that was offline knows only the claims that it receives. For this long after its start,
/// it treats no claim as ended unless it was withdrawn.
pub const ATTESTATION_GRACE_PERIOD: Duration = Duration::from_secs(600);
/// An admin checks a host again after this long if its guests still lack addresses.
pub const GRANT_PAUSE: Duration = Duration::from_secs(60);

/// Usual pause between two builds of the zone.
pub const ZONE_PAUSE: Duration = Duration::from_millis(50);
/// Additional time for each member and instance in the zone. Building it takes up to 3 µs for each, a
/// tenth of this.
pub const ZONE_PAUSE_PER_NAME: Duration = Duration::from_micros(30);
/// Interval at which round-trip times are read, while there are instances or routes to order by
/// them.
pub const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(5);
/// A router that has had no session counts as silent after this many unanswered initiations. The
/// first ones may wait for a circuit.
pub const ROUTER_TRIES: u32 = 3;
/// A preferred router or exit that was silent takes over again after it has answered for this many
/// times [`ROUND_TRIP_INTERVAL`].
pub const ROUTER_RECOVERY_REVIEWS: u8 = 6;
/// Maximum number of exits among which a machine chooses. It keeps a session with each.
pub const EXITS_MAX: usize = 16;
/// An exit counts as in use for this long after a packet from the internet. Even an idle computer
/// rarely pauses for longer.
pub const EXIT_TRAFFIC_MEMORY: Duration = Duration::from_secs(120);

/// After a pause, a member may use one part in this many of an interval's bytes before its exit
/// budget is refilled. That is enough for a request and the first packets of a reply, and little of
/// the total rate even if many members do so every second.
pub const EXIT_IDLE_BUDGET_DIVISOR: i64 = 4;

/// Shortest time to live of a public member's instance, in seconds, so that its renewals fit into
/// that rate.
pub const PUBLIC_TTL_S_MIN: u32 = 60;
