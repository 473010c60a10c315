//! An admin's decision about a joiner, with its own invite or that of any other admin.

use super::{Context, Membership, MembershipOutput, is_promised};
use crate::members::{InvalidUse, KnownInvite};
use ipnet::IpNet;
use std::net::Ipv4Addr;
use wire::credential::Claims;
use wire::enrolment::{EnrolmentRefusal, Request};
use wire::invite::{InviteRole, Terms};
use wire::record::{Content, InviteFact};
use wire::{Chain, InviteId, Kind, Name, NodeId, NoisePublicKey};

impl Membership {
    /// Whether we sign the credentials of this invite's joiners. Otherwise we can only admit them
    /// provisionally.
    pub(super) fn may_redeem(&self, id: &InviteId, context: &Context<'_>) -> bool {
        let trusts_maker = |invite: &KnownInvite| self.may_rely_on(invite.maker(), context);
        self.issued(id).is_some()
            || (self.is_admin() && self.members.invite(id).is_some_and(trusts_maker))
    }

    /// Decides whether to admit a joiner, and signs its credential.
    pub(super) fn redeem(
        &self,
        terms: &Terms,
        joiner: &Request,
        noise_key: NoisePublicKey,
        context: &mut Context<'_>,
    ) -> Result<Chain, EnrolmentRefusal> {
        let chain = match self.earlier_credential(terms, &joiner.node, noise_key) {
            Some(chain) => self.repeat_credential(terms, chain, context)?,
            None => {
                self.check_use(terms, &joiner.node, context)?;
                let claims = match terms.replaces {
                    Some(old) => {
                        let old = self.replaced_claims(&old, &joiner.node)?;
                        self.successor_claims(old, joiner.node, noise_key, context)
                    }
                    None => self.claims_of_invite(terms, joiner, noise_key, context)?,
                };
                self.check_role(terms, &claims)?;
                self.sign_claims(claims, joiner.binding, context)
                    .map_err(|_| self.inability(terms))?
            }
        };
        if self.members.is_revoked(&chain) {
            Err(EnrolmentRefusal::Revoked)
        } else {
            Ok(chain)
        }
    }

    /// Fails for an admin's claims and for a replacement, unless the invite is our own. Any admin
    /// can publish any terms, so they must neither make the root key sign, nor make us revoke a
    /// member.
    fn check_role(&self, terms: &Terms, claims: &Claims) -> Result<(), EnrolmentRefusal> {
        let is_allowed =
            (!claims.roles.admin && terms.replaces.is_none()) || self.issued(&terms.id).is_some();
        if is_allowed {
            Ok(())
        } else {
            Err(EnrolmentRefusal::NeedsAdmin)
        }
    }

    /// The credential of a machine that asks again, because the answer was lost or one of us has
    /// restarted.
    fn earlier_credential(
        &self,
        terms: &Terms,
        node: &NodeId,
        noise_key: NoisePublicKey,
    ) -> Option<Chain> {
        let journalled = self
            .issued(&terms.id)
            .filter(|issued| issued.used_by == Some(*node));
        let chain = match journalled.and_then(|issued| issued.chain.as_ref()) {
            // An admin may have issued a newer credential for it in the meantime.
            Some(bytes) => self
                .members
                .best(&Chain::verify(bytes, &self.members.id()).ok()?)
                .clone(),
            None => self
                .members
                .chain(node)
                .filter(|_| self.has_used(terms, node))?
                .clone(),
        };
        (!chain.is_provisional() && chain.claims().noise_key == noise_key).then_some(chain)
    }

    /// Whether a machine has joined with this invite before.
    pub(super) fn has_used(&self, terms: &Terms, node: &NodeId) -> bool {
        if terms.is_only_counted() {
            return self.members.is_ephemeral(node)
                || self.issuer_state.has_admitted(&terms.id, node);
        }
        self.members
            .invite(&terms.id)
            .is_some_and(|invite| invite.use_by(node).is_some())
    }

    /// A joiner trusts a responder without the invite's secret only if that has signed its
    /// credential.
    fn repeat_credential(
        &self,
        terms: &Terms,
        chain: Chain,
        context: &Context<'_>,
    ) -> Result<Chain, EnrolmentRefusal> {
        self.check_role(terms, chain.claims())?;
        let is_ours = chain
            .admin()
            .is_none_or(|admin| admin.node == context.identity.node());
        if is_ours || self.issued(&terms.id).is_some() || self.members.is_revoked(&chain) {
            return Ok(chain);
        }
        if chain
            .admin()
            .is_some_and(|signer| !self.may_rely_on(signer.node, context))
        {
            return Err(self.inability(terms));
        }
        let claims = Claims {
            serial: chain.claims().serial.saturating_add(1),
            ..chain.claims().clone()
        };
        self.sign_claims(claims, chain.binding(), context)
            .map_err(|_| self.inability(terms))
    }

    /// Fails unless the invite has a use for this machine now.
    pub(super) fn check_use(
        &self,
        terms: &Terms,
        node: &NodeId,
        context: &Context<'_>,
    ) -> Result<(), EnrolmentRefusal> {
        let issued = self.issued(&terms.id);
        let known = self.members.invite(&terms.id);
        let invalid = known.and_then(|invite| invite.invalid_use(node));
        if invalid == Some(InvalidUse::Surplus) || issued.is_some_and(|it| it.used_by.is_some()) {
            return Err(EnrolmentRefusal::Used);
        }
        if issued.is_some_and(|it| it.is_cancelled.is_some())
            || known.is_some_and(|it| it.is_cancelled())
        {
            return Err(EnrolmentRefusal::Cancelled);
        }
        let has_expired = match issued {
            Some(issued) => issued.seconds_left(context.system_s) == 0,
            // Peers must not revive an invite by outvoting our clock.
            None => context.network_s.max(context.system_s) >= terms.expires_s,
        };
        if has_expired || invalid.is_some() {
            return Err(EnrolmentRefusal::Expired);
        }
        // Without its records, we could not count more than one use.
        let has_room = context
            .registry
            .has_room(Kind::InviteUse, context.identity.node());
        let can_count = known.is_some() && (has_room || terms.is_only_counted());
        if can_count || issued.is_some_and(|it| it.limit() == Some(1)) {
            Ok(())
        } else {
            Err(self.inability(terms))
        }
    }

