//! Passes datagrams to peering, and carries out its outputs.

use crate::{Node, Output};
use component::Event;
use component::state::StateFile;
use fastpath::DropReason;
use membership::limits::PERSIST_DELAY;
use nat::Remote;
use overlay::{Io, PeeringOutput};
use std::time::Instant;
use wire::NodeId;
use wire::control::Message;
use wire::datagram::Datagram;

impl Node {
    pub(super) fn route_peering(&mut self, output: PeeringOutput, now: Instant) {
        match output {
            PeeringOutput::External(output) => self.outputs.push_back(Output::Io(output)),
            PeeringOutput::Dropped(reason) => self.drops.count(reason),
            PeeringOutput::TablesChanged => self.tables.outdate(),
            PeeringOutput::PeersChanged => self.outdate_peers(),
            PeeringOutput::NeedSession(node) => self.need_session(node, now),
            PeeringOutput::Locate { node, attempt } => {
                self.with_directory(|directory, _| directory.locate(node, attempt, now), now);
            }
            PeeringOutput::PublishTables => {
                self.tables.outdate();
                self.publish_tables(now);
            }
            PeeringOutput::Retry { node, packet } => self.retry_packet(node, packet, now),
            PeeringOutput::Added(node) => self.handle_added(node, now),
            PeeringOutput::Removed(node) => {
                self.directory.handle_removed(&node, now);
                self.membership.handle_disconnected(&node);
            }
            PeeringOutput::Established { node, path, is_new } => {
                self.handle_established(node, path, is_new, now);
            }
            PeeringOutput::Ready(node) => {
                self.with_membership(
                    |membership, context| membership.handle_session(node, context),
                    now,
                );
            }
            PeeringOutput::Moved(node, remote) => {
                self.save_contacts_soon(now);
                self.report(Event::Moved(node, self.name_of(&node), remote));
            }
            PeeringOutput::Suspect(node) => {
                self.naming.handle_reachability(&node, self.peering.peers())
            }
            PeeringOutput::Lost(node) => {
                self.presence_mut().handle_peer_gone(node, now);
                self.with_directory(|directory, _| directory.handle_unreachable(&node, now), now);
                self.naming.handle_reachability(&node, self.peering.peers());
                self.report(Event::Lost(node, self.name_of(&node)));
            }
            PeeringOutput::Disconnected(node) => {
                self.membership.handle_disconnected(&node);
                self.with_directory(
                    |directory, _| directory.handle_disconnected(&node, now),
                    now,
                );
                self.naming.handle_reachability(&node, self.peering.peers());
            }
            PeeringOutput::RefusedBy(node, refusal) => {
                // A refusal contains the peer's clock too, and our own clock may be its cause.
                self.handle_clock_reading(&node, now);
                self.report(Event::RefusedBy(self.name_of(&node), refusal));
            }
            PeeringOutput::Credential(chain) => self.learn_chain(*chain, now),
            PeeringOutput::RefusedCredential(chain) => {
                self.membership.handle_refused_credential(*chain, now)
            }
            PeeringOutput::Hearing(node) => self.membership.handle_hearing(node, now),
            PeeringOutput::Duplicate => self.membership.handle_duplicate(now),
            PeeringOutput::AddressesChanged => self.announce(now),
            PeeringOutput::Publish { content, key } => {
                self.publish_record(&content, &key, None, now)
            }
            PeeringOutput::Ipv6Changed => self.naming.outdate_zone(),
        }
    }

    fn save_contacts_soon(&mut self, now: Instant) {
        self.files
            .write_lazily(StateFile::Contacts, now + PERSIST_DELAY);
    }

