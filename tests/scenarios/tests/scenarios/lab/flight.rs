//! Sends and delivers datagrams, and advances virtual time.

use super::{Flight, Lab};
use fastpath::{Inbound, Outbound, Port, SlowInput};
use membership::JoinOutput;
use nat::Remote;
use node::Output;
use node::fixture::Internals;
use overlay::Io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};
use wire::offload::Offload;
use wire::packet::Packet;

/// The group of the LAN that all machines are on.
pub(crate) const GROUP: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(239, 255, 104, 109)), 41_819);
/// Added to the latency of each datagram from and to a machine that is far away.
const FAR: Duration = Duration::from_millis(30);

impl Lab {
    /// Handles an outbound packet like a worker. The packet's source determines the port.
    pub(crate) fn outbound(&mut self, at: usize, packet: &[u8]) -> Outbound {
        let now = self.now;
        let machine = &mut self.machines[at];
        let mut bytes = packet.to_vec();
        let source = Packet::parse(packet).map(|parsed| parsed.source);
        let from = source
            .ok()
            .and_then(|source| machine.tables.port(source))
            .unwrap_or(Port::Host);
        let batches = &mut self.batches;
        let outcome = fastpath::outbound(
            &machine.tables,
            from,
            Offload::NONE,
            &mut bytes,
            batches,
            &mut |_| {},
        );
        match &outcome {
            Outbound::Sealed | Outbound::Split(_) => {
                let from = machine.remote;
                for (to, bytes) in self.batches.take() {
                    self.fly(Flight {
                        from,
                        to,
                        bytes,
                        ttl: None,
                    });
                }
                if self.machines[at].tables.take_traffic_alarm() {
                    self.machines[at].deadline = now;
                }
            }
            Outbound::Stage(position) => {
                machine.node.handle_packet(*position, packet.to_vec(), now)
            }
            Outbound::Broadcast => machine.node.handle_broadcast(packet.to_vec(), now),
            Outbound::Deliver(Port::Guest(guest)) => {
                machine.for_guests.push((*guest, packet.to_vec()))
            }
            Outbound::Deliver(Port::Vwire(_)) => panic!("no address is behind a wire"),
            Outbound::Deliver(Port::Host) => machine.tun.push(packet.to_vec()),
            Outbound::Unreachable(reason, drop) => {
                machine.node.drops().count(*drop);
                machine.unreachable.push((packet.to_vec(), *reason));
            }
            Outbound::TooBig(mtu) => machine.too_big.push((packet.to_vec(), *mtu)),
            Outbound::Drop(reason) => machine.node.drops().count(*reason),
        }
        outcome
    }

    /// Sends a broadcast to the peers at these positions like a worker.
    fn send_copies(&mut self, at: usize, packet: &[u8], peers: &[usize]) {
        let from = self.machines[at].remote;
        for position in peers {
            let tables = &self.machines[at].tables;
            fastpath::outbound_copy(tables, *position, packet, &mut self.batches, &mut |_| {})
                .unwrap();
            for (to, bytes) in self.batches.take() {
                self.fly(Flight {
                    from,
                    to,
                    bytes,
                    ttl: None,
                });
            }
        }
    }

    /// Puts a datagram on the wire.
    pub(crate) fn fly(&mut self, flight: Flight) {
        if !(self.lose)(&flight) {
            let is_far = [flight.from, flight.to]
                .iter()
                .any(|end| self.far == Some(*end));
            let latency = if is_far {
                self.latency + FAR
            } else {
                self.latency
            };
            self.flights
                .insert((self.now + latency, self.sent.len()), flight.clone());
        }
        self.sent.push(flight);
    }

    /// Sends a datagram to the multicast group of the machine's LAN.
    fn beacon(&mut self, at: usize, bytes: &[u8]) {
        let from = self.machines[at].remote;
        self.fly(Flight {
            from,
            to: Remote::udp(GROUP),
            bytes: bytes.to_vec(),
            ttl: None,
        });
    }

    /// Delivers a multicast datagram to the other machines.
    fn arrive_at_all(&mut self, flight: &Flight) {
        let from = flight.from.address().expect("machines have addresses");
        for at in 0..self.machines.len() {
            if self.machines[at].is_up && self.machines[at].remote != flight.from {
                self.machines[at]
                    .node
                    .handle_group(&flight.bytes, from, self.now);
                self.poll(at);
            }
        }
    }

