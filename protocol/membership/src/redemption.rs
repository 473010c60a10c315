//! An admin's decision about a joiner, with its own invite or that of any other admin.

use std::net::Ipv4Addr;

use ipnet::IpNet;
use ledger::{Admission, Cause, Decision, Invite, InviteEnd, Keys};
use wire::credential::LeasedInvite;
use wire::enrolment::{EnrolmentRefusal, Request};
use wire::invite::{InviteProof, InviteRole, Terms};
use wire::{Chain, Claims, Name, NodeId};

use super::{Context, Membership};
use crate::invites::is_promised;
use crate::machines::items_of;
use crate::members::seconds_left;
use crate::roles::appointment;
use component::CommandError;

/// A joiner that has proved its keys and its invite.
pub(super) struct Applicant {
    pub(super) request: Request,
    pub(super) keys: Keys,
    pub(super) proof: InviteProof,
    /// The provisional chain that it has signed.
    pub(super) shown: Option<Chain>,
}

impl Membership {
    /// Decides whether to admit a joiner, writes its admission, and signs its credential.
    pub(super) fn redeem(
        &mut self,
        invite: &Invite,
        joiner: &Applicant,
        context: &mut Context<'_>,
    ) -> Result<Chain, EnrolmentRefusal> {
        let terms = invite.terms();
        let node = joiner.keys.node;
        if self.members.is_removed(&node) {
            return Err(EnrolmentRefusal::Revoked);
        }
        if self.members.is_suspended(&node) {
            return Err(EnrolmentRefusal::Suspended);
        }

        // Any admin can write any terms, so they must neither make the root key sign, nor make us
        // revoke a member.
        if !terms.may_be_provisional() && self.issued(&terms.id).is_none() {
            return Err(EnrolmentRefusal::NeedsAdmin);
        }

        let signed = if self.members.ledger.has_used(&node, &invite.entry) {
            self.repeat_credential(invite, joiner, context)
        } else {
            self.check_use(invite, &node, context)?;
            match terms.replaces {
                Some(old) => self.replace(invite, old, joiner, context),
                None => {
                    let claims = self.claims_of_invite(invite, joiner, context)?;
                    self.admit_newcomer(invite, claims, joiner, context)
                }
            }
        };
        signed.map_err(|_| self.inability(terms))
    }

    /// A credential for a machine that asks again, because the answer was lost or one of us has
    /// restarted.
    fn repeat_credential(
        &self,
        invite: &Invite,
        joiner: &Applicant,
        context: &mut Context<'_>,
    ) -> Result<Chain, CommandError> {
        let machine = self.members.ledger.machine_of(&joiner.keys.node);
        let machine = machine.filter(|machine| machine.keys == joiner.keys);
        let mut claims = self.claims_for(&machine.ok_or(CommandError::Revoked)?, context);
        if invite.terms().role == InviteRole::Admin
            && let Some(granted) = self.members.ledger.granted_credential(claims.node)
        {
            return Ok(granted);
        }
        claims.invite = lease_of(invite, joiner);
        self.sign_claims(claims, joiner.keys.binding, context)
    }

