//! The limits and durations of this crate, each with its reason.

/// Previous network secrets that a member keeps. A node that missed this many revocations can still
/// reconnect. An unauthenticated datagram costs the same, however many there are.
pub const EARLIER_SECRETS_MAX: usize = 16;
/// Every this many retries, beacons or asks, one uses the permanent secret. It is for a member that
/// has missed more secrets than its peers keep. A node that has previous secrets also uses it for
/// all later retries, because its peer may have rotated the secret too.
pub const PERMANENT_SECRET_INTERVAL: usize = 4;
