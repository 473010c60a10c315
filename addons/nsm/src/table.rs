//! The table of this machine's ends. It enters and closes them, and reports each change.
//!
//! A request takes the [`Table::lock`] of its key, creates an end, sets it up, and commits it. The
//! table never calls towards the other end itself: it emits an [`Output`] for that.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use api::{OpenWireRequest, WireRole};
use nsm_protocol::connection::{Connection, ConnectionEventType, State};
use sdk::Quota;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use tonic::{Result, Status};

use crate::annotation::Annotation;
use crate::device::Devices;
use crate::end::{CloseReason, End, Key};
use crate::limits::{CLOSE_TIMEOUT, RESTART_TIMEOUT, USER_VWIRES_MAX, VWIRES_MAX};
use crate::lock::{Lock, Locks};
use crate::message::EndState;
use crate::monitor::{Monitors, Notices};

/// Work that the table needs from other parts.
pub(crate) enum Output {
    /// A client has a vwire to the node with this ID, so its lease there must be renewed.
    Renew(String),
    /// Everything beyond this end, towards the endpoint, must be closed. Dropping `done` reports
    /// the completion.
    CloseOnward {
        end: Rc<End>,
        done: oneshot::Sender<()>,
    },
}

pub(crate) struct Table {
    pub(crate) devices: Devices,
    pub(crate) monitors: Monitors,
    pub(crate) notices: Notices,
    /// The number of ends that have been entered since the start.
    pub(crate) opened: Cell<u64>,
    /// The receiver never waits for anything else, and the quotas of ends and calls limit a burst.
    outputs: mpsc::UnboundedSender<Output>,
    /// Each end under each of its keys.
    index: RefCell<BTreeMap<Key, Rc<End>>>,
    locks: Locks,
    users: Quota<u32>,
    operators: Quota<u32>,
    nodes: Quota<String>,
}

impl Table {
    pub(crate) fn new(devices: Devices, outputs: mpsc::UnboundedSender<Output>) -> Self {
        Self {
            devices,
            monitors: Monitors::default(),
            notices: Notices::default(),
            opened: Cell::new(0),
            outputs,
            index: RefCell::default(),
            locks: Locks::default(),
            users: Quota::new(USER_VWIRES_MAX),
            operators: Quota::new(VWIRES_MAX),
            nodes: Quota::new(VWIRES_MAX),
        }
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Rc<End>> {
        self.index.borrow().get(key).cloned()
    }

    pub(crate) fn contains(&self, end: &End) -> bool {
        self.index
            .borrow()
            .contains_key(&Key::Id(end.vwire.id.clone()))
    }

    pub(crate) fn all(&self) -> Vec<Rc<End>> {
        let ids = ..Key::Client(String::new(), 0);
        self.index
            .borrow()
            .range(ids)
            .map(|(_, end)| end.clone())
            .collect()
    }

    /// The ends of our clients whose endpoints are on this node.
    pub(crate) fn clients_of(&self, node: &str) -> Vec<Rc<End>> {
        self.range(|number| Key::Number(WireRole::Client, node.into(), number))
    }

    /// The ends for which a client or this manager has chosen this ID, or all ends for an empty
    /// one.
    pub(crate) fn with_id(&self, id: &str) -> Vec<Rc<End>> {
        if id.is_empty() {
            return self.all();
        }
        let mut ends = self.range(|uid| Key::Client(id.into(), uid));
        ends.extend(self.get(&Key::Id(id.into())));
        ends
    }

    pub(crate) async fn lock(&self, key: &Key) -> Lock<'_> {
        self.locks.lock(key).await
    }

    /// Creates an end that counts against its quota, but is not in the table yet.
    pub(crate) fn create(&self, vwire: OpenWireRequest, state: EndState) -> Result<Rc<End>> {
        let permit = if vwire.role() == WireRole::Endpoint {
            self.nodes.acquire(vwire.peer_id.clone())
        } else if state.owner.is_operator {
            self.operators.acquire(state.owner.uid)
        } else {
            self.users.acquire(state.owner.uid)
        };
        let permit = permit.ok_or_else(|| {
            Status::resource_exhausted("this user or machine has too many wires: close some")
        })?;
        Ok(Rc::new(End::new(vwire, state, permit)))
    }

