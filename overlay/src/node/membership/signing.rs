//! Signs credentials and revocations, as an admin.

use super::{Context, Membership, MembershipOutput, Step};
use crate::limits::CREDENTIAL_LIFE_S;
use crate::members::{Objection, serial};
use crate::node::naming::Naming;
use crate::node::{CommandError, Event, Selected};
use ipnet::Ipv4Net;
use std::net::Ipv4Addr;
use std::time::Instant;
use wire::credential::{CHAIN_LENGTH_MAX, Claims, Roles, SERIAL_BITS};
use wire::record::{Content, Key};
use wire::{Chain, KeyBinding, Kind, Name, NodeId, NoisePublicKey};

impl Membership {
    pub(super) fn new_claims(
        &self,
        node: NodeId,
        noise_key: NoisePublicKey,
        name: Name,
        address: Ipv4Addr,
        admin: bool,
        context: &mut Context<'_>,
    ) -> Claims {
        let unix_s = self.signing_time_s(context);
        let length = self.members.range().prefix_len();
        Claims {
            network: self.members.id(),
            node,
            noise_key,
            name,
            ipv4: Ipv4Net::new(address, length).expect("the range's own length"),
            kept_ipv6: None,
            former_name: None,
            prefixes: vec![],
            tags: vec![],
            services: vec![],
            roles: Roles {
                admin,
                admission: self.members.own().claims().roles.admission,
                ..Roles::default()
            },
            serial: serial(unix_s, context.random),
            not_before_s: unix_s,
            expires_s: unix_s + CREDENTIAL_LIFE_S,
        }
    }

    /// The date for credentials that we sign. An earlier date gives precedence for names and
    /// addresses, so a slow clock must not put it before our own.
    pub(super) fn signing_time_s(&self, context: &Context<'_>) -> u64 {
        context
            .network_s
            .max(self.members.own().claims().not_before_s)
    }

    /// Signs claims: for admins with the root key, for members with our own key.
    pub(super) fn sign_claims(
        &self,
        claims: Claims,
        binding: KeyBinding,
        context: &Context<'_>,
    ) -> Result<Chain, CommandError> {
        self.must_be_admin()?;
        if claims.roles.admin && claims.roles.is_ephemeral {
            return Err(CommandError::EphemeralAdmin);
        }
        let chain = if claims.roles.admin {
            let root = self
                .members
                .network
                .root
                .as_ref()
                .ok_or(CommandError::NotRoot)?;
            Chain::of_root(claims, binding, root)
        } else {
            self.members
                .own()
                .extend(claims, binding, &context.identity.signing)?
        };
        // An admin's credential is included in each one that the admin signs, so it may use only
        // half of the length.
        let length_max = if chain.claims().roles.admin {
            CHAIN_LENGTH_MAX / 2
        } else {
            CHAIN_LENGTH_MAX
        };
        if chain.encode().len() > length_max {
            Err(CommandError::TooLong)
        } else {
            Ok(chain)
        }
    }

    /// Issues and publishes a new credential for a member, with these claims and the next serial.
    pub(crate) fn reissue(
        &mut self,
        claims: Claims,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let event = Event::Reissued(claims.node, claims.name.clone(), claims.ipv4.addr().into());
        let node = claims.node;
        let invite = self
            .members
            .chain(&node)
            .and_then(Chain::terms)
            .map(|terms| terms.id);
        let chain = self.sign_next(claims, context)?;
        self.publish_chain(chain);
        if let Some(invite) = invite {
            // Any credential confirms a provisional member, so no backdated one may take its use
            // from now on.
            self.record_use(&invite, node, context);
        }
        self.push(MembershipOutput::Event(event));
        Ok(())
    }

