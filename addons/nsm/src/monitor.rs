//! Reports the changes of ends to local programs and to the managers of clients.
//!
//! A caller of MonitorConnections sees the ends of its own user, and an operator without TLS sees
//! all unless it selects an ID.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use nsm_protocol::connection::{
    Connection, ConnectionEvent, ConnectionEventType, MonitorScopeSelector, PathSegment, State,
};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tonic::Status;

use crate::annotation::Annotation;
use crate::device::{Devices, add_metrics};
use crate::end::{CloseReason, End};
use crate::limits::{EVENTS_MAX, RENEW_INTERVAL, VWIRES_MAX};
use crate::message::{Notice, Sink, excerpt};

/// Sends the changes of ends to the local programs that monitor them.
#[derive(Default)]
pub(crate) struct Monitors {
    /// The monitors, by [`Scope::id`] and a serial number, so that an event skips those of other
    /// vwires.
    by_id: RefCell<BTreeMap<(String, u64), Monitor>>,
    next_serial: Cell<u64>,
}

struct Monitor {
    scope: Scope,
    events: mpsc::Sender<Rc<ConnectionEvent>>,
}

/// The ends that a caller wants to see, and may see.
pub(crate) struct Scope {
    selector: MonitorScopeSelector,
    /// `None` for all users.
    uid: Option<u32>,
}

impl Scope {
    /// The selected ends of one user.
    pub(crate) fn of_user(selector: MonitorScopeSelector, uid: u32) -> Self {
        Self {
            selector,
            uid: Some(uid),
        }
    }

    /// The selected ends of all users, unless the selector has an ID. Any user can choose the same
    /// ID, and a client would mistake the events of that user's vwire for its own.
    pub(crate) fn of_operator(selector: MonitorScopeSelector, uid: u32) -> Self {
        let scope = Self::of_user(selector, uid);
        if scope.id().is_empty() {
            Self { uid: None, ..scope }
        } else {
            scope
        }
    }

    /// The last ID in the selector. Empty if it has none.
    pub(crate) fn id(&self) -> &str {
        let mut ids = self
            .selector
            .path_segments
            .iter()
            .map(|segment| segment.id.as_str());
        ids.rfind(|id| !id.is_empty()).unwrap_or_default()
    }

    fn contains(&self, end: &End) -> bool {
        let state = end.state.borrow();
        self.uid.is_none_or(|uid| uid == state.owner.uid)
            && selects(&self.selector, &state.connection)
    }
}

impl Monitors {
    /// Sends those of `ends` that are in the scope, with their counters, and then events until the
    /// caller leaves.
    pub(crate) async fn stream(
        &self,
        devices: &Devices,
        scope: Scope,
        ends: Vec<Rc<End>>,
        sink: &Sink<ConnectionEvent>,
    ) {
        let visible = ends.into_iter().filter(|end| scope.contains(end));
        let connections = visible
            .map(|end| (end.vwire.id.clone(), end.connection()))
            .collect();
        let key = (scope.id().to_owned(), self.next_serial.get());
        self.next_serial.update(|serial| serial + 1);
        let (events, mut queue) = mpsc::channel(EVENTS_MAX);
        self.by_id
            .borrow_mut()
            .insert(key.clone(), Monitor { scope, events });
        let forward = async {
            let mut next = Some(initial_state(devices, connections).await);
            while let Some(event) = next {
                let _caller_left = sink.send(Ok(event)).await;
                next = queue.recv().await.map(Rc::unwrap_or_clone);
            }
            sink.send(Err(Status::resource_exhausted(
                "the events were read too slowly: monitor again",
            )))
            .await
        };
        tokio::select! {
            () = sink.closed() => {}
            _ = forward => {}
        }
        self.by_id.borrow_mut().remove(&key);
    }

    pub(crate) fn publish_update(&self, end: &End, connection: Connection) {
        self.publish(
            end,
            ConnectionEventType::Update,
            &connection,
            segments(&connection),
        );
    }

    /// The monitors of a single vwire do not see that it was replaced, because its client would
    /// heal it.
    pub(crate) fn publish_close(&self, end: &End, reason: &CloseReason) {
        let mut connection = Connection {
            state: State::Down.into(),
            ..end.connection()
        };
        Annotation::Closed.set(&mut connection, reason.text());
        let audience = if *reason == CloseReason::Replaced {
            &[]
        } else {
            segments(&connection)
        };
        self.publish(end, ConnectionEventType::Delete, &connection, audience);
    }

    /// Sends an event to the monitors of the IDs in `audience` and to those without an ID. Drops
    /// any that are behind.
    fn publish(
        &self,
        end: &End,
        kind: ConnectionEventType,
        connection: &Connection,
        audience: &[PathSegment],
    ) {
        let event = Rc::new(ConnectionEvent {
            r#type: kind.into(),
            connections: [(connection.id.clone(), connection.clone())].into(),
        });
        let ids = audience
            .iter()
            .map(|segment| segment.id.as_str())
            .filter(|id| !id.is_empty());
        for id in ids.chain([""]) {
            let is_behind = |_: &_, monitor: &mut Monitor| {
                monitor.scope.contains(end) && monitor.events.try_send(event.clone()).is_err()
            };
            let monitors = (id.into(), 0)..=(id.into(), u64::MAX);
            self.by_id
                .borrow_mut()
                .extract_if(monitors, is_behind)
                .for_each(drop);
        }
    }
}

