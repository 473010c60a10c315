//! The client for BitTorrent's DHT: an actor that wraps the `mainline` crate, with a bounded channel in each direction.
//!
//! A task on the control thread's runtime receives commands and sends events. Sockets and queries run on a thread of
//! `mainline`. The client must never serve requests, because `mainline` does not limit what others can make it do. It
//! would start to serve after 15 minutes with a public address, so its DHT node is replaced before that. This also changes
//! the DHT id, so that a machine cannot be tracked by it, and ends queries that hang.

pub(super) mod entries;
mod operation;
mod polling;

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use config::HostPort;
use mainline::async_dht::AsyncDht;
use platform::mark::{mark, socket_at};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::sync::Task;
use operation::{OperationOutcome, Operations, poll_state};
use overlay::{DhtEvent, DhtRequest, DhtState};
use polling::Polling;

/// Queued commands: room for all lookups that a Node starts at once. It retries rejected ones.
pub const COMMANDS_MAX: usize = 64;
/// Queued events for the control thread. If the queue is full, further events are lost, like datagrams.
pub const EVENTS_MAX: usize = 256;
/// Simultaneous operations: each sends about 50 datagrams within a few seconds.
const OPERATIONS_MAX: usize = 16;
/// Number of DHT nodes to remember for the next bootstrap.
const CONTACTS_MAX: usize = 8;
/// Age at which our DHT node is replaced: just before the 15 minutes after which it would start to serve.
const NODE_AGE_MAX: Duration = Duration::from_secs(14 * 60);
/// Timeout of a request to one DHT node: most respond within 200 ms, and unreachable ones delay the whole query.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(750);
/// How long to try to bootstrap before the network counts as cut off. The crate sends four requests per second
/// meanwhile.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);
/// Shortest and longest delay between attempts to bootstrap: short after a brief outage, long on an isolated network.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);
/// Interval of checks whether the DHT is bootstrapped, and afterwards how many nodes are known.
const BOOTSTRAP_POLL_INTERVAL: Duration = Duration::from_millis(250);
const STATE_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Settings of the client.
#[derive(Debug, Clone)]
pub struct Settings {
    /// DHT nodes for the bootstrap. `None` stands for BitTorrent's well-known ones.
    pub bootstrap: Option<Vec<HostPort>>,
    /// Remembered DHT nodes, also used for the bootstrap. Only the first eight are used.
    pub contacts: Vec<SocketAddrV4>,
    /// The local address of the socket; unspecified except in tests. The port is any free one.
    pub bind: Ipv4Addr,
}

/// An event of the client. All of its content comes from unauthenticated sources. It contains secret seeds, so it must not
/// be logged.
pub enum Event {
    /// A result or a change of state. Values and peers are reported as soon as one DHT node returns them, each only once
    /// per command.
    ForNode(DhtEvent),
    /// An announcement has finished; `true` if at least one DHT node accepted it.
    Announced(bool),
    /// A lookup of peers has finished.
    LookupEnded,
}

/// A running client. Dropping it stops the client.
#[derive(Debug)]
pub struct Dht {
    commands: mpsc::Sender<DhtRequest>,
    events: mpsc::Receiver<Event>,
    _task: Task,
}

impl Dht {
    /// Starts the client as a task of the current tokio runtime. This cannot fail: on an error, the client reports that
    /// it is not bootstrapped, and retries.
    #[must_use]
    pub fn start(mut settings: Settings) -> Self {
        settings.contacts.truncate(CONTACTS_MAX);
        let (commands, queued) = mpsc::channel(COMMANDS_MAX);
        let (to_control, events) = mpsc::channel(EVENTS_MAX);
        let actor = Actor {
            operations: Operations::new(to_control),
            settings,
            commands: queued,
            running: JoinSet::new(),
            state: DhtState::default(),
        };
        Self { commands, events, _task: Task(tokio::spawn(actor.run())) }
    }

    /// Starts an operation. Its results arrive as events. Returns `false` if the queue is full.
    pub fn command(&self, command: DhtRequest) -> bool {
        let queued = self.commands.try_send(command);
        queued.inspect_err(|_| tracing::debug!("the DHT client is overloaded")).is_ok()
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> Event {
        match self.events.recv().await {
            Some(event) => event,
            // The actor only ends if it is aborted or panics. In both cases there are no more events.
            None => std::future::pending().await,
        }
    }
}

struct Actor {
    settings: Settings,
    commands: mpsc::Receiver<DhtRequest>,
    operations: Operations,
    running: JoinSet<OperationOutcome>,
    state: DhtState,
}

/// Why a DHT node is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RestartReason {
    /// It is too old, or the machine's network has changed. Start a new one immediately.
    Renewed,
    /// It cannot bootstrap. Start a new one after a delay.
    CutOff,
}

