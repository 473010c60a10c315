//! Issues invites, and reserves the names and addresses that they promise.

use super::{Context, Membership, MembershipOutput};
use crate::limits::{INVITE_LIFE_MAX, INVITE_MEMORY_S, ROOT_KEY_LOAN_FOR_INVITE};
use crate::members::Members;
use crate::request::InviteRequest;
use crate::state::IssuedInvite;
use crate::view::Names;
use component::CommandError;
use component::limits::{DELEGATED_LENGTH_MAX, INVITES_MAX};
use component::state::StateFile;
use ledger::{Cause, Decision, Keys};
use routing::Taken;
use routing::range::{AddressError, allocate_ipv4, allocate_scattered_ipv4};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use wire::credential::{Claims, LeasedInvite, SERVICES_MAX, TAGS_MAX};
use wire::invite::{InviteProof, InviteRole, Terms, USES_MAX};
use wire::{EntryId, Invite, InviteId, InviteKey, Name, NodeId};

impl Membership {
    /// Whether another machine may join with one of our invites.
    pub(super) fn is_open(&self, issued: &IssuedInvite, system_s: u64) -> bool {
        // Most have expired, and need no lookup.
        let is_usable = |invite| self.members.is_usable(invite, system_s);
        system_s < issued.expires_s && self.members.invite(&issued.id).is_some_and(is_usable)
    }

    /// The number of our invites that count against [`INVITES_MAX`].
    pub fn count_invites(&self, system_s: u64) -> usize {
        let invites = self.invites.iter();
        invites.filter(|it| is_remembered(it, system_s)).count()
    }

    /// Creates an invite: an entry with its terms, and its secret in a state file.
    pub fn invite(
        &mut self,
        request: &InviteRequest,
        context: &mut Context<'_>,
    ) -> Result<Invite, CommandError> {
        self.must_be_admin()?;
        let (replaces, role) = self.replaced(request, context)?;
        let needs_loan = role == InviteRole::Admin && self.members.network.root.is_none();
        self.check_request(request, role, context)?;
        let address = request.address.map(|it| self.promised_ipv4(it));
        let address = address.transpose()?;

        let system_s = context.system_s;
        self.invites.retain(|it| is_remembered(it, system_s));
        if self.invites.len() >= INVITES_MAX {
            return Err(CommandError::TooManyInvites);
        }

        let mut issued = IssuedInvite {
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
            entry: None,
            owner: request.owner.clone(),
            workload: request.workload.clone(),
        };
        if let Some(old) = replaces {
            self.record(old, &self.command(), context)?;
        }
        issued.entry = Some(self.write_invite(self.terms_of(&issued), self.command(), context)?);
        if needs_loan {
            self.loans.keep_for(issued.id, context.now);
        }

        self.invites.push(issued.clone());
        self.push(MembershipOutput::InvitesChanged);
        self.push(MembershipOutput::Write(StateFile::Invites));
        Ok(Invite {
            network: self.members.id(),
            network_name: self.members.common_name.clone(),
            issuer: context.identity.node(),
            id: issued.id,
            secret: issued.secret,
            expires_s: issued.expires_s,
            role: issued.role,
            addresses: self.invite_addresses(context),
            login_page: None,
            former_admins: None,
            endpoints: vec![],
        })
    }

    /// Checks that we may promise the role, the user, the name, the services and the tags of a request.
    fn check_request(
        &self,
        request: &InviteRequest,
        role: InviteRole,
        context: &mut Context<'_>,
    ) -> Result<(), CommandError> {
        if role == InviteRole::Admin {
            self.check_admin_invite(request)?;
        }
        check_limits(request, role)?;
        self.check_owner(request)?;

        if let Some(name) = &request.name {
            self.must_be_free(name, context)?;
        }
        self.check_delegation(&request.services, context.naming)?;
        self.check_tags(request, context)
    }

    fn check_owner(&self, request: &InviteRequest) -> Result<(), CommandError> {
        let Some(name) = &request.owner else {
            return Ok(());
        };
        if !request.tags.is_empty() || request.is_ephemeral || request.replaces.is_some() {
            return Err(CommandError::OwnerTerms);
        }

        self.must_be_active_user(name)
    }

    /// Fails unless a user exists, and is not blocked.
    pub fn must_be_active_user(&self, name: &Name) -> Result<(), CommandError> {
        match self.members.ledger.user(name) {
            None => Err(CommandError::NoSuchUser(name.clone())),
            Some(user) if user.is_suspended => Err(CommandError::UserSuspended(name.clone())),
            Some(user) if user.is_blocked() => Err(CommandError::LoggedOut(name.clone())),
            Some(_) => Ok(()),
        }
    }

    /// The address that an invite asks for, if it is valid and free.
    fn promised_ipv4(&self, address: IpAddr) -> Result<Ipv4Addr, CommandError> {
        let requested = self.requested_ipv4(address)?;
        Ok(self.free_address(Some(requested), None)?)
    }

    /// Checks that the root key will be at hand when the invite is used.
    fn check_admin_invite(&self, request: &InviteRequest) -> Result<(), CommandError> {
        self.root_key()?;
        if request.is_ephemeral {
            return Err(CommandError::EphemeralAdmin);
        }
        if self.members.network.root.is_none() && request.life > ROOT_KEY_LOAN_FOR_INVITE {
            return Err(CommandError::LoanTooLong);
        }
        Ok(())
    }

