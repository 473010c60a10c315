//! Limits that concern the wall clock.

use std::time::Duration;

const DAY_S: u64 = 24 * 3600;
const YEAR_S: u64 = 365 * DAY_S;

/// Time from the signing of an invited member's credential to its expiry date, in seconds. Only
/// nodes before protocol revision 5 enforce that date; for their sake, admins renew a credential
/// when a third of this time is left.
pub const CREDENTIAL_LIFE_S: u64 = 3 * YEAR_S;
/// `status` warns this many seconds before such nodes reject our credential: long enough to find
/// the admin's laptop.
pub const EXPIRY_WARNING_S: u64 = 180 * DAY_S;

/// Largest error of a clock that a node copes with, in seconds. A machine without a battery starts
/// in 1970.
pub const CLOCK_ERROR_S_MAX: u64 = 200 * YEAR_S;
/// A larger change of the system clock, in seconds, makes a node compare clocks again. Two smaller
/// ones stay within the tolerance of leases.
pub const CLOCK_STEP_S: u64 = 900;
/// A peer without a session votes on the time for this long after its last handshake, which covers
/// a short outage.
pub const CLOCK_READING_LIFE: Duration = Duration::from_secs(600);
/// Number of nodes that vote on the time, the senior ones. More would not make the result more
/// reliable.
pub const CLOCK_VOTERS_MAX: usize = 15;
/// How far an epoch number may exceed the time in seconds. Honest numbers count revocations, and
/// stay far below this even if the clock shows 1970. Epoch numbers have 32 bits, so
/// [`CLOCK_ERROR_S_MAX`] would not limit them.
pub const EPOCH_LEAD_MAX: u64 = 1 << 20;
/// An address record with an earlier date than the latest one is ignored for this long. Afterwards
/// it counts, because its node's clock may have been set back.
pub const ADDRESS_RECORD_ORDER_TIME: Duration = Duration::from_secs(60);
/// After this many searches (about two minutes), nodes that miss each other also use the undated
/// keys of the DHT. DHT nodes can recognize those keys on later days, so they are the last resort.
pub const UNDATED_AFTER_SEARCHES: usize = 4;
