//! Queries in flight: transaction IDs, one retransmission, timeouts, and libtorrent's rate limit.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddrV4;
use std::time::{Duration, Instant};

use rand_chacha::ChaCha12Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::krpc::{self, Query, Response, Transaction};
use crate::limits::{
    LIGHT_RETRANSMISSION, PATHS, QUERY_SLOW, QUERY_TIMEOUT, RATE_NODES_MAX, RATE_READS_MAX,
    RATE_WINDOW, RATE_WRITES_MAX,
};
use crate::node::{Table, admit};
use crate::{Effort, Event, Id, Operation, Output};

/// The progress or result of a query.
pub(crate) struct Reply {
    pub(crate) operation: Operation,
    pub(crate) node: SocketAddrV4,
    pub(crate) query: Query,
    pub(crate) outcome: Outcome,
}

pub(crate) enum Outcome {
    /// The query is slow. Another outcome follows later.
    Slow,
    Answered(Box<Response>),
    Failed,
}

impl Reply {
    pub(crate) fn response(&self) -> Option<&Response> {
        if let Outcome::Answered(response) = &self.outcome {
            Some(response)
        } else {
            None
        }
    }

    pub(crate) fn is_final(&self) -> bool {
        !matches!(self.outcome, Outcome::Slow)
    }
}

/// The state of an operation.
pub(crate) trait Task: Any + Send + Sync {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context);
    /// Sends the next queries. Returns [`Event::Done`] at the end.
    fn advance(&mut self, context: &mut Context) -> Option<Event>;
    /// The time of the next call to `advance` if no reply arrives.
    fn deadline(&self) -> Option<Instant> {
        None
    }
}

/// A task's access to the client.
pub(crate) struct Context<'a> {
    pub(crate) rpc: &'a mut Rpc,
    pub(crate) operation: Operation,
    pub(crate) now: Instant,
}

impl Context<'_> {
    pub(crate) fn send(&mut self, node: SocketAddrV4, query: Query) {
        let mut transaction = self.rpc.random.next_u32().to_be_bytes();
        while self.rpc.requests.contains_key(&transaction) {
            transaction = self.rpc.random.next_u32().to_be_bytes();
        }
        let request = Request {
            operation: self.operation,
            node,
            query,
            stage: Stage::Queued,
            due: self.now,
        };
        self.rpc.schedule(transaction, request);
    }

    pub(crate) fn emit(&mut self, event: Event) {
        self.rpc
            .outputs
            .push_back(Output::Event(self.operation, event));
    }
}

struct Request {
    operation: Operation,
    node: SocketAddrV4,
    query: Query,
    stage: Stage,
    due: Instant,
}

enum Stage {
    Queued,
    Sent,
    Slow,
    Repeated,
}

impl Request {
    fn reply(&self, outcome: Outcome) -> Reply {
        Reply {
            operation: self.operation,
            node: self.node,
            query: self.query.clone(),
            outcome,
        }
    }
}

pub(crate) struct Rpc {
    pub(crate) table: Table,
    pub(crate) random: ChaCha12Rng,
    pub(crate) outputs: VecDeque<Output>,
    pub(crate) effort: Effort,
    /// The paths of a thorough lookup: always [`PATHS`], except in the control experiment.
    pub(crate) paths: usize,
    secret: [u8; 16],
    requests: BTreeMap<Transaction, Request>,
    timers: BTreeSet<(Instant, Transaction)>,
    /// The IDs of libtorrent nodes, and the times of recent queries to them.
    rates: BTreeMap<SocketAddrV4, (Id, Vec<Instant>)>,
}

impl Rpc {
    pub(crate) fn new(seed: [u8; 32], effort: Effort) -> Self {
        let mut random = ChaCha12Rng::from_seed(seed);
        let mut secret = [0; 16];
        random.fill_bytes(&mut secret);
        let (table, outputs, requests, timers, rates) = Default::default();
        Self {
            table,
            random,
            outputs,
            effort,
            paths: PATHS,
            secret,
            requests,
            timers,
            rates,
        }
    }

    /// Uses other IDs from now on, so that nodes do not recognise this host in another network.
    pub(crate) fn change_identity(&mut self) {
        self.random.fill_bytes(&mut self.secret);
        self.table.forget_votes();
    }