    pub(super) fn terms_of(&self, issued: &IssuedInvite) -> Terms {
        Terms {
            id: issued.id,
            key: InviteKey::of_secret(&issued.secret),
            expires_s: issued.expires_s,
            role: issued.role,
            uses: issued.limit(),
            is_ephemeral: issued.is_ephemeral.is_some(),
            name: issued.name.clone(),
            ipv4: issued.ipv4,
            tags: issued.tags.clone().unwrap_or_default(),
            services: issued.services.clone().unwrap_or_default(),
            replaces: issued.replaces,
            epoch: None,
            commitment: None,
            policy_number: self.members.network.policy_number,
            owner: issued.owner.clone(),
            workload: issued.workload.clone(),
        }
    }

    pub(super) fn write_invite(
        &mut self,
        terms: Terms,
        cause: Cause,
        context: &Context<'_>,
    ) -> Result<EntryId, CommandError> {
        let signed = terms.sign(&self.members.id(), &context.identity.signing);
        self.decide(
            Decision::Invite(signed.bytes().to_vec().into()),
            cause,
            context,
        )
    }

    pub(crate) fn forget_invite(&mut self, id: &InviteId) {
        self.invites.retain(|invite| invite.id != *id);
        self.loans.end_for(id);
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
        let selected = self.select(selector, context.naming).or_else(|error| {
            let has_keys = |node: &NodeId| {
                let machine = self.members.ledger.machine_of(node);
                machine.is_some_and(|machine| machine.keys.node == *node)
            };
            self.select_outsider(selector, has_keys)?.ok_or(error)
        })?;
        if selected.node == context.identity.node() {
            return Err(CommandError::Oneself(selected.name));
        }
        if self.members.is_public(&selected.node) {
            return Err(CommandError::Public(selected.name));
        }
        let role = if self.needs_end(&selected.node) {
            InviteRole::Admin
        } else {
            InviteRole::Member
        };
        Ok((Some(selected.node), role))
    }

    /// Checks the number of tags, and that they fit into a lease.
    pub(super) fn check_tags(
        &self,
        request: &InviteRequest,
        context: &mut Context<'_>,
    ) -> Result<(), CommandError> {
        if request.tags.len() > TAGS_MAX {
            return Err(CommandError::TooManyTagsInInvite);
        }
        if !request.is_ephemeral || request.uses.is_some() {
            return Ok(());
        }

        let own = self.members.own();
        let keys = Keys::of(self.members.credential());
        let proof = InviteProof::of_secret(&[0; 16], &own.network, &own.node, &own.noise_key);
        let claims = Claims {
            tags: request.tags.clone(),
            services: request.services.clone(),
            invite: Some(Box::new(LeasedInvite {
                entry: EntryId([0; 32]),
                proof,
            })),
            ..self.new_claims(keys, own.name.clone(), own.ipv4.addr(), context)
        };
        self.sign_claims(claims, keys.binding, context).map(drop)
    }

    pub(crate) fn check_delegation(
        &self,
        services: &[Name],
        naming: &dyn Names,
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
        context.naming.must_be_free(name, &self.members)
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
        allocate_ipv4(self.members.range(), &self.taken(own), requested)
    }

    /// Like [`taken`], with the addresses that we have just given to joiners.
    pub(super) fn taken(&self, own: Option<&InviteId>) -> Taken {
        let mut taken = taken(&self.members, own);
        taken.addresses.extend(self.offers.addresses());
        taken
    }

    /// A free address for a member. That of a former member comes last, because firewalls and
    /// programs may still trust it. An ephemeral member's is rarely reused soon, so it can usually
    /// keep it if it returns.
    pub(super) fn any_free_address(
        &self,
        is_ephemeral: bool,
        context: &mut Context<'_>,
    ) -> Result<Ipv4Addr, AddressError> {
        let seed = is_ephemeral.then(|| context.random.u32());
        let range = self.members.range();
        let allocate = |taken: &Taken| match seed {
            Some(seed) => allocate_scattered_ipv4(range, taken, seed),
            None => allocate_ipv4(range, taken, None),
        };

        let mut ever_taken = self.taken(None);
        ever_taken
            .addresses
            .append(&mut self.members.ledger.addresses());
        allocate(&ever_taken).or_else(|_| allocate(&self.taken(None)))
    }
}

fn is_remembered(issued: &IssuedInvite, system_s: u64) -> bool {
    system_s < issued.expires_s + INVITE_MEMORY_S
}

/// Checks the life and the uses of an invite.
fn check_limits(request: &InviteRequest, role: InviteRole) -> Result<(), CommandError> {
    if request.life < Duration::from_secs(1) || request.life > INVITE_LIFE_MAX {
        return Err(CommandError::Expiry);
    }
    if request
        .uses
        .is_some_and(|uses| !(1..=USES_MAX).contains(&uses))
    {
        return Err(CommandError::Uses);
    }

    let is_for_one =
        request.name.is_some() || request.address.is_some() || request.replaces.is_some();
    if request.uses != Some(1) && (is_for_one || role != InviteRole::Member) {
        return Err(CommandError::SingleUse);
    }
    Ok(())
}

/// Addresses in use, and those reserved by open invites other than `own`.
pub fn taken(members: &Members, own: Option<&InviteId>) -> Taken {
    let mut taken = members.taken();
    taken
        .addresses
        .extend(members.promises(own).filter_map(Terms::address));
    taken
}

/// Whether an open invite reserves a name.
pub fn is_promised(name: &Name, members: &Members) -> bool {
    members
        .promises(None)
        .any(|terms| terms.name.as_ref() == Some(name))
}
