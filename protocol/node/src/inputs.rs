//! The inputs of the caller that concern several components.

use crate::Node;
use component::CommandError;
use dht::session::Event as DhtEvent;
use fastpath::{DropReason, SlowInput};
use ledger::Cause;
use naming::ExitParams;
use nat::Remote;
use overlay::HopParams;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use users::{HostingRequest, LoginOutcome};
use wire::NodeId;
use wire::datagram::{AddressRecordStage, Datagram};
use wire::packet::Packet;
use wire::recovery::RecoveryKey;
use wire::user::{Hosting, UserAnswer, UserRefusal};

/// The person or program that gives a command.
#[derive(Clone, Default)]
pub struct Caller {
    /// The local account that the log shows for its decisions.
    pub account: Option<String>,
    /// The copies of the root key that it lends, if any.
    pub root_key: Arc<[RecoveryKey]>,
}

/// Packets and datagrams.
impl Node {
    /// Handles input that a worker could not decide.
    pub fn handle_slow(&mut self, input: SlowInput, remote: Remote, now: Instant) {
        self.route(now);
        match input {
            SlowInput::Datagram(bytes) => self.consume_datagram(&bytes, remote, now),
            SlowInput::Control { session, message } => {
                if let Some(node) = self.session_used(session, remote, now) {
                    self.consume_control(node, &message, remote, now);
                }
            }
            SlowInput::Answer(bytes) => {
                self.peering.transmit(remote, bytes);
            }
            SlowInput::HopBudgetExhausted => self.peering.handle_exhausted_budget(now),
            SlowInput::ExitBudgetExhausted { peer } => {
                if let Some(node) = self.peering.peers().at(peer) {
                    self.naming.handle_exhausted_budget(node, now);
                }
            }
            SlowInput::Rejected {
                session,
                packet,
                reason,
            } => {
                self.drops.count(reason);
                // A rejected packet may also stand in for a notice: it can be the first use of its
                // session, or come from a new address.
                if let Some(node) = self.session_used(session, remote, now) {
                    self.answer_rejected(&node, packet, now);
                }
            }
            SlowInput::Stalled { peer } => self.peering.handle_stall(peer, now),
            SlowInput::Notice { session } => {
                self.session_used(session, remote, now);
            }
        }
    }

    /// Handles a packet that a worker could not send: the peer at this position of the tables had
    /// no session, or its budget was used up. Without a position, no peer owns the destination.
    pub fn handle_packet(&mut self, position: Option<usize>, packet: Vec<u8>, now: Instant) {
        let position = position.or_else(|| {
            let destination = Packet::parse(&packet).ok()?.destination;
            self.find_route(destination, now)
        });
        self.peering.stage_packet(position, packet, now);
        self.route(now);
    }

    /// Handles a datagram sent to the LAN's group. Its source address is unverified.
    pub fn handle_group(&mut self, bytes: &[u8], from: SocketAddr, now: Instant) {
        match Datagram::parse(bytes) {
            Some(Datagram::AddressRecord(message))
                if message.stage == AddressRecordStage::Beacon =>
            {
                self.with_peering(|peering| peering.handle_beacon(&message, from, now), now);
            }
            // A joiner that reaches none of the addresses in its invite.
            Some(Datagram::Enrolment(message)) => {
                let passes = |(id, key)| id == message.invite && message.passes(&key);
                if !self.membership.invite_keys().any(passes) {
                    return self.drops.count(DropReason::BadMac1);
                }

                let invite = message.invite;
                if self.with_membership(
                    |membership, context| membership.answers_on_lan(&invite, context),
                    now,
                ) {
                    self.consume_enrolment(&message, Remote::udp(from), now);
                }
            }
            Some(_) | None => self.drops.count(DropReason::Unknown),
        }
    }

    /// Handles an event from the DHT.
    pub fn handle_dht(&mut self, event: DhtEvent, now: Instant) {
        self.membership.handle_dht(&event, now);
        self.with_peering(|peering| peering.handle_dht(event, now), now);
    }

    /// Handles a packet for which the fast path has returned [`fastpath::Outbound::Broadcast`].
    pub fn handle_broadcast(&mut self, bytes: Vec<u8>, now: Instant) {
        let Ok(packet) = Packet::parse(&bytes) else {
            return;
        };
        let may_dial = !self.access().is_broadcast_partial();
        if may_dial {
            for node in Vec::from_iter(self.members().invited().map(|claims| claims.node)) {
                self.add_peer(node, now);
            }
            self.publish_tables(now);
        }

        let (routes, peers) = (self.tables.routes(), self.peering.peers());
        match self
            .access
            .stage_broadcast(packet, bytes, may_dial, routes, peers, now)
        {
            Ok(idle) => idle
                .iter()
                .for_each(|node| self.peering.need_session(node, now)),
            Err(reason) => return self.drops.count(reason),
        }
        self.send_broadcasts(now);
        if self.access.drop_surplus_broadcast() {
            self.drops.count(DropReason::StagedFull);
        }
    }
}

