//! Connects peering with the other components: provides its context, and carries out its outputs.

use crate::{Node, Output};
use component::Event;
use component::state::StateFile;
use fastpath::DropReason;
use membership::limits::PERSIST_DELAY;
use nat::Remote;
use overlay::{Context, Io, Peering, PeeringOutput, Prober, handle_cookie_reply};
use std::time::Instant;
use wire::control::Message;
use wire::datagram::{Datagram, Response};
use wire::record::{Content, Key, LinkState};
use wire::{Kind, NodeId};

impl Node {
    /// Passes an input to peering, and carries out its outputs.
    pub(crate) fn with_peering<T>(
        &mut self,
        input: impl FnOnce(&mut Peering, &mut Context<'_>) -> T,
        now: Instant,
    ) -> T {
        let mut context = Context {
            own: self.identity.node(),
            identity: &self.identity,
            membership: &self.membership,
            members: self.membership.members(),
            directory: &self.directory,
            routing: &self.naming,
            network_s: self.clock.network_s(now),
            system_s: self.clock.system_s(now),
            random: &mut self.random,
            transport: &mut self.transport,
        };
        let result = input(&mut self.peering, &mut context);
        self.route(now);
        result
    }

    /// Passes an input to the prober of peering, and its changes to the other components.
    pub(crate) fn with_prober(
        &mut self,
        input: impl FnOnce(&mut Prober, &mut Context<'_>),
        now: Instant,
    ) {
        let input = |peering: &mut Peering, context: &mut Context<'_>| {
            input(&mut peering.prober, context);
            peering.route_changes(context, now);
        };
        self.with_peering(input, now);
    }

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
            PeeringOutput::Suspect(node) => self
                .naming
                .handle_reachability(&node, &self.transport.peers),
            PeeringOutput::Lost(node) => {
                self.presence_mut().handle_peer_gone(node, now);
                self.with_directory(|directory, _| directory.handle_unreachable(&node, now), now);
                self.naming
                    .handle_reachability(&node, &self.transport.peers);
                self.report(Event::Lost(node, self.name_of(&node)));
            }
            PeeringOutput::Disconnected(node) => {
                self.membership.handle_disconnected(&node);
                self.with_directory(
                    |directory, _| directory.handle_disconnected(&node, now),
                    now,
                );
                self.naming
                    .handle_reachability(&node, &self.transport.peers);
            }
            PeeringOutput::RefusedBy(node, refusal) => {
                // A refusal contains the peer's clock too, and our own clock may be its cause.
                self.clock_mut().handle_clock_reading(&node, now);
                self.report(Event::RefusedBy(self.name_of(&node), refusal));
            }
            PeeringOutput::Credential(chain) => self.learn_chain(*chain, now),
            PeeringOutput::RefusedCredential(chain) => {
                self.membership.handle_refused_credential(*chain, now)
            }
            PeeringOutput::Hearing(node) => self.membership.handle_hearing(node, now),
            PeeringOutput::Duplicate => self.membership.handle_duplicate(now),
            PeeringOutput::AddressesChanged => self.announce(now),
            PeeringOutput::LinkState(state) => {
                let node = self.identity.node();
                let key = Key::only(Kind::LinkState, node);
                self.publish_record(&Content::LinkState { node, state }, &key, None, now);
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
        let peers = &self.transport.peers;
        if !peers.is_partial || peers.is_alone() {
            self.peering.connections.handle_change(now);
        }
        if self.membership.members().is_listed(&node) {
            self.directory.handle_known(node, now);
        } else {
            self.directory.handle_unlisted(node);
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
        self.clock_mut().handle_clock_reading(&node, now);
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
            self.naming
                .handle_reachability(&node, &self.transport.peers);
            self.with_directory(|directory, _| directory.handle_connected(node, now), now);
            if self.members().is_admin(&node) {
                self.review_certificates(now);
            }
        }
    }

    /// Does everything that is due.
    pub(crate) fn run_peering(&mut self, now: Instant) {
        while self.with_peering(|peering, context| peering.handle_timeout(context, now), now) {}
        // Naming, whose timer runs after this one, asks the directory which shard is known.
        self.report_connections();
    }

    /// Sends a message to a peer, if there is a session.
    pub(crate) fn send(&mut self, to: &NodeId, message: &Message, now: Instant) {
        self.with_peering(|_, context| context.transport.send(to, message, None), now);
    }

    /// Handles a datagram outside sessions that a worker has admitted.
    pub(crate) fn consume_datagram(&mut self, bytes: &[u8], remote: Remote, now: Instant) {
        match Datagram::parse(bytes) {
            Some(Datagram::Initiation(initiation)) => self.with_peering(
                |peering, context| {
                    let Peering {
                        responder,
                        roster,
                        sessions,
                        ..
                    } = peering;
                    responder.handle_initiation(
                        &initiation,
                        remote,
                        roster,
                        sessions,
                        context,
                        now,
                    );
                },
                now,
            ),
            Some(Datagram::Response(response)) => self.consume_response(&response, remote, now),
            Some(Datagram::CookieReply(reply)) => {
                self.with_peering(
                    |peering, context| {
                        handle_cookie_reply(
                            &reply,
                            remote,
                            &peering.sessions,
                            context.transport,
                            now,
                        )
                    },
                    now,
                );
            }
            Some(Datagram::Enrolment(message)) => self.consume_enrolment(&message, remote, now),
            Some(Datagram::AddressRecord(message)) => self.with_peering(
                |peering, context| {
                    let reachability = peering.prober.reachability();
                    let opened = peering.discovery.handle_address_record(
                        &message,
                        remote,
                        reachability,
                        context,
                        now,
                    );
                    peering.route_record(opened, context, now);
                },
                now,
            ),
            // Workers process all other types themselves.
            Some(_) => self.drops.count(DropReason::Unknown),
            // The answers to our knocks have none of our types.
            None => self.with_peering(
                |peering, context| peering.handle_knock_answer(bytes, remote, context, now),
                now,
            ),
        }
    }

    /// Handles a response to an initiation of ours.
    fn consume_response(&mut self, response: &Response<'_>, remote: Remote, now: Instant) {
        let answered = self.with_peering(
            |peering, context| peering.handle_response(response, remote, context, now),
            now,
        );
        if let Some(answered) = answered {
            self.with_peering(
                |peering, context| peering.finish_handshake(answered, context, now),
                now,
            );
        }
    }

    /// Handles an authenticated datagram of a session. Returns the peer that the session belongs
    /// to.
    pub(crate) fn session_used(
        &mut self,
        index: u32,
        remote: Remote,
        now: Instant,
    ) -> Option<NodeId> {
        self.with_peering(
            |peering, context| peering.session_used(index, remote, context, now),
            now,
        )
    }

    /// Handles a node's link state.
    pub(crate) fn take_link_state(&mut self, node: NodeId, state: LinkState, now: Instant) {
        self.with_peering(
            |peering, context| peering.link_states.handle_state(node, state, context, now),
            now,
        );
    }

    /// Ends all sessions with a peer. If one is still wanted, starts a new handshake.
    pub(crate) fn disconnect(&mut self, node: NodeId, now: Instant) {
        self.with_peering(
            |peering, context| peering.disconnect(node, context.transport, now),
            now,
        );
    }
}
