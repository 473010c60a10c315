//! Which nodes get a session, and this node's own membership.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use ledger::{MachineState, Standing};
use wire::handshake::HandshakeRefusal;
use wire::record::{Content, Key};
use wire::{Chain, Claims, Kind, NodeId, Record};

use super::{Context, Membership, MembershipOutput};
use crate::limits::{DUPLICATE_REPORT_TIME, DUPLICATE_REPUBLISH_PAUSE};
use crate::members::{Status, has_lease_ended};
use component::CommandError;
use component::state::StateFile;
use fastpath::DropReason;

impl Membership {
    /// Whether this node may decide about others.
    pub fn is_admin(&self) -> bool {
        self.members.is_admin(&self.members.own_id())
    }

    /// Fails with the reason unless [`Self::is_admin`].
    pub fn must_be_admin(&self) -> Result<(), CommandError> {
        if self.is_admin() {
            Ok(())
        } else if self.is_revoked {
            Err(CommandError::Revoked)
        } else if self.members.lacks_ledger() && self.members.credential().is_of_root() {
            Err(CommandError::LedgerMissing)
        } else {
            Err(CommandError::NotAdmin)
        }
    }

    /// Whether we want sessions with a node. Once we are revoked, only with admins: one of them may
    /// approve us, or know that the revocation is void.
    pub fn may_be_peer(&self, node: &NodeId) -> bool {
        !self.is_revoked || (self.may_return() && self.members.is_admin(node))
    }

    /// Like [`Membership::may_be_peer`] for a node that calls us, and may be a new admin.
    pub fn may_answer(&self, shown: &Chain) -> bool {
        self.may_be_peer(&shown.claims().node)
            || (self.may_return() && self.members.ledger.lacks_grant_of(shown))
    }

    /// Whether this node was removed, and no approval can undo that. Until then, an admin must be
    /// able to find it.
    pub fn is_out_for_good(&self) -> bool {
        self.is_revoked && !self.may_return()
    }

    /// Whether an admin may still know better than our ledger. Any decision of another machine can
    /// be undone or become void, so only our own departure is final. A public member joins again.
    pub(super) fn may_return(&self) -> bool {
        let own = self.members.own_id();
        let machine = self.members.ledger.machine_of(&own);
        let has_left =
            machine.is_some_and(|it| it.keys.node == own && it.state == MachineState::Left);
        !has_left && !self.members.own().roles.is_public()
    }

    /// Why a node with this credential gets no session. We may know a better credential of the node
    /// than it does. `system_s` is this machine's own clock.
    pub fn refusal(&self, shown: &Chain, system_s: u64) -> Option<HandshakeRefusal> {
        let chain = self.members.best(shown);
        let claims = chain.claims();
        let status = self.members.status_of(&claims.node, Some(chain));
        if status == Status::Refused || !self.may_answer(shown) {
            return Some(HandshakeRefusal::Revoked);
        }

        let standing = self.members.ledger.standing(&claims.node, Some(chain));
        // Our clock may refuse a new pending join, but it does not end one that we know.
        let is_new =
            matches!(standing, Standing::Pending(_)) && self.members.chain(&claims.node).is_none();
        let has_expired =
            has_lease_ended(claims, system_s) || (is_new && system_s > claims.expires_s);
        has_expired.then_some(HandshakeRefusal::Expired)
    }

    /// Stores a verified credential from a handshake or a record.
    pub fn handle_credential(&mut self, chain: Chain) {
        let node = chain.claims().node;
        if node != self.members.own_id() {
            self.members.note_chain(chain);
        }
        if self.members.credentials(&node).is_some() {
            self.offers.release(&node);
        }
    }

    /// Frees the place of a public member that was revoked.
    pub fn handle_refused(&mut self, node: &NodeId) {
        if self.members.is_removed(node) {
            self.admissions.places.handle_revocation(node);
        }
    }

    /// Forgets the credential of a node whose lease has ended, or that can no longer be a member.
    pub fn forget_credential(&mut self, node: &NodeId) {
        self.members.forget(node);
    }

    /// Reports a change of our own claims, or of our membership.
    pub(super) fn review_own_claims(&mut self) {
        let is_revoked = self.members.is_removed(&self.members.own_id());
        if std::mem::replace(&mut self.is_revoked, is_revoked) != is_revoked {
            self.push(MembershipOutput::RevocationChanged);
        }

        let addresses = addresses_of(self.members.own());
        if std::mem::replace(&mut self.addresses, addresses) != addresses {
            self.push(MembershipOutput::Addresses(addresses.into()));
        }
        self.push(MembershipOutput::RoutesChanged);
        self.push(MembershipOutput::InvitesChanged);
        self.push(MembershipOutput::ClaimsChanged);
    }

    /// Adopts a new credential for this node. The range and the kind of membership are what the
    /// owner has agreed to, so a credential that changes them is dropped.
    pub fn adopt(&mut self, chain: Chain, context: &Context<'_>) {
        let terms = |chain: &Chain| {
            let Claims { ipv4, roles, .. } = chain.claims();
            (ipv4.trunc(), roles.is_public(), roles.is_ephemeral)
        };
        if terms(&chain) != terms(self.members.credential()) {
            return self.count_drop(DropReason::Credential);
        }

        self.members.adopt(chain);
        self.push(MembershipOutput::Write(StateFile::Network));
        self.announce(context);
    }

    /// Notes the credential in a member record.
    pub fn handle_listing(&mut self, chain: &Chain) {
        self.members.note_listing(chain.claims());
    }

    /// Ends the leases of public members that are due. Returns the members that are no longer
    /// listed.
    pub fn end_leases(&mut self, system_s: u64) -> Vec<NodeId> {
        self.admissions.places.expire(system_s);
        self.members.end_listings(system_s)
    }

    /// Forgets the credentials of unlisted members that are not peers.
    pub fn forget_unlisted(&mut self, context: &Context<'_>) {
        self.members
            .forget_unlisted(|node| context.peers.is_peer(node));
    }

    /// Signs and broadcasts our member record if its content has changed.
    pub fn announce(&mut self, context: &Context<'_>) {
        let now = context.now;
        if self.is_revoked || self.members.own().roles.admission == wire::Admission::Unlisted {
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
            self.publish(content, key);
        }
    }

    /// Signs and broadcasts our member record, even if it is unchanged.
    pub fn renew_member_record(&mut self, context: &Context<'_>) {
        if !self.is_revoked {
            let (content, key) = self.member_record(context);
            self.publish(content, key);
        }
    }

    fn member_record(&self, context: &Context<'_>) -> (Content, Key) {
        let chain = self.members.credential().clone();
        let key = Key::only(Kind::Member, chain.claims().node);
        (
            Content::Member {
                chain,
                candidates: context.candidates.to_vec(),
            },
            key,
        )
    }

    /// Another machine is running with our keys.
    pub fn handle_duplicate(&mut self, now: Instant) {
        self.duplicate = Some(now);
    }

    /// Whether another machine has recently been running with our keys.
    pub fn has_duplicate(&self, now: Instant) -> bool {
        self.duplicate
            .is_some_and(|at| now < at + DUPLICATE_REPORT_TIME)
    }
}

pub(super) fn addresses_of(claims: &Claims) -> [IpAddr; 2] {
    [claims.ipv4.addr().into(), claims.ipv6().into()]
}
