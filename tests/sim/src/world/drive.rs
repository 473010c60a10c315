//! Does the work of the daemon's control thread: carries out the outputs of a Node or a Joiner
//! until it waits.

use super::{GROUP, World};
use crate::legacy;
use crate::machine::{MachineState, Write};
use node::fixture::Internals;
use node::{Io, JoinOutput, Output, Remote, WaitReason, Zone};
use std::time::Instant;

/// Maximum number of outputs of a Node at one instant before it must wait. Sending all records to
/// all peers takes fewer.
const POLLS_MAX: usize = 5_000;

impl World {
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
            } if bytes.len() > self.datagram_max => {
                up.node.peering_mut().handle_refused(node, token, now);
            }
            Io::TransmitWhole { remote, bytes, .. } => self.transmit(machine, remote, None, bytes),
            Io::InterfaceMtu(mtu) => self.record(machine, |it| it.mtus.push(mtu)),
            Io::OpenSockets { first, count } => self.open_sockets(machine, first, count),
            Io::CloseSockets { first, count } => self.close_sockets(machine, first, count),
            Io::Dial(address) => {
                self.violate_unless_scripted(machine, &format!("dials {address}"));
                self.record(machine, |it| it.dials.push(address));
            }
            Io::CloseStream(number) => {
                self.violate_unless_scripted(machine, &format!("has a stream {number}"));
                self.record(machine, |it| it.closed_streams.push(number));
            }
            Io::Beacon(bytes) => self.transmit(machine, Remote::udp(GROUP), None, bytes),
            Io::Dht(request) => self.ask_dht(machine, request),
            Io::Release(packets) => {
                up.staged = up.staged.saturating_sub(packets.len());
                for packet in packets {
                    self.outbound(machine, packet);
                }
            }
            Io::Unreachable { packet, reason } => {
                up.staged = up.staged.saturating_sub(1);
                self.refuse(machine, &packet, &format!("{reason:?}"));
                self.record(machine, |it| it.unreachable.push((packet, reason)));
            }
            Io::PingDone { ticket, outcome } => {
                self.machines[machine].outputs.pings.push((ticket, outcome))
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
            Output::Guests(hosted) => self.record(machine, |it| it.hosted = hosted),
            Output::AppRecords(records) => {
                if records != up.node.directory().app_records() {
                    self.violate(format!("machine {machine} announces old records"));
                }
            }
            Output::Broadcast { packet, peers } => self.broadcast(machine, &packet, &peers),
            Output::Publish(tables) => up.tables = tables,
            Output::Persist {
                file,
                offset,
                bytes,
                ticket,
            } => self.write(
                machine,
                Write {
                    file,
                    offset,
                    bytes: bytes.to_vec(),
                    ticket,
                },
            ),
            Output::Answered { result, .. } => self.record(machine, |it| it.answers.push(result)),
            Output::Routes(routes) => {
                let text = format!(
                    "takes {} routes, serves {}",
                    routes.taken.len(),
                    routes.served.len()
                );
                self.trace.note(self.at, machine, &text, &[]);
                self.record(machine, |it| it.host_routes = routes);
            }
            Output::Addresses(list) => {
                self.trace.note(self.at, machine, "has new addresses", &[]);
                self.record(machine, |it| it.addresses.push(list));
            }
            Output::Zone(zone) => {
                let is_current =
                    zone.serial == up.node.naming().zone().serial && !up.node.tables_are_old();
                self.announce_zone(machine, &zone, is_current);
            }
            Output::Proofs(proofs) => {
                let extend = |known: &_, _: &_| legacy::extended(known, &proofs);
                up.node.membership_mut().extend_legacy(extend, now);
                self.violate_unless_scripted(machine, "gets proofs from before the ledger");
            }
            Output::Found { name, zone } => {
                self.trace.note(
                    self.at,
                    machine,
                    &format!("is told of {name}"),
                    &[u8::from(zone.is_some())],
                );
                self.machines[machine].found.insert(name, zone);
            }
            Output::Event(event) => {
                self.trace
                    .note(self.at, machine, &format!("{event:?}"), &[]);
                self.record(machine, |it| it.events.push(event));
            }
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

    fn announce_zone(&mut self, machine: usize, zone: &Zone, is_current: bool) {
        if !is_current {
            self.violate(format!(
                "machine {machine} announces old names, or names before their routes"
            ));
        }
        let text = format!("sees {} services", zone.services.len());
        self.trace
            .note(self.at, machine, &text, &zone.serial.to_be_bytes());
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
            JoinOutput::Group(bytes) if self.joiners_multicast => {
                self.transmit(machine, Remote::udp(GROUP), None, bytes)
            }
            JoinOutput::Group(_) => {}
            JoinOutput::Prompt(prompt) => self.record(machine, |it| it.prompts.push(prompt)),
            JoinOutput::Renewed(_) => self.violate(format!(
                "machine {machine} renews a login without being a member"
            )),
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
                    self.start_node(machine, punched, |_| {});
                }
                return false;
            }
        }
        true
    }
}
