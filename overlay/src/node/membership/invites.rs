//! Issues invites, and reserves the names and addresses that they promise.

use super::{Context, Membership, MembershipOutput};
use crate::limits::{DELEGATED_LENGTH_MAX, INVITE_LIFE_MAX, INVITE_MEMORY_S, INVITES_MAX};
use crate::log;
use crate::members::{KnownInvite, Members};
use crate::node::naming::Naming;
use crate::node::{CommandError, InviteRequest};
use crate::state::{IssuedInvite, StateFile};
use routing::Taken;
use routing::range::{AddressError, allocate_ipv4, allocate_scattered_ipv4};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use wire::credential::{CLOCK_SKEW_S, Claims, SERVICES_MAX, TAGS_MAX};
use wire::invite::{InviteRole, Terms, USES_MAX};
use wire::{Invite, InviteId, Name, NodeId};

impl IssuedInvite {
    /// Seconds until the invite expires, by this machine's own clock.
    pub(super) fn seconds_left(&self, system_s: u64) -> u64 {
        if self.is_from_the_future(system_s) {
            0
        } else {
            self.expires_s.saturating_sub(system_s)
        }
    }

    /// Whether the invite would outlast every valid one: the clock was set back since it was
    /// issued.
    fn is_from_the_future(&self, system_s: u64) -> bool {
        self.expires_s.saturating_sub(system_s) > INVITE_LIFE_MAX.as_secs() + CLOCK_SKEW_S
    }
}

impl Membership {
    /// Whether another machine may join with one of our invites.
    pub(super) fn is_open(&self, issued: &IssuedInvite, system_s: u64) -> bool {
        let is_over = |known: &KnownInvite| known.closed_s.is_some() || known.is_used_up();
        issued.used_by.is_none()
            && issued.is_cancelled.is_none()
            && issued.seconds_left(system_s) > 0
            && !self.members.invite(&issued.id).is_some_and(is_over)
    }

    /// Ends the invites that were issued while the clock was fast, because they would become valid
    /// when their date approaches. If the clock is now earlier than our own credential, it is more
    /// likely to be wrong than they are.
    pub(super) fn end_future_invites(&mut self, system_s: u64) {
        let mut future = self
            .invites
            .iter_mut()
            .filter(|issued| issued.is_from_the_future(system_s))
            .peekable();
        if future.peek().is_some() && system_s >= self.members.own().claims().not_before_s {
            future.for_each(|issued| issued.expires_s = system_s);
            self.push(MembershipOutput::Write(StateFile::Invites));
        }
    }

    /// Creates an invite, and writes the state file.
    pub(crate) fn invite(
        &mut self,
        request: &InviteRequest,
        context: &mut Context<'_>,
    ) -> Result<Invite, CommandError> {
        self.must_be_admin()?;
        let (replaces, role) = self.replaced(request, context)?;
        if role == InviteRole::Admin && self.members.network.root.is_none() {
            return Err(CommandError::NotRoot);
        }
        if role == InviteRole::Admin && request.is_ephemeral {
            return Err(CommandError::EphemeralAdmin);
        }
        if request.life < Duration::from_secs(1) || request.life > INVITE_LIFE_MAX {
            return Err(CommandError::Expiry);
        }
        if request
            .uses
            .is_some_and(|uses| !(1..=USES_MAX).contains(&uses))
        {
            return Err(CommandError::Uses);
        }
        let is_for_one = request.name.is_some() || request.address.is_some() || replaces.is_some();
        if request.uses != Some(1) && (is_for_one || role != InviteRole::Member) {
            return Err(CommandError::SingleUse);
        }
        if let Some(name) = &request.name {
            self.must_be_free(name, context)?;
        }
        self.check_delegation(&request.services, context.naming)?;
        self.check_tags(request, role, context)?;
        let requested = request
            .address
            .map(|address| self.requested_ipv4(address))
            .transpose()?;
        let address = requested
            .map(|requested| self.free_address(Some(requested), None))
            .transpose()?;
        let system_s = context.system_s;
        self.invites
            .retain(|i| i.expires_s + INVITE_MEMORY_S > system_s);
        if self.invites.len() >= INVITES_MAX {
            return Err(CommandError::TooManyInvites);
        }
        let issued = IssuedInvite {
            id: InviteId(context.random.bytes()),
            secret: context.random.bytes().into(),
            expires_s: system_s + request.life.as_secs(),
            role,
            name: request.name.clone(),
            ipv4: address.map(u32::from),
            used_by: None,
            chain: None,
            services: (!request.services.is_empty()).then(|| request.services.clone()),
            replaces,
            tags: (!request.tags.is_empty()).then(|| request.tags.clone()),
            is_ephemeral: request.is_ephemeral.then_some(true),
            uses: Some(request.uses.unwrap_or(0)).filter(|uses| *uses != 1),
            is_cancelled: None,
        };
        self.invites.push(issued.clone());
        self.push(MembershipOutput::InvitesChanged);
        self.push(MembershipOutput::Write(StateFile::Invites));
        self.push(MembershipOutput::Log(log::invites::invited(
            &self.terms_of(&issued, context),
        )));
        Ok(Invite {
            network: self.members.id(),
            network_name: self.members.network.name.clone(),
            issuer: context.identity.node(),
            id: issued.id,
            secret: issued.secret,
            expires_s: issued.expires_s,
            role: issued.role,
            addresses: self.invite_addresses(context),
            endpoints: vec![],
        })
    }

