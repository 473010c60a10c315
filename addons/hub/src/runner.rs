//! Connects each [`Engine`] with sockets, a timer and a store.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::time::Instant;

use anyhow::Result;
use futures_util::{Sink, SinkExt, StreamExt, TryStream, TryStreamExt};
use hub_broker::Broker;
use hub_engine::{Bytes, Commits, ConnectionId, Engine, Identity, Output, Start};
use hub_switch::Switch;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout_at;

use crate::access::{Access, Subject};
use crate::limits::{BATCH_MAX, LINGER};
use crate::reports::Reports;
use crate::store::Store;

/// The hub's two engines.
pub(crate) struct Engines {
    pub(crate) topics: Runner<Broker>,
    pub(crate) channels: Runner<Switch>,
}

/// Runs one engine.
pub(crate) struct Runner<E> {
    state: RefCell<State<E>>,
    store: Store,
    access: Rc<Access>,
    reports: Rc<Reports>,
    /// Notified when the timer must fire sooner.
    rescheduled: Notify,
    /// Notified when the next commit is due sooner.
    changed: Notify,
    /// Notified when a commit starts or ends.
    committed: Notify,
}

struct State<E> {
    engine: E,
    commits: Commits,
    connections: BTreeMap<ConnectionId, Connection>,
    /// The number in the latest [`ConnectionId`].
    last_id: u64,
    /// When the timer fires. The engine's deadline may be later by now.
    timer: Option<Instant>,
    /// The `Send`s and `Close`s of the current round.
    outputs: Vec<Output>,
}

/// The engine's end of a connection. Dropping it closes the socket.
struct Connection {
    identity: Identity,
    /// The engine bounds this queue.
    outbound: mpsc::UnboundedSender<Bytes>,
    is_paused: watch::Sender<bool>,
}

impl<E: Engine> Runner<E> {
    /// Creates the engine from the store with this name.
    pub(crate) fn open(
        directory: &Path,
        name: &str,
        access: Rc<Access>,
        reports: Rc<Reports>,
        create: impl FnOnce(Start, Instant) -> E,
    ) -> Result<Self> {
        let (store, stored) = Store::open(directory, name)?;
        let seed = u64::from_le_bytes(sdk::random());
        let start = Start {
            node: access.node.id.clone(),
            seed,
            unix: sdk::unix_time(),
            stored,
        };
        let state = RefCell::new(State {
            engine: create(start, Instant::now()),
            commits: Commits::default(),
            connections: BTreeMap::new(),
            last_id: 0,
            timer: Some(Instant::now()),
            outputs: vec![],
        });
        let [rescheduled, changed, committed] = Default::default();
        Ok(Self {
            state,
            store,
            access,
            reports,
            rescheduled,
            changed,
            committed,
        })
    }

    /// Runs the timer and the commits. Returns if the store fails, because the hub could no longer
    /// keep the messages that it acknowledges.
    pub(crate) async fn run(&self) -> Result<()> {
        tokio::select! {
            never = self.run_timer() => never,
            failure = self.run_commits() => failure,
        }
    }

    /// Commits the last changes after [`Runner::run`] was cancelled. No message leaves after this.
    pub(crate) async fn stop(&self) -> Result<()> {
        let changes = self.state.borrow_mut().commits.start(Instant::now());
        self.state.borrow_mut().commits.sync();
        self.store.commit(changes).await.map(drop)
    }

    /// Passes messages between a socket and the engine until either closes.
    pub(crate) async fn serve(
        &self,
        identity: Identity,
        subject: &Subject,
        socket: impl TryStream<Ok: Into<Bytes>> + Sink<Bytes>,
    ) {
        let mut changes = self.access.node.changes();
        let Ok(mut grants) = self.access.grants(subject).await else {
            return;
        };
        let (outbound, queue) = mpsc::unbounded_channel();
        let (is_paused, mut paused) = watch::channel(false);
        let id = self.add(Connection {
            identity: identity.clone(),
            outbound,
            is_paused,
        });
        // The task of this connection may be cancelled.
        let _close_on_drop = scopeguard::guard(id, |id| self.close(id));
        self.with(|engine, now| engine.handle_open(id, identity, grants.clone(), now));

        let (sink, mut stream) = socket.into_stream().split();
        let mut closed = paused.clone();
        let read = async {
            while paused.wait_for(|is_paused| !is_paused).await.is_ok() {
                let Some(Ok(message)) = stream.next().await else {
                    break;
                };
                while self.state.borrow().commits.is_behind() {
                    self.committed.notified().await;
                }
                let message: Bytes = message.into();
                let length = message.len();
                self.with(|engine, now| engine.handle_message(id, message, now));
                self.state.borrow_mut().commits.count_input(length);
            }
        };
        let follow_policy = async {
            while let Some(new) = self.access.next_grants(subject, &mut changes).await {
                if std::mem::replace(&mut grants, new) != grants {
                    self.with(|engine, now| engine.handle_grants(id, grants.clone(), now));
                }
            }
        };
        let mut write = pin!(self.write(id, queue, sink));
        tokio::select! {
            () = &mut write => return,
            () = read => {}
            () = follow_policy => {}
            _ = closed.wait_for(|_| false) => {}
        }
        self.close(id);
        let _unread = tokio::time::timeout(LINGER, write).await;
    }

