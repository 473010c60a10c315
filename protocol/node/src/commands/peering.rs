//! The public functions for everything below the mesh: addresses of this machine, packets without a
//! session, TCP streams, and the ways to find peers.

pub(crate) mod endpoints;
pub(crate) mod vwires;

use crate::Node;
use component::{CommandError, Selected};
use dht::session::Event as DhtEvent;
use fastpath::DropReason;
use ledger::Invite;
use nat::{Remote, Source};
use overlay::{
    Carriers, Handshakes, Peer, ShapingParams, StreamAddress, TrafficStats, has_helper, is_cut_off,
    path_mtu,
};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use wire::datagram::{AddressRecordStage, Datagram};
use wire::enrolment::Contact;
use wire::packet::Packet;
use wire::record::{Content, Key};
use wire::{Candidate, Kind, NodeId, Record, StreamUrl};

/// The commands and inputs for sessions and paths, from [`Node::peering_mut`].
pub struct PeeringCommands<'a> {
    pub(crate) node: &'a mut Node,
}

/// The queries for sessions and paths, from [`Node::peering`].
#[derive(Clone, Copy)]
pub struct PeeringQueries<'a> {
    pub(crate) node: &'a Node,
}

/// The addresses of this machine.
impl PeeringCommands<'_> {
    /// Updates the addresses of this machine's interfaces. Call it whenever they may have changed.
    pub fn handle_candidates(&mut self, candidates: Vec<Candidate>, now: Instant) {
        self.node.with_peering(
            |peering, context| peering.handle_candidates(candidates, context, now),
            now,
        );
    }

    /// Sets the addresses from which this machine sends to the internet, with our port.
    pub fn handle_sources(&mut self, sources: Vec<Candidate>) {
        self.node.peering.prober.handle_sources(sources);
    }

    /// Call it when the machine reaches the internet through another interface or address, or an
    /// interface may no longer be used. Paths for which `is_allowed` is false end at once.
    pub fn handle_uplink_change(&mut self, is_allowed: impl Fn(Remote) -> bool, now: Instant) {
        self.node.with_peering(
            |peering, context| peering.handle_uplink_change(&is_allowed, context.transport, now),
            now,
        );
    }

    /// Sets whether this machine is on a metered link. It then relays for nobody, and keeps only
    /// one session while it is idle. No packet to or from it is sent twice.
    pub fn handle_metered(&mut self, is_metered: bool, now: Instant) {
        let own = self.node.identity.node();
        let is_changed = self.node.with_directory(
            |directory, _| directory.handle_metered(own, is_metered, now),
            now,
        );
        if is_changed {
            self.node.with_peering(
                |peering, context| peering.handle_metered(is_metered, context.transport, now),
                now,
            );
        }
    }

    /// Handles a report of our address from a STUN server.
    pub fn handle_observation(&mut self, server: SocketAddr, observed: SocketAddr, now: Instant) {
        self.node.with_peering(
            |peering, context| peering.handle_observation(server, observed, context, now),
            now,
        );
    }

    /// Sets the external addresses that a router forwards to us.
    pub fn handle_port_mapping(&mut self, external: Vec<Candidate>, now: Instant) {
        self.node.with_prober(
            |prober, context| prober.handle_port_mapping(external, context, now),
            now,
        );
    }

    /// Sets whether IPv6 is switched off on this host. Other nodes then do not use our IPv6 mesh
    /// address.
    pub fn handle_ipv4_only(&mut self, is_ipv4_only: bool, now: Instant) {
        self.node
            .with_prober(|prober, _| prober.handle_ipv4_only(is_ipv4_only), now);
        self.publish_ipv4_only(now);
    }

    /// Tells the leaves of a large network whether IPv6 is off here. They lack our link state when
    /// they answer for our name. A missing record means that it is on.
    pub(crate) fn publish_ipv4_only(&mut self, now: Instant) {
        let node = self.node.identity.node();
        let is_ipv4_only = self.node.peering.reachability().is_ipv4_only;
        let key = Key::only(Kind::Ipv4Only, node);
        let held = self.node.directory.registry().get(&key);
        let is_needed = held.is_some() || self.node.members().is_large();
        if is_needed && held.is_some_and(Record::is_ipv4_only) != is_ipv4_only {
            let content = Content::Ipv4Only { node, is_ipv4_only };
            self.node.publish_record(&content, &key, None, now);
        }
    }

    /// Sets the TCP port on which this host accepts datagrams in WebSockets.
    pub fn handle_stream_port(&mut self, port: Option<u16>, now: Instant) {
        self.node
            .with_prober(|prober, _| prober.handle_stream_port(port), now);
    }

    /// Replaces all sessions and renews the services of this node after the machine was suspended.
    /// The time of `now` stood still meanwhile, but for other nodes our sessions and leases have
    /// expired.
    pub fn handle_resume(&mut self, now: Instant) {
        let connected: Vec<NodeId> = self
            .node
            .transport
            .peers
            .connected()
            .map(|peer| peer.node)
            .collect();
        connected
            .into_iter()
            .for_each(|node| self.node.disconnect(node, now));
        self.node
            .with_peering(|peering, context| peering.handle_move(context, now), now);
        self.node.naming.renew_services(now);
    }
}

