//! The node's access to BitTorrent's DHT: a task on the control thread's runtime, with a bounded
//! channel in each direction.
//!
//! The task runs one [`Session`] after the other. A session ends when no DHT node answers, or when
//! the machine changes networks. The next one has a new socket and new IDs, so that DHT nodes
//! cannot track the machine.

mod session;
#[cfg(test)]
mod tests;

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use config::HostPort;
use overlay::{DhtEvent, DhtRequest, DhtState};
use platform::clock;
use tokio::sync::{mpsc, watch};

use crate::sync::{Task, sleep_until};
use session::Session;

/// Queued commands: room for all lookups that a Node starts at once. It retries rejected ones.
const COMMANDS_MAX: usize = 64;
/// Queued events for the control thread. If the queue is full, further events are lost, like
/// datagrams.
const EVENTS_MAX: usize = 256;
/// Simultaneous operations: each sends about 50 datagrams within a few seconds.
const OPERATIONS_MAX: usize = 16;
/// Number of DHT nodes to remember for the next bootstrap.
const CONTACTS_MAX: usize = 8;
/// First delay between attempts to bootstrap. It doubles up to [`Need::retry_max`].
const RETRY_MIN: Duration = Duration::from_secs(2);

/// How much the node depends on the DHT at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// It searches for a peer.
    Urgent,
    /// It only publishes its own addresses.
    Routine,
    /// The machine has no network, or saves traffic. Requests are still carried out.
    Offline,
    /// The route to the internet must not be used, so the client sends nothing.
    Forbidden,
}

impl Need {
    /// Longest delay between attempts to bootstrap; `None` if there are none.
    fn retry_max(self) -> Option<Duration> {
        match self {
            Self::Urgent => Some(Duration::from_secs(60)),
            Self::Routine => Some(Duration::from_secs(900)),
            Self::Offline | Self::Forbidden => None,
        }
    }

    /// Interval at which the known DHT nodes are checked. A searching Node asks them for its public
    /// address, so they must be alive. Otherwise the interval of BEP 5 is enough.
    fn refresh_interval(self) -> Duration {
        Duration::from_secs(match self {
            Self::Urgent => 300,
            Self::Routine => 900,
            Self::Offline | Self::Forbidden => 24 * 3600,
        })
    }
}

/// Settings of the client.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// DHT nodes for the bootstrap. `None` stands for BitTorrent's well-known ones.
    pub bootstrap: Option<Vec<HostPort>>,
    /// Remembered DHT nodes, also used for the bootstrap. Only the first eight are used.
    pub contacts: Vec<SocketAddrV4>,
    /// The local address of the socket; unspecified except in tests. The port is any free one.
    pub bind: Ipv4Addr,
}

/// An event of the client. All of its content comes from unauthenticated sources. It contains
/// secret seeds, so it must not be logged.
pub(crate) enum Event {
    /// A result or a change of state. Values and peers are reported as soon as one DHT node returns
    /// them, each only once per command.
    ForNode(DhtEvent),
    /// An announcement has finished; `true` if at least one DHT node accepted it.
    Announced(bool),
    /// A lookup of peers has finished.
    LookupEnded,
}

/// A running client. Dropping it stops the client.
#[derive(Debug)]
pub(crate) struct Dht {
    commands: mpsc::Sender<DhtRequest>,
    events: mpsc::Receiver<Event>,
    need: watch::Sender<Need>,
    _task: Task,
}

impl Dht {
    /// Starts the client as a task of the current tokio runtime. This cannot fail: on an error, the
    /// client reports that it is not bootstrapped, and retries.
    #[must_use]
    pub(crate) fn start(mut settings: Settings) -> Self {
        settings.contacts.truncate(CONTACTS_MAX);
        let (commands, queued) = mpsc::channel(COMMANDS_MAX);
        let (to_control, events) = mpsc::channel(EVENTS_MAX);
        let need = watch::Sender::new(Need::Urgent);
        let actor = Actor {
            need: need.subscribe(),
            settings,
            commands: queued,
            events: Events(to_control),
            state: DhtState::default(),
        };
        Self {
            commands,
            events,
            need,
            _task: Task(tokio::spawn(actor.run())),
        }
    }

    /// Starts an operation. Its results arrive as events. Returns `false` if the queue is full.
    pub(crate) fn command(&self, command: DhtRequest) -> bool {
        let queued = self.commands.try_send(command);
        queued
            .inspect_err(|_| tracing::debug!("the DHT client is overloaded"))
            .is_ok()
    }

    /// Sets how much the node depends on the DHT, which is [`Need::Urgent`] at first.
    pub(crate) fn set_need(&self, need: Need) {
        self.need
            .send_if_modified(|known| std::mem::replace(known, need) != need);
    }

    /// Waits for the next event. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Event {
        match self.events.recv().await {
            Some(event) => event,
            // The actor only ends if it is aborted or panics. In both cases there are no more
            // events.
            None => std::future::pending().await,
        }
    }
}

