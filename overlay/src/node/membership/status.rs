//! Which nodes are members, and whether this one still is.

use super::counters::is_issued_ahead;
use super::{Context, Membership, MembershipOutput};
use crate::limits::{DUPLICATE_REPORT_TIME, DUPLICATE_REPUBLISH_PAUSE, PERSIST_DELAY};
use crate::members::{Objection, has_lease_ended};
use crate::node::CommandError;
use crate::state::StateFile;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use wire::handshake::HandshakeRefusal;
use wire::record::{Content, Key};
use wire::{Chain, Kind, NodeId, Record};

impl Membership {
    pub(super) fn is_admin(&self) -> bool {
        self.members.own().claims().roles.admin && !self.is_revoked
    }

    pub(crate) fn must_be_admin(&self) -> Result<(), CommandError> {
        if self.is_revoked {
            return Err(CommandError::Revoked);
        }
        let is_admin =
            self.members.own().claims().roles.admin || self.members.network.root.is_some();
        if is_admin {
            Ok(())
        } else {
            Err(CommandError::NotAdmin)
        }
    }

    /// Whether we want sessions with a member. Once we are revoked, only with members that may know
    /// that we were reinstated.
    pub(crate) fn may_be_peer(&self, node: &NodeId) -> bool {
        !self.is_revoked
            || self
                .members
                .may_know_better(node, &self.members.own().claims().node)
    }

    /// Why a node with this credential gets no session. We may know a newer credential of the node
    /// than it does. `network_s` is the network time, and `system_s` this machine's own clock.
    pub(crate) fn refusal(
        &self,
        shown: &Chain,
        network_s: u64,
        system_s: u64,
    ) -> Option<HandshakeRefusal> {
        if is_issued_ahead(shown, system_s) {
            return Some(HandshakeRefusal::NotYetValid);
        }
        let chain = self.members.best(shown);
        let is_revoked =
            self.members.is_revoked_itself(chain.claims()) || self.members.signer_is_revoked(chain);
        if !self.may_be_peer(&chain.claims().node) || is_revoked {
            return Some(HandshakeRefusal::Revoked);
        }
        match self.members.objection(chain) {
            None => {}
            // The record of its admission may be on its way.
            Some(Objection::Unrecorded) => return Some(HandshakeRefusal::NotYetValid),
            Some(_) => return Some(HandshakeRefusal::Revoked),
        }
        has_lease_ended(chain.claims(), network_s).then_some(HandshakeRefusal::Expired)
    }

    /// Stores a verified credential from a handshake or a record. Returns true if it takes
    /// precedence over the known one.
    pub(crate) fn handle_credential(&mut self, chain: Chain) -> bool {
        self.members.note_chain(chain)
    }

    /// Notes the credential in a member record.
    pub(crate) fn handle_listing(&mut self, chain: &Chain) {
        self.members.note_listing(chain.claims());
    }

    /// Ends the leases of public members that are due. Returns the members that are no longer
    /// listed.
    pub(crate) fn end_leases(&mut self, network_s: u64) -> Vec<NodeId> {
        self.admissions.places.expire(network_s);
        self.members.end_listings(network_s)
    }

    /// Forgets the credentials of unlisted members that are not peers.
    pub(crate) fn forget_unlisted(&mut self, context: &Context<'_>) {
        self.members
            .forget_unlisted(|node| context.peers.contains_key(node));
    }

    /// Handles a revocation by an admin, the root key or the node itself. `serial` is that of the
    /// signer's credential.
    pub(crate) fn handle_revocation(
        &mut self,
        node: NodeId,
        by: NodeId,
        serial: u64,
        by_root: bool,
    ) {
        self.members.note_revocation(node, by, serial, by_root);
        self.admissions.places.handle_revocation(&node);
        self.push(MembershipOutput::RoutesChanged);
        self.review_revocation();
    }

