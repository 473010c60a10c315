//! Connects machines to the simulated DHT: runs each one's [`Session`] as the daemon does, and
//! carries its datagrams through the routers.

use super::{ScheduledEvent, World};
use crate::machine::MachineState;
use crate::mainline::Mainline;
use crate::underlay::Transit;
use dht::session::{Need, Output, Session};
use node::{DhtEvent, DhtRequest, RendezvousParams, SocketId};
use std::net::{SocketAddr, SocketAddrV4};
use std::time::Instant;

/// A step in the traffic with the DHT.
pub(super) enum DhtTraffic {
    /// A query reaches a node.
    Query {
        from: SocketAddrV4,
        to: SocketAddrV4,
        bytes: Vec<u8>,
    },
    /// A response reaches the sender's network.
    Response { at: Transit, bytes: Vec<u8> },
    /// A machine has resolved the name of a bootstrap host.
    Resolved { machine: usize, host: SocketAddrV4 },
}

impl World {
    /// Creates an empty world with a DHT, which all machines use.
    #[must_use]
    pub fn with_dht(seed: u64) -> Self {
        let mut world = Self::new(seed);
        world.mainline = Some(Mainline::new(world.random.u64()));
        world
    }

    /// Starts a machine's client, if the world has a DHT.
    pub(super) fn start_dht(&mut self, machine: usize) {
        if self.mainline.is_some() {
            let (seed, now) = (self.random.bytes(), self.now());
            let started = &mut self.machines[machine];
            started.dht = Some(Session::new(seed, &started.dht_contacts, now).into());
        }
    }

    /// Lets a Joiner use the DHT.
    pub(super) fn begin_rendezvous(&mut self, machine: usize) {
        let (unix_s, now) = (self.unix_s(machine), self.now());
        let host = &mut self.machines[machine];
        let local = [host.sources(), host.candidates()].concat();
        if let MachineState::Joining(joining) = &mut host.state {
            joining.dht_at = None;
            let params = RendezvousParams { local, unix_s };
            joining.joiner.handle_rendezvous(params, now);
        }
        self.start_dht(machine);
    }

    pub(super) fn ask_dht(&mut self, machine: usize, request: DhtRequest) {
        let now = self.now();
        if let Some(session) = &mut self.machines[machine].dht {
            session.handle_request(request, now);
        } else {
            self.record(machine, |outputs| outputs.dht.push(request));
        }
    }

    /// Runs a machine's client. Returns the earlier of its deadline and the given one, or `None` if
    /// the Node or the Joiner has got an event and must run first.
    pub(super) fn run_dht(&mut self, machine: usize, deadline: Instant) -> Option<Instant> {
        let now = self.now();
        loop {
            let host = &mut self.machines[machine];
            let need = match host.node().map(node::Node::peering) {
                Some(peering) if peering.saves_dht_traffic() => Need::Offline,
                Some(peering) if !peering.is_searching(now) => Need::Routine,
                Some(_) | None => Need::Urgent,
            };
            let (Some(session), Some(mainline)) = (&mut host.dht, &mut self.mainline) else {
                return Some(deadline);
            };
            session.set_need(need);

            match session.poll_output(now) {
                Output::Send { to, datagram } => _ = self.send_query(machine, to, datagram),
                Output::Resolve => {
                    for (host, after) in mainline.resolve() {
                        let resolved = DhtTraffic::Resolved { machine, host };
                        self.plan(after, ScheduledEvent::Dht(resolved));
                    }
                }
                Output::Event(event) => {
                    match &mut host.state {
                        MachineState::Off => {}
                        MachineState::Joining(joining) => joining.joiner.handle_dht(event, now),
                        MachineState::Up(up) => {
                            if let DhtEvent::State(state) = &event
                                && state.is_entered
                            {
                                host.dht_contacts.clone_from(&state.contacts);
                            }
                            up.node.handle_dht(event, now);
                        }
                    }
                    return None;
                }
                Output::Wait(own) => return Some(own.map_or(deadline, |own| own.min(deadline))),
            }
        }
    }

    fn send_query(&mut self, machine: usize, to: SocketAddrV4, bytes: Vec<u8>) -> Option<()> {
        self.check_datagram(machine, &bytes);
        self.machines[machine].activity.count_dht(&bytes);
        let own = self.machines[machine].address_towards(to.into(), SocketId::MAIN)?;
        let now = self.now();
        let departed = self
            .underlay
            .depart(&self.machines, machine, own, to.into(), None, now)?;
        let after = self.mainline.as_mut()?.delay(to, self.at)?;
        let query = DhtTraffic::Query {
            from: ipv4(departed.from)?,
            to,
            bytes,
        };
        self.plan(after, ScheduledEvent::Dht(query));
        Some(())
    }

    pub(super) fn carry_dht_traffic(&mut self, traffic: DhtTraffic) -> Option<()> {
        let now = self.now();
        match traffic {
            DhtTraffic::Query { from, to, bytes } => {
                let mainline = self.mainline.as_mut()?;
                let bytes = mainline.respond(from, to, &bytes, self.at)?;
                let after = mainline.delay(to, self.at)?;
                let at = Transit::on_internet(to.into(), from.into());
                self.plan(
                    after,
                    ScheduledEvent::Dht(DhtTraffic::Response { at, bytes }),
                );
            }
            DhtTraffic::Response { at, bytes } => {
                let (machine, _) = self.underlay.arrive(&self.machines, at, now)?;
                let receiver = &mut self.machines[machine];
                let session = receiver.dht.as_mut().filter(|_| !receiver.is_suspended)?;
                session.handle_datagram(ipv4(at.from)?, &bytes, now);
                receiver.activity.count_dht(&bytes);
                self.drive(machine);
            }
            DhtTraffic::Resolved { machine, host } => {
                let session = self.machines[machine].dht.as_mut()?;
                session.handle_bootstrap(&[host], now);
                self.drive(machine);
            }
        }
        Some(())
    }
}

fn ipv4(address: SocketAddr) -> Option<SocketAddrV4> {
    match address {
        SocketAddr::V4(address) => Some(address),
        SocketAddr::V6(_) => None,
    }
}