    /// Handles a datagram like a worker. It arrives at once and is never lost.
    pub(crate) fn arrive(&mut self, flight: &Flight) {
        if flight.to == Remote::udp(GROUP) {
            self.arrive_at_all(flight);
        } else if let Some(at) = self
            .machines
            .iter()
            .position(|m| m.remote == flight.to && m.is_up)
        {
            let machine = &mut self.machines[at];
            let mut bytes = flight.bytes.clone();
            let verdict = match nat::stun::bare_response(&bytes) {
                Some(response) => Inbound::Answer(response),
                None => fastpath::inbound(&machine.tables, &mut bytes, flight.from),
            };
            match verdict {
                Inbound::Packet(opened, slow_input) => {
                    let packet = bytes[opened.range].to_vec();
                    match opened.port {
                        Port::Guest(guest) => machine.for_guests.push((guest, packet)),
                        Port::Vwire(_) => panic!("this lab has no devices for wires"),
                        Port::Host => machine.tun.push(packet),
                    }
                    slow_input.into_iter().for_each(|(slow_input, from)| {
                        machine.node.handle_slow(slow_input, from, self.now)
                    });
                }
                Inbound::Fragment(packet, slow_input) => {
                    machine
                        .tun
                        .extend(packet.map(|(opened, bytes)| bytes[opened.range].to_vec()));
                    slow_input.into_iter().for_each(|(slow_input, from)| {
                        machine.node.handle_slow(slow_input, from, self.now)
                    });
                }
                Inbound::Slow(input, from) => machine.node.handle_slow(input, from, self.now),
                Inbound::Forward(to, notice) => {
                    let from = machine.remote;
                    notice
                        .into_iter()
                        .for_each(|input| machine.node.handle_slow(input, from, self.now));
                    self.fly(Flight {
                        from,
                        to,
                        bytes,
                        ttl: None,
                    });
                }
                Inbound::Answer(bytes) => {
                    let from = machine.remote;
                    self.fly(Flight {
                        from,
                        to: flight.from,
                        bytes,
                        ttl: None,
                    });
                }
                Inbound::Shaped(..) => panic!("no machine in this lab accepts shaping"),
                Inbound::WireGuard => panic!("no machine in this lab speaks WireGuard"),
                Inbound::Drop(reason) => return machine.node.drops().count(reason),
            }
            self.poll(at);
        } else if let Some(at) = self.applicants.iter().position(|a| a.remote == flight.to) {
            self.applicants[at]
                .joiner
                .handle_datagram(&flight.bytes, flight.from, self.now);
            self.poll_applicant(at);
        }
    }

    /// Gives a node a datagram without checking its MACs, which any member could compute.
    pub(crate) fn arrive_unchecked(&mut self, flight: &Flight) {
        let at = self
            .machines
            .iter()
            .position(|m| m.remote == flight.to)
            .expect("the address belongs to a machine");
        let input = SlowInput::Datagram(flight.bytes.clone());
        self.command(at, |node, now| node.handle_slow(input, flight.from, now));
    }