    fn report(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    fn handle_added(&mut self, node: NodeId, now: Instant) {
        // Beyond a full mesh, a peer that is added on demand is no reason to choose others.
        let peers = self.peering.peers();
        if !peers.is_partial() || peers.is_alone() {
            self.peering.review_connections(now);
        }
        if self.membership.members().is_listed(&node) {
            self.directory.handle_known(node, now);
        } else {
            self.directory.handle_unlisted(node);
        }

        // The directory has ignored earlier reports, because it did not know the peer.
        if let Some(peer) = self.peering.peers().get(&node) {
            self.directory.handle_connection(&node, peer.connection());
        }
    }

    /// Refills the exit budget of a peer and publishes the tables, before a worker tries the packet
    /// again.
    fn retry_packet(&mut self, node: NodeId, packet: Vec<u8>, now: Instant) {
        self.naming.handle_exhausted_budget(node, now);
        self.publish_tables(now);
        self.outputs
            .push_back(Output::Io(Io::Release(vec![packet])));
    }

    /// Tells the other components about a new session.
    fn handle_established(
        &mut self,
        node: NodeId,
        path: Option<Remote>,
        is_new: bool,
        now: Instant,
    ) {
        self.handle_clock_reading(&node, now);
        self.presence_mut().handle_peer_seen(&node, now);
        self.report_listing(node, now);
        if self.membership.members().is_public(&node) {
            self.directory.handle_public(node);
        }
        self.directory.handle_session(&node, now);
        self.save_contacts_soon(now);
        if let Some(remote) = path {
            self.report(Event::Connected(node, self.name_of(&node), remote));
        }
        if is_new {
            self.with_membership(
                |membership, context| membership.handle_connected(node, context),
                now,
            );
            self.naming.handle_reachability(&node, self.peering.peers());
            self.with_directory(|directory, _| directory.handle_connected(node, now), now);
            if self.members().is_admin(&node) {
                self.review_certificates(now);
            }
        }
    }

    /// Votes again if a handshake has shown that a peer disagrees with the network time.
    fn handle_clock_reading(&mut self, node: &NodeId, now: Instant) {
        let peer = self.peering.peers().get(node);
        let ahead_s = peer.and_then(|peer| self.peering().clock_ahead_s(peer, now));
        if ahead_s.is_some_and(|ahead_s| !self.clock.agrees_with(ahead_s)) {
            self.review_clock(now);
        }
    }

    /// Determines the network time.
    pub(super) fn review_clock(&mut self, now: Instant) {
        let mut clock = self.clock;
        if clock.handle_votes(&self.peering().clock_voters(now), now) {
            // Other nodes have dropped the leases that we signed with the wrong date.
            self.naming.renew_services(now);
        }
        self.clock = clock;
    }

    /// Does everything that is due.
    pub(crate) fn run_peering(&mut self, now: Instant) {
        while self.with_peering(|peering| peering.handle_timeout(now), now) {}
        // Naming, whose timer runs after this one, asks the directory which shard is known.
        self.report_connections();
    }

    /// Sends a message to a peer, if there is a session.
    pub(crate) fn send(&mut self, to: &NodeId, message: &Message, now: Instant) {
        self.peering.send(to, message);
        self.route(now);
    }

    /// Handles a datagram outside sessions that a worker has admitted.
    pub(crate) fn consume_datagram(&mut self, bytes: &[u8], remote: Remote, now: Instant) {
        let mut peering = self.peering_mut();
        match Datagram::parse(bytes) {
            Some(Datagram::Initiation(it)) => peering.handle_initiation(&it, remote, now),
            Some(Datagram::Response(it)) => {
                if let Some(answered) = peering.handle_response(&it, remote, now) {
                    self.route(now);
                    self.peering_mut().finish_handshake(answered, now);
                }
            }
            Some(Datagram::CookieReply(it)) => peering.handle_cookie_reply(&it, remote, now),
            Some(Datagram::Enrolment(it)) => self.consume_enrolment(&it, remote, now),
            Some(Datagram::AddressRecord(it)) => peering.handle_address_record(&it, remote, now),
            // Workers process all other types themselves.
            Some(_) => self.drops.count(DropReason::Unknown),
            // The answers to our knocks have none of our types.
            None => peering.handle_knock_answer(bytes, remote, now),
        }
        self.route(now);
    }

    /// Handles an authenticated datagram of a session. Returns the peer that the session belongs
    /// to.
    pub(crate) fn session_used(
        &mut self,
        index: u32,
        remote: Remote,
        now: Instant,
    ) -> Option<NodeId> {
        self.with_peering(|peering| peering.session_used(index, remote, now), now)
    }

    /// Ends all sessions with a peer. If one is still wanted, starts a new handshake.
    pub(crate) fn disconnect(&mut self, node: NodeId, now: Instant) {
        self.peering.disconnect(node, now);
        self.route(now);
    }

    /// Drops all state of a node that is no longer a peer.
    pub(crate) fn forget_peer(&mut self, node: &NodeId, now: Instant) {
        self.peering.forget_peer(node, now);
        self.route(now);
    }
}
