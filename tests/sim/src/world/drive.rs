//! Does the work of the daemon: passes datagrams and packets through the fast path and to the Node,
//! then carries out the Node's outputs until it waits.

use super::{ScheduledEvent, World};
use crate::machine::{MachineState, Write};
use fastpath::{Deliveries, Inbound, Outbound, SegmentBatch};
use node::state::{Network, StateFile};
use node::{Io, JoinOutput, Output, Remote, WaitReason};
use std::time::{Duration, Instant};
use wire::offload::Offload;

/// Longest datagram that a machine can send in one piece, in bytes: Ethernet's MTU minus the
/// headers of IPv4 and UDP.
const DATAGRAM_MAX: usize = 1472;
/// Maximum number of outputs of a Node at one instant before it must wait. Sending all records to
/// all peers takes fewer.
const POLLS_MAX: usize = 5_000;

impl World {
    /// Delivers a datagram to a machine.
    pub(super) fn arrive(
        &mut self,
        machine: usize,
        remote: Remote,
        bytes: Vec<u8>,
        is_damaged: bool,
    ) {
        if self.machines[machine].is_suspended {
            return;
        }
        let activity = &mut self.machines[machine].activity;
        activity.received_datagrams += 1;
        activity.received_bytes += bytes.len() as u64;

        if is_damaged {
            self.arrive_damaged(machine, remote, bytes);
        } else {
            self.inbound(machine, remote, bytes);
            self.drive(machine);
        }
    }

    pub(super) fn inbound(&mut self, machine: usize, remote: Remote, mut bytes: Vec<u8>) {
        self.machines[machine].received += bytes.len() as u64;
        let now = self.now();
        match &mut self.machines[machine].state {
            MachineState::Off => {}
            MachineState::Joining(joining) => joining.joiner.handle_datagram(&bytes, remote, now),
            MachineState::Up(_) if let Some(response) = node::stun::bare_response(&bytes) => {
                self.transmit(machine, remote, None, response);
            }
            MachineState::Up(up) => match fastpath::inbound(&up.tables, &mut bytes, remote) {
                Inbound::Packet(opened, update) => {
                    if let Some((update, from)) = update {
                        up.node.handle_slow(update, from, now);
                    }
                    let packet = bytes[opened.range].to_vec();
                    self.deliver(machine, &packet);
                }
                Inbound::Fragment(packet, update) => {
                    if let Some((update, from)) = update {
                        up.node.handle_slow(update, from, now);
                    }
                    if let Some((opened, bytes)) = packet {
                        self.deliver(machine, &bytes[opened.range]);
                    }
                }
                Inbound::Shaped(arrival, update) => {
                    if let Some((update, from)) = update {
                        up.node.handle_slow(update, from, now);
                    }
                    up.shaper.handle_arrival(&up.tables, *arrival, now);
                }
                Inbound::Forward(to, notice) => {
                    if let Some(notice) = notice {
                        up.node.handle_slow(notice, remote, now);
                    }
                    self.machines[machine].activity.carried += 1;
                    self.transmit(machine, to, None, bytes);
                }
                Inbound::Answer(bytes) => self.transmit(machine, remote, None, bytes),
                // Simulated machines have no guests.
                Inbound::WireGuard => up.drops.count(node::DropReason::Guest),
                Inbound::Slow(input, from) => self.enqueue(machine, input, from),
                Inbound::Drop(reason) => {
                    up.drops.count(reason);
                    self.trace.note(self.at, machine, reason.as_str(), &[]);
                }
            },
        }
    }

