//! Viewers: local users without any right, who may still look at the node. Desktop users are
//! viewers who may also choose an exit and open the console.
//!
//! `access` names the methods that they may call. This file limits their calls, and selects what
//! they see.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use hopmesh::engine::{CallError, CallErrorKind};
use hopmesh::engine::{Driver, Pending, Pong};
use platform::advice::{ROOT, USE_PRIVILEGES};
use platform::sync::lock;
use tonic::Status;
use wire::Admission;
use wire::limiter::{Rate, TokenBucket};

use crate::control::is_listed;
use crate::daemon::Daemon;

/// Calls of one viewer: enough for a script that looks up every machine of an office.
const USER_CALLS: Rate = Rate::per_second(20, 200);
/// Calls of all viewers. The status of a large network takes the control thread some milliseconds.
const ALL_CALLS: Rate = Rate::per_second(40, 400);
/// Pings of one viewer. ping(8) long allowed ordinary users as many.
const USER_PINGS: Rate = Rate::per_second(5, 10);
/// Pings of all viewers.
const ALL_PINGS: Rate = Rate::per_second(10, 16);
/// Questions of one viewer about the policy. Each compiles it, which takes up to a second in a large
/// network.
const USER_EVALUATIONS: Rate = Rate::per_second(1, 20);
/// Those of all viewers.
const ALL_EVALUATIONS: Rate = Rate::per_second(2, 40);
/// Viewers can ping only while fewer pings than this are unanswered, so that they cannot lock out
/// root. The rates do not ensure that: a call is counted when it begins, and a client can hold back
/// its request.
const PINGS_MAX: usize = node::limits::PINGS_MAX / 2;
/// Longest wait for the answer to a viewer's ping.
const PING_TIMEOUT_MAX: Duration = Duration::from_secs(3);

/// Whether viewers are admitted, and how much they have called. Clones share this state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Viewers(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_enabled: bool,
    /// Names or IDs.
    desktop_users: Vec<String>,
    calls: Budget,
    pings: Budget,
    evaluations: Budget,
}

/// The budget that a call counts against.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cost {
    Usual,
    Ping,
    Evaluation,
}

/// A rate for each user, and one for all of them.
#[derive(Debug, Default)]
struct Budget {
    all: TokenBucket,
    /// Only buckets that are not full, so the rate of `all` bounds their number.
    users: BTreeMap<u32, TokenBucket>,
}

impl Viewers {
    /// Applies the configuration, also to open connections.
    pub(crate) fn configure(&self, settings: &config::Settings) {
        let mut state = self.state();
        state.is_enabled = settings.viewers.enabled;
        state.desktop_users.clone_from(&settings.desktop.users);
    }

    pub(super) fn is_desktop_user(&self, uid: u32) -> bool {
        let users = self.state().desktop_users.clone();
        is_listed(uid, &users)
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.state().is_enabled
    }

    /// Counts a call of a user. Returns `RESOURCE_EXHAUSTED` if it exceeds a limit.
    pub(super) fn admit(&self, uid: u32, cost: Cost, now: Instant) -> Result<(), Status> {
        let state = &mut *self.state();
        let (budget, of_user, of_all, what) = match cost {
            Cost::Usual => (&mut state.calls, USER_CALLS, ALL_CALLS, "requests"),
            Cost::Ping => (&mut state.pings, USER_PINGS, ALL_PINGS, "pings"),
            Cost::Evaluation => (
                &mut state.evaluations,
                USER_EVALUATIONS,
                ALL_EVALUATIONS,
                "questions",
            ),
        };
        let is_admitted = budget.take(uid, of_user, of_all, now);
        if is_admitted {
            return Ok(());
        }
        Err(Status::resource_exhausted(format!(
            "too many {what} without {ROOT}: wait a moment, or {USE_PRIVILEGES}"
        )))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

impl Budget {
    fn take(&mut self, uid: u32, of_user: Rate, of_all: Rate, now: Instant) -> bool {
        self.users.retain(|_, bucket| !bucket.is_full(now));
        self.all.has(of_all, 1, now)
            && self.users.entry(uid).or_default().take(of_user, 1, now)
            && self.all.take(of_all, 1, now)
    }
}

/// Starts the ping of a viewer.
pub(super) fn start_ping(
    driver: &mut Driver,
    peer: &str,
    timeout: Duration,
) -> Result<Pending<Pong>, CallError> {
    if driver.pings.unanswered() >= PINGS_MAX {
        let message = format!("too many pings are in progress: wait a moment, or {USE_PRIVILEGES}");
        return Err(CallError::new(CallErrorKind::Exhausted, message));
    }
    driver.ping(peer, timeout.min(PING_TIMEOUT_MAX))
}

/// The part of the status that viewers see. A new field stays hidden until it is listed here.
pub(super) fn visible_status(
    daemon: &Daemon,
    driver: &Driver,
    former_members: bool,
) -> api::StatusReply {
    let full = super::status(daemon, driver, former_members);
    let mut network = full.network;
    if driver.membership().claims().roles.admission != Admission::Private {
        // The link of an open network follows from its ID.
        network.get_or_insert_default().id.clear();
    }

    api::StatusReply {
        version: full.version,
        newer_version: full.newer_version,
        network,
        node: full.node,
        interface: full.interface,
        listen: full.listen,
        uptime_s: full.uptime_s,
        peers: full.peers,
        omitted_members: full.omitted_members,
        suspended_machines: full.suspended_machines,
        drops: full.drops,
        problems: full.problems,
        problem_details: full.problem_details,
        guests: full.guests,
        dns: full.dns,
        registry: full.registry,
        proxied_services: full.proxied_services,
        nat64_prefix: full.nat64_prefix,
        exit: full.exit,
        allow_lan: full.allow_lan,
        is_exit: full.is_exit,
        is_revoked: full.is_revoked,
        is_userspace: full.is_userspace,
        outside: full.outside,
        is_viewer: true,
        ..api::StatusReply::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_cannot_use_up_the_pings_of_others() {
        let viewers = Viewers::default();
        let now = platform::clock::now();
        let pings = |uid, now| {
            (0..100)
                .filter(|_| viewers.admit(uid, Cost::Ping, now).is_ok())
                .count()
        };
        assert_eq!([pings(1, now), pings(2, now), pings(3, now)], [10, 6, 0]);
        assert!(
            viewers.admit(1, Cost::Usual, now).is_ok(),
            "other calls must have their own limit"
        );
        assert_eq!(pings(1, now + Duration::from_secs(1)), 5);
    }

    #[test]
    fn the_number_of_remembered_users_is_bounded() {
        let viewers = Viewers::default();
        let start = platform::clock::now();
        for uid in 0..3000 {
            let _admitted =
                viewers.admit(uid, Cost::Ping, start + Duration::from_millis(uid.into()));
        }
        assert!(viewers.state().pings.users.len() < 100);
    }
}
