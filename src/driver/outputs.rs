//! Carries out the Node's outputs. State is written before the next output is taken, so later outputs may rely on it.

use overlay::{Output, SocketId};

use super::driver::Driver;
use super::events;
use crate::worker::ToWorker;
use platform::clock;

impl Driver {
    /// Carries out the Node's outputs until it waits.
    pub(super) fn drain_outputs(&mut self) {
        let mut woken = false;
        loop {
            match self.node.poll_output(clock::now()) {
                Output::Transmit { remote, bytes, ttl } => self.shared.send_with_ttl(remote, &bytes, ttl),
                Output::TransmitWhole { remote, bytes, node, token } => {
                    if !self.shared.send_whole(remote, &bytes) {
                        self.node.handle_refused(node, token, clock::now());
                    }
                }
                Output::InterfaceMtu(mtu) => self.host.handle_path_mtu(mtu),
                Output::Beacon(bytes) => self.discovery.beacon(&bytes),
                Output::Dht(request) => self.discovery.ask_dht(request),
                Output::Dial(address) => self.reach.dial(address),
                Output::CloseStream(number) => self.reach.close_stream(number),
                Output::OpenSockets { first, count } => self.open_sockets(first, count),
                Output::CloseSockets { first, count } => {
                    (first.0..first.0.saturating_add(count))
                        .for_each(|id| self.shared.udp.close_spare(SocketId(id)));
                }
                Output::Publish(tables) => {
                    self.shared.tables.store(tables);
                    self.wires.outdate();
                    self.snapshots.publish_grants(&self.node);
                }
                Output::Release(packets) => {
                    packets.into_iter().for_each(|packet| self.shared.queue(ToWorker::Released(packet)));
                    woken = true;
                }
                Output::Unreachable { packet, reason } => {
                    self.shared.queue(ToWorker::Unreachable(packet, reason));
                    woken = true;
                }
                Output::Persist { file, bytes, ticket } => {
                    let is_written = self.files.write(file, &bytes);
                    self.node.handle_persisted(ticket, is_written, clock::now());
                }
                Output::PingDone { ticket, outcome } => self.ping_done(ticket, outcome),
                Output::Addresses(addresses) => {
                    tracing::info!(?addresses, "an admin has changed this machine's mesh addresses");
                    self.host.handle_new_addresses();
                }
                Output::Guests(hosted) => self.set_guests(&hosted),
                Output::Routes(routes) => self.host.handle_routes(routes),
                Output::Zone(zone) => {
                    self.services.handle_zone(zone.clone());
                    self.snapshots.publish_zone(zone);
                    self.snapshots.publish_grants(&self.node);
                }
                Output::AppRecords(records) => {
                    self.node.handle_workloads(super::workloads::heads(&records));
                    self.snapshots.publish_app_records(records);
                }
                Output::Found { name, zone } => self.pending.finish_lookup(name, zone),
                Output::Event(event) => {
                    self.telemetry.count(&event);
                    events::log(&event);
                }
                Output::Wait(..) if self.review_wires() => {}
                Output::Wait(deadline, _) => {
                    self.lifecycle.set_deadline(deadline);
                    break;
                }
            }
        }
        if woken {
            self.shared.wake_first();
        }
        self.answer_finished_lookups();
        self.answer_guest_commands();
        self.answer_rename();
    }

    fn open_sockets(&self, first: SocketId, count: u16) {
        for id in first.0..first.0.saturating_add(count) {
            if let Err(error) = self.shared.udp.open_spare(SocketId(id)) {
                tracing::debug!(id, %error, "a spare socket could not be opened");
            }
        }
    }
}