    /// Sends a packet from the TUN, or one that the Node has released.
    pub(super) fn outbound(&mut self, machine: usize, packet: Vec<u8>) {
        let now = self.now();
        let Some(up) = self.machines[machine].up() else {
            return;
        };
        let mut bytes = packet.clone();
        let tables = up.tables.clone();
        let outcome = fastpath::outbound(
            &tables,
            node::Port::Host,
            Offload::NONE,
            &mut bytes,
            &mut self.batches,
            &mut |_| {},
        );
        let Some(up) = self.machines[machine].up() else {
            return;
        };
        match outcome {
            Outbound::Sealed | Outbound::Split(_) => {
                self.batches
                    .take_queued()
                    .for_each(|packet| up.shaper.handle_packet(&tables, packet, now));
                for (remote, bytes) in self.batches.take() {
                    self.transmit(machine, remote, None, bytes);
                }
            }
            Outbound::Stage(position) => {
                up.staged += 1;
                up.node.handle_packet(position, packet, now);
            }
            Outbound::Broadcast => self.refuse(machine, &packet, "for a group"),
            Outbound::Deliver(_) => self.refuse(machine, &packet, "for another port"),
            Outbound::TooBig(mtu) => self.refuse(machine, &packet, &format!("longer than {mtu}")),
            Outbound::Unreachable(_, reason) | Outbound::Drop(reason) => {
                up.drops.count(reason);
                self.refuse(machine, &packet, reason.as_str());
            }
        }
    }

    pub(super) fn refuse(&mut self, machine: usize, packet: &[u8], why: &str) {
        let number = self.packets.number(packet);
        self.trace.note(
            self.at,
            machine,
            why,
            &number.unwrap_or(usize::MAX).to_be_bytes(),
        );
        if let Some(number) = number {
            self.packets.get_mut(number).refused = true;
        }
    }

    /// Carries out the outputs of a machine until it waits.
    pub(super) fn drive(&mut self, machine: usize) {
        for _ in 0..POLLS_MAX {
            let goes_on = match self.machines[machine].state {
                _ if self.machines[machine].is_suspended => false,
                MachineState::Off => false,
                MachineState::Joining(_) => self.drive_joiner(machine),
                MachineState::Up(_) => self.drive_node(machine),
            };
            if !goes_on || self.violation.is_some() {
                return;
            }
        }
        self.violate(format!(
            "machine {machine} is busy: {POLLS_MAX} outputs and no Wait"
        ));
    }

    fn carry_out(&mut self, machine: usize, io: Io) {
        let now = self.now();
        let Some(up) = self.machines[machine].up() else {
            return;
        };
        match io {
            Io::Transmit { remote, bytes, ttl } => self.transmit(machine, remote, ttl, bytes),
            Io::TransmitWhole {
                bytes, node, token, ..
            } if bytes.len() > DATAGRAM_MAX => {
                up.node.peering_mut().handle_refused(node, token, now);
            }
            Io::TransmitWhole { remote, bytes, .. } => self.transmit(machine, remote, None, bytes),
            Io::InterfaceMtu(_) => {}
            Io::OpenSockets { first, count } => self.open_sockets(machine, first, count),
            Io::CloseSockets { first, count } => self.close_sockets(machine, first, count),
            // Simulated machines have no TCP streams.
            Io::Dial(address) => self.violate(format!("machine {machine} dials {address}")),
            Io::CloseStream(number) => {
                self.violate(format!("machine {machine} has a stream {number}"))
            }
            // Simulated machines have no LAN beacons.
            Io::Beacon(_) => {}
            Io::Dht(request) => self.ask_dht(machine, request),
            Io::Release(packets) => {
                up.staged = up.staged.saturating_sub(packets.len());
                packets
                    .into_iter()
                    .for_each(|packet| self.outbound(machine, packet));
            }
            Io::Unreachable { packet, reason } => {
                up.staged = up.staged.saturating_sub(1);
                self.refuse(machine, &packet, &format!("{reason:?}"));
            }
            Io::PingDone { outcome, .. } => {
                let (answered, not) = &mut self.machines[machine].pings;
                *if outcome.is_some() { answered } else { not } += 1;
            }
        }
    }