    pub(crate) fn receive(
        &mut self,
        from: SocketAddrV4,
        datagram: &[u8],
        now: Instant,
    ) -> Option<Reply> {
        let transaction = krpc::transaction(datagram)?;
        // Only the queried node can answer a request.
        self.requests
            .get(&transaction)
            .filter(|request| request.node == from)?;
        let request = self.requests.remove(&transaction)?;
        self.timers.remove(&(request.due, transaction));

        let Some(mut response) = Response::decode(from, datagram) else {
            return Some(request.reply(Outcome::Failed));
        };
        match self.effort {
            Effort::Thorough => admit(&mut self.table.alive, from),
            Effort::Light => {
                self.table.add_recent(from);
                let id = response.id;
                response
                    .reflexive
                    .take_if(|_| !self.table.believes(from, id));
            }
        }
        if let Some(vote) = response.reflexive {
            self.outputs
                .extend(self.table.vote(from, vote).map(Output::Reflexive));
        }

        if self.rates.len() == RATE_NODES_MAX {
            self.rates
                .retain(|_, (_, times)| times.last().is_some_and(|last| *last + RATE_WINDOW > now));
        }
        if response.is_libtorrent && self.rates.len() < RATE_NODES_MAX {
            self.rates
                .entry(from)
                .or_insert_with(|| (response.id, vec![now]))
                .0 = response.id;
        }

        Some(request.reply(Outcome::Answered(Box::new(response))))
    }

    pub(crate) fn cancel(&mut self, operation: Operation) {
        self.requests
            .retain(|_, request| request.operation != operation);
        self.timers
            .retain(|(_, transaction)| self.requests.contains_key(transaction));
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.timers.first().map(|(due, _)| *due)
    }

    /// Moves the request with the earliest deadline to its next stage.
    pub(crate) fn handle_deadline(&mut self, now: Instant) -> Option<Reply> {
        let (_, transaction) = self.timers.pop_first()?;
        let request = self.requests.remove(&transaction)?;

        let (stage, wait, reply) = match request.stage {
            Stage::Queued if self.transmit(transaction, &request, now) => {
                (Stage::Sent, QUERY_SLOW, None)
            }
            // The node's rate limit is reached: a write waits, and a read fails at once.
            Stage::Queued if request.query.is_write() => (Stage::Queued, QUERY_SLOW, None),
            Stage::Queued => return Some(request.reply(Outcome::Failed)),
            Stage::Sent => {
                // The operation continues with other nodes meanwhile.
                let wait = match self.effort {
                    Effort::Thorough => Duration::ZERO,
                    Effort::Light => LIGHT_RETRANSMISSION,
                };
                (Stage::Slow, wait, Some(request.reply(Outcome::Slow)))
            }
            Stage::Slow => {
                self.transmit(transaction, &request, now);
                (Stage::Repeated, QUERY_TIMEOUT, None)
            }
            Stage::Repeated => {
                // A node without BEP 44 ignores a `get`, and still answers other queries.
                if self.effort == Effort::Thorough || !matches!(request.query, Query::Get(_)) {
                    self.table.remove(request.node);
                }
                return Some(request.reply(Outcome::Failed));
            }
        };

        self.schedule(
            transaction,
            Request {
                stage,
                due: now + wait,
                ..request
            },
        );
        reply
    }

    fn schedule(&mut self, transaction: Transaction, request: Request) {
        self.timers.insert((request.due, transaction));
        self.requests.insert(transaction, request);
    }

    /// Returns false if the node's rate limit forbids the query.
    fn transmit(&mut self, transaction: Transaction, request: &Request, now: Instant) -> bool {
        if let Some((_, times)) = self.rates.get_mut(&request.node) {
            times.retain(|time| *time + RATE_WINDOW > now);
            if times.len()
                >= if request.query.is_write() {
                    RATE_WRITES_MAX
                } else {
                    RATE_READS_MAX
                }
            {
                return false;
            }
            times.push(now);
        }
        let datagram = request.query.encode(self.sender(request), transaction);
        self.outputs.push_back(Output::Send {
            to: request.node,
            datagram,
        });
        true
    }

    /// The `mainline` crate keeps one announcement per sender ID, so each port needs its own ID.
    /// The ID also differs per node, or one node could replace our announcements at the others.
    fn sender(&self, request: &Request) -> Id {
        // libtorrent adds even a read-only writer to its routing table, unless the writer has the
        // node's own ID. Visitors would then query the owner's NAT before the punch, after which
        // some NATs change the port.
        if request.query.is_write()
            && let Some((id, _)) = self.rates.get(&request.node)
        {
            return *id;
        }

        let port = if let Query::Announce {
            port: Some(port), ..
        } = request.query
        {
            port
        } else {
            0
        };
        let id = Id::of(&[
            &self.secret,
            &request.node.ip().octets(),
            &port.to_be_bytes(),
        ]);
        self.table
            .reflexive
            .map_or(id, |own| id.bound_to(*own.ip()))
    }
}
