//! The limits and durations of this crate, each with its reason.

use std::time::Duration;
use wire::limiter::Rate;

/// The first day of the CA's certificate, in days since 1970: 1 January 2020. It is fixed, so that
/// every derivation gives the same certificate. Each generation begins a day earlier than the last.
pub const AUTHORITY_FIRST_DAY: u16 = 18_262;
/// Lifetime of the CA's certificate in days: a century, because people install it by hand.
pub const AUTHORITY_LIFE_DAYS: u32 = 36_525;
/// Lifetime of a name's certificate in days. Browsers permit 398.
pub const CERTIFICATE_LIFE_DAYS: u32 = 365;
/// Certificates are renewed at this age in days, so that they outlast eleven months without their
/// issuer. So are intermediates, or after a tenth of their time if that is less.
pub const CERTIFICATE_RENEWAL_DAYS: u32 = 30;
/// `status` warns this many days before a certificate expires: enough to find and start an admin's
/// machine.
pub const CERTIFICATE_WARNING_DAYS: u32 = 60;
/// Pause between two rounds of requests. It doubles while they fail.
pub const CERTIFICATE_RETRY: Duration = Duration::from_secs(1);
/// Rounds without doubling while a name has no certificate: an admin first has to attest a new
/// name.
pub const CERTIFICATE_QUICK_ROUNDS: u32 = 15;
/// Upper limit of that pause, and the interval at which the age of certificates is checked.
pub const CERTIFICATE_RETRY_MAX: Duration = Duration::from_secs(600);
/// `status` reports no missing certificate for this long while an admin is being asked for it: time
/// for the admin to attest the name, and for a few rounds.
pub const CERTIFICATE_PATIENCE: Duration = Duration::from_secs(10);
/// Nodes that are asked in one round. The next round asks others.
pub const CERTIFICATE_ISSUERS_MAX: usize = 3;
/// Names that are requested in one round; half the burst of [`CERTIFICATE_MESSAGE_RATE`].
pub const CERTIFICATE_REQUESTS_MAX: usize = 32;
/// Above this number, a node forgets the certificates of names that it no longer has. Below it, it
/// keeps them until they expire, so that it can publish a service again without an admin.
pub const CERTIFICATES_KEPT_MAX: usize = 64;
/// Messages about certificates from one peer. Each may cost a signature, or three verifications.
pub const CERTIFICATE_MESSAGE_RATE: Rate = Rate::per_second(4, 64);
/// Signatures for all peers together. Each takes the control thread about a millisecond.
pub const CERTIFICATE_SIGNATURE_RATE: Rate = Rate::per_second(50, 200);
/// If the root key is on paper only, `status` asks for it this many days before certificates get
/// shorter. A safe deposit box may take weeks to reach.
pub const ROOT_KEY_WARNING_DAYS: u32 = 60;