    fn drive_node(&mut self, machine: usize) -> bool {
        let now = self.now();
        let Some(up) = self.machines[machine].up() else {
            return false;
        };
        match up.node.poll_output(now) {
            Output::Io(io) => self.carry_out(machine, io),
            Output::Guests(_) | Output::AppRecords(_) => {}
            Output::Broadcast { .. } => {
                self.violate(format!("machine {machine} broadcasts unasked"))
            }
            Output::Publish(tables) => up.tables = tables,
            Output::Persist {
                file,
                offset,
                bytes,
                ticket,
            } => {
                if file == StateFile::Network {
                    self.keep_secret(machine, &bytes);
                }
                self.write(
                    machine,
                    Write {
                        file,
                        offset,
                        bytes: bytes.to_vec(),
                        ticket,
                    },
                );
            }
            // The effect of a request shows in the ledger.
            Output::Answered { .. } => {}
            Output::Routes(routes) => {
                let text = format!(
                    "takes {} routes, serves {}",
                    routes.taken.len(),
                    routes.served.len()
                );
                self.trace.note(self.at, machine, &text, &[]);
            }
            Output::Addresses(_) => self.trace.note(self.at, machine, "has new addresses", &[]),
            Output::Zone(zone) => {
                let text = format!("sees {} services", zone.services.len());
                self.trace
                    .note(self.at, machine, &text, &zone.serial.to_be_bytes());
            }
            Output::Proofs(_) => panic!("no simulated network is older than its ledger"),
            Output::Found { name, zone } => {
                self.trace.note(
                    self.at,
                    machine,
                    &format!("is told of {name}"),
                    &[u8::from(zone.is_some())],
                );
                self.machines[machine].found.insert(name, zone);
            }
            Output::Event(event) => self
                .trace
                .note(self.at, machine, &format!("{event:?}"), &[]),
            Output::Wait(..) if up.shaper.deadline().is_some_and(|at| at <= now) => {
                self.run_shaper(machine)
            }
            Output::Wait(deadline, reason) => {
                let deadline = up.shaper.deadline().map_or(deadline, |at| at.min(deadline));
                return !self.wait(machine, deadline, reason);
            }
        }
        true
    }

    /// Lets a Node wait. Returns false if the DHT has an event for it first.
    fn wait(&mut self, machine: usize, deadline: Instant, reason: WaitReason) -> bool {
        let Some(deadline) = self.run_dht(machine, deadline) else {
            return false;
        };
        self.trace
            .note(self.at, machine, &format!("waits for {reason:?}"), &[]);
        self.deadline(machine, deadline);
        self.check_machine(machine);
        self.audit(machine);
        true
    }

    fn run_shaper(&mut self, machine: usize) {
        let now = self.now();
        let Some(up) = self.machines[machine].up() else {
            return;
        };
        let mut deliveries = Deliveries::default();
        let mut datagrams = vec![];
        let mut send = |batch: &SegmentBatch| {
            datagrams.extend(
                batch
                    .datagrams()
                    .map(|datagram| (batch.remote(), datagram.to_vec())),
            );
        };
        up.shaper.run(
            &up.tables,
            &mut deliveries,
            &mut self.batches,
            &mut send,
            &|_| false,
            now,
        );
        self.batches.flush(&mut send);
        deliveries
            .notices
            .into_iter()
            .for_each(|(input, from)| up.node.handle_slow(input, from, now));
        datagrams
            .into_iter()
            .for_each(|(remote, bytes)| self.transmit(machine, remote, None, bytes));
        deliveries
            .packets
            .into_iter()
            .for_each(|opened| self.deliver(machine, &deliveries.bytes[opened.range]));
    }

    /// Adds new network secrets to those that must not appear on the wire.
    fn keep_secret(&mut self, machine: usize, bytes: &[u8]) {
        if let Ok(network) = Network::decode(bytes, &self.machines[machine].identity) {
            network
                .secrets
                .all()
                .for_each(|secret| self.secrets.add("a network secret", secret.bytes()));
        }
    }

