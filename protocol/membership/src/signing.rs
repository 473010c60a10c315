//! Signs credentials, and gives members a new one when they need it.
//!
//! A permanent member's credential only opens sessions with peers that lack its admission. An
//! ephemeral or public member's credential is its lease.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use ledger::{Keys, Standing};
use wire::control::Message;
use wire::credential::{CHAIN_LENGTH_MAX, LeasedInvite};
use wire::{Chain, Claims, KeyBinding, Name, NodeId, Roles};

use super::{Context, Membership};
use crate::limits::{CREDENTIALS_PER_SECOND, NEVER_S};
use crate::members::serial;
use component::CommandError;
use fastpath::DropReason;

impl Membership {
    /// The claims of a permanent member's credential.
    pub(super) fn new_claims(
        &self,
        keys: Keys,
        name: Name,
        address: Ipv4Addr,
        context: &mut Context<'_>,
    ) -> Claims {
        Claims {
            network: self.members.id(),
            node: keys.node,
            noise_key: keys.noise_key,
            name,
            ipv4: Ipv4Net::new_assert(address, self.members.range().prefix_len()),
            kept_ipv6: None,
            former_name: None,
            prefixes: vec![],
            tags: vec![],
            services: vec![],
            roles: Roles {
                admission: self.members.admission_of_invited(),
                needs_ledger: true,
                ..Roles::default()
            },
            serial: serial(context.system_s, context.random),
            not_before_s: context.system_s,
            expires_s: NEVER_S,
            invite: None,
        }
    }

    /// Signs claims: for admins with the root key, for members with our own key.
    pub(super) fn sign_claims(
        &self,
        claims: Claims,
        binding: KeyBinding,
        context: &Context<'_>,
    ) -> Result<Chain, CommandError> {
        if claims.roles.admin {
            return Ok(Chain::of_root(claims, binding, self.root_key()?));
        }

        self.must_be_admin()?;
        let own = self.members.admin_credential(context.identity.node());
        let own = own.ok_or(CommandError::LedgerMissing)?;
        let chain = own.extend(claims, binding, &context.identity.signing)?;
        if chain.encode().len() > CHAIN_LENGTH_MAX {
            return Err(CommandError::TooLong);
        }
        Ok(chain)
    }

    /// The claims of a new credential for a machine in the ledger.
    pub(super) fn claims_for(
        &self,
        machine: &ledger::Machine,
        context: &mut Context<'_>,
    ) -> Claims {
        let mut claims = self.new_claims(machine.keys, machine.name.clone(), machine.ipv4, context);
        claims.kept_ipv6 = self.members.claims_in(machine, claims.node).kept_ipv6;
        claims.roles.is_ephemeral = machine.is_ephemeral;
        claims
    }

    /// Whether peers that lack some entries would refuse our credential.
    fn wants_credential(&self) -> bool {
        let own = self.members.credential();
        let ledger = &self.members.ledger;
        match ledger.standing(&own.claims().node, Some(own)) {
            Standing::Member => own.is_provisional() || ledger.is_former_admin(&own.guarantor()),
            Standing::Pending(invite) => invite.terms().is_only_counted(),
            Standing::Leased | Standing::Undecided | Standing::Suspended | Standing::Refused => {
                false
            }
        }
    }

    /// Asks a connected admin for a new credential, if we want one.
    pub(super) fn ask_for_credential(&mut self, context: &Context<'_>) {
        if !self.wants_credential() {
            return;
        }
        let mut peers = context.peers.connected();
        if let Some(admin) = peers.find(|node| self.members.is_admin(node)) {
            self.send(admin, Message::WantCredential);
        }
    }

    /// Answers a member that wants a new credential.
    pub fn handle_want_credential(&mut self, node: NodeId, context: &mut Context<'_>) {
        let may_answer = self.is_admin()
            && self.members.credentials(&node).is_some()
            && context
                .limiter
                .take_share("credentials", CREDENTIALS_PER_SECOND);
        let chain = may_answer
            .then(|| self.next_credential(node, context))
            .flatten();
        if let Some(chain) = chain {
            self.members.note_chain(chain.clone());
            let chain = chain.encode().into();
            self.send(node, Message::Credential { chain });
        }
    }

    fn next_credential(&mut self, node: NodeId, context: &mut Context<'_>) -> Option<Chain> {
        let shown = self.members.chain(&node)?;
        let binding = shown.binding();
        match self.members.ledger.standing(&node, Some(shown)) {
            Standing::Member => {
                let machine = self.members.ledger.machine_of(&node)?;
                let claims = self.claims_for(&machine, context);
                self.sign_claims(claims, binding, context).ok()
            }
            // The lease confirms a provisional member that would otherwise fill the ledger.
            Standing::Pending(invite) if invite.terms().is_only_counted() => {
                let entry = invite.entry;
                let mut claims = shown.claims().clone();
                claims.expires_s = NEVER_S;
                claims.invite = Some(Box::new(LeasedInvite {
                    entry,
                    proof: shown.invite_proof()?,
                }));
                let lease = self.sign_claims(claims, binding, context).ok()?;
                self.count_use(entry, context);
                Some(lease)
            }
            // Our last answer was lost.
            Standing::Leased if shown.claims().invite.is_some() => Some(shown.clone()),
            Standing::Leased
            | Standing::Pending(_)
            | Standing::Undecided
            | Standing::Suspended
            | Standing::Refused => None,
        }
    }

    /// Adopts the credential that we have asked for, or notes that of a provisional member.
    pub fn handle_new_credential(&mut self, bytes: &[u8], context: &Context<'_>) {
        let chain = match Chain::verify(bytes, &self.members.id()) {
            Ok(chain) if chain.is_provisional() => return self.handle_pending_join(chain),
            chain => chain.ok(),
        };
        let chain = chain.filter(|chain| {
            Keys::of(chain) == Keys::of(self.members.credential())
                && self.members.is_admin(&chain.guarantor())
        });
        match chain.filter(|_| self.wants_credential()) {
            Some(chain) => self.adopt(chain, context),
            None => self.count_drop(DropReason::Credential),
        }
    }
}
