//! The ends of wires on this machine: their table, their start and their removal.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use api::{OpenWireRequest, WireRole};
use nsm_protocol::connection::{Connection, ConnectionEventType, State as ConnectionState};
use sdk::{Permit, Quota};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::limits::{CLOSE_TIMEOUT, USER_WIRES_MAX, WIRES_MAX};
use crate::manager::Manager;
use crate::message::{Call, State};

/// The reason after which our own clients do not ask again.
pub(crate) const BY_OPERATOR: &str = "operator";
/// The reason when a request replaces a wire. Its client must not heal in addition.
pub(crate) const REPLACED: &str = "the client has requested another wire";
/// The role of a client whose wire belongs to the manager of another network. Our node does not know it.
pub(crate) const GATEWAY: WireRole = WireRole::Unspecified;

pub(crate) struct End {
    pub(crate) wire: OpenWireRequest,
    /// The key under which requests find and lock it.
    pub(crate) key: Key,
    pub(crate) state: RefCell<State>,
    /// When the other end's manager last confirmed the wire.
    pub(crate) confirmed: Cell<Instant>,
    /// When the local program last refreshed it.
    pub(crate) refreshed: Cell<Instant>,
    /// Its watchers, which end with it.
    pub(crate) tasks: RefCell<JoinSet<()>>,
    _permit: Permit,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    /// The ID of our segment, which is also that of the end in the node.
    Id(String),
    /// The ID that a client has chosen, and its user.
    Client(String, u32),
    /// The role, the other node and the number of the wire.
    Number(WireRole, String, u32),
}

pub(crate) struct Ends {
    index: RefCell<BTreeMap<Key, Rc<End>>>,
    /// Dropping a sender wakes the tasks that wait for its key.
    locks: RefCell<BTreeMap<Key, watch::Sender<()>>>,
    users: Quota<u32>,
    operators: Quota<u32>,
    nodes: Quota<String>,
}

/// The exclusive right to change the end with one key.
pub(crate) struct Lock<'a>(&'a Ends, Key);

impl Ends {
    pub(crate) fn new() -> Self {
        Self {
            index: RefCell::default(),
            locks: RefCell::default(),
            users: Quota::new(USER_WIRES_MAX),
            operators: Quota::new(WIRES_MAX),
            nodes: Quota::new(WIRES_MAX),
        }
    }

    /// An end that counts against its quota, and is not in the table yet.
    pub(crate) fn create(&self, wire: OpenWireRequest, state: State) -> Result<Rc<End>, Status> {
        let (role, uid) = (wire.role(), state.owner.uid);
        let (key, permit) = if role == WireRole::Endpoint {
            (Key::Number(role, wire.peer_id.clone(), wire.number), self.nodes.acquire(wire.peer_id.clone()))
        } else {
            let permit =
                if state.owner.is_operator { self.operators.acquire(uid) } else { self.users.acquire(uid) };
            (Key::Client(client_id(&state.connection), uid), permit)
        };
        let _permit = permit.ok_or_else(|| {
            Status::resource_exhausted("this user or machine has too many wires: close some")
        })?;
        Ok(Rc::new(End {
            wire,
            key,
            state: state.into(),
            confirmed: Instant::now().into(),
            refreshed: Instant::now().into(),
            tasks: RefCell::default(),
            _permit,
        }))
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Rc<End>> {
        self.index.borrow().get(key).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Rc<End>> {
        self.index.borrow().range(..Key::Client(String::new(), 0)).map(|(_, end)| end.clone()).collect()
    }

    /// The ends whose keys differ only in their last part.
    pub(crate) fn range(&self, key: impl Fn(u32) -> Key) -> Vec<Rc<End>> {
        self.index.borrow().range(key(0)..=key(u32::MAX)).map(|(_, end)| end.clone()).collect()
    }

    pub(crate) fn contains(&self, end: &End) -> bool {
        self.index.borrow().contains_key(&Key::Id(end.wire.id.clone()))
    }

    pub(crate) async fn lock(&self, key: &Key) -> Lock<'_> {
        loop {
            let Some(mut holder) = self.locks.borrow().get(key).map(watch::Sender::subscribe) else { break };
            let _released = holder.changed().await;
        }
        self.locks.borrow_mut().insert(key.clone(), watch::Sender::new(()));
        Lock(self, key.clone())
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        self.0.locks.borrow_mut().remove(&self.1);
    }
}

impl End {
    pub(crate) fn connection(&self) -> Connection {
        self.state.borrow().connection.clone()
    }