    /// Signs a member's next credential, with these claims.
    pub(super) fn sign_next(
        &self,
        mut claims: Claims,
        context: &Context<'_>,
    ) -> Result<Chain, CommandError> {
        if claims.roles.is_public() {
            return Err(CommandError::Public(claims.name));
        }
        let unix_s = self.signing_time_s(context);
        claims
            .former_name
            .take_if(|former| context.network_s >= former.until_s);
        if claims.roles.admin {
            claims.serial = claims
                .serial
                .max(self.members.demotion_serial(&claims.node).unwrap_or(0));
        }
        if claims.roles.is_provisional {
            // The node has chosen these itself, and they decide who keeps a name.
            claims.serial = unix_s << SERIAL_BITS;
            claims.not_before_s = unix_s;
        }
        // Do not use the time: neither a fast clock nor a malicious admin may push serials towards
        // their maximum.
        claims.serial = claims.serial.saturating_add(1);
        // Keep the old date: with a fast clock, a new one would make older nodes refuse it once the
        // clock is corrected.
        claims.not_before_s = claims.not_before_s.min(unix_s);
        // Keep a later old date: with a slow clock, the new one may already have passed.
        claims.expires_s = claims.expires_s.max(unix_s + CREDENTIAL_LIFE_S);
        let no_such_node = || CommandError::NoSuchNode(claims.node.to_string());
        let known = self.members.chain(&claims.node).ok_or_else(no_such_node)?;
        let has_moved = known.claims().name != claims.name || known.claims().ipv4 != claims.ipv4;
        if claims.roles.is_ephemeral && has_moved {
            // It must rank before any machine that had this name or address earlier, and returns.
            claims.not_before_s = unix_s;
        }
        if self
            .members
            .objection(known)
            .is_some_and(|objection| objection != Objection::Displaced)
        {
            return Err(no_such_node());
        }
        self.sign_claims(claims, known.binding(), context)
    }

    /// Publishes a credential that we have signed. Its node needs it, and all others must know the
    /// owner of the address.
    pub(super) fn publish_chain(&mut self, chain: Chain) {
        let signer = chain
            .admin()
            .map_or(NodeId(*chain.root()), |admin| admin.node);
        let key = Key {
            kind: Kind::Reissue,
            owner: signer,
            name: chain.claims().node.to_string(),
        };
        self.publish(Content::Reissue { chain }, key, true);
    }

    /// Finds a node that this admin may try to revoke.
    pub(crate) fn select_revocable(
        &self,
        selector: &str,
        naming: &Naming,
    ) -> Result<Selected, CommandError> {
        self.must_be_admin()?;
        // Include admins that have left: their signatures stay valid until the root key revokes
        // them.
        let selected = self
            .select_or_departed(selector, naming, |claims| claims.roles.admin)
            .or_else(|error| {
                self.select_unlisted(selector)
                    .or(self.select_unknown(selector))
                    .ok_or(error)
            })?;
        if selected.node == self.members.own().claims().node {
            return Err(CommandError::Oneself(selected.name));
        }
        Ok(selected)
    }

    pub(crate) fn revoke(
        &mut self,
        node: NodeId,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        // For older nodes, a demoted admin is still an admin, which only the root key can revoke.
        let needs_root_key = self.members.has_admin_role(&node)
            || (self.members.is_demoted(&node) && self.members.network.root.is_some());
        self.revoke_node(node, needs_root_key, context)
    }

    pub(super) fn revoke_node(
        &mut self,
        node: NodeId,
        is_admin: bool,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        self.must_be_admin()?;
        if is_admin {
            self.members
                .network
                .root
                .as_ref()
                .ok_or(CommandError::NotRoot)?;
            self.take_over(node, context);
        }
        self.publish_revocation(node, is_admin);
        self.push(MembershipOutput::Continue(Step::BeginEpoch));
        Ok(())
    }

    pub(super) fn publish_revocation(&mut self, node: NodeId, by_root: bool) {
        let by = self.members.own().clone();
        let key = Key {
            kind: Kind::Revocation,
            owner: by.claims().node,
            name: node.to_string(),
        };
        let by_root = by_root && self.members.network.root.is_some();
        self.publish(
            Content::Revocation {
                node,
                by: Box::new(by),
                by_root,
            },
            key,
            by_root,
        );
    }

    pub(crate) fn leave(
        &mut self,
        force: bool,
        context: &Context<'_>,
        now: Instant,
    ) -> Result<(), CommandError> {
        let others = self.members.iter().count() > 1;
        if self.members.network.root.is_some() && others && !force {
            return Err(CommandError::LastRoot);
        }
        if self.is_revoked || self.members.own().claims().roles.has_lease() {
            return Ok(());
        }
        match self.members.own().departure(&context.identity.signing) {
            Some(chain) => self.adopt(chain, context, now),
            None => self.publish_revocation(self.members.own().claims().node, false),
        }
        Ok(())
    }
}
