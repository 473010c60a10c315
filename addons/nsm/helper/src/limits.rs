//! Every deadline and maximum of the helper, with its reason.

use std::time::Duration;

/// Bytes of a message: a plan with a thousand routes.
pub(crate) const MESSAGE_MAX: u64 = 128 << 10;
/// Time for one request. It takes milliseconds, but the kernel handles changes to interfaces one at
/// a time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);
/// Requests in progress: twice the calls that the manager allows a user who is not an operator.
pub(crate) const REQUESTS_MAX: usize = 1024;
/// Bytes of the name of an interface: IFNAMSIZ without the terminating zero.
pub(crate) const NAME_MAX: usize = 15;
/// Routing rules of one device. Each device has this many table numbers.
pub(crate) const RULES_MAX: u32 = 64;
/// Rules that one request examines in each address family: those of 128 wires. The namespace's
/// owner can forge any number.
pub(crate) const OLD_RULES_MAX: usize = 128 * RULES_MAX as usize;
