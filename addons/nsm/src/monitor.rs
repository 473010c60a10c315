//! MonitorConnections. A caller sees the ends of its own user, and an operator without TLS sees all.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use api::WireRole;
use nsm_protocol::connection::{
    Connection, ConnectionEvent, ConnectionEventType, MonitorScopeSelector, PathSegment, State,
};
use tokio::sync::mpsc;
use tonic::Status;

use crate::device::add_metrics;
use crate::end::{End, Key, REPLACED, annotation};
use crate::grpc::Sink;
use crate::limits::EVENTS_MAX;
use crate::link::excerpt;
use crate::manager::Manager;

#[derive(Default)]
pub(crate) struct Monitors {
    /// By an ID in their selector, which may be empty, so that an event does not visit the monitors of other wires.
    by_id: RefCell<BTreeMap<(String, u64), Monitor>>,
    count: Cell<u64>,
}

struct Monitor {
    scope: Scope,
    events: mpsc::Sender<Rc<ConnectionEvent>>,
}

pub(crate) struct Scope {
    pub(crate) selector: MonitorScopeSelector,
    /// `None` for all users.
    pub(crate) uid: Option<u32>,
}

impl Monitors {
    pub(crate) fn publish(&self, end: &End, kind: ConnectionEventType, connection: &Connection) {
        let event = Rc::new(ConnectionEvent {
            r#type: kind.into(),
            connections: [(connection.id.clone(), connection.clone())].into(),
        });
        let is_replaced = annotation(connection, "closed") == Some(REPLACED);
        let ids = segments(connection)
            .iter()
            .map(|segment| segment.id.as_str())
            .filter(|id| !id.is_empty() && !is_replaced);
        for id in ids.chain([""]) {
            let is_behind = |_: &_, monitor: &mut Monitor| {
                monitor.scope.contains(end) && monitor.events.try_send(event.clone()).is_err()
            };
            self.by_id
                .borrow_mut()
                .extract_if((id.into(), 0)..=(id.into(), u64::MAX), is_behind)
                .for_each(drop);
        }
    }
}

impl Scope {
    fn contains(&self, end: &End) -> bool {
        let state = end.state.borrow();
        self.uid.is_none_or(|uid| uid == state.owner.uid) && selects(&self.selector, &state.connection)
    }
}

impl Manager {
    /// Sends the current connections with their counters, and then events until the caller leaves.
    pub(crate) async fn monitor(&self, scope: Scope, sink: &Sink<ConnectionEvent>) {
        let id = scope
            .selector
            .path_segments
            .iter()
            .map(|segment| &segment.id)
            .rfind(|id| !id.is_empty())
            .cloned()
            .unwrap_or_default();
        let mut ends =
            if id.is_empty() { self.ends.all() } else { self.ends.range(|uid| Key::Client(id.clone(), uid)) };
        ends.extend(self.ends.get(&Key::Id(id.clone())));
        let visible = ends.into_iter().filter(|end| scope.contains(end));
        let connections = visible.map(|end| (end.wire.id.clone(), end.connection())).collect();
        let (key, (events, mut queue)) = ((id, self.monitors.count.get()), mpsc::channel(EVENTS_MAX));
        self.monitors.count.set(key.1 + 1);
        self.monitors.by_id.borrow_mut().insert(key.clone(), Monitor { scope, events });
        let forward = async {
            let mut next = Some(self.initial_state(connections).await);
            while let Some(event) = next {
                let _left = sink.send(Ok(event)).await;
                next = queue.recv().await.map(Rc::unwrap_or_clone);
            }
            sink.send(Err(Status::resource_exhausted("the events were read too slowly: monitor again"))).await
        };
        tokio::select! {
            () = sink.closed() => {}
            _ = forward => {}
        }
        self.monitors.by_id.borrow_mut().remove(&key);
    }

    /// Passes an event from the endpoint's side on towards the client.
    pub(crate) fn relay(self: &Rc<Self>, end: &Rc<End>, kind: ConnectionEventType, connection: &Connection) {
        if kind == ConnectionEventType::Delete
            || matches!(connection.state(), State::Down | State::ReselectRequested)
        {
            self.close_soon(
                end.clone(),
                &excerpt(annotation(connection, "closed").unwrap_or("the endpoint has closed the wire")),
            );
        } else if connection.state() == State::RefreshRequested {
            self.request_refresh(end);
        }
    }

    pub(crate) fn request_refresh(&self, end: &End) {
        if end.wire.role() == WireRole::Endpoint {
            return self.leases.notify(end, None);
        }
        let connection = Connection { state: State::RefreshRequested.into(), ..end.connection() };
        self.monitors.publish(end, ConnectionEventType::Update, &connection);
    }

    async fn initial_state(&self, mut connections: BTreeMap<String, Connection>) -> ConnectionEvent {
        let wires = match connections.keys().next() {
            Some(id) => {
                self.list_in_node(if connections.len() == 1 { id } else { "" }).await.unwrap_or_default()
            }
            None => vec![],
        };
        for wire in wires {
            if let Some(connection) =
                wire.request.as_ref().and_then(|request| connections.get_mut(&request.id))
            {
                add_metrics(connection, &wire);
            }
        }
        ConnectionEvent { r#type: ConnectionEventType::InitialStateTransfer.into(), connections }
    }
}

/// The selector's segments must be a run somewhere in the path. Empty fields match everything.
fn selects(selector: &MonitorScopeSelector, connection: &Connection) -> bool {
    let (run, services) = (&selector.path_segments, &selector.network_services);
    let matches = |(wanted, segment): (&PathSegment, &PathSegment)| {
        [(&wanted.name, &segment.name), (&wanted.id, &segment.id), (&wanted.token, &segment.token)]
            .iter()
            .all(|(wanted, actual)| wanted.is_empty() || wanted == actual)
    };
    (services.is_empty() || services.contains(&connection.network_service))
        && (run.is_empty()
            || segments(connection).windows(run.len()).any(|window| run.iter().zip(window).all(matches)))
}

fn segments(connection: &Connection) -> &[PathSegment] {
    connection.path.as_ref().map_or(&[], |path| &path.path_segments)
}

#[cfg(test)]
mod tests {
    use nsm_protocol::connection::Path;

    use super::*;

    #[test]
    fn a_selector_is_a_run_of_segments() {
        let run = |ids: &[&str]| {
            ids.iter().map(|id| PathSegment { id: (*id).into(), ..Default::default() }).collect()
        };
        let connection = Connection {
            path: Some(Path { index: 2, path_segments: run(&["a", "b", "c"]) }),
            ..Default::default()
        };
        let selected = |ids| {
            selects(&MonitorScopeSelector { path_segments: run(ids), network_services: vec![] }, &connection)
        };
        assert!(selected(&[]) && selected(&["b", "c"]) && selected(&["a", "", "c"]));
        assert!(!selected(&["a", "c"]) && !selected(&["c", ""]));
    }
}
