//! Connects each [`Engine`] with sockets, a timer and a journal.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::time::Instant;

use anyhow::Result;
use futures_util::{Sink, SinkExt, StreamExt, TryStream, TryStreamExt};
use hub_broker::Broker;
use hub_engine::{Bytes, ConnectionId, Engine, Identity, Output, Start};
use hub_switch::Switch;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{sleep, timeout_at};

use crate::access::{Access, Subject};
use crate::journal::Journal;
use crate::limits::{BATCH_MAX, LINGER, SYNC_DELAY};

/// The hub's two engines.
pub(crate) struct Engines {
    pub(crate) topics: Runner<Broker>,
    pub(crate) channels: Runner<Switch>,
}

/// Runs one engine.
pub(crate) struct Runner<E> {
    state: RefCell<State<E>>,
    access: Rc<Access>,
    /// Notified when the timer must fire sooner.
    rescheduled: Notify,
    /// Notified when the journal has a new commit, or has failed.
    written: Notify,
}

struct State<E> {
    engine: E,
    journal: Journal,
    connections: BTreeMap<ConnectionId, Connection>,
    /// The number in the latest [`ConnectionId`].
    last_id: u64,
    /// When the timer fires. The engine's deadline may be later by now.
    timer: Option<Instant>,
    /// Outputs that wait for the journal's commit.
    outputs: Vec<Output>,
    failure: Option<anyhow::Error>,
}

/// The engine's end of a connection. Dropping it closes the socket.
struct Connection {
    identity: Identity,
    /// The engine bounds this queue.
    outbound: mpsc::UnboundedSender<Bytes>,
    is_paused: watch::Sender<bool>,
}

impl<E: Engine> Runner<E> {
    /// Creates the engine from the journal at `path`.
    pub(crate) fn open(path: &Path, access: Rc<Access>, create: fn(Start, Instant) -> E) -> Result<Self> {
        let (journal, stored) = Journal::open(path)?;
        let seed = u64::from_le_bytes(sdk::random());
        let start = Start { node: access.node.id.clone(), seed, unix: sdk::unix_time(), stored };
        let state = State {
            engine: create(start, Instant::now()),
            journal,
            connections: BTreeMap::new(),
            last_id: 0,
            timer: Some(Instant::now()),
            outputs: vec![],
            failure: None,
        };
        Ok(Self { state: state.into(), access, rescheduled: Notify::new(), written: Notify::new() })
    }

    /// Runs the timer and flushes the journal. Returns if the journal fails, because the hub could no longer keep the
    /// messages that it acknowledges.
    pub(crate) async fn run(&self) -> Result<()> {
        tokio::select! {
            never = self.run_timer() => never,
            failure = self.flush_journal() => failure,
        }
    }

    /// Passes messages between a socket and the engine until either closes.
    pub(crate) async fn serve(
        &self,
        identity: Identity,
        subject: &Subject,
        socket: impl TryStream<Ok: Into<Bytes>> + Sink<Bytes>,
    ) {
        let mut changes = self.access.node.changes();
        let Ok(mut grants) = self.access.grants(subject).await else { return };
        let (outbound, queue) = mpsc::unbounded_channel();
        let (is_paused, mut paused) = watch::channel(false);
        let id = self.add(Connection { identity: identity.clone(), outbound, is_paused });
        // The task of this connection may be cancelled.
        let _close_on_drop = scopeguard::guard(id, |id| self.close(id));
        self.with(|engine, now| engine.handle_open(id, identity, grants.clone(), now));

        let (sink, mut stream) = socket.into_stream().split();
        let mut closed = paused.clone();
        let read = async {
            while paused.wait_for(|is_paused| !is_paused).await.is_ok() {
                let Some(Ok(message)) = stream.next().await else { break };
                self.with(|engine, now| engine.handle_message(id, message.into(), now));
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
        if let Some(deadline) = state.collect_outputs(now)
            && state.timer.is_none_or(|timer| deadline < timer)
        {
            state.timer = Some(deadline);
            self.rescheduled.notify_one();
        }
        let committed = state.journal.commit();
        if !matches!(committed, Ok(false)) {
            self.written.notify_one();
        }
        match committed {
            Ok(_) => state.apply_outputs(),
            Err(error) => state.failure = Some(error),
        }
        result
    }

    async fn run_timer(&self) -> ! {
        loop {
            let Some(timer) = self.state.borrow().timer else {
                self.rescheduled.notified().await;
                continue;
            };
            if timeout_at(timer.into(), self.rescheduled.notified()).await.is_err() {
                self.state.borrow_mut().timer = None;
                self.with(E::handle_timeout);
                // An engine with more work is due again at once. Sockets get their turn first.
                tokio::task::yield_now().await;
            }
        }
    }

    async fn flush_journal(&self) -> Result<()> {
        loop {
            self.written.notified().await;
            self.state.borrow_mut().failure.take().map_or(Ok(()), Err)?;
            sleep(SYNC_DELAY).await;
            let sync = self.state.borrow().journal.sync();
            sync.await?;
        }
    }

    /// Writes the queue to the socket. After a failure, it discards messages instead of returning, because the client's
    /// last messages may still be unread.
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
            let is_same = |old: &Connection| old.identity == connection.identity;
            let old =
                self.state.borrow().connections.iter().find_map(|(id, old)| is_same(old).then_some(*id));
            old.into_iter().for_each(|old| self.close(old));
        }
        let mut state = self.state.borrow_mut();
        state.last_id += 1;
        let id = ConnectionId(state.last_id);
        state.connections.insert(id, connection);
        id
    }

    fn close(&self, id: ConnectionId) {
        if self.state.borrow_mut().connections.remove(&id).is_some() {
            self.with(|engine, now| engine.handle_close(id, now));
        }
    }
}

impl<E: Engine> State<E> {
    /// Returns the engine's deadline.
    fn collect_outputs(&mut self, now: Instant) -> Option<Instant> {
        loop {
            match self.engine.poll_output(now) {
                Output::Wait(deadline) => return deadline,
                Output::Store { key, value } => self.journal.set(&key, value.as_deref()),
                output @ (Output::Send(..) | Output::Pause(_) | Output::Resume(_) | Output::Close(_)) => {
                    self.outputs.push(output)
                }
            }
        }
    }

    fn apply_outputs(&mut self) {
        for output in self.outputs.drain(..) {
            match output {
                Output::Send(id, message) => {
                    drop(self.connections.get(&id).map(|to| to.outbound.send(message)))
                }
                Output::Pause(id) | Output::Resume(id) => {
                    if let Some(connection) = self.connections.get(&id) {
                        connection.is_paused.send_replace(output == Output::Pause(id));
                    }
                }
                Output::Close(id) => drop(self.connections.remove(&id)),
                Output::Store { .. } | Output::Wait(_) => {}
            }
        }
    }
}
