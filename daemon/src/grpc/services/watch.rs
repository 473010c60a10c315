//! A stream of service changes: first the current services, then the differences between successive zones.
//!
//! The control thread puts zones into a bounded ring buffer and never waits for watchers. Each watcher reads zones as
//! fast as its caller does. If the ring buffer overtakes a watcher, changes are lost, so its stream ends with an error.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::try_unfold;
use overlay::{Zone, ZoneChange, changes};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::time::Interval;
use tonic::Status;
use wire::{Name, NodeId, ShardKey};

use super::zone::{instance, names_of};
use crate::control_thread::ControlThread;
use crate::grpc::Replies;
use crate::grpc::convert::shutting_down;

/// The current zone, and a channel with all later ones.
#[derive(Debug)]
pub(super) struct Watching {
    pub(super) zone: Arc<Zone>,
    /// Later zones. The channel closes when the daemon stops.
    pub(super) zones: broadcast::Receiver<Arc<Zone>>,
}

/// Streams the changes of the service `name`, or of all services.
pub(super) fn stream(
    watching: Watching,
    name: Option<Name>,
    thread: ControlThread,
) -> Replies<api::WatchReply> {
    let Watching { zone, zones } = watching;
    let nothing = Zone::empty(zone.network.clone(), zone.own);
    let mut queued: VecDeque<_> = replies(&nothing, &zone, name.as_ref()).into();
    queued.push_back(reply(api::ChangeKind::Present, String::new()));
    let again = tokio::time::interval(LOOKUP_INTERVAL);
    let watcher = Watcher { zone, zones, name, queued, thread, again };
    Box::pin(try_unfold(watcher, |mut watcher| async { Ok(Some((watcher.next().await?, watcher))) }))
}

/// The state of one stream.
struct Watcher {
    /// The latest zone whose changes are in `queued` or were already sent.
    zone: Arc<Zone>,
    zones: broadcast::Receiver<Arc<Zone>>,
    name: Option<Name>,
    /// Changes that were not sent yet: at most the difference between two zones.
    queued: VecDeque<api::WatchReply>,
    /// Looks up a name that only other nodes know, at each tick of `again`.
    thread: ControlThread,
    again: Interval,
}

/// The Node keeps a looked-up name for 30 s (`overlay::limits::LOOKUP_IDLE_TIMEOUT`). Looking it up more often keeps it
/// in the zone.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

impl Watcher {
    /// Looks the name up again. The result arrives with the next zones.
    async fn ask_again(&self) {
        let unknown =
            self.name.as_ref().filter(|name| !self.zone.known.covers(ShardKey::of_name(name.as_str())));
        if let Some(name) = unknown {
            let _in_the_zones = self.thread.find(name.clone()).await;
        }
    }

    async fn next(&mut self) -> Result<api::WatchReply, Status> {
        loop {
            if let Some(change) = self.queued.pop_front() {
                return Ok(change);
            }
            let next = tokio::select! {
                next = self.zones.recv() => next,
                _ = self.again.tick() => {
                    self.ask_again().await;
                    continue;
                }
            };
            let next = next.map_err(|error| match error {
                RecvError::Closed => shutting_down(),
                RecvError::Lagged(_) => Status::resource_exhausted(
                    "changes were read too slowly, and some were lost: start the watch again",
                ),
            })?;
            self.queued = replies(&self.zone, &next, self.name.as_ref()).into();
            self.zone = next;
        }
    }
}

fn replies(before: &Zone, after: &Zone, name: Option<&Name>) -> Vec<api::WatchReply> {
    let owners = names_of(after);
    let wanted = |(service, _): &(&Name, _)| name.is_none_or(|name| *service == name);
    let owned = |service, owner: NodeId| api::WatchReply {
        owner: owners.get(&owner).map_or_else(String::new, ToString::to_string),
        owner_id: owner.to_string(),
        ..reply(api::ChangeKind::Owned, service)
    };
    let of_instance =
        |kind, service, what| api::WatchReply { instance: Some(instance(what)), ..reply(kind, service) };
    let message = |(service, kind): (&Name, _)| {
        let service = service.to_string();
        match kind {
            ZoneChange::Owned(owner) => owned(service, owner),
            ZoneChange::Released => reply(api::ChangeKind::Released, service),
            ZoneChange::Added(what) => of_instance(api::ChangeKind::Added, service, what),
            ZoneChange::Changed(what) => of_instance(api::ChangeKind::Changed, service, what),
            ZoneChange::Removed(what) => of_instance(api::ChangeKind::Removed, service, what),
        }
    };
    changes(before, after).into_iter().filter(wanted).map(message).collect()
}

fn reply(kind: api::ChangeKind, service: String) -> api::WatchReply {
    api::WatchReply { change: kind.into(), service, ..api::WatchReply::default() }
}