/// The addresses of this machine.
impl PeeringQueries<'_> {
    /// This machine's addresses on the internet, as far as they are known. Behind a NAT, they
    /// belong to its router.
    #[must_use]
    pub fn public_addresses(self, now: Instant) -> Vec<IpAddr> {
        self.node.peering.reachability().outside(now)
    }

    /// Whether an address is in the same local network as one of this machine's.
    #[must_use]
    pub fn is_neighbour(self, ip: IpAddr) -> bool {
        self.node.peering.reachability().is_neighbour(ip)
    }

    /// Whether other machines depend on sending to our port first: this node is alone, has a public
    /// address, has an open invite, or has guests. Other nodes work behind a closed firewall, as
    /// they do behind a NAT.
    #[must_use]
    pub fn expects_to_be_dialled(self, now: Instant) -> bool {
        let own = self.node.claims();
        let members = self.node.members();
        let system_s = self.node.clock.system_s(now);
        let is_ours =
            |invite: &Invite| invite.maker == own.node && members.is_usable(invite, system_s);
        let is_alone = self
            .node
            .members()
            .iter()
            .all(|claims| claims.node == own.node);

        let is_entry_node = own.roles.admin
            && self
                .node
                .admission()
                .is_ok_and(|admission| admission.is_open);
        let has_guests = self
            .node
            .naming()
            .hosted_guests()
            .values()
            .any(|guest| !guest.is_transient);
        let is_public = !own.roles.is_public() && self.node.peering.reachability().may_be_dialled();

        is_alone
            || is_entry_node
            || has_guests
            || is_public
            || members.ledger.unspent_invites().any(is_ours)
    }
}

/// Packets and paths.
impl PeeringCommands<'_> {
    /// Handles a packet that a worker could not send: the peer at this position of the tables had
    /// no session, or its budget was used up. Without a position, no peer owns the destination.
    pub fn handle_packet(&mut self, position: Option<usize>, packet: Vec<u8>, now: Instant) {
        let position = position.or_else(|| {
            let destination = Packet::parse(&packet).ok()?.destination;
            self.node.find_route(destination, now)
        });
        self.node.with_peering(
            |peering, context| {
                peering
                    .staging
                    .handle_packet(position, packet, context.transport, now)
            },
            now,
        );
    }

    /// A stream was opened, and `remote` is its other end. If we opened it, starts handshakes with
    /// the peers that may be there.
    pub fn handle_stream_opened(
        &mut self,
        number: u32,
        remote: &StreamAddress,
        dialled: bool,
        now: Instant,
    ) {
        self.node.with_peering(
            |peering, context| {
                peering
                    .streams
                    .handle_opened(number, remote, dialled, context, now)
            },
            now,
        );
    }

    /// Sets the URLs of the invite with which this node has joined, the most promising first. They
    /// are dialled while it knows no member's URL.
    pub fn handle_invite_urls(&mut self, urls: Vec<StreamUrl>) {
        self.node.peering.streams.invite_urls = urls;
    }

    /// A stream was closed.
    pub fn handle_stream_closed(&mut self, number: u32, now: Instant) {
        self.node.with_peering(
            |peering, context| peering.handle_stream_closed(number, context.transport, now),
            now,
        );
    }

    /// The host cannot send this probe unfragmented ([`overlay::Io::TransmitWhole`]).
    pub fn handle_refused(&mut self, node: NodeId, token: u64, now: Instant) {
        self.node.with_peering(
            |_, context| path_mtu::handle_refused(node, token, context.transport, now),
            now,
        );
    }

    /// The host had to fragment packets to this remote although it should not have.
    pub fn handle_too_long(&mut self, remote: Remote, now: Instant) {
        self.node.with_peering(
            |_, context| path_mtu::handle_too_long(remote, context.transport, now),
            now,
        );
    }

    /// Sends an overlay ping. [`overlay::Io::PingDone`] reports the result under the returned
    /// ticket, after `timeout` at the latest.
    ///
    /// # Errors
    /// [`CommandError`].
    pub fn ping(
        &mut self,
        selector: &str,
        timeout: Duration,
        now: Instant,
    ) -> Result<(u64, Selected), CommandError> {
        if self.node.membership.is_revoked() {
            return Err(CommandError::Revoked);
        }
        self.node.users().must_be_active()?;
        let selected = self.node.select(selector)?;
        if selected.node == self.node.identity.node() {
            return Err(CommandError::Oneself(selected.name));
        }
        self.node.add_peer(selected.node, now);
        let ticket = self
            .node
            .with_peering(
                |peering, context| peering.pings.start(selected.node, timeout, context, now),
                now,
            )
            .ok_or(CommandError::TooManyPings)?;
        Ok((ticket, selected))
    }
}

