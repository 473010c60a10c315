//! The deadlines and limits of an embedded node.

use std::time::Duration;

/// How long a name may take to appear or to become free. Records reach every node within 3 s.
pub(super) const NAME_WAIT: Duration = Duration::from_secs(5);
/// How often such a name is checked: too often for a person to notice the delay.
pub(super) const NAME_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Connections that are established before the program accepts them, like the backlog of a system's listener.
pub(super) const BACKLOG: usize = 128;
/// Seconds for which the service of a crashed program stays listed. `hopmesh publish` has the same default.
pub(super) const SERVICE_TTL_S: u32 = 60;
/// Default life of an invite, as with `hopmesh invite`.
pub(super) const INVITE_LIFE: Duration = Duration::from_secs(3600);