    pub(super) fn poll(&mut self, at: usize) {
        if !self.machines[at].is_up {
            return;
        }
        for _ in 0..10_000 {
            let now = self.now;
            let machine = &mut self.machines[at];
            let from = machine.remote;
            let written = machine.disk;
            match machine.node.poll_output(now) {
                Output::Io(Io::OpenSockets { .. }) | Output::Io(Io::CloseSockets { .. }) => {}
                Output::Io(Io::Dial(to)) => machine.dials.push(to),
                Output::Io(Io::CloseStream(number)) => machine.closed_streams.push(number),
                Output::Io(Io::Beacon(bytes)) => self.beacon(at, &bytes),
                Output::Io(Io::Dht(request)) => machine.dht.push(request),
                Output::Io(Io::Transmit { remote, bytes, ttl }) => self.fly(Flight {
                    from,
                    to: remote,
                    bytes,
                    ttl,
                }),
                Output::Io(Io::TransmitWhole {
                    remote,
                    bytes,
                    node,
                    token,
                }) => {
                    if bytes.len() > self.datagram_max {
                        machine.node.peering_mut().handle_refused(node, token, now);
                    } else {
                        self.fly(Flight {
                            from,
                            to: remote,
                            bytes,
                            ttl: None,
                        });
                    }
                }
                Output::Guests(hosted) => machine.hosted = hosted,
                Output::Io(Io::InterfaceMtu(mtu)) => machine.mtus.push(mtu),
                Output::Publish(tables) => machine.tables = tables,
                Output::Io(Io::Release(packets)) => packets.iter().for_each(|packet| {
                    self.outbound(at, packet);
                }),
                Output::Broadcast { packet, peers } => self.send_copies(at, &packet, &peers),
                Output::Io(Io::Unreachable { packet, reason }) => {
                    machine.unreachable.push((packet, reason))
                }
                Output::Persist {
                    file,
                    offset,
                    bytes,
                    ticket,
                } => match written {
                    None => machine
                        .held_writes
                        .push((ticket, file, offset, bytes.to_vec())),
                    Some(written) => {
                        let written = written && machine.write(file, offset, &bytes);
                        machine.node.handle_persisted(ticket, written, now);
                    }
                },
                Output::Io(Io::PingDone { ticket, outcome }) => {
                    machine.pings.push((ticket, outcome))
                }
                Output::Answered { result, .. } => machine.answers.push(result),
                Output::Addresses(list) => machine.addresses.push(list),
                Output::Routes(routes) => machine.host_routes = routes,
                // The Node sends it on request.
                Output::Zone(zone) => {
                    assert!(zone.serial == machine.node.naming().zone().serial);
                    assert!(
                        !machine.node.tables_are_old(),
                        "programs would see a name before its route"
                    );
                }
                Output::AppRecords(records) => {
                    assert_eq!(records, machine.node.directory().app_records())
                }
                Output::Found { name, zone } => machine.found.push((name, zone)),
                Output::Proofs(proofs) => machine.verify_proofs(&proofs, now),
                Output::Event(event) => machine.events.push(event),
                Output::Wait(deadline, reason) => {
                    assert!(
                        deadline > now,
                        "{reason:?} is due and not done: machine {at} would spin"
                    );
                    machine.deadline = deadline;
                    return;
                }
            }
        }
        panic!("machine {at} never waits");
    }

    pub(super) fn poll_applicant(&mut self, at: usize) {
        for _ in 0..1000 {
            let applicant = &mut self.applicants[at];
            let from = applicant.remote;
            match applicant.joiner.poll_output(self.now) {
                JoinOutput::Transmit { remote, bytes }
                | JoinOutput::Knock { remote, bytes, .. } => {
                    self.fly(Flight {
                        from,
                        to: remote,
                        bytes,
                        ttl: None,
                    });
                }
                JoinOutput::Group(bytes) if self.is_lan => {
                    self.fly(Flight {
                        from,
                        to: Remote::udp(GROUP),
                        bytes,
                        ttl: None,
                    });
                }
                JoinOutput::Group(_)
                | JoinOutput::OpenSockets { .. }
                | JoinOutput::CloseSockets { .. } => {}
                JoinOutput::Dht(request) => applicant.dht.push(request),
                JoinOutput::Done(network, contacts) => {
                    applicant.outcome = Some(Ok((*network, contacts)))
                }
                JoinOutput::Prompt(prompt) => applicant.prompts.push(prompt),
                JoinOutput::Renewed(_) => panic!("only members renew logins"),
                JoinOutput::Failed(error) => applicant.outcome = Some(Err(error)),
                JoinOutput::Wait(deadline) => {
                    assert!(
                        deadline > self.now || applicant.outcome.is_some(),
                        "applicant {at} would spin"
                    );
                    applicant.deadline = deadline;
                    return;
                }
            }
        }
        panic!("applicant {at} never waits");
    }

    /// Advances virtual time, and runs all events that become due.
    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(at) = self.next_event().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            if let Some(entry) = self
                .flights
                .first_entry()
                .filter(|entry| entry.key().0 <= at)
            {
                let flight = entry.remove();
                self.arrive(&flight);
                continue;
            }
            for i in 0..self.machines.len() {
                if self.machines[i].is_up && self.machines[i].deadline <= at {
                    self.machines[i].wake_ups += 1;
                    self.poll(i);
                }
            }
            for i in 0..self.applicants.len() {
                if self.applicants[i].is_busy() && self.applicants[i].deadline <= at {
                    self.poll_applicant(i);
                }
            }
        }
        self.now = end;
    }

    fn next_event(&self) -> Option<Instant> {
        let flight = self.flights.keys().next().map(|(at, _)| *at);
        let nodes = self.machines.iter().filter(|m| m.is_up).map(|m| m.deadline);
        let joiners = self
            .applicants
            .iter()
            .filter(|a| a.is_busy())
            .map(|a| a.deadline);
        flight.into_iter().chain(nodes).chain(joiners).min()
    }
}