    fn drive_joiner(&mut self, machine: usize) -> bool {
        let now = self.now();
        let MachineState::Joining(joining) = &mut self.machines[machine].state else {
            return false;
        };
        let invite = joining.invite.id;
        let starts_node = joining.starts_node;
        let dht_at = joining.dht_at.filter(|_| joining.joiner.is_searching());
        match joining.joiner.poll_output(now) {
            JoinOutput::Transmit { remote, bytes, .. } => {
                self.transmit(machine, remote, None, bytes)
            }
            JoinOutput::Knock { remote, bytes, ttl } => self.transmit(machine, remote, ttl, bytes),
            JoinOutput::OpenSockets { first, count } => self.open_sockets(machine, first, count),
            JoinOutput::CloseSockets { first, count } => self.close_sockets(machine, first, count),
            JoinOutput::Dht(request) => self.ask_dht(machine, request),
            JoinOutput::Group(_) | JoinOutput::Prompt(_) | JoinOutput::Renewed(_) => {}
            JoinOutput::Wait(_) if dht_at.is_some_and(|at| at <= now) => {
                self.begin_rendezvous(machine);
            }
            JoinOutput::Wait(deadline) => {
                let deadline = dht_at.map_or(deadline, |at| at.min(deadline));
                let Some(deadline) = self.run_dht(machine, deadline) else {
                    return true;
                };
                self.deadline(machine, deadline);
                return false;
            }
            JoinOutput::Failed(error) => {
                self.trace
                    .note(self.at, machine, &format!("cannot join: {error:?}"), &[]);
                let failed = &mut self.machines[machine];
                failed.joined = Some(Err(error));
                failed.state = MachineState::Off;
                failed.dht = None;
                failed.sockets.clear();
            }
            JoinOutput::Done(network, contacts) => {
                let issuer = contacts.first().map(|contact| contact.node);
                let punched = issuer.zip(joining.joiner.punched_path());
                self.trace.note(self.at, machine, "has joined", &[]);
                let id = self.machines[machine].id();
                if invite != wire::open::LINK_ID {
                    self.check_enrolment(machine, invite, &network.chain);
                }
                let member = &mut self.machines[machine];
                member.write_membership(&network, &contacts);
                member.joined = Some(Ok(id));
                member.state = MachineState::Off;
                member.dht = None;
                if starts_node {
                    self.start_node(machine, punched);
                }
                return false;
            }
        }
        true
    }

    fn write(&mut self, machine: usize, write: Write) {
        let writer = &mut self.machines[machine];
        let incarnation = writer.incarnation;
        writer.disk.pending.push_back(write);
        // Writes finish in the order in which they began, even if the delay has changed since.
        let others_wait = writer.disk.pending.len() > 1;
        match writer.disk.slowness {
            None if !others_wait => self.finish_write(machine),
            slowness => {
                let after = slowness.unwrap_or(Duration::from_millis(1));
                self.plan(
                    after,
                    ScheduledEvent::Written {
                        machine,
                        incarnation,
                    },
                );
            }
        }
    }

    /// Finishes the oldest write, successfully or not.
    pub(super) fn finish_write(&mut self, machine: usize) {
        let now = self.now();
        let writer = &mut self.machines[machine];
        let Some(write) = writer.disk.pending.pop_front() else {
            return;
        };
        let went_well = !self.random.per_mille(writer.disk.failure) && writer.disk.write(&write);
        let what = if went_well {
            "writes "
        } else {
            "cannot write "
        };
        self.trace.note(
            self.at,
            machine,
            &format!("{what}{}", write.file.name()),
            &write.bytes,
        );
        writer.disk.went_well.insert(write.file, went_well);
        if let Some(up) = writer.up() {
            up.node.handle_persisted(write.ticket, went_well, now);
        }
    }

    /// Finishes all writes, as a daemon does before it replies to a command. Returns whether the
    /// last write of `file` succeeded.
    pub(super) fn flush(&mut self, machine: usize, file: StateFile) -> bool {
        self.machines[machine].disk.went_well.remove(&file);
        self.drive(machine);
        while !self.machines[machine].disk.pending.is_empty() {
            self.finish_write(machine);
            self.drive(machine);
        }
        self.machines[machine]
            .disk
            .went_well
            .get(&file)
            .copied()
            .unwrap_or(true)
    }
}