async fn initial_state(
    devices: &Devices,
    mut connections: BTreeMap<String, Connection>,
) -> ConnectionEvent {
    let vwires = match connections.keys().next() {
        Some(id) => devices
            .list(if connections.len() == 1 { id } else { "" })
            .await
            .unwrap_or_default(),
        None => vec![],
    };
    for vwire in vwires {
        if let Some(connection) = vwire
            .request
            .as_ref()
            .and_then(|request| connections.get_mut(&request.id))
        {
            add_metrics(connection, &vwire);
        }
    }
    ConnectionEvent {
        r#type: ConnectionEventType::InitialStateTransfer.into(),
        connections,
    }
}

/// The selector's segments must match consecutive segments of the path. Empty fields match
/// everything.
fn selects(selector: &MonitorScopeSelector, connection: &Connection) -> bool {
    let run = &selector.path_segments;
    let services = &selector.network_services;
    let matches = |(wanted, segment): (&PathSegment, &PathSegment)| {
        [
            (&wanted.name, &segment.name),
            (&wanted.id, &segment.id),
            (&wanted.token, &segment.token),
        ]
        .iter()
        .all(|(wanted, actual)| wanted.is_empty() || wanted == actual)
    };
    (services.is_empty() || services.contains(&connection.network_service))
        && (run.is_empty()
            || segments(connection)
                .windows(run.len())
                .any(|window| run.iter().zip(window).all(matches)))
}

fn segments(connection: &Connection) -> &[PathSegment] {
    connection
        .path
        .as_ref()
        .map_or(&[], |path| &path.path_segments)
}

/// The notices for the managers of clients. Only a client's manager makes calls, so it must fetch
/// them.
#[derive(Default)]
pub(crate) struct Notices {
    /// One queue per node ID. If a notice about a closed end is lost, the next renewal reports that
    /// end.
    queues: RefCell<BTreeMap<String, watch::Sender<Vec<Notice>>>>,
}

impl Notices {
    /// Queues the notice that an endpoint's end has closed, or with `None` that it needs a refresh.
    pub(crate) fn push(&self, end: &End, closed: Option<&CloseReason>) {
        let closed = closed.map(|reason| excerpt(reason.text()));
        self.queue(&end.vwire.peer_id).send_modify(|notices| {
            notices.truncate(VWIRES_MAX - 1);
            notices.push(Notice {
                number: end.vwire.number,
                closed,
            });
        });
    }

    /// Removes and returns the notices for a node.
    pub(crate) fn take(&self, node: &str) -> Vec<Notice> {
        self.queue(node).send_replace(vec![])
    }

    /// Like [`Self::take`], but waits up to the interval of renewals for a first notice.
    pub(crate) async fn poll(&self, node: &str) -> Vec<Notice> {
        let mut queue = self.queue(node).subscribe();
        drop(
            timeout(
                RENEW_INTERVAL,
                queue.wait_for(|notices| !notices.is_empty()),
            )
            .await,
        );
        self.take(node)
    }

    fn queue(&self, node: &str) -> watch::Sender<Vec<Notice>> {
        self.queues
            .borrow_mut()
            .entry(node.into())
            .or_default()
            .clone()
    }
}

#[cfg(test)]
mod tests {
    use nsm_protocol::connection::Path;

    use super::*;
    use crate::end::Owner;
    use crate::message::EndState;

    #[test]
    fn a_selector_matches_only_consecutive_segments() {
        let run = |ids: &[&str]| {
            ids.iter()
                .map(|id| PathSegment {
                    id: (*id).into(),
                    ..Default::default()
                })
                .collect()
        };
        let connection = Connection {
            path: Some(Path {
                index: 2,
                path_segments: run(&["a", "b", "c"]),
            }),
            ..Default::default()
        };
        let selected = |ids| {
            selects(
                &MonitorScopeSelector {
                    path_segments: run(ids),
                    network_services: vec![],
                },
                &connection,
            )
        };
        assert!(selected(&[]) && selected(&["b", "c"]) && selected(&["a", "", "c"]));
        assert!(!selected(&["a", "c"]) && !selected(&["c", ""]));
    }

    #[test]
    fn an_id_selects_only_the_operators_own_end() {
        let segments = |id: &str| {
            vec![PathSegment {
                id: id.into(),
                ..Default::default()
            }]
        };
        let end = |uid| {
            let path = Some(Path {
                index: 0,
                path_segments: segments("same"),
            });
            let connection = Connection {
                path,
                ..Default::default()
            };
            let state = EndState {
                connection,
                owner: Owner {
                    uid,
                    ..Owner::default()
                },
                ..EndState::default()
            };
            End::new(
                Default::default(),
                state,
                sdk::Quota::new(1).acquire(uid).unwrap(),
            )
        };
        for (id, expected) in [("same", [true, false]), ("", [true, true])] {
            let selector = MonitorScopeSelector {
                path_segments: segments(id),
                network_services: vec![],
            };
            let scope = Scope::of_operator(selector, 0);
            assert_eq!(
                [0, 1000].map(|uid| scope.contains(&end(uid))),
                expected,
                "{id:?}"
            );
        }
    }
}
