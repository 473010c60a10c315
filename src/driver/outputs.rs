//! Carries out the Node's outputs.

use super::{Driver, Event, discovery, events, guest_leases, reservations};
use node::state::StateFile;
use node::{HostedGuests, Io, Node, Output, SocketId};
use platform::clock;
use platform::udp::Udp;
use std::net::SocketAddr;
use std::sync::Arc;
use worker::ToWorker;

impl Driver {
    /// Carries out the Node's outputs until it waits. State is written before the next output is
    /// taken, so later outputs may rely on it.
    pub(crate) fn drain_outputs(&mut self) {
        self.drain_outputs_while(|_| true);
    }

    /// Like [`Driver::drain_outputs`], but stops as soon as `goes_on` returns false.
    pub(super) fn drain_outputs_while(&mut self, goes_on: impl Fn(&Node) -> bool) {
        let mut has_packets = false;
        while goes_on(&self.node) {
            match self.next_output() {
                Output::Io(io) => has_packets |= self.carry_out(io),
                Output::Publish(tables) => {
                    let server_ports = || self.network.tcp_server_ports();
                    self.node.access().note_server_ports(server_ports);
                    self.services.handle_tables(&tables);
                    self.shared.tables.store(tables);
                    self.events.push_back(Event::Tables);
                    self.host.handle_new_names();
                    self.snapshots.publish_grants(&self.node);
                }
                Output::Broadcast { packet, peers } => {
                    self.shared.queue(ToWorker::Broadcast(packet, peers));
                    has_packets = true;
                }
                Output::Persist {
                    file,
                    offset,
                    bytes,
                    ticket,
                } => {
                    let is_written = self.files.write(file, offset, &bytes);
                    self.node.handle_persisted(ticket, is_written, clock::now());
                    if file == StateFile::Certificates {
                        self.snapshots.certificates.send_replace(());
                    }
                }
                Output::Answered { ticket, result } => self.requests.handle_answer(ticket, result),
                Output::Addresses(addresses) => {
                    tracing::info!(
                        ?addresses,
                        "an admin has changed this machine's mesh addresses"
                    );
                    self.host.handle_new_addresses();
                }
                Output::Guests(hosted) => self.set_guests(&hosted),
                Output::Routes(routes) => self.set_routes(routes),
                Output::Zone(zone) => {
                    self.snapshots.publish_zone(zone);
                    self.host.handle_new_names();
                    self.snapshots.publish_grants(&self.node);
                }
                Output::AppRecords(records) => self.set_app_records(records),
                Output::Found { name, zone } => self.lookups.handle_found(&name, zone.as_ref()),
                Output::Proofs(proofs) => self.verify_proofs(&proofs),
                Output::Event(event) => self.handle_node_event(event),
                Output::Wait(..) if self.run_dht() => {}
                Output::Wait(deadline, _) => {
                    self.lifecycle.set_deadline(deadline);
                    break;
                }
            }
        }

        if !self.host.is_outdated() {
            self.snapshots.serve_new_zone();
        }

        // One wake-up covers all packets that were queued above.
        if has_packets {
            self.shared.wake_first();
        }
    }

    /// Returns whether it has queued packets for a worker.
    fn carry_out(&mut self, io: Io) -> bool {
        match io {
            Io::Transmit { remote, .. } | Io::TransmitWhole { remote, .. }
                if !self.connectivity.allows(remote) => {}
            Io::Transmit { remote, bytes, ttl } => self.shared.send_with_ttl(remote, &bytes, ttl),
            Io::TransmitWhole {
                remote,
                bytes,
                node,
                token,
            } => {
                if !self.shared.send_whole(remote, &bytes) {
                    self.node
                        .peering_mut()
                        .handle_refused(node, token, clock::now());
                }
            }
            Io::InterfaceMtu(mtu) => self.host.handle_path_mtu(mtu),
            Io::Beacon(bytes) => self.discovery.beacon(&bytes),
            Io::Dht(request) => self.discovery.ask_dht(request),
            Io::Dial(to) => self.dial(to),
            Io::CloseStream(number) => self.connectivity.close_stream(number),
            Io::OpenSockets { first, count } => open_spares(&self.shared.udp, first, count),
            Io::CloseSockets { first, count } => {
                sockets(first, count).for_each(|id| self.shared.udp.close_spare(id))
            }
            Io::Release(packets) => {
                packets
                    .into_iter()
                    .for_each(|packet| self.shared.queue(ToWorker::Released(packet)));
                return true;
            }
            Io::Unreachable { packet, reason } => {
                self.shared.queue(ToWorker::Unreachable(packet, reason));
                return true;
            }
            Io::PingDone { ticket, outcome } => self.pings.handle_done(&self.node, ticket, outcome),
        }
        false
    }