    fn keys(&self) -> impl Iterator<Item = Key> {
        let number = Key::Number(WireRole::Client, self.wire.peer_id.clone(), self.wire.number);
        [Key::Id(self.wire.id.clone()), self.key.clone()]
            .into_iter()
            .chain((self.wire.role() == WireRole::Client).then_some(number))
    }
}

impl Manager {
    /// Enters a new or refreshed end into the table, and watches its owner.
    pub(crate) fn commit(self: &Rc<Self>, end: &Rc<End>) {
        if !self.ends.contains(end) {
            tracing::info!(id = end.wire.id, service = end.wire.service, "a wire is up");
            self.ends.index.borrow_mut().extend(end.keys().map(|key| (key, end.clone())));
        }
        let (manager, watched, owner, mut tasks) =
            (self.clone(), end.clone(), end.state.borrow().owner, JoinSet::new());
        tasks.spawn_local(async move {
            owner.exited().await;
            manager.close_soon(watched, "the process at one end has exited");
        });
        end.tasks.replace(tasks);
        end.refreshed.set(Instant::now());
        if end.wire.role() == WireRole::Client {
            self.keep_leases(&end.wire.peer_id);
        }
        self.monitors.publish(end, ConnectionEventType::Update, &end.connection());
    }

    pub(crate) fn close_soon(self: &Rc<Self>, end: Rc<End>, reason: &str) {
        let (manager, reason) = (self.clone(), reason.to_owned());
        spawn_local(async move { manager.close(&end, &reason).await });
    }

    pub(crate) async fn close(self: &Rc<Self>, end: &Rc<End>, reason: &str) {
        let _lock = self.ends.lock(&end.key).await;
        self.remove(end, reason).await;
    }

    /// Closes an end whose lock the caller holds.
    pub(crate) async fn remove(self: &Rc<Self>, end: &Rc<End>, reason: &str) {
        if !self.ends.contains(end) {
            return;
        }
        tracing::info!(id = end.wire.id, service = end.wire.service, "a wire is down: {reason}");
        end.keys().for_each(|key| drop(self.ends.index.borrow_mut().remove(&key)));
        end.tasks.take();
        self.release(end).await;
        let mut connection = Connection { state: ConnectionState::Down.into(), ..end.connection() };
        annotate(&mut connection, "closed", reason);
        self.monitors.publish(end, ConnectionEventType::Delete, &connection);
        if end.wire.role() == WireRole::Endpoint {
            self.leases.notify(end, Some(reason));
        }
    }

    /// Frees the device of an end and everything towards the endpoint. Leases cover all failures.
    pub(crate) async fn release(self: &Rc<Self>, end: &Rc<End>) {
        let (manager, shared) = (self.clone(), end.clone());
        let onward = spawn_local(async move {
            match shared.wire.role() {
                WireRole::Client => {
                    manager.call(&shared.wire.peer_id, Call::Close(shared.wire.number)).await.map(drop)
                }
                WireRole::Endpoint => manager.close_at_endpoint(&shared).await,
                WireRole::Guest => Ok(()),
                GATEWAY => manager.close_in_other_network(&shared).await,
            }
        });
        let _expires = self.close_in_node(end).await;
        let _continues = timeout(CLOSE_TIMEOUT, onward).await;
    }
}

/// The ID in the segment before ours.
pub(crate) fn client_id(connection: &Connection) -> String {
    let segment = connection.path.as_ref().and_then(|path| path.path_segments.iter().nth_back(1));
    segment.map(|segment| segment.id.clone()).unwrap_or_default()
}

/// Sets `hopmesh/KEY` in the extra context.
pub(crate) fn annotate(connection: &mut Connection, key: &str, value: &str) {
    connection.context.get_or_insert_default().extra_context.insert(format!("hopmesh/{key}"), value.into());
}

pub(crate) fn annotation<'a>(connection: &'a Connection, key: &str) -> Option<&'a str> {
    connection.context.as_ref()?.extra_context.get(&format!("hopmesh/{key}")).map(String::as_str)
}

/// Replaces all annotations, so that programs can trust them.
pub(crate) fn describe(connection: &mut Connection, role: &str, node: &str) {
    connection.context.get_or_insert_default().extra_context.retain(|key, _| !key.starts_with("hopmesh/"));
    annotate(connection, "role", role);
    annotate(connection, "node", node);
}
