//! The inputs and queries for the ways to find peers.

use super::{PeeringCommands, PeeringQueries};
use crate::discovery::{Carriers, has_helper};
use crate::peer::Peer;
use nat::{Remote, Source};
use std::net::SocketAddr;
use std::time::Instant;
use wire::enrolment::Contact;
use wire::{Candidate, NodeId};

impl PeeringCommands<'_> {
    /// Adds a peer whose keys are known without a record, such as a stored contact. Ignores revoked
    /// nodes.
    pub fn learn_contact(&mut self, contact: &Contact, source: Source, now: Instant) {
        if self.view.members().own().roles.is_provisional {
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
        self.with(
            |parts, context| parts.roster.handle_contact(contact, source, context, now),
            now,
        );
    }

    /// Continues on the path that this machine's enrolment has punched to a member. If it starts at
    /// a spare socket, the Node takes that over.
    pub fn handle_enrolment_path(&mut self, member: NodeId, path: Remote, now: Instant) {
        if let (Some(peer), Remote::Udp { socket, .. }) =
            (self.transport.peers.get_mut(&member), path)
        {
            peer.punching.adopt(socket);
            peer.handle_opened(path, now);
        }
    }

    /// Sets the carriers for address records. Without any, this node sends no records but still
    /// answers asks.
    pub fn handle_carriers(&mut self, carriers: Carriers, now: Instant) {
        self.with(
            |parts, context| {
                parts
                    .discovery
                    .handle_carriers(carriers, parts.prober.reachability(), context, now)
            },
            now,
        );
    }

    /// Adds new addresses where members may be. We ask them until we have a session with any
    /// member, and a few times if another one is missing.
    pub fn handle_seed(&mut self, addresses: &[SocketAddr], now: Instant) {
        self.parts.discovery.handle_seed(addresses, now);
    }
}

impl PeeringQueries<'_> {
    /// Whether no peer is connected.
    #[must_use]
    pub fn is_isolated(self) -> bool {
        self.transport.peers.is_alone()
    }

    /// Whether a call has reached a missing peer or a joiner, and the two NATs prevent a meeting.
    #[must_use]
    pub fn has_called_in_vain(self, now: Instant) -> bool {
        let meetings = &self.parts.calls.meetings;
        meetings.has_failed_on_nats(&self.transport.peers, now)
    }

    /// Whether this machine does without the DHT: it is on a metered link, peers find it
    /// through the member that it is connected to, and it expects no joiner.
    #[must_use]
    pub fn saves_dht_traffic(self) -> bool {
        // Only admins and anchors use the DHT for logins.
        let uses_link = self.view.members().is_open() || self.view.membership.serves_logins();
        let mut invites = self.view.membership.invite_keys();
        self.view.directory.is_metered(&self.view.own())
            && !self.is_isolated()
            && !invites.any(|(id, _)| uses_link || id != wire::open::LINK_ID)
    }

    /// Whether a connection depends on our own search: we are alone, or a peer is missing that we
    /// cannot leave to another member.
    #[must_use]
    pub fn is_searching(self, now: Instant) -> bool {
        let peers = &self.transport.peers;
        let topology = self.parts.link_states.topology();
        let is_left = |peer: &Peer| {
            peer.is_absent(now) && has_helper(self.parts.reachability(), topology, peers)
        };
        peers.is_alone() || !peers.missing().all(is_left)
    }

    /// Whether to resolve a seed again, whose name had these addresses: a peer is missing, and none
    /// is connected there.
    #[must_use]
    pub fn needs_seed(self, addresses: &[SocketAddr]) -> bool {
        let peers = &self.transport.peers;
        let is_searching = peers.is_alone() || peers.missing().next().is_some();
        is_searching
            && !self.view.membership.is_revoked()
            && !addresses
                .iter()
                .any(|address| peers.is_connected_at(*address))
    }

    /// When we last published our address record.
    #[must_use]
    pub fn last_published(self) -> Option<Instant> {
        self.parts.discovery.last_published()
    }
}
