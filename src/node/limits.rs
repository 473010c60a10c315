//! The deadlines and limits of an embedded node.

use std::time::Duration;

/// How long a name may take to appear or to become free. Records reach every node within 3 s.
pub(super) const NAME_WAIT: Duration = Duration::from_secs(5);
/// How often such a name is checked: too often for a person to notice the delay.
pub(super) const NAME_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node in memory asks for a taken name. That of an ephemeral member is free about 7 s
/// after it has stopped.
pub(super) const REJOIN_WAIT: Duration = Duration::from_secs(12);
/// The pause between those requests, each of which costs an admin a handshake.
pub(super) const REJOIN_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the rest of an enrolment that was cancelled after a member had answered: a few slow
/// round trips.
pub(super) const ENROLMENT_GRACE: Duration = Duration::from_secs(3);
/// How long a shutdown waits while no written data arrives. It outlasts TCP's longest pause between
/// retransmissions.
pub(super) const DELIVERY_PATIENCE: Duration = Duration::from_secs(20);
/// Connections that are answered before the program accepts them, like the backlog of a system's
/// listener.
pub(super) const BACKLOG: usize = 128;
/// Seconds for which the service of a crashed program stays listed. `hopmesh publish` has the same
/// default.
pub(super) const SERVICE_TTL_S: u32 = 60;
/// Default life of an invite, as with `hopmesh invite`.
pub(super) const INVITE_LIFE: Duration = Duration::from_secs(3600);