    pub(crate) fn forget_invite(&mut self, id: &InviteId) {
        self.invites.retain(|invite| invite.id != *id);
    }

    /// The node that an invite replaces, if any, and the role that the invite grants.
    fn replaced(
        &self,
        request: &InviteRequest,
        context: &Context<'_>,
    ) -> Result<(Option<NodeId>, InviteRole), CommandError> {
        let Some(selector) = &request.replaces else {
            return Ok((None, request.role));
        };
        // Accept a node that has left by itself: a thief with copied keys could have made it leave.
        let selected = self.select_or_departed(selector, context.naming, |_| true)?;
        if selected.node == context.identity.node() {
            return Err(CommandError::Oneself(selected.name));
        }
        if self.members.is_public(&selected.node) {
            return Err(CommandError::Public(selected.name));
        }
        let role = if self.members.has_admin_role(&selected.node) {
            InviteRole::Admin
        } else {
            InviteRole::Member
        };
        Ok((Some(selected.node), role))
    }

    /// Checks that the tags fit into the joiner's credential, by signing a similar one for this
    /// node.
    fn check_tags(
        &self,
        request: &InviteRequest,
        role: InviteRole,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        match request.tags.len() {
            0 => return Ok(()),
            1..=TAGS_MAX => {}
            _ => return Err(CommandError::TooManyTags),
        }
        let own = self.members.own();
        let tags = request.tags.clone();
        let services = request.services.clone();
        let mut claims = Claims {
            tags,
            services,
            prefixes: vec![],
            former_name: None,
            ..own.claims().clone()
        };
        claims.name = request.name.clone().unwrap_or(claims.name);
        claims.roles.admin = role == InviteRole::Admin;
        self.sign_claims(claims, own.binding(), context).map(drop)
    }

    pub(crate) fn check_delegation(
        &self,
        services: &[Name],
        naming: &Naming,
    ) -> Result<(), CommandError> {
        let length: usize = services.iter().map(|name| name.as_str().len()).sum();
        if services.len() > SERVICES_MAX || length > DELEGATED_LENGTH_MAX {
            return Err(CommandError::TooManyServices);
        }
        // An admin may delegate a service name that another node uses, but not the name of a node
        // or guest.
        let is_taken = |name: &&Name| {
            let is_guest = naming
                .ownership(name, &self.members)
                .is_some_and(|ownership| ownership.is_guest);
            is_guest || naming.named_node(name, &self.members).is_some()
        };
        services
            .iter()
            .find(is_taken)
            .map_or(Ok(()), |name| Err(CommandError::NameTaken(name.clone())))
    }

    /// Fails if a name cannot be given to a node, because it is in use or reserved.
    pub(super) fn must_be_free(
        &self,
        name: &Name,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        context
            .naming
            .must_be_free(name, &self.members, &self.invites)
    }

    pub(crate) fn requested_ipv4(&self, address: IpAddr) -> Result<Ipv4Addr, CommandError> {
        match address {
            IpAddr::V4(address) => Ok(address),
            IpAddr::V6(_) => Err(CommandError::Ipv6(address, self.members.range())),
        }
    }

    /// A free address of the range: `requested` if given, else the lowest. `own` is the invite that
    /// may use the address it reserves.
    pub(crate) fn free_address(
        &self,
        requested: Option<Ipv4Addr>,
        own: Option<&InviteId>,
    ) -> Result<Ipv4Addr, AddressError> {
        allocate_ipv4(
            self.members.range(),
            &taken(&self.members, &self.invites, own),
            requested,
        )
    }

    /// A free address for a member. An ephemeral member's is rarely reused soon, so it can usually
    /// keep it if it returns.
    pub(super) fn any_free_address(
        &self,
        is_ephemeral: bool,
        context: &mut Context<'_>,
    ) -> Result<Ipv4Addr, AddressError> {
        if !is_ephemeral {
            return self.free_address(None, None);
        }
        allocate_scattered_ipv4(
            self.members.range(),
            &taken(&self.members, &self.invites, None),
            context.random.u32(),
        )
    }
}

/// Addresses in use, and those reserved by open invites other than `own`.
pub(crate) fn taken(members: &Members, invites: &[IssuedInvite], own: Option<&InviteId>) -> Taken {
    let mut taken = members.taken();
    let unpublished = unpublished(members, invites).filter(|invite| Some(&invite.id) != own);
    taken
        .addresses
        .extend(unpublished.filter_map(IssuedInvite::address));
    taken
        .addresses
        .extend(members.promises(own).filter_map(Terms::address));
    taken
}

/// Whether an open invite reserves a name.
pub(crate) fn is_promised(name: &Name, members: &Members, invites: &[IssuedInvite]) -> bool {
    unpublished(members, invites).any(|invite| invite.name.as_ref() == Some(name))
        || members
            .promises(None)
            .any(|terms| terms.name.as_ref() == Some(name))
}

/// Our unused invites that have no record.
fn unpublished<'a>(
    members: &'a Members,
    invites: &'a [IssuedInvite],
) -> impl Iterator<Item = &'a IssuedInvite> {
    let unused = invites
        .iter()
        .filter(|invite| invite.used_by.is_none() && invite.is_cancelled.is_none());
    unused.filter(|invite| members.invite(&invite.id).is_none())
}