    /// If we are revoked ourselves, our peers are dropped; if the admins that revoked us were
    /// revoked or demoted, we connect again. Nothing changes if only the admin that signed our
    /// credentials was revoked, because new credentials may be on their way.
    pub(crate) fn review_revocation(&mut self) {
        let is_revoked = self.members.is_revoked_itself(self.members.own().claims());
        if std::mem::replace(&mut self.is_revoked, is_revoked) != is_revoked {
            self.push(MembershipOutput::RevocationChanged);
        }
    }

    /// Signs and broadcasts our member record if its content has changed.
    pub(crate) fn announce(&mut self, context: &Context<'_>, now: Instant) {
        if self.is_revoked
            || self.members.own().claims().roles.admission == wire::Admission::Unlisted
        {
            return;
        }
        let (content, key) = self.member_record(context);
        let is_equivalent =
            |record: &Record| record.content(&self.members.id()).as_ref() == Ok(&content);
        if context.registry.get(&key).is_some_and(is_equivalent) {
            return;
        }
        // Two machines with the same keys overwrite each other's record for as long as both run.
        let pause = if self.has_duplicate(now) {
            DUPLICATE_REPUBLISH_PAUSE
        } else {
            Duration::ZERO
        };
        if self.announced.is_none_or(|at| now >= at + pause) {
            self.announced = Some(now);
            self.publish(content, key, false);
        }
    }

    /// Signs and broadcasts our member record, even if it is unchanged.
    pub(crate) fn renew_member_record(&mut self, context: &Context<'_>) {
        if !self.is_revoked {
            let (content, key) = self.member_record(context);
            self.publish(content, key, false);
        }
    }

    fn member_record(&self, context: &Context<'_>) -> (Content, Key) {
        let chain = self.members.own().clone();
        let key = Key {
            kind: Kind::Member,
            owner: chain.claims().node,
            name: String::new(),
        };
        (
            Content::Member {
                chain,
                candidates: context.candidates.to_vec(),
            },
            key,
        )
    }

    /// Forgets an ephemeral member whose lease has ended, and the invite that it has used up.
    pub(crate) fn forget_ephemeral(&mut self, node: &NodeId, now: Instant) {
        self.members.forget(node);
        self.push(MembershipOutput::RoutesChanged);
        if self
            .invites
            .extract_if(.., |issued| issued.used_by == Some(*node))
            .count()
            > 0
        {
            self.push(MembershipOutput::InvitesChanged);
            self.push(MembershipOutput::WriteBy(
                StateFile::Invites,
                now + PERSIST_DELAY,
            ));
        }
    }

    /// Another machine is running with our keys.
    pub(crate) fn handle_duplicate(&mut self, now: Instant) {
        self.duplicate = Some(now);
    }

    /// Whether another machine has recently been running with our keys.
    pub(crate) fn has_duplicate(&self, now: Instant) -> bool {
        self.duplicate
            .is_some_and(|at| now < at + DUPLICATE_REPORT_TIME)
    }

    /// Adopts new credentials for this node, with another address, name or expiry date. The range
    /// and the kind of membership are what the owner has agreed to, so a credential that changes
    /// them is dropped.
    pub(crate) fn adopt(&mut self, chain: Chain, context: &Context<'_>, now: Instant) {
        let terms = |claims: &wire::Claims| {
            (
                claims.ipv4.trunc(),
                claims.roles.is_public(),
                claims.roles.is_ephemeral,
            )
        };
        if terms(chain.claims()) != terms(self.members.own().claims()) {
            return self.count_drop(crate::DropReason::Credential);
        }
        let moved = chain.claims().ipv4 != self.members.own().claims().ipv4;
        self.members.adopt(chain);
        self.push(MembershipOutput::RoutesChanged);
        self.push(MembershipOutput::Write(StateFile::Network));
        if moved {
            let claims = self.members.own().claims();
            let list = vec![IpAddr::V4(claims.ipv4.addr()), IpAddr::V6(claims.ipv6())];
            self.push(MembershipOutput::Addresses(list));
        }
        self.announce(context, now);
        self.push(MembershipOutput::InvitesChanged);
        self.push(MembershipOutput::CredentialChanged);
    }
}