    /// Runs the DHT client until it has an event for the Node. Returns whether it had one.
    fn run_dht(&mut self) -> bool {
        let send = |to: SocketAddr, query: &[u8]| {
            if self.connectivity.allows(to.into()) {
                self.shared.send_to_dht(to, query);
            }
        };
        self.discovery
            .run_dht(send, &mut self.node, self.files.directory())
    }

    /// Every datagram of the Node may open a hole, so each is noted.
    fn next_output(&mut self) -> Output {
        let now = clock::now();
        let output = self.node.poll_output(now);
        if let Output::Io(Io::Transmit { remote, .. })
        | Output::Io(Io::TransmitWhole { remote, .. }) = output
        {
            self.connectivity.first_contacts.handle_sent(remote, now);
        }
        output
    }

    fn dial(&self, to: node::StreamAddress) {
        // A sandbox without a network may still have a proxy.
        if self.is_offline() && !self.connectivity.has_proxy() {
            return;
        }
        let server = to.server();
        let needs_mesh = |name: &str| {
            // The owner has chosen the HTTP proxy, so its name may pass the kill switch.
            let is_proxy = name != server.host;
            self.host.resolves_through_mesh(name, &self.node)
                && (is_proxy || self.host.may_resolve_locally(name, &self.node))
                && !discovery::is_mesh_name(name, &self.settings, &self.node)
        };
        self.connectivity.dial(to, &self.node, needs_mesh);
    }

    fn handle_node_event(&mut self, event: node::Event) {
        // New keys always revoke the old ones, so the user need not act. If the rotation fails, it
        // logs the revocation itself.
        if self.rotation.is_idle() || !matches!(event, node::Event::SelfRevoked) {
            events::log(&event);
        }
        if let node::Event::Certified(name) = &event {
            self.services.handle_certificate(&mut self.node, name);
        }
        if let node::Event::Revoked(node, _) = &event {
            let gone = self.node.membership().abandoned_prefixes(node);
            self.network.reset_connections(&self.host.own_ips(), &gone);
        }
        if let node::Event::Blocked(gone) = &event {
            self.network.reset_connections(&self.host.own_ips(), gone);
        }
        // After a hole punch, one of many small sockets may carry all packets of a peer.
        if let node::Event::Moved(_, _, node::Remote::Udp { socket, .. }) = &event {
            self.shared.udp.enlarge_spare(*socket);
        }
        self.events.push_back(Event::Node(event));
    }

    fn set_routes(&mut self, routes: node::HostRoutes) {
        self.services.handle_served_routes(&routes.served);
        self.host.handle_routes(routes);
    }

    /// Opens and closes the tunnels of guests, and permits their DNS queries for names outside the
    /// mesh.
    pub(super) fn set_guests(&mut self, hosted: &HostedGuests) {
        let mut tunnels = hosted.clone();
        tunnels.retain(|_, guest| !guest.is_transient);
        self.shared.guests.set(&tunnels);
        self.services.handle_guests(&mut self.node, hosted);
        self.host.refresh_dns_clients(&self.node);
    }

    fn set_app_records(&mut self, records: Arc<node::AppRecords>) {
        let own = self.node.membership().claims().node;
        self.node
            .naming_mut()
            .handle_reserved_names(reservations::requests(&records));
        self.node
            .naming_mut()
            .handle_silent_hosts(guest_leases::silent_hosts(&records, own));
        self.heartbeat.handle_records(&records, own);
        self.snapshots.publish_app_records(records);
    }

    fn verify_proofs(&mut self, proofs: &[minicbor::bytes::ByteVec]) {
        let own = self.node.membership().claims().node;
        self.node.membership_mut().extend_legacy(
            |legacy, ledger| migrate::extend(legacy, proofs, own, ledger),
            clock::now(),
        );
    }
}

/// Opens the sockets of a hole punch. For each one that fails, it has one port less.
pub(super) fn open_spares(udp: &Udp, first: SocketId, count: u16) {
    for id in sockets(first, count) {
        if let Err(error) = udp.open_spare(id) {
            tracing::debug!(id = id.0, %error, "cannot open a socket for a hole punch");
        }
    }
}

pub(super) fn sockets(first: SocketId, count: u16) -> impl Iterator<Item = SocketId> {
    (first.0..first.0.saturating_add(count)).map(SocketId)
}