impl Actor {
    async fn run(mut self) {
        let mut pause = RETRY_MIN;
        loop {
            let reason = match self.start_node().await {
                Some((node, polling)) => self.serve(node, polling).await,
                None => RestartReason::CutOff,
            };
            match reason {
                RestartReason::Renewed => pause = RETRY_MIN,
                RestartReason::CutOff => {
                    self.report(DhtState::default());
                    self.wait(pause).await;
                    pause = (pause * 2).min(RETRY_MAX);
                }
            }
        }
    }

    /// Starts a DHT node with addresses for its bootstrap. Returns `None` if no name can be resolved or no socket can
    /// be opened.
    async fn start_node(&self) -> Option<(AsyncDht, Option<Polling>)> {
        let entries = entries::resolve(self.settings.bootstrap.as_deref(), &self.settings.contacts).await;
        // Without bootstrap nodes, the crate would trust any node that sends it a request.
        if entries.is_empty() {
            return None;
        }
        let bind = self.settings.bind;
        let mut builder = mainline::Dht::builder();
        builder.bootstrap(&entries).request_timeout(REQUEST_TIMEOUT);
        match entries::start(builder, SocketAddrV4::new(bind, 0)).await {
            Ok(node) => {
                // The DHT helps to find other nodes, including the exit, so its datagrams must not be routed through
                // the exit.
                let socket = socket_at(node.info().await.local_addr());
                let socket = socket.and_then(|socket| mark(&socket).map(|()| socket));
                // A system without marks has no exits either.
                if let Err(error) = &socket
                    && error.kind() != std::io::ErrorKind::Unsupported
                {
                    tracing::warn!(%error, "datagrams of the DHT may be routed through the exit");
                }
                Some((node, socket.ok().map(Polling)))
            }
            Err(error) => {
                tracing::warn!(%error, "cannot open a socket for the DHT");
                None
            }
        }
    }

    /// Executes commands until the DHT node must be replaced. Running operations continue with the old one.
    async fn serve(&mut self, node: AsyncDht, polling: Option<Polling>) -> RestartReason {
        let started = Instant::now();
        let mut is_bootstrapped = false;
        let mut next_poll = started + BOOTSTRAP_POLL_INTERVAL;
        loop {
            if let Some(polling) = &polling {
                let _only_slower = polling.set_idle(is_bootstrapped && self.running.is_empty());
            }
            tokio::select! {
                Some(command) = self.commands.recv(), if self.running.len() < OPERATIONS_MAX => {
                    if command == DhtRequest::Refresh {
                        return RestartReason::Renewed;
                    }
                    self.running.spawn(self.operations.clone().run(node.clone(), command));
                }
                Some(outcome) = self.running.join_next() => match outcome {
                    Ok(OperationOutcome::Done) => {}
                    Ok(OperationOutcome::Polled(of, state)) if of == started => {
                        is_bootstrapped |= state.is_entered;
                        // A new DHT node has no contacts at first. Do not report that as a change.
                        if is_bootstrapped {
                            self.report(state);
                        }
                    }
                    Ok(OperationOutcome::Polled(_, _)) => {}
                    // A query hangs or the crate has panicked. Replace the DHT node.
                    Ok(OperationOutcome::TimedOut) | Err(_) => return RestartReason::Renewed,
                },
                () = sleep_until(next_poll) => {
                    if !is_bootstrapped && started.elapsed() > BOOTSTRAP_TIMEOUT {
                        return RestartReason::CutOff;
                    }
                    next_poll = Instant::now() + if is_bootstrapped { STATE_POLL_INTERVAL } else { BOOTSTRAP_POLL_INTERVAL };
                    self.running.spawn(poll_state(node.clone(), started));
                },
                () = sleep_until(started + NODE_AGE_MAX) => return RestartReason::Renewed,
            }
        }
    }

    /// Waits before the next bootstrap. Commands fail immediately in the meantime.
    async fn wait(&mut self, pause: Duration) {
        let end = Instant::now() + pause;
        loop {
            tokio::select! {
                Some(command) = self.commands.recv() => {
                    if command == DhtRequest::Refresh {
                        return;
                    }
                    self.operations.fail(&command);
                }
                // Operations that are still running with replaced DHT nodes.
                Some(_) = self.running.join_next() => {}
                () = sleep_until(end) => return,
            }
        }
    }

    /// Stores the state, and reports it if it has changed.
    fn report(&mut self, mut state: DhtState) {
        state.contacts.truncate(CONTACTS_MAX);
        if !state.contacts.is_empty() {
            self.settings.contacts.clone_from(&state.contacts);
        }
        if state != self.state {
            if state.is_entered != self.state.is_entered {
                tracing::info!(bootstrapped = state.is_entered, "DHT");
            }
            self.state = state.clone();
            self.operations.report(DhtEvent::State(state));
        }
    }
}
