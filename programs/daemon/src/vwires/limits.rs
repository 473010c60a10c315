//! Limits and deadlines of wires.

use std::time::Duration;

use hopmesh::engine::vwire_devices::ENDS_MAX;

/// Length of an ID in bytes: room for a UUID with a prefix.
pub(crate) const ID_LENGTH_MAX: usize = 64;
/// Length of a service's name in bytes, as for a DNS name.
pub(crate) const SERVICE_LENGTH_MAX: usize = 253;
/// Length of a caller's context in bytes: room for an NSM connection with its tokens.
pub(crate) const CONTEXT_LENGTH_MAX: usize = 8192;
/// Room for one end in the state file, in bytes. Only the pages that are written use memory.
pub(crate) const SAVED_LENGTH: usize = CONTEXT_LENGTH_MAX + 4096;
/// The longest lease in seconds, so that a forgotten end disappears within a day.
pub(crate) const LEASE_S_MAX: u32 = 86_400;
/// Concurrent watches. Each program needs one.
pub(crate) const WATCHES_MAX: usize = 32;
/// Changes that can wait for a watch or for systemd: all ends can appear and close at once.
pub(crate) const CHANGES_MAX: usize = 2 * ENDS_MAX + 2;
/// How long Open waits for the policy. Rego documents are evaluated within a few seconds.
pub(crate) const POLICY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting Open checks the policy or its guest's address.
pub(crate) const OPEN_INTERVAL: Duration = Duration::from_millis(50);
/// How long Close waits for the kernel, so that the caller can reuse the device's name. The name is
/// released first.
pub(crate) const CLOSE_WAIT: Duration = Duration::from_millis(50);
/// How long a stopping node waits for its devices to close in parallel; the exit would close them
/// one by one.
pub(crate) const SHUTDOWN_WAIT: Duration = Duration::from_secs(10);
