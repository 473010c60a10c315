//! Does the work of the daemon's workers: passes datagrams and packets through the fast path.

use super::World;
use crate::machine::MachineState;
use fastpath::{Deliveries, Inbound, Outbound, SegmentBatch};
use node::{Port, Remote};
use wire::offload::Offload;
use wire::packet::Packet;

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
                    self.deliver(machine, opened.port, &bytes[opened.range]);
                }
                Inbound::Fragment(packet, update) => {
                    if let Some((update, from)) = update {
                        up.node.handle_slow(update, from, now);
                    }
                    if let Some((opened, bytes)) = packet {
                        self.deliver(machine, opened.port, &bytes[opened.range]);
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
                // Simulated machines do not speak WireGuard.
                Inbound::WireGuard => up.drops.count(node::DropReason::Guest),
                Inbound::Slow(input, from) => self.enqueue(machine, input, from),
                Inbound::Drop(reason) => {
                    up.drops.count(reason);
                    self.trace.note(self.at, machine, reason.as_str(), &[]);
                }
            },
        }
    }

    fn deliver(&mut self, machine: usize, port: Port, packet: &[u8]) {
        match port {
            Port::Host => self.write_to_tun(machine, packet),
            Port::Guest(guest) => {
                self.violate_unless_scripted(machine, "gets a packet for a guest");
                self.record(machine, |it| it.for_guests.push((guest, packet.to_vec())));
            }
            Port::Vwire(_) => self.violate(format!("machine {machine} has no device for a wire")),
        }
    }

    /// Sends a packet like a worker, and returns its fate; `None` if the Node does not run. The
    /// packet's source determines the port from which it comes.
    pub fn outbound(&mut self, machine: usize, packet: Vec<u8>) -> Option<Outbound> {
        let now = self.now();
        let up = self.machines[machine].up()?;
        let tables = &up.tables;
        let port = Packet::parse(&packet)
            .ok()
            .and_then(|it| tables.port(it.source));
        let outcome = fastpath::outbound(
            tables,
            port.unwrap_or(Port::Host),
            Offload::NONE,
            &mut packet.clone(),
            &mut self.batches,
            &mut |_| {},
        );
        match outcome {
            Outbound::Sealed | Outbound::Split(_) => {
                self.batches
                    .take_queued()
                    .for_each(|packet| up.shaper.handle_packet(tables, packet, now));
                self.transmit_sealed(machine);
            }
            Outbound::Stage(position) => {
                up.staged += 1;
                up.node.handle_packet(position, packet, now);
            }
            Outbound::Broadcast if self.is_scripted => up.node.handle_broadcast(packet, now),
            Outbound::Deliver(port) if self.is_scripted => self.deliver(machine, port, &packet),
            Outbound::Broadcast => self.refuse(machine, &packet, "for a group"),
            Outbound::Deliver(_) => self.refuse(machine, &packet, "for another port"),
            Outbound::TooBig(mtu) => self.refuse(machine, &packet, &format!("longer than {mtu}")),
            Outbound::Unreachable(icmp, reason) => {
                up.drops.count(reason);
                self.refuse(machine, &packet, reason.as_str());
                self.record(machine, |it| it.unreachable.push((packet, icmp)));
            }
            Outbound::Drop(reason) => {
                up.drops.count(reason);
                self.refuse(machine, &packet, reason.as_str());
            }
        }
        Some(outcome)
    }

    /// Sends a copy of a packet to each of the peers at these positions.
    pub(super) fn broadcast(&mut self, machine: usize, packet: &[u8], peers: &[usize]) {
        self.violate_unless_scripted(machine, "broadcasts unasked");
        let Some(tables) = self.machines[machine].tables().cloned() else {
            return;
        };
        for position in peers {
            fastpath::outbound_copy(&tables, *position, packet, &mut self.batches, &mut |_| {})
                .expect("the Node names only peers with a session");
            self.transmit_sealed(machine);
        }
    }

    fn transmit_sealed(&mut self, machine: usize) {
        for (remote, bytes) in self.batches.take() {
            self.transmit(machine, remote, None, bytes);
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

    pub(super) fn run_shaper(&mut self, machine: usize) {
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
            .for_each(|opened| self.deliver(machine, opened.port, &deliveries.bytes[opened.range]));
    }
}