/// Packets and paths.
impl PeeringQueries<'_> {
    /// The addresses of the members that have this URL, in case its name cannot be resolved.
    #[must_use]
    pub fn addresses_behind(self, url: &StreamUrl) -> Vec<IpAddr> {
        let owners = overlay::endpoints::owners_of(url, &self.node.directory, self.node.members());
        let peers = owners
            .iter()
            .filter_map(|node| self.node.transport.peers.get(node));
        let candidates = peers.flat_map(|peer| peer.paths.candidates.targets());
        nat::distinct(
            candidates.map(|candidate| candidate.socket_address().ip()),
            usize::MAX,
        )
    }

    /// Whether peers are missing, and this machine's network may be the reason.
    #[must_use]
    pub fn is_cut_off(self) -> bool {
        let peers = &self.node.transport.peers;
        peers.missing().next().is_some()
            && is_cut_off(peers, self.node.peering.link_states.topology())
    }
}

/// Ways to find peers.
impl PeeringCommands<'_> {
    /// Adds a peer whose keys are known without a record, such as a stored contact. Ignores revoked
    /// nodes.
    pub fn learn_contact(&mut self, contact: &Contact, source: Source, now: Instant) {
        if self.node.claims().roles.is_provisional {
            // The member that admitted us may have lied about the keys of the others.
            self.handle_seed(
                &contact
                    .candidates
                    .iter()
                    .map(Candidate::socket_address)
                    .collect::<Vec<_>>(),
                now,
            );
        }
        self.node.with_peering(
            |peering, context| peering.roster.handle_contact(contact, source, context, now),
            now,
        );
    }

    /// Continues on the path that this machine's enrolment has punched to a member. If it starts at
    /// a spare socket, the Node takes that over.
    pub fn handle_enrolment_path(&mut self, member: NodeId, path: Remote, now: Instant) {
        if let (Some(peer), Remote::Udp { socket, .. }) =
            (self.node.transport.peers.get_mut(&member), path)
        {
            peer.punching.adopt(socket);
            peer.handle_opened(path, now);
        }
    }

    /// Sets the carriers for address records. Without any, this node sends no records but still
    /// answers asks.
    pub fn handle_carriers(&mut self, carriers: Carriers, now: Instant) {
        self.node.with_peering(
            |peering, context| {
                peering.discovery.handle_carriers(
                    carriers,
                    peering.prober.reachability(),
                    context,
                    now,
                )
            },
            now,
        );
    }

    /// Adds new addresses where members may be. We ask them until we have a session with any
    /// member, and a few times if another one is missing.
    pub fn handle_seed(&mut self, addresses: &[SocketAddr], now: Instant) {
        self.node.peering.discovery.handle_seed(addresses, now);
    }

    /// Handles a datagram sent to the LAN's group. Its source address is unverified.
    pub fn handle_group(&mut self, bytes: &[u8], from: SocketAddr, now: Instant) {
        match Datagram::parse(bytes) {
            Some(Datagram::AddressRecord(message))
                if message.stage == AddressRecordStage::Beacon =>
            {
                self.node.with_peering(
                    |peering, context| {
                        let opened = peering
                            .discovery
                            .handle_beacon(&message, from, context, now);
                        peering.route_record(opened, context, now);
                    },
                    now,
                );
            }
            // A joiner that reaches none of the addresses in its invite.
            Some(Datagram::Enrolment(message)) => {
                let passes = |(id, key)| id == message.invite && message.passes(&key);
                if !self.node.membership.invite_keys().any(passes) {
                    return self.node.drops.count(DropReason::BadMac1);
                }

                let invite = message.invite;
                if self.node.with_membership(
                    |membership, context| membership.answers_on_lan(&invite, context),
                    now,
                ) {
                    self.node
                        .consume_enrolment(&message, Remote::udp(from), now);
                }
            }
            Some(_) | None => self.node.drops.count(DropReason::Unknown),
        }
    }

    /// Handles an event from the DHT.
    pub fn handle_dht(&mut self, event: DhtEvent, now: Instant) {
        self.node.membership.handle_dht(&event, now);
        self.node.with_peering(
            |peering, context| peering.handle_dht(event, context, now),
            now,
        );
    }
}

