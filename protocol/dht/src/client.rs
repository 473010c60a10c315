//! The client: operations and datagrams go in, datagrams and events come out.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::time::Instant;

use crate::collect::{Peers, Versions};
use crate::mailbox::{self, Watch};
use crate::node::admit;
use crate::rpc::{Context, Reply, Rpc, Task};
use crate::search::Search;
use crate::store::{Content, Fetch, Store};
use crate::{Id, Item, Topic};

/// How many queries a client spends on a lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// Hundreds, along so many disjoint paths that one honest bootstrap node is enough.
    Thorough,
    /// Dozens for a repeated lookup, which starts where the last one ended.
    Light,
}

/// Identifies an operation of one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Operation(u64);

/// The next thing that the caller must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send a datagram.
    Send {
        to: SocketAddrV4,
        /// The UDP payload.
        datagram: Vec<u8>,
    },
    /// An operation has a result.
    Event(Operation, Event),
    /// Most nodes now see us at this address.
    Reflexive(SocketAddrV4),
    /// Poll again at this time, or after the next input.
    Wait(Option<Instant>),
}

/// A result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A verified item. Except for [`Client::get_versions`], its sequence is higher than earlier
    /// ones of its key.
    Item(Item),
    /// A node claims that these addresses were announced. An operation yields each address once.
    Peers(Vec<SocketAddrV4>),
    /// A node claims that a visitor at this address has announced itself. Limit the traffic that
    /// you send there.
    Visitor(SocketAddrV4),
    /// The operation has ended.
    Done {
        /// Nodes that confirmed all writes.
        stored: usize,
    },
}

/// A read-only DHT node. After each input, call [`Client::poll_output`] until it returns
/// [`Output::Wait`].
pub struct Client {
    pub(crate) rpc: Rpc,
    tasks: BTreeMap<Operation, Box<dyn Task>>,
    /// Tasks that have received input since they last advanced.
    ready: BTreeSet<Operation>,
    operations: u64,
}

impl Client {
    /// Creates a [thorough](Effort::Thorough) client. The seed must be secret, because transaction
    /// IDs derive from it.
    #[must_use]
    pub fn new(seed: [u8; 32]) -> Self {
        Self::with_effort(seed, Effort::Thorough)
    }

    /// Like [`Client::new`], with a choice of the effort.
    #[must_use]
    pub fn with_effort(seed: [u8; 32], effort: Effort) -> Self {
        Self {
            rpc: Rpc::new(seed, effort),
            tasks: BTreeMap::new(),
            ready: BTreeSet::new(),
            operations: 0,
        }
    }

    /// Adds bootstrap nodes. At least one must be honest.
    pub fn add_nodes(&mut self, nodes: &[SocketAddrV4]) {
        nodes
            .iter()
            .for_each(|node| self.rpc.table.add_bootstrap(*node));
    }

    /// Adds nodes from untrusted sources. They never displace a bootstrap node.
    pub fn add_hints(&mut self, nodes: &[SocketAddrV4]) {
        nodes
            .iter()
            .for_each(|node| admit(&mut self.rpc.table.hints, *node));
    }

    /// Nodes that answered their last query, longest known first.
    #[must_use]
    pub fn nodes(&self) -> Vec<SocketAddrV4> {
        self.rpc.table.alive.clone()
    }

    /// Our address according to the last majority vote. There is none behind a NAT that maps each
    /// destination separately.
    #[must_use]
    pub fn reflexive(&self) -> Option<SocketAddrV4> {
        self.rpc.table.reflexive
    }

    /// Reads an item. Yields [`Event::Item`] for each higher sequence.
    pub fn get(&mut self, key: &[u8; 32], salt: &[u8]) -> Operation {
        self.start(Fetch::new(Id::of(&[key, salt]), salt))
    }

    /// Reads an item without a salt whose key has several writers. Yields [`Event::Item`] for each
    /// different version.
    pub fn get_versions(&mut self, key: &[u8; 32]) -> Operation {
        self.start(Versions::new(key))
    }

    /// Stores an item. Repeat it every [`REPUBLISH`](crate::limits::REPUBLISH).
    pub fn put(&mut self, item: Item) -> Operation {
        self.start(Store::new(Content::Item(item.into())))
    }

    /// Announces our IP address with this port under an infohash (BEP 5).
    pub fn announce_peer(&mut self, infohash: Id, port: u16) -> Operation {
        let ports = [(infohash, vec![Some(port)])].into();
        self.start(Store::new(Content::Announcements {
            base: infohash,
            ports,
            closest: None,
        }))
    }

