//! Limits and deadlines of wires.

use std::time::Duration;

use crate::worker::vwire_devices::ENDS_MAX;

/// Length of an ID in bytes: room for a UUID with a prefix.
pub(super) const ID_LENGTH_MAX: usize = 64;
/// Length of a service's name in bytes, as for a DNS name.
pub(super) const SERVICE_LENGTH_MAX: usize = 253;
/// Length of a caller's context in bytes: room for an NSM connection with its tokens.
pub(super) const CONTEXT_LENGTH_MAX: usize = 8192;
/// Room for one end in the state file, in bytes. Only the pages that are written use memory.
pub(super) const SAVED_LENGTH: usize = CONTEXT_LENGTH_MAX + 4096;
/// The longest lease in seconds, so that a forgotten end disappears within a day.
pub(super) const LEASE_S_MAX: u32 = 86_400;
/// Concurrent watches. Each program needs one.
pub(super) const WATCHES_MAX: usize = 32;
/// Changes that can wait for a watch or for systemd: all ends can appear and close at once.
pub(super) const CHANGES_MAX: usize = 2 * ENDS_MAX + 2;
/// How long Open waits for the policy. Rego documents are evaluated within a few seconds.
pub(super) const POLICY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting Open checks the policy or its guest's address.
pub(super) const OPEN_INTERVAL: Duration = Duration::from_millis(50);
/// How long Close waits for the kernel, so that the caller can reuse the device's name. The name is released first.
pub(super) const CLOSE_WAIT: Duration = Duration::from_millis(50);
/// How long a stopping node waits for its devices to close in parallel; the exit would close them one by one.
pub(super) const SHUTDOWN_WAIT: Duration = Duration::from_secs(10);