    /// Fails unless the invite has a use for this machine now.
    pub(super) fn check_use(
        &self,
        invite: &Invite,
        node: &NodeId,
        context: &Context<'_>,
    ) -> Result<(), EnrolmentRefusal> {
        let terms = invite.terms();
        let pending = self.members.pending(invite).map(|it| it.claims().node);
        let on_their_way = self.issuer_state.admitted_with(&terms.id);
        let on_their_way = on_their_way.filter(|it| self.members.chain(it).is_none());
        let is_other = |it: &NodeId| it != node && !self.members.ledger.has_machine(it);
        let others = pending.chain(on_their_way).filter(is_other).count();

        let limit = self.issued(&terms.id).and_then(|issued| issued.limit());
        let was_used_up = limit.is_some_and(|limit| {
            let before = self.members.legacy().invites.get(&terms.id);
            let earlier = before.map_or(0, |invite| invite.machines.len());
            let in_ledger = || self.members.ledger.uses_of(&invite.entry).count();
            earlier > 0 && earlier + in_ledger() >= limit as usize
        });

        if was_used_up || invite.uses_left.is_some_and(|left| others >= left as usize) {
            return Err(EnrolmentRefusal::Used);
        }
        match self.members.end_of(invite) {
            Some(InviteEnd::Cancelled) => Err(EnrolmentRefusal::Cancelled),
            None if self.members.ledger.is_for_inactive_user(invite) => {
                Err(EnrolmentRefusal::Suspended)
            }
            None if seconds_left(terms.expires_s, context.system_s) > 0 => Ok(()),
            None | Some(InviteEnd::Closed) => Err(EnrolmentRefusal::Expired),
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
        invite: &Invite,
        joiner: &Applicant,
        context: &mut Context<'_>,
    ) -> Result<Claims, EnrolmentRefusal> {
        let terms = invite.terms();
        let node = joiner.keys.node;
        if self.members.ledger.has_machine(&node) {
            // A second invite would change a member without a person's decision about it.
            return Err(EnrolmentRefusal::Used);
        }

        let name = self.name_for(terms.name.as_ref(), &joiner.request, context)?;
        let address = match terms.address().or(self.offers.address_of(&node)) {
            Some(address) if self.has_address(&node, address) => Ok(address),
            Some(address) => self.free_address(Some(address), Some(&terms.id)),
            None => self.any_free_address(terms.is_ephemeral, context),
        };
        let address = address.map_err(|_| EnrolmentRefusal::AddressTaken)?;

        let mut claims = self.new_claims(joiner.keys, name, address, context);
        claims.roles.admin = terms.role == InviteRole::Admin;
        claims.roles.is_ephemeral = terms.is_ephemeral;
        claims.invite = lease_of(invite, joiner);
        if terms.is_only_counted() {
            claims.services.clone_from(&terms.services);
            claims.tags.clone_from(&terms.tags);
        }
        Ok(claims)
    }

    fn admit_newcomer(
        &mut self,
        invite: &Invite,
        claims: Claims,
        joiner: &Applicant,
        context: &Context<'_>,
    ) -> Result<Chain, CommandError> {
        let node = claims.node;
        let chain = self.sign_claims(claims, joiner.keys.binding, context)?;
        let claims = chain.claims();

        // No other node knows of an ephemeral machine before it has started.
        if claims.roles.is_ephemeral {
            self.offers
                .reserve(node, claims.name.clone(), claims.ipv4.addr(), context.now);
        }
        if invite.terms().is_only_counted() {
            let is_repeated = self
                .issuer_state
                .admitted_with(&invite.terms().id)
                .any(|it| it == node);
            if !is_repeated {
                self.count_use(invite.entry, context);
            }
            return Ok(chain);
        }

        let admission = Admission {
            items: items_of(invite.terms()),
            is_approved: claims.roles.admin,
            invite: Some(invite.entry),
            owner: invite.terms().owner.clone(),
            ..Admission::of(claims, chain.binding())
        };
        if claims.roles.admin {
            for decision in appointment(admission, &chain) {
                self.decide_as_root(decision, Cause::Request(node), context)?;
            }
        } else {
            self.decide(
                Decision::Admit(Box::new(admission)),
                Cause::Request(node),
                context,
            )?;
        }
        Ok(chain)
    }

    /// Revokes the present keys of a machine, and admits those of the joiner in their place.
    fn replace(
        &mut self,
        invite: &Invite,
        old: NodeId,
        joiner: &Applicant,
        context: &mut Context<'_>,
    ) -> Result<Chain, CommandError> {
        let unknown = || CommandError::NoSuchNode(old.to_string());
        let machine = self.members.ledger.machine_of(&old).ok_or_else(unknown)?;
        let is_admin = invite.terms().role == InviteRole::Admin && self.needs_end(&old);

        // The invite was for other keys, or for a machine that was not an admin.
        let is_outdated = machine.keys.node != old || self.needs_end(&old) != is_admin;
        if is_outdated || self.members.last_claims(&joiner.keys.node).is_some() {
            return Err(unknown());
        }

        let admission = Admission {
            keys: joiner.keys,
            name: machine.name.clone(),
            ipv4: machine.ipv4,
            items: vec![],
            is_ephemeral: machine.is_ephemeral,
            is_approved: is_admin,
            invite: Some(invite.entry),
            successor_of: Some(machine.id),
            owner: None,
        };
        let cause = Cause::Request(joiner.keys.node);
        let mut decisions = self.readmission(admission, None, cause.clone(), context)?;
        let revocation = Decision::Revoke {
            machine: machine.id,
            node: old,
        };
        decisions.insert(0, (revocation, cause.clone()));

        if is_admin {
            let end = self.end_of(old).into_iter().map(|it| (it, cause.clone()));
            for (decision, cause) in end.chain(decisions).collect::<Vec<_>>() {
                self.decide_as_root(decision, cause, context)?;
            }
        } else {
            self.decide_all(decisions, context)?;
        }

        let successor = self
            .members
            .ledger
            .machine_of(&joiner.keys.node)
            .ok_or_else(unknown)?;
        let mut claims = self.claims_for(&successor, context);
        claims.roles.admin = is_admin;
        let chain = self.sign_claims(claims, joiner.keys.binding, context)?;
        if is_admin {
            self.decide_as_root(crate::members::grant(machine.id, &chain), cause, context)?;
        }
        Ok(chain)
    }

    /// Whether an address belongs to this member, or is reserved for this joiner.
    pub(super) fn has_address(&self, node: &NodeId, address: Ipv4Addr) -> bool {
        let owner = self.members.owner(IpNet::V4(address.into()));
        owner.map_or(self.offers.address_of(node) == Some(address), |it| {
            it == *node
        })
    }

    /// The name that the invite promises, or else the requested one, with a number if it is taken.
    pub(super) fn name_for(
        &self,
        promised: Option<&Name>,
        joiner: &Request,
        context: &Context<'_>,
    ) -> Result<Name, EnrolmentRefusal> {
        let wanted = promised.unwrap_or(&joiner.name);
        let must_be_exact = promised.is_some() || joiner.requires_exact_name;
        let name = self.free_name(wanted, joiner.node, promised.is_some(), context);
        name.filter(|name| name == wanted || !must_be_exact)
            .ok_or(EnrolmentRefusal::NameTaken)
    }

    /// A name for a node: `wanted`, or else that with a number. Unless an admin has chosen it, it
    /// must not be one that an invite reserves or the policy uses.
    pub(super) fn free_name(
        &self,
        wanted: &Name,
        node: NodeId,
        is_chosen: bool,
        context: &Context<'_>,
    ) -> Option<Name> {
        let is_unused = |name: &Name| {
            let user = context.naming.user_of_name(name, &self.members);
            user.is_none_or(|user| user == node)
        };
        let is_free = |name: &Name| {
            is_unused(name)
                && !self.offers.reserves_name(name, &node)
                && !is_promised(name, &self.members)
                && !self.members.policy_names.contains(name)
        };

        if is_chosen && is_unused(wanted) {
            return Some(wanted.clone());
        }
        let numbered = (2..10_000).map(|number| wanted.numbered(number));
        std::iter::once(wanted.clone())
            .chain(numbered)
            .find(is_free)
    }
}

fn lease_of(invite: &Invite, joiner: &Applicant) -> Option<Box<LeasedInvite>> {
    let leased = LeasedInvite {
        entry: invite.entry,
        proof: joiner.proof,
    };
    invite.terms().is_ephemeral.then(|| Box::new(leased))
}
