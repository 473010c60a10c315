//! Carries out the outputs of membership.

use crate::{Node, Output};
use component::Event;
use component::state::StateFile;
use fastpath::DropReason;
use membership::limits::{ENROLMENT_LIFE, PERSIST_DELAY};
use membership::{Members, MembershipOutput};
use nat::Remote;
use std::time::Instant;
use wire::datagram::Enrolment;
use wire::{Candidate, Chain, Name, NodeId, NoisePublicKey};

impl Node {
    pub(super) fn route_membership(&mut self, output: MembershipOutput, now: Instant) {
        match output {
            MembershipOutput::Send { to, message } => self.send(&to, &message, now),
            MembershipOutput::SendSecret { to, message } => self.peering.send_secret(&to, &message),
            MembershipOutput::Transmit { remote, bytes } => self.peering.transmit(remote, bytes),
            MembershipOutput::NeedSession(node) => self.need_session(node, now),
            MembershipOutput::Publish { content, key } => {
                self.publish_record(&content, &key, None, now)
            }
            MembershipOutput::Proofs(proofs) => self.outputs.push_back(Output::Proofs(proofs)),
            MembershipOutput::Write(file) => self.write_file(file, now),
            MembershipOutput::WriteBy(file, at) => self.files.write_by(file, at),
            MembershipOutput::Login(applicant, call) => {
                self.users_mut().serve_login(*applicant, call, now)
            }
            MembershipOutput::LeaseRenewed => self.handle_new_lease(now),
            MembershipOutput::Forget(keys) => {
                keys.iter().for_each(|key| self.directory.forget(key));
                self.files.write_by(StateFile::Records, now + PERSIST_DELAY);
            }
            MembershipOutput::Admitted {
                node,
                noise_key,
                candidate,
            } => {
                self.welcome(node, noise_key, candidate, now);
            }
            MembershipOutput::InvitesChanged => self.tables.outdate(),
            MembershipOutput::RoutesChanged => self.naming.outdate_routes(),
            MembershipOutput::SecretsChanged => {
                self.peering_mut().handle_secrets(now);
            }
            MembershipOutput::RevocationChanged => self.handle_revocation_change(now),
            MembershipOutput::Addresses(addresses) => {
                self.outputs.push_back(Output::Addresses(addresses))
            }
            MembershipOutput::Promoted => self.assign_pools(now),
            MembershipOutput::RootKeyChanged => {
                self.presence_mut().report_machine();
                self.renew_intermediates(now);
            }
            MembershipOutput::ClaimsChanged => self.handle_own_claims(now),
            MembershipOutput::Changed(changes) => self.handle_changes(&changes, now),
            MembershipOutput::Review => self.review(now),
            MembershipOutput::Event(event) => self.outputs.push_back(Output::Event(event)),
            MembershipOutput::Dropped(reason) => self.drops.count(reason),
        }
    }

    fn handle_own_claims(&mut self, now: Instant) {
        self.with_naming(|naming, context| naming.handle_own_credential(context), now);
        // We may have become an admin, which attests names.
        self.with_naming(|naming, context| naming.names_changed(context, now), now);
        self.review_certificates(now);
    }

    /// Does the regular upkeep of the other components.
    fn review(&mut self, now: Instant) {
        self.peering.review_peers();
        self.review_clock(now);
        self.report_policy(now);
        self.presence_mut().review_sightings(now);
        self.review_soft_state(now);
        self.review_dozing(now);
        self.review_legacy(now);
        self.forget_refused(now);
        self.naming.find_exhausted_budgets(now);
        self.review_open_network(now);
        self.review_ephemerals(now);
        self.users_mut().review_logins(now);
        if self.membership.is_admin() {
            self.with_naming(
                |naming, context| naming.refresh_guest_hosts(context, now),
                now,
            );
        }
    }

    /// Adds a machine that was admitted to the peers.
    fn welcome(
        &mut self,
        node: NodeId,
        noise_key: NoisePublicKey,
        candidate: Option<Candidate>,
        now: Instant,
    ) {
        let is_dialled = self
            .peering_mut()
            .handle_admitted(node, noise_key, candidate, now);
        self.assign_pools(now);
        if is_dialled {
            // Write this now, so that we can dial the new node even after a crash.
            self.files.write_by(StateFile::Contacts, now);
        }
    }

    /// Drops our peers after we were revoked, or connects again after we were reinstated.
    fn handle_revocation_change(&mut self, now: Instant) {
        if self.membership.is_revoked() {
            let peers = self.peering.peers().keys().copied();
            let lost: Vec<NodeId> = peers
                .filter(|node| !self.membership.may_be_peer(node))
                .collect();
            for node in lost {
                self.forget_peer(&node, now);
            }
            self.outputs.push_back(Output::Event(Event::SelfRevoked));
        } else {
            self.outputs.push_back(Output::Event(Event::SelfReinstated));
            self.announce(now);
            self.refresh_peers(now);
        }
        self.naming.outdate_routes();
        self.outputs
            .push_back(Output::Guests(self.naming().hosted_guests()));
    }

    /// Handles an enrolment datagram that a worker has admitted.
    pub(crate) fn consume_enrolment(
        &mut self,
        message: &Enrolment<'_>,
        remote: Remote,
        now: Instant,
    ) {
        let outcome = self.with_membership(
            |membership, context| membership.handle_enrolment(message, remote, context, now),
            now,
        );
        match outcome {
            Some(()) => self.peering.keep_stream(remote, now + ENROLMENT_LIFE),
            None => self.drops.count(DropReason::Enrolment),
        }
    }

    pub(crate) fn review_legacy(&mut self, now: Instant) {
        self.with_membership(|membership, context| membership.review_legacy(context), now);
    }

    pub(crate) fn announce(&mut self, now: Instant) {
        self.with_membership(|membership, context| membership.announce(context), now);
    }

    /// Stores a verified credential from a handshake or a record.
    pub(crate) fn learn_chain(&mut self, chain: Chain, now: Instant) {
        self.with_membership(|membership, _| membership.handle_credential(chain), now);
    }

    pub(crate) fn members(&self) -> &Members {
        self.membership.members()
    }

    pub(crate) fn name_of(&self, node: &NodeId) -> Name {
        self.members().name_of(node)
    }
}
