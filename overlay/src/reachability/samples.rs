//! Measures our NAT before a hard punch: how it maps different destinations, and which ports it
//! assigns to fresh sockets.

use super::{OPERATOR, Reachability};
use crate::io::Io;
use crate::limits::{OTHER_PORT_PAUSE, SAMPLE_TIME, SAMPLES_MAX};
use crate::{Context, Transport};
use nat::{Remote, SocketId};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;
use wire::address::is_local;
use wire::control::Message;
use wire::{Dependence, NodeId};

/// First socket id for samples.
const SAMPLE_FIRST: u16 = 2;

/// The measurement in progress, and the ports of members that it can use.
#[derive(Default)]
pub(crate) struct Sampler {
    /// Other ports of members, and when we last sent to them.
    other_ports: BTreeMap<NodeId, (SocketAddr, Option<Instant>)>,
    /// Pings from fresh sockets that wait for an answer, by token.
    pub(super) samples: BTreeMap<u64, (SocketId, SocketAddr)>,
    /// The number of fresh sockets, and when to close them.
    sampling: Option<(u16, Instant)>,
}

impl Sampler {
    /// Measures our NAT before a punch, if necessary. Returns whether a measurement is in progress.
    pub(super) fn start(
        &mut self,
        reachability: &mut Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) -> bool {
        if self.sampling.is_some() {
            return true;
        }

        // The profile keeps a mapping whose observations have expired, but samples need those.
        if reachability.seen.mapping(now) == Dependence::Unknown {
            // First find out whether the mapping depends on the destination. Only then do the ports
            // of fresh sockets matter.
            let is_asking = self.ask_other_ports(context, now);
            self.sampling = is_asking.then(|| (0, now + SAMPLE_TIME));
            return is_asking;
        }

        let peers = &context.transport.peers;
        let mut observers: Vec<(NodeId, SocketAddr)> = vec![];
        for (node, _) in peers.links() {
            let Some(address) = peers
                .direct_remote(&node)
                .and_then(|remote| remote.address())
            else {
                continue;
            };
            let operator = OPERATOR.block_of(address.ip());
            let is_new = observers
                .iter()
                .all(|(_, other)| OPERATOR.block_of(other.ip()) != operator);
            if address.is_ipv4() && !is_local(address.ip()) && is_new {
                observers.push((node, address));
            }
        }
        observers.truncate(2);

        let Some(count) = reachability.seen.wants_samples(now) else {
            return false;
        };
        if observers.is_empty() {
            return false;
        }

        let count = count.min(SAMPLES_MAX);
        context.transport.emit(Io::OpenSockets {
            first: SocketId(SAMPLE_FIRST),
            count,
        });
        for socket in (SAMPLE_FIRST..SAMPLE_FIRST + count).map(SocketId) {
            for &(node, address) in &observers {
                let token = context.random.u64();
                self.samples.insert(token, (socket, address));
                context.ping(&node, token, Some(Remote::Udp { socket, address }));
            }
        }

        self.sampling = Some((count, now + SAMPLE_TIME));
        true
    }

    pub(super) fn finish(&mut self, transport: &mut Transport) {
        self.samples.clear();
        if let Some((count @ 1.., _)) = self.sampling.take() {
            transport.emit(Io::CloseSockets {
                first: SocketId(SAMPLE_FIRST),
                count,
            });
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.sampling.map(|(_, until)| until)
    }

    /// Stores the other port of a peer, which we can use for measurements.
    pub(crate) fn handle_other_port(&mut self, node: NodeId, port: u16, remote: Remote) {
        let Remote::Udp {
            socket: SocketId::MAIN,
            address,
        } = remote
        else {
            return;
        };
        if port != 0 && port != address.port() && !is_local(address.ip()) {
            let other = SocketAddr::new(address.ip(), port);
            self.other_ports.entry(node).or_insert((other, None)).0 = other;
        }
    }

    /// Whether we have sent to a member's other port, so that our NAT lets its datagrams in.
    pub(super) fn has_opened_nat_for(&self, node: &NodeId) -> bool {
        self.other_ports
            .get(node)
            .is_some_and(|(_, asked)| asked.is_some())
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.other_ports.remove(node);
    }

    /// Sends requests to members at their other ports, to learn how our NAT maps different
    /// destinations when we have too few direct peers. Returns whether it sent any. Used only
    /// before a punch: it opens our NAT for these ports, so dial-backs from them say nothing about
    /// its filter for a while.
    fn ask_other_ports(&mut self, context: &mut Context<'_>, now: Instant) -> bool {
        let is_due = |asked: &Option<Instant>| asked.is_none_or(|at| now >= at + OTHER_PORT_PAUSE);
        let mut has_asked = false;
        for (node, (other, asked)) in self
            .other_ports
            .iter_mut()
            .filter(|(_, (_, asked))| is_due(asked))
        {
            *asked = Some(now);
            has_asked = true;
            let token = context.random.u64();
            self.samples.insert(token, (SocketId::MAIN, *other));
            let request = Message::DialBack {
                token,
                port: other.port(),
                is_same_port: true,
            };
            context
                .transport
                .send(node, &request, Some(Remote::udp(*other)));
        }
        has_asked
    }
}