    /// Reads the announcements under an infohash (BEP 5). Yields [`Event::Peers`].
    pub fn get_peers(&mut self, infohash: Id) -> Operation {
        self.start(Peers::new(infohash))
    }

    /// Announces our address in a mailbox.
    pub fn announce(&mut self, mailbox: Id, unix_seconds: u64) -> Operation {
        self.start(mailbox::announce(mailbox, unix_seconds))
    }

    /// Polls a mailbox until it is cancelled. Yields [`Event::Visitor`].
    pub fn watch(&mut self, mailbox: Id, unix_seconds: u64, now: Instant) -> Operation {
        self.start(Watch::new(mailbox, unix_seconds, now))
    }

    /// Adds the entry of `key` to a topic's list. Store the entry with [`Client::put`], and repeat
    /// both.
    pub fn enlist(&mut self, topic: Topic, key: &[u8; 32], unix_seconds: u64) -> Operation {
        self.start(topic.enlist(key, unix_seconds))
    }

    /// Finds the entries of a topic. Yields [`Event::Item`] for [`Entries`](crate::Entries).
    pub fn search(&mut self, topic: Topic, unix_seconds: u64) -> Operation {
        self.start(Search::new(topic, unix_seconds))
    }

    /// Ends an operation without [`Event::Done`].
    pub fn cancel(&mut self, operation: Operation) {
        if self.tasks.remove(&operation).is_some() {
            self.rpc.cancel(operation);
        }
    }

    /// Handles a datagram. Anything but the response to a pending query is ignored.
    pub fn handle_datagram(&mut self, from: SocketAddrV4, datagram: &[u8], now: Instant) {
        self.receive(from, datagram, now);
    }

    /// Like [`Client::handle_datagram`]. Returns the address at which the node claims to see us.
    pub(crate) fn receive(
        &mut self,
        from: SocketAddrV4,
        datagram: &[u8],
        now: Instant,
    ) -> Option<SocketAddrV4> {
        let reply = self.rpc.receive(from, datagram, now)?;
        self.deliver(&reply, now);
        reply.response()?.reflexive
    }

    /// Runs the timers and returns the next output.
    pub fn poll_output(&mut self, now: Instant) -> Output {
        loop {
            if let Some(output) = self.rpc.outputs.pop_front() {
                return output;
            }

            let timer = self
                .tasks
                .iter()
                .filter_map(|(operation, task)| Some((task.deadline()?, *operation)))
                .min();
            let due = timer
                .filter(|(due, _)| *due <= now)
                .map(|(_, operation)| operation);

            if let Some(operation) = self.ready.pop_first().or(due) {
                self.advance(operation, now);
            } else if self.rpc.deadline().is_none_or(|due| due > now) {
                let deadlines = [self.rpc.deadline(), timer.map(|(due, _)| due)];
                return Output::Wait(deadlines.into_iter().flatten().min());
            } else if let Some(reply) = self.rpc.handle_deadline(now) {
                self.deliver(&reply, now);
            }
        }
    }

    /// The state of a running operation, which advances at the next poll.
    pub(crate) fn task_mut<T: Task>(&mut self, operation: Operation) -> Option<&mut T> {
        let task: &mut dyn Any = self.tasks.get_mut(&operation)?.as_mut();
        self.ready.insert(operation);
        task.downcast_mut()
    }

    pub(crate) fn start(&mut self, task: impl Task) -> Operation {
        self.operations += 1;
        let operation = Operation(self.operations);
        self.tasks.insert(operation, Box::new(task));
        self.ready.insert(operation);
        operation
    }

    fn deliver(&mut self, reply: &Reply, now: Instant) {
        if let Some(task) = self.tasks.get_mut(&reply.operation) {
            task.handle_reply(
                reply,
                &mut Context {
                    rpc: &mut self.rpc,
                    operation: reply.operation,
                    now,
                },
            );
            self.ready.insert(reply.operation);
        }
    }

    fn advance(&mut self, operation: Operation, now: Instant) {
        let mut context = Context {
            rpc: &mut self.rpc,
            operation,
            now,
        };
        if let Some(done) = self
            .tasks
            .get_mut(&operation)
            .and_then(|task| task.advance(&mut context))
        {
            context.emit(done);
            // Slow queries stay until they fail, so that dead nodes leave the table.
            self.tasks.remove(&operation);
        }
    }
}
