//! A stream of service changes: first the current services, then the differences between successive
//! zones.
//!
//! The control thread puts zones into a bounded ring buffer and never waits for watchers. Each
//! watcher reads zones as fast as its caller does. If the ring buffer overtakes a watcher, changes
//! are lost, so its stream ends with an error.

use std::collections::VecDeque;

use futures_util::stream::try_unfold;
use hopmesh::engine::ZoneWatch;
use node::{Zone, ZoneChange, changes};
use tokio::sync::broadcast::error::RecvError;
use tonic::Status;
use wire::{Name, NodeId};

use super::zone::{instance, owners_of};
use crate::grpc::Replies;
use crate::grpc::convert::shutting_down;

/// Streams the changes of the service `name`, or of all services.
pub(super) fn stream(zones: ZoneWatch, name: Option<Name>) -> Replies<api::WatchReply> {
    let zone = zones.zone();
    let nothing = Zone::empty(zone.network.clone(), zone.own);
    let mut queued: VecDeque<_> = replies(&nothing, zone, name.as_ref()).into();
    queued.push_back(reply(api::ChangeKind::Present, String::new()));
    let watcher = Watcher {
        zones,
        name,
        queued,
    };
    Box::pin(try_unfold(watcher, |mut watcher| async {
        Ok(Some((watcher.next().await?, watcher)))
    }))
}

/// The state of one stream.
struct Watcher {
    /// Its current zone is the latest whose changes are in `queued` or were already sent.
    zones: ZoneWatch,
    name: Option<Name>,
    /// Changes that were not sent yet: at most the difference between two zones.
    queued: VecDeque<api::WatchReply>,
}

impl Watcher {
    async fn next(&mut self) -> Result<api::WatchReply, Status> {
        loop {
            if let Some(change) = self.queued.pop_front() {
                return Ok(change);
            }
            let before = self.zones.advance().await.map_err(|error| match error {
                RecvError::Closed => shutting_down(),
                RecvError::Lagged(_) => Status::resource_exhausted(
                    "changes were read too slowly, and some were lost: start the watch again",
                ),
            })?;
            self.queued = replies(&before, self.zones.zone(), self.name.as_ref()).into();
        }
    }
}

fn replies(before: &Zone, after: &Zone, name: Option<&Name>) -> Vec<api::WatchReply> {
    let mut changes = changes(before, after);
    changes.retain(|(service, _)| name.is_none_or(|name| *service == name));
    let new = changes
        .iter()
        .filter(|(_, it)| matches!(it, ZoneChange::Owned(_)));
    let owners = owners_of(after, new.filter_map(|(name, _)| after.services.get(*name)));

    let owned = |service, owner: NodeId| api::WatchReply {
        owner: owners
            .get(&owner)
            .map_or_else(String::new, ToString::to_string),
        owner_id: owner.to_string(),
        ..reply(api::ChangeKind::Owned, service)
    };
    let of_instance = |kind, service, what| api::WatchReply {
        instance: Some(instance(what)),
        ..reply(kind, service)
    };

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

    changes.into_iter().map(message).collect()
}

fn reply(kind: api::ChangeKind, service: String) -> api::WatchReply {
    api::WatchReply {
        change: kind.into(),
        service,
        ..api::WatchReply::default()
    }
}
