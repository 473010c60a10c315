//! Asks a few nodes for our address. That also shows whether the DHT can be reached.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;

use crate::Event;
use crate::krpc::Query;
use crate::limits::PINGED_NODES;
use crate::rpc::{Context, Reply, Task};

/// Pings the nodes that have reported our address before, and others if these do not answer.
#[derive(Default)]
pub(crate) struct Ping {
    /// Whether to ping all of the former, which can change their majority at once.
    asks_all: bool,
    pinged: BTreeSet<SocketAddrV4>,
    pending: usize,
    is_answered: bool,
}

impl Ping {
    pub(crate) fn all_voters() -> Self {
        Self {
            asks_all: true,
            ..Self::default()
        }
    }

    /// Pings the nodes that have not had their ping yet.
    fn send(&mut self, nodes: impl IntoIterator<Item = SocketAddrV4>, context: &mut Context) {
        for node in nodes {
            if self.pinged.insert(node) {
                self.pending += 1;
                context.send(node, Query::Ping);
            }
        }
    }
}

impl Task for Ping {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context) {
        self.is_answered |= reply.response().is_some();
        self.pending -= usize::from(reply.is_final());
        if self.pending == 0 && !self.is_answered && self.pinged.len() <= PINGED_NODES {
            let reserves = context.rpc.table.reserves(&mut context.rpc.random);
            self.send(reserves, context);
        }
    }

    fn advance(&mut self, context: &mut Context) -> Option<Event> {
        if self.pinged.is_empty() {
            let mut nodes = context.rpc.table.observers();
            if !self.asks_all {
                nodes.truncate(PINGED_NODES);
            }
            if nodes.len() < PINGED_NODES || context.rpc.table.alive.is_empty() {
                nodes.extend(context.rpc.table.reserves(&mut context.rpc.random));
            }
            self.send(nodes, context);
        }

        if self.pending == 0 && !self.is_answered {
            context.rpc.table.handle_silence();
        }
        (self.pending == 0).then_some(Event::Done { stored: 0 })
    }
}