/// The task's state that outlasts a session.
struct Actor {
    settings: Settings,
    commands: mpsc::Receiver<DhtRequest>,
    events: Events,
    state: DhtState,
    need: watch::Receiver<Need>,
}

/// Why a session has ended.
enum End {
    /// The machine has changed networks. The next session repeats these unfinished requests.
    Moved(Vec<DhtRequest>),
    /// No DHT node answers. These unfinished requests fail.
    CutOff(Vec<DhtRequest>),
}

impl Actor {
    async fn run(mut self) {
        let mut pause = RETRY_MIN;
        let mut unfinished = Vec::new();
        loop {
            match self.run_session(std::mem::take(&mut unfinished)).await {
                End::Moved(requests) => {
                    unfinished = requests;
                    pause = RETRY_MIN;
                }
                End::CutOff(requests) => {
                    if self.state.is_entered {
                        pause = RETRY_MIN;
                    }
                    requests
                        .iter()
                        .for_each(|request| self.events.finish(request, 0));
                    self.report(DhtState::default());

                    pause = self.wait(pause).await;
                }
            }
        }
    }

    async fn run_session(&mut self, unfinished: Vec<DhtRequest>) -> End {
        if *self.need.borrow() == Need::Forbidden {
            return End::CutOff(unfinished);
        }
        let mut session = match Session::open(&self.settings, self.events.clone()).await {
            Ok(session) => session,
            Err(error) => {
                tracing::warn!(%error, "cannot open a socket for the DHT");
                return End::CutOff(unfinished);
            }
        };
        unfinished
            .into_iter()
            .for_each(|request| session.start(request));

        loop {
            let need = *self.need.borrow();
            if need == Need::Forbidden {
                return End::CutOff(session.into_unfinished());
            }
            let deadline = session.flush(need.refresh_interval()).await;
            match session.state() {
                Some(state) if state.is_entered => self.report(state),
                Some(_) => return End::CutOff(session.into_unfinished()),
                // The bootstrap is still running.
                None => {}
            }

            tokio::select! {
                // At the limit, further commands wait in the channel.
                Some(command) = self.commands.recv(), if session.running() < OPERATIONS_MAX => {
                    if command == DhtRequest::Refresh {
                        // The machine has changed networks, and must not be recognised by its IDs.
                        return End::Moved(session.into_unfinished());
                    }
                    session.start(command);
                }
                () = session.receive() => {}
                Ok(()) = self.need.changed() => {}
                () = sleep_until(Some(deadline)) => {}
            }
        }
    }

    /// Waits before the next bootstrap, and returns the pause after that one. Commands fail
    /// immediately in the meantime.
    async fn wait(&mut self, pause: Duration) -> Duration {
        let start = clock::now();
        loop {
            let pause = self.need.borrow().retry_max().map(|max| pause.min(max));
            tokio::select! {
                Some(command) = self.commands.recv() => {
                    if command == DhtRequest::Refresh {
                        return RETRY_MIN;
                    }
                    self.events.finish(&command, 0);
                }
                Ok(()) = self.need.changed() => {}
                () = sleep_until(pause.map(|pause| start + pause)) => {
                    return pause.map_or(RETRY_MIN, |pause| pause * 2);
                }
            }
        }
    }

    /// Stores the state, and reports it if it has changed.
    fn report(&mut self, state: DhtState) {
        if state == self.state {
            return;
        }

        if state.is_entered != self.state.is_entered {
            tracing::info!(bootstrapped = state.is_entered, "DHT");
        }
        self.remember(&state.contacts);
        self.state.clone_from(&state);
        self.events.report(DhtEvent::State(state));
    }

    /// Keeps contacts for the next session. Earlier ones fill the list, because they may only seem
    /// dead while we are offline.
    fn remember(&mut self, contacts: &[SocketAddrV4]) {
        let earlier = self
            .settings
            .contacts
            .iter()
            .filter(|contact| !contacts.contains(contact));
        self.settings.contacts = contacts
            .iter()
            .chain(earlier)
            .copied()
            .take(CONTACTS_MAX)
            .collect();
    }
}

/// The channel to the control thread.
#[derive(Clone)]
struct Events(mpsc::Sender<Event>);

impl Events {
    /// Reports the end of a request. `stored` is the number of DHT nodes that have accepted a
    /// write.
    fn finish(&self, request: &DhtRequest, stored: usize) {
        match *request {
            DhtRequest::Put { seed, .. } => self.report(DhtEvent::Put {
                seed,
                nodes: stored as u32,
            }),
            DhtRequest::Get { seed } => self.report(DhtEvent::Got { seed }),
            DhtRequest::Announce { .. } => self.send(Event::Announced(stored > 0)),
            DhtRequest::Lookup { .. } => self.send(Event::LookupEnded),
            DhtRequest::Refresh => {}
        }
    }

    fn report(&self, event: DhtEvent) {
        self.send(Event::ForNode(event));
    }

    /// Never waits for the control thread: losing an event is better than blocking.
    fn send(&self, event: Event) {
        if self.0.try_send(event).is_err() {
            tracing::debug!("an event of the DHT is lost");
        }
    }
}