    /// Enters a new or refreshed end, and watches its owner. A client's end outlives its owner for
    /// a while, so that a restarted client can refresh it.
    pub(crate) fn commit(self: &Rc<Self>, end: &Rc<End>) {
        if !self.contains(end) {
            tracing::info!(
                id = end.vwire.id,
                service = end.vwire.service,
                "a wire is up"
            );
            self.opened.update(|count| count + 1);
            self.index
                .borrow_mut()
                .extend(end.keys().map(|key| (key, end.clone())));
        }
        end.mark_refreshed();
        let table = self.clone();
        let watched = end.clone();
        let owner = end.owner();
        end.spawn_watcher(async move {
            owner.exited().await;
            if watched.role() != WireRole::Endpoint {
                sleep(RESTART_TIMEOUT).await;
            }
            spawn_local(async move {
                if let Some(_lock) = table.locks.lock_if_owned(&watched, owner).await {
                    table.close_locked(&watched, CloseReason::OwnerExited).await;
                }
            });
        });
        if end.role() == WireRole::Client {
            let _stopping = self.outputs.send(Output::Renew(end.vwire.peer_id.clone()));
        }
        self.monitors.publish_update(end, end.connection());
    }

    /// Asks the client of a vwire to repeat its request.
    pub(crate) fn request_refresh(&self, end: &End) {
        if end.role() == WireRole::Endpoint {
            return self.notices.push(end, None);
        }
        self.monitors.publish_update(
            end,
            Connection {
                state: State::RefreshRequested.into(),
                ..end.connection()
            },
        );
    }

    /// Passes an event from the endpoint's side on towards the client.
    pub(crate) fn forward_event(
        self: &Rc<Self>,
        end: &Rc<End>,
        kind: ConnectionEventType,
        connection: &Connection,
    ) {
        if kind == ConnectionEventType::Delete
            || matches!(connection.state(), State::Down | State::ReselectRequested)
        {
            let reason = Annotation::Closed
                .get(connection)
                .map_or(CloseReason::ByEndpoint, CloseReason::untrusted);
            self.spawn_close(end.clone(), reason);
        } else if connection.state() == State::RefreshRequested {
            self.request_refresh(end);
        }
    }

    pub(crate) fn spawn_close(self: &Rc<Self>, end: Rc<End>, reason: CloseReason) {
        let table = self.clone();
        spawn_local(async move { table.close(&end, reason).await });
    }

    pub(crate) async fn close(&self, end: &Rc<End>, reason: CloseReason) {
        let _lock = self.lock(&end.key).await;
        self.close_locked(end, reason).await;
    }

    /// Closes an end whose lock the caller holds.
    pub(crate) async fn close_locked(&self, end: &Rc<End>, reason: CloseReason) {
        if !self.contains(end) {
            return;
        }
        tracing::info!(
            id = end.vwire.id,
            service = end.vwire.service,
            "a wire is down: {}",
            reason.text()
        );
        for key in end.keys() {
            self.index.borrow_mut().remove(&key);
        }
        end.cancel_watchers();
        self.release(end).await;
        self.monitors.publish_close(end, &reason);
        if end.role() == WireRole::Endpoint {
            self.notices.push(end, Some(&reason));
        }
    }

    /// Frees the device of an end and everything towards the endpoint. After a failure, leases free
    /// the rest.
    pub(crate) async fn release(&self, end: &Rc<End>) {
        let (done, closed_onward) = oneshot::channel();
        let _stopping = self.outputs.send(Output::CloseOnward {
            end: end.clone(),
            done,
        });
        let _expires = self.devices.close(end).await;
        let _continues = timeout(CLOSE_TIMEOUT, closed_onward).await;
    }

    /// The ends whose keys differ only in their last part.
    fn range(&self, key: impl Fn(u32) -> Key) -> Vec<Rc<End>> {
        self.index
            .borrow()
            .range(key(0)..=key(u32::MAX))
            .map(|(_, end)| end.clone())
            .collect()
    }
}