    /// The refusal if this node cannot admit a joiner that another one could.
    pub(super) fn inability(&self, terms: &Terms) -> EnrolmentRefusal {
        if self.issued(&terms.id).is_some() {
            EnrolmentRefusal::Unable
        } else {
            EnrolmentRefusal::NeedsAdmin
        }
    }

    fn claims_of_invite(
        &self,
        terms: &Terms,
        joiner: &Request,
        noise_key: NoisePublicKey,
        context: &mut Context<'_>,
    ) -> Result<Claims, EnrolmentRefusal> {
        let name = self.name_for(terms.name.as_ref(), joiner, context)?;
        let address = match terms.address() {
            Some(address) if self.has_address(&joiner.node, address) => Ok(address),
            Some(address) => self.free_address(Some(address), Some(&terms.id)),
            None => self.any_free_address(terms.is_ephemeral, context),
        };
        let address = address.map_err(|_| EnrolmentRefusal::AddressTaken)?;
        let admin = terms.role == InviteRole::Admin;
        let mut claims = self.new_claims(joiner.node, noise_key, name, address, admin, context);
        claims.roles.is_ephemeral = terms.is_ephemeral;
        claims.services.clone_from(&terms.services);
        claims.tags.clone_from(&terms.tags);
        Ok(claims)
    }

    /// Whether an address belongs to this member.
    pub(super) fn has_address(&self, node: &NodeId, address: Ipv4Addr) -> bool {
        let prefix = IpNet::V4(address.into());
        self.members.owners().any(|owned| owned == (prefix, *node))
    }

    /// The claims of the node that a joiner replaces. Refused if others have revoked that node.
    fn replaced_claims(&self, old: &NodeId, joiner: &NodeId) -> Result<&Claims, EnrolmentRefusal> {
        let chain = self.members.chain(old).ok_or(EnrolmentRefusal::Revoked)?;
        if self
            .members
            .is_revoked_by_others(old, chain.claims().roles.admin)
            || self.members.signer_is_revoked(chain)
        {
            return Err(EnrolmentRefusal::Revoked);
        }
        if old == joiner {
            Err(EnrolmentRefusal::Unable)
        } else {
            Ok(chain.claims())
        }
    }

    /// The name that the invite promises, or else the requested one, with a number if it is taken.
    pub(super) fn name_for(
        &self,
        promised: Option<&Name>,
        joiner: &Request,
        context: &Context<'_>,
    ) -> Result<Name, EnrolmentRefusal> {
        let user = |name: &Name| context.naming.user_of_name(name, &self.members);
        let free = |name: &Name| user(name).is_none_or(|user| user == joiner.node);
        if let Some(name) = promised {
            return if free(name) {
                Ok(name.clone())
            } else {
                Err(EnrolmentRefusal::NameTaken)
            };
        }
        let free = |name: &Name| {
            !self.offers.reserves_name(name, &joiner.node)
                && free(name)
                && !is_promised(name, &self.members, &self.invites)
                && !self.members.policy_names.contains(name)
        };
        let numbered = (2..10_000)
            .take_while(|_| !joiner.requires_exact_name)
            .map(|n| joiner.name.numbered(n));
        std::iter::once(joiner.name.clone())
            .chain(numbered)
            .find(free)
            .ok_or(EnrolmentRefusal::NameTaken)
    }

    /// Publishes that a machine has used an invite, unless an admin already has.
    pub(super) fn record_use(&mut self, id: &InviteId, node: NodeId, context: &Context<'_>) {
        let Some(invite) = self
            .members
            .invite(id)
            .filter(|invite| !invite.terms().is_only_counted())
        else {
            return;
        };
        if invite
            .use_by(&node)
            .is_none_or(|known| known.is_provisional)
        {
            // With a slow clock, the date must not rank this machine before those that we know.
            let at_s = latest_use_s(invite).max(context.network_s);
            self.publish_fact(*id, InviteFact::Used { node, at_s });
        }
    }

    /// Adds one to our count of the uses of an invite.
    pub(super) fn count_use(&mut self, id: &InviteId) {
        let Some(invite) = self.members.invite(id) else {
            return;
        };
        let mut status = invite.status_of(self.members.own().claims().node);
        status.count = status.count.saturating_add(1);
        self.publish_fact(*id, InviteFact::Status(status));
    }

    pub(super) fn publish_fact(&mut self, invite: InviteId, fact: InviteFact) {
        let by = self.members.own().claims().node;
        let key = fact.key(by, &invite);
        let content = Box::new(Content::Invite { by, invite, fact });
        self.push(MembershipOutput::Publish {
            content,
            key,
            with_root: false,
        });
    }
}

/// The date of the latest use that an admin has recorded, in seconds since 1970; 0 if there is
/// none.
pub(super) fn latest_use_s(invite: &KnownInvite) -> u64 {
    invite
        .uses
        .iter()
        .filter(|it| !it.is_provisional)
        .map(|it| it.at_s)
        .max()
        .unwrap_or(0)
}