    /// Calls the engine, then carries out its outputs.
    pub(crate) fn with<T>(&self, call: impl FnOnce(&mut E, Instant) -> T) -> T {
        let state = &mut *self.state.borrow_mut();
        let now = Instant::now();
        state.engine.set_wall_clock(sdk::unix_time(), now);
        let result = call(&mut state.engine, now);
        let due = state.commits.due(now);
        if let Some(deadline) = state.collect_outputs(&self.reports, now)
            && state.timer.is_none_or(|timer| deadline < timer)
        {
            state.timer = Some(deadline);
            self.rescheduled.notify_one();
        }
        if state.commits.due(now) != due {
            self.changed.notify_one();
        }
        state.commits.hold(&mut state.outputs);
        state.apply_outputs();
        result
    }

    async fn run_timer(&self) -> ! {
        loop {
            let Some(timer) = self.state.borrow().timer else {
                self.rescheduled.notified().await;
                continue;
            };
            if timeout_at(timer.into(), self.rescheduled.notified())
                .await
                .is_err()
            {
                self.state.borrow_mut().timer = None;
                self.with(E::handle_timeout);
                // An engine with more work is due again at once. Sockets get their turn first.
                tokio::task::yield_now().await;
            }
        }
    }

    async fn run_commits(&self) -> Result<()> {
        loop {
            let now = Instant::now();
            let due = self.state.borrow().commits.due(now);
            match due {
                None => self.changed.notified().await,
                Some(due) if due > now => {
                    drop(timeout_at(due.into(), self.changed.notified()).await)
                }
                Some(_) => self.commit().await?,
            }
        }
    }

    async fn commit(&self) -> Result<()> {
        let changes = self.state.borrow_mut().commits.start(Instant::now());
        self.state.borrow_mut().engine.handle_commit_start();
        self.committed.notify_waiters();
        let room = self.store.commit(changes).await?;
        let state = &mut *self.state.borrow_mut();
        state.engine.set_disk_room(room);
        state.outputs = state.commits.finish();
        state.apply_outputs();
        self.committed.notify_waiters();
        Ok(())
    }

    /// Writes the queue to the socket. After a failure, it discards messages instead of returning,
    /// because the client's last messages may still be unread.
    async fn write(
        &self,
        id: ConnectionId,
        mut queue: mpsc::UnboundedReceiver<Bytes>,
        mut sink: impl Sink<Bytes> + Unpin,
    ) {
        let mut batch = vec![];
        let mut is_writable = true;
        while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
            let bytes = batch.iter().map(Bytes::len).sum();
            let mut messages = futures_util::stream::iter(batch.drain(..).map(Ok));
            is_writable = is_writable && sink.send_all(&mut messages).await.is_ok();
            self.with(|engine, now| engine.handle_sent(id, bytes, now));
        }
        let _already_closed = sink.close().await;
    }

    /// Adds a connection. A new link replaces the old one to the same hub.
    fn add(&self, connection: Connection) -> ConnectionId {
        if matches!(connection.identity, Identity::Hub(_)) {
            let same = |(id, old): (&ConnectionId, &Connection)| {
                (old.identity == connection.identity).then_some(*id)
            };
            let old: Vec<_> = self
                .state
                .borrow()
                .connections
                .iter()
                .filter_map(same)
                .collect();
            old.into_iter().for_each(|old| self.close(old));
        }
        let mut state = self.state.borrow_mut();
        state.last_id += 1;
        let id = ConnectionId(state.last_id);
        state.connections.insert(id, connection);
        id
    }

    /// The socket still gets the messages that wait for a commit.
    fn close(&self, id: ConnectionId) {
        if self.state.borrow().connections.contains_key(&id) {
            self.with(|engine, now| engine.handle_close(id, now));
            let state = &mut *self.state.borrow_mut();
            state.outputs.push(Output::Close(id));
            state.commits.hold(&mut state.outputs);
            state.apply_outputs();
        }
    }
}

impl<E: Engine> State<E> {
    /// Returns the engine's deadline.
    fn collect_outputs(&mut self, reports: &Reports, now: Instant) -> Option<Instant> {
        loop {
            match self.engine.poll_output(now) {
                Output::Wait(deadline) => return deadline,
                Output::Store { key, value } => self.commits.set(key, value, now),
                Output::Sync => self.commits.sync(),
                Output::Report(report) => reports.add(report),
                Output::Pause(id) => self.set_paused(id, true),
                Output::Resume(id) => self.set_paused(id, false),
                output @ (Output::Send(..) | Output::Close(_)) => self.outputs.push(output),
            }
        }
    }

    fn set_paused(&self, id: ConnectionId, is_paused: bool) {
        if let Some(connection) = self.connections.get(&id) {
            connection.is_paused.send_replace(is_paused);
        }
    }

    fn apply_outputs(&mut self) {
        for output in self.outputs.drain(..) {
            if let Output::Send(id, message) = output {
                drop(
                    self.connections
                        .get(&id)
                        .map(|to| to.outbound.send(message)),
                );
            } else if let Output::Close(id) = output {
                self.connections.remove(&id);
            }
        }
    }
}
