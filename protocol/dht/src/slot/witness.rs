//! Proves the address of a slot's writer. A signature cannot do that, but a node stores an
//! announcement (BEP 5) only for an address that has received its token.
//!
//! The writer chooses a *tag*, and gives it to the reader inside the value. Others who know the
//! slot cannot find the announcement.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use crate::krpc::{Query, Response};
use crate::limits::WITNESSES_MIN;
use crate::node::may_refer;
use crate::rpc::{Context, Reply, Task};
use crate::{Event, Id};

pub(super) fn infohash(target: Id, tag: u64) -> Id {
    target.sibling("writer", tag)
}

/// Announces us with the token of a response.
pub(super) fn announce(
    node: SocketAddrV4,
    infohash: Id,
    response: &Response,
    context: &mut Context,
) {
    if let Some(token) = response.token.clone() {
        let query = Query::Announce {
            infohash,
            port: None,
            token,
        };
        context.send(node, query);
    }
}

/// Yields [`Event::Peers`] for each IP address that enough witnesses report. Behind some NATs, each
/// of them sees another port.
pub(crate) struct Confirmation {
    infohash: Id,
    unasked: Vec<SocketAddrV4>,
    pending: usize,
    needed: usize,
    reports: BTreeMap<Ipv4Addr, usize>,
}

impl Confirmation {
    pub(super) fn new(infohash: Id, witnesses: Vec<SocketAddrV4>) -> Self {
        Self {
            infohash,
            pending: witnesses.len(),
            // A private DHT may have a single node.
            needed: WITNESSES_MIN.min(witnesses.len()),
            unasked: witnesses,
            reports: BTreeMap::new(),
        }
    }
}

impl Task for Confirmation {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context) {
        self.pending -= usize::from(reply.is_final());

        let peers = reply.response().into_iter().flat_map(|it| &it.peers);
        let usable = peers.filter(|peer| may_refer(reply.node, **peer));
        let by_ip: BTreeMap<_, _> = usable.map(|peer| (*peer.ip(), *peer)).collect();
        for (ip, peer) in by_ip {
            let reports = self.reports.entry(ip).or_default();
            *reports += 1;
            if *reports == self.needed {
                context.emit(Event::Peers(vec![peer]));
            }
        }
    }

    fn advance(&mut self, context: &mut Context) -> Option<Event> {
        for node in self.unasked.drain(..) {
            context.send(node, Query::Peers(self.infohash));
        }
        (self.pending == 0).then_some(Event::Done { stored: 0 })
    }
}