/// Ways to find peers.
impl PeeringQueries<'_> {
    /// Whether no peer is connected.
    #[must_use]
    pub fn is_isolated(self) -> bool {
        self.node.transport.peers.is_alone()
    }

    /// Whether a call has reached a missing peer or a joiner, and the two NATs prevent a meeting.
    #[must_use]
    pub fn has_called_in_vain(self, now: Instant) -> bool {
        let meetings = &self.node.peering.calls.meetings;
        meetings.has_failed_on_nats(&self.node.transport.peers, now)
    }

    /// Whether this machine does without the DHT: it is on a metered link, peers find it
    /// through the member that it is connected to, and it expects no joiner.
    #[must_use]
    pub fn saves_dht_traffic(self) -> bool {
        // Only admins and anchors use the DHT for logins.
        let uses_link = self.node.members().is_open() || self.node.membership.serves_logins();
        let mut invites = self.node.membership.invite_keys();
        self.node.directory.is_metered(&self.node.identity.node())
            && !self.is_isolated()
            && !invites.any(|(id, _)| uses_link || id != wire::open::LINK_ID)
    }

    /// Whether a connection depends on our own search: we are alone, or a peer is missing that we
    /// cannot leave to another member.
    #[must_use]
    pub fn is_searching(self, now: Instant) -> bool {
        let peers = &self.node.transport.peers;
        let topology = self.node.peering.link_states.topology();
        let is_left = |peer: &Peer| {
            peer.is_absent(now) && has_helper(self.node.peering.reachability(), topology, peers)
        };
        peers.is_alone() || !peers.missing().all(is_left)
    }

    /// Whether to resolve a seed again, whose name had these addresses: a peer is missing, and none
    /// is connected there.
    #[must_use]
    pub fn needs_seed(self, addresses: &[SocketAddr]) -> bool {
        let peers = &self.node.transport.peers;
        let is_searching = peers.is_alone() || peers.missing().next().is_some();
        is_searching
            && !self.node.membership.is_revoked()
            && !addresses
                .iter()
                .any(|address| peers.is_connected_at(*address))
    }

    /// When we last published our address record.
    #[must_use]
    pub fn last_published(self) -> Option<Instant> {
        self.node.peering.discovery.last_published()
    }
}

/// Counters and settings.
impl PeeringCommands<'_> {
    /// Sets whether this node sends no UDP to its peers, and so reaches them only through streams.
    pub fn force_streams(&mut self, is_forced: bool, now: Instant) {
        let transport = &mut self.node.transport;
        if std::mem::replace(&mut transport.is_stream_forced, is_forced) != is_forced {
            for peer in transport.peers.values_mut() {
                peer.paths.handle_local_change(now);
                peer.paths.handle_upgrade(now);
            }
        }
    }

    /// Applies the settings of shaping, which is off until then. The caller must run a
    /// [`fastpath::Shaper`].
    pub fn handle_shaping(&mut self, params: ShapingParams) {
        self.node
            .peering
            .shaping
            .replace(params, &mut self.node.transport.peers);
    }
}

/// Counters and settings.
impl<'a> PeeringQueries<'a> {
    /// Traffic that this node has sent on its own account, by kind.
    #[must_use]
    pub fn sent(self) -> &'a TrafficStats {
        self.node.transport.sent()
    }

    /// Number of handshakes that led to a session, including rekeys.
    #[must_use]
    pub fn handshakes(self) -> Handshakes {
        self.node.peering.sessions.counts
    }
}
