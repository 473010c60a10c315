//! Answers requests for certificates: any node passes on the CA, a holder of the root key signs
//! intermediates, and an admin signs the certificates of names: with the root key if it has it.

use super::{Certificates, CertificatesOutput, Context};
use crate::limits::CERTIFICATE_SIGNATURE_RATE;
use crate::store::intermediate_days;
use crate::x509::{self, Key, Level};
use membership::limits::INTERMEDIATE_LIFE_DAYS;
use std::time::Instant;
use wire::certificate::{CertificateMessage, PublicKey, Refusal, Signed, Subject};
use wire::{Claims, Name, NodeId, ShardKey};

impl Certificates {
    /// The answer to a request of a peer, or of this node itself. Only admins send refusals; other
    /// nodes stay silent.
    pub(super) fn answer(
        &mut self,
        node: NodeId,
        zone: &str,
        subject: &Subject,
        context: &Context<'_>,
        now: Instant,
    ) -> Option<CertificateMessage> {
        let requester = context.members.credentials(&node)?;
        let refuse = |reason| {
            let name = if let Subject::Name(name, _) = subject {
                Some(name.clone())
            } else {
                None
            };
            context
                .is_admin()
                .then_some(CertificateMessage::Refused { reason, name })
        };

        if zone != self.store.zone {
            return refuse(Refusal::OtherZone);
        }
        // The request may arrive before our own round has derived the CA or renewed our
        // intermediate.
        self.sign_own_issuers(context);
        let Some(authority) = self.store.saved.authority else {
            return refuse(Refusal::NoIntermediate);
        };

        let (intermediate, leaf) = match subject {
            Subject::Authority => (None, None),
            Subject::Admin(key) => {
                if !requester.roles.admin || !self.may_sign(node, context, now) {
                    return None;
                }
                let intermediate = self.sign_intermediate(*key, context.admin_days(), context)?;
                (Some(intermediate), None)
            }
            Subject::Name(name, key) => {
                if !context.is_admin() || !context.may_certify(requester, name) {
                    return refuse(Refusal::NotOwner);
                }
                if context.root.is_none() && self.own_intermediate(context).is_none() {
                    return refuse(Refusal::NoIntermediate);
                }
                // The budget is checked last, so that refused requests do not use it up. The
                // requester retries in its next round.
                if !self.may_sign(node, context, now) {
                    return None;
                }
                let (intermediate, leaf) = self.sign_leaf(name, *key, requester, context)?;
                self.outputs
                    .push_back(CertificatesOutput::Signed(node, name.clone()));
                (Some(intermediate), Some((name.clone(), leaf)))
            }
        };

        Some(CertificateMessage::Issued {
            authority,
            intermediate,
            leaf,
        })
    }

    /// Derives the CA and renews this node's own intermediate, if it has the root key.
    pub(super) fn sign_own_issuers(&mut self, context: &Context<'_>) {
        let Some(root) = context.root else {
            return;
        };
        if self.store.saved.authority.is_none() {
            self.store.saved.authority =
                x509::derive_authority(root, &self.store.zone, context.terms.generation);
        }
        let days = context.admin_days();
        if self.store.needs_intermediate(days, context.today) {
            let key = Key::of_admin(&self.store.own, &self.store.zone);
            self.store.saved.intermediate = self.sign_intermediate(key.public(), days, context);
        }
    }

    /// Renews this node's own intermediate, and prompts the connected members to ask for what is
    /// due.
    pub fn offer_intermediates(&mut self, context: &Context<'_>) {
        self.sign_own_issuers(context);
        self.outputs.push_back(CertificatesOutput::Write);
        let Some(authority) = self.store.saved.authority else {
            return;
        };
        for peer in context.invited_peers() {
            let prompt = CertificateMessage::Issued {
                authority,
                intermediate: None,
                leaf: None,
            };
            self.outputs
                .push_back(CertificatesOutput::Send(peer, Box::new(prompt)));
        }
    }

