//! The interface between the hub's sockets and its two state machines: the MQTT broker and the
//! webmesh switch.
//!
//! Both are an [`Engine`]. They see only connections, to programs and to the same engine of other
//! hubs, so the same code runs in `hopmesh-hub` and in the simulator.

mod commits;
mod grants;

pub use bytes::Bytes;
pub use commits::{Changes, Commits};
pub use grants::{Action, Grants, covers};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Maximum size of a message on a channel, in bytes. Camera stills fit; files belong on a TCP
/// connection.
pub const MESSAGE_MAX: usize = 1 << 20;
/// The highest setting for the size of an MQTT packet, in bytes. A larger one would block a slow
/// link for minutes.
pub const PACKET_MAX: usize = 10 << 20;
/// Maximum size of a message between hubs, in bytes: a program's message and an envelope.
pub const LINK_MESSAGE_MAX: usize = PACKET_MAX + (64 << 10);

/// A state machine of the hub. After each `handle_*`, call [`Engine::poll_output`] until it returns
/// [`Output::Wait`].
///
/// Calls for an unknown or closed connection have no effect.
pub trait Engine {
    /// A connection has opened. There is at most one connection to each hub: an earlier one is
    /// closed first. A hub has the grants of all users of its machine.
    fn handle_open(&mut self, id: ConnectionId, remote: Identity, grants: Grants, now: Instant);

    /// One message has arrived. From an MQTT client, these are the next bytes of its stream
    /// instead.
    fn handle_message(&mut self, id: ConnectionId, message: Bytes, now: Instant);

    /// The socket has accepted this many more bytes of [`Output::Send`]. The engine limits the
    /// bytes that wait.
    fn handle_sent(&mut self, id: ConnectionId, bytes: usize, now: Instant);

    /// The access policy has changed the grants of a connection's remote end.
    fn handle_grants(&mut self, id: ConnectionId, grants: Grants, now: Instant);

    /// A connection has closed or failed. Its last messages may be lost in both directions.
    fn handle_close(&mut self, id: ConnectionId, now: Instant);

    /// The deadline of [`Output::Wait`] has passed.
    fn handle_timeout(&mut self, now: Instant);

    /// Reports the wall clock, which jumps after a suspend or a correction.
    fn set_wall_clock(&mut self, _unix: Duration, _now: Instant) {}

    /// A commit of all changes so far has started. This causes no output.
    fn handle_commit_start(&mut self) {}

    /// Reports how many bytes of messages fit on the disk beside those of the last commit. This
    /// causes no output.
    fn set_disk_room(&mut self, _bytes: usize) {}

    /// The next action.
    fn poll_output(&mut self, now: Instant) -> Output;

    /// Counters and gauges by name, in snake case. Counters of lost messages start with `dropped_`.
    fn statistics(&self) -> BTreeMap<&'static str, u64>;
}

/// An action that an [`Engine`] needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send one message. Messages of a connection arrive in order.
    Send(ConnectionId, Bytes),
    /// Stop reading, so that the sender sees back-pressure. Messages that were already read still
    /// arrive.
    Pause(ConnectionId),
    /// Read again.
    Resume(ConnectionId),
    /// Send the waiting messages and close. The engine has already forgotten the connection.
    Close(ConnectionId),
    /// Store a value for [`Start::stored`], or delete it. Changes reach the disk in order, and
    /// those of a round (between two `Wait`s) atomically. Without [`Output::Sync`], a crash may
    /// lose those of the last second.
    Store {
        /// Chosen by the engine.
        key: Bytes,
        /// `None` deletes the key.
        value: Option<Bytes>,
    },
    /// Delay the `Send`s and `Close`s of this round and of later ones until this round's changes
    /// are on disk.
    Sync,
    /// Tell the operator. The hub combines repetitions.
    Report(Report),
    /// Nothing more to do until the next input, or until this deadline.
    Wait(Option<Instant>),
}

/// A line for the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The event, and the remedy for a problem. It is the same in each repetition.
    pub text: String,
    /// The part that differs between repetitions, such as a topic. It may be empty.
    pub detail: String,
    /// Whether the operator should act, so that `hub status` shows it too.
    pub is_problem: bool,
    /// The number of occurrences.
    pub count: u64,
}

impl Report {
    /// The report of one occurrence.
    #[must_use]
    pub fn new(text: String, detail: String, is_problem: bool) -> Self {
        Self {
            text,
            detail,
            is_problem,
            count: 1,
        }
    }
}

/// The inputs of an engine's constructor.
#[derive(Debug, Clone)]
pub struct Start {
    /// The node that this hub runs on.
    pub node: NodeId,
    /// A random number that differs at each start.
    pub seed: u64,
    /// The wall clock at the start, since 1970. Clocks of different machines may disagree.
    pub unix: Duration,
    /// The values of [`Output::Store`] from earlier runs.
    pub stored: BTreeMap<Bytes, Bytes>,
}

/// The handle of a connection. It is never used twice in one run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

/// The ID of a node in base32, as the daemon's API prints it.
pub type NodeId = String;

/// The start of the [`Identity::Program`] of a user of this machine.
pub const USER: &str = "uid:";
/// The start of the [`Identity::Program`] of another node's users.
pub const MACHINE: &str = "node:";
/// The start of the [`Identity::Program`] of a device on the LAN.
pub const DEVICE: &str = "device:";

/// The authenticated remote end of a connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Identity {
    /// The hub of another node.
    Hub(NodeId),
    /// A program. For the broker, this is its owner: `uid:1000`, `node:ID`, `guest:NAME@ID` or
    /// `device:NAME`. For the switch, it is the name that its token was issued for.
    Program(String),
}

/// Encodes a stored key, a stored value or a message in CBOR.
pub fn encode(value: impl minicbor::Encode<()>) -> Bytes {
    minicbor::to_vec(value)
        .expect("writing to a vector cannot fail")
        .into()
}