/// The state of this machine.
impl Node {
    /// Applies changed settings: the age at which sessions are rekeyed, the limits for relaying,
    /// and those for exit traffic.
    pub fn handle_settings(
        &mut self,
        rekey_after: Duration,
        hop: HopParams,
        exit: ExitParams,
        now: Instant,
    ) {
        self.peering.handle_settings(rekey_after, hop, now);
        self.naming.handle_exit_params(exit);
    }

    /// Sets whether this machine is on a metered link. It then relays for nobody, and keeps only
    /// one session while it is idle. No packet to or from it is sent twice.
    pub fn handle_metered(&mut self, is_metered: bool, now: Instant) {
        let own = self.identity.node();
        let is_changed = self.with_directory(
            |directory, _| directory.handle_metered(own, is_metered, now),
            now,
        );
        if is_changed {
            self.peering.handle_metered(is_metered, now);
        }
    }

    /// Replaces all sessions and renews the services of this node after the machine was suspended.
    /// The time of `now` stood still meanwhile, but for other nodes our sessions and leases have
    /// expired.
    pub fn handle_resume(&mut self, now: Instant) {
        let connected: Vec<NodeId> = self
            .peering
            .peers()
            .connected()
            .map(|peer| peer.node())
            .collect();
        connected
            .into_iter()
            .for_each(|node| self.disconnect(node, now));
        self.with_peering(|peering| peering.handle_move(now), now);
        self.naming.renew_services(now);
    }

    /// Notes the system clock, in seconds since 1970. Sessions and timers use monotonic time, so it
    /// does not affect them.
    pub fn handle_wall_clock(&mut self, system_s: u64, now: Instant) {
        if self.clock.handle_system_clock(system_s, now) {
            self.peering.compare_clocks_again(now);
            self.naming.renew_services(now);
        }
    }

    /// Sets whether the machine's owner lets it take part in broadcast.
    pub fn handle_broadcast_consent(&mut self, is_given: bool) {
        self.access.handle_broadcast_consent(is_given);
        self.naming.outdate_routes();
    }
}

/// The caller's work for commands, users and logins.
impl Node {
    /// Attributes the following commands to a caller, until [`Node::end_call`].
    ///
    /// # Errors
    /// [`CommandError::Recovery`] if its copies do not give this network's root key.
    pub fn begin_call(&mut self, caller: &Caller) -> Result<(), CommandError> {
        if !caller.root_key.is_empty() {
            self.membership.lend_root_key(&caller.root_key)?;
        }
        let user = caller.account.clone();
        self.membership.replace_cause(Cause::Command { user });
        Ok(())
    }

    /// Carries out the effects of its commands. Then forgets the caller and its root key,
    /// except for the invites that wait for that.
    pub fn end_call(&mut self, now: Instant) {
        self.route(now);
        self.membership.replace_cause(Cause::Command { user: None });
        self.membership.return_root_key();
    }

    /// Does the work that has waited for the root key, if that is lent. The key then stays in memory
    /// for [`membership::limits::ROOT_KEY_LOAN_FOR_DUTIES`], only for what other admins need.
    pub fn use_lent_root_key(&mut self, now: Instant) {
        self.route(now);
        if self.membership.keep_root_key_for_duties(now) {
            self.renew_intermediates(now);
            self.review_legacy(now);
            self.assign_pools(now);
        }
    }

    /// Adds the guest of a request from [`crate::UserCommands::poll_hosting`], and answers its
    /// user. `offer` is what the guest needs to know about this machine, or why the machine's owner
    /// refuses.
    pub fn host_guest(
        &mut self,
        request: HostingRequest,
        offer: Result<Hosting, UserRefusal>,
        now: Instant,
    ) {
        let id = request.id;
        let result = offer.map_err(CommandError::from).and_then(|hosting| {
            self.users().must_have_room_for(&request, now)?;
            self.naming_mut().add_guest(request.guest, now)?;
            Ok(UserAnswer::Hosted(hosting))
        });
        self.users_mut().answer_request(id, result, now);
    }

    /// Handles a result of a task from [`crate::UserCommands::poll_task`].
    pub fn handle_login_outcome(&mut self, ticket: u64, outcome: LoginOutcome, now: Instant) {
        let admins = self.users().other_admins_of(ticket);
        let offline = self.presence().offline_among(&admins, now);
        self.users_mut()
            .handle_outcome(ticket, outcome, &offline, now);
        self.route(now);
    }
}