    /// Takes one signature from the budget that all peers share. This node's own requests are free.
    fn may_sign(&mut self, node: NodeId, context: &Context<'_>, now: Instant) -> bool {
        node == context.own().node || self.signatures.take(CERTIFICATE_SIGNATURE_RATE, 1, now)
    }

    /// Signs an intermediate that ends after this many days.
    fn sign_intermediate(
        &self,
        key: PublicKey,
        days: u32,
        context: &Context<'_>,
    ) -> Option<Signed> {
        let zone = &self.store.zone;
        let authority = self.store.saved.authority.as_ref()?;
        let by = Key::of_authority(context.root?, zone, x509::generation_of(authority));
        let level = Level::Intermediate {
            authority: &authority.certificate,
        };

        // The form fixes its length, so a shorter one begins in the past.
        let end = u32::from(context.yesterday()?) + days;
        let first_day = end.checked_sub(INTERMEDIATE_LIFE_DAYS)?.try_into().ok()?;
        x509::sign(zone, level, key, first_day, &by)
    }

    /// This admin's intermediate, if it is valid.
    fn own_intermediate(&self, context: &Context<'_>) -> Option<Signed> {
        let is_valid = |it: &Signed| intermediate_days(it).contains(&context.today);
        self.store.saved.intermediate.filter(is_valid)
    }

    /// Returns an intermediate, and a name's certificate under it.
    fn sign_leaf(
        &mut self,
        name: &Name,
        key: PublicKey,
        requester: &Claims,
        context: &Context<'_>,
    ) -> Option<(Signed, Signed)> {
        let zone = &self.store.zone;
        // An ephemeral member gets no long certificate, because any admin can make one with any
        // name, and the log would not show it.
        let (by, intermediate) = if let Some(root) = context.root
            && !requester.roles.is_ephemeral
        {
            let generation = x509::generation_of(self.store.saved.authority.as_ref()?);
            let by = Key::of_issuer(root, zone, generation);
            let signed = self.sign_intermediate(by.public(), INTERMEDIATE_LIFE_DAYS, context)?;
            (by, signed)
        } else {
            self.has_signed = true;
            let by = Key::of_admin(&self.store.own, zone);
            (by, self.own_intermediate(context)?)
        };

        let level = Level::Leaf {
            name,
            intermediate: &intermediate,
        };
        let leaf = x509::sign(zone, level, key, context.yesterday()?, &by)?;
        Some((intermediate, leaf))
    }
}

impl Context<'_> {
    /// The first day of new certificates. They are also valid for a client whose clock is a day
    /// behind.
    fn yesterday(&self) -> Option<u16> {
        self.today.saturating_sub(1).try_into().ok()
    }

    /// Whether a node may have the certificate of a name: its own name, or one under which it may
    /// publish.
    fn may_certify(&self, requester: &Claims, name: &Name) -> bool {
        // Anyone can become a public member. An admin may still refuse a provisional one, and
        // cannot revoke a certificate.
        if requester.roles.is_public() || requester.roles.is_provisional {
            return false;
        }
        if let Some(node) = self.naming.named_node(name, self.members) {
            return node == requester.node;
        }
        let Some(ownership) = self.naming.ownership(name, self.members) else {
            return requester.services.contains(name);
        };
        // Until a claim is attested, an earlier one may still arrive. An admin never attests a
        // reserved name, a name in a shard that it does not hold, anything while it is alone, or
        // the claim of an ephemeral member.
        let is_settled = ownership.holder.basis() != registry::claim::OwnershipBasis::Claimed
            || ownership.hosts.is_some()
            || requester.node == self.own().node
            || (requester.roles.is_ephemeral && self.naming.is_settled())
            || (!self
                .directory
                .known_shard()
                .covers(ShardKey::of_name(name.as_str()))
                && self.directory.was_asked(name, self.now));
        is_settled && !ownership.is_guest && ownership.admits(requester, name)
    }
}
