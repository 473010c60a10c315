//! The guests of users. A phone needs a host that is always up, which is rarely its user's machine.
//!
//! ```text
//! 1  the host confirms that it has no guest with the phone's key     Consent
//! 2  an admin gives that key on that host to the user               ClaimGuest
//! 3  the host adds the phone, if its owner has agreed to that        HostGuest
//! ```

use std::time::Instant;

use ledger::Decision;
use registry::ZoneGuest;
use wire::user::{Consent, GuestId, Hosting, UserAnswer, UserRefusal, UserRequest};
use wire::{GuestKey, Name, NodeId};

use super::{UserCommands, UserQueries};
use crate::limits::USER_REQUESTS_MAX;
use component::CommandError;
use naming::GuestRequest;

/// Where a new guest is added, and for whom.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestPlan {
    /// The guest.
    pub guest: GuestId,
    /// Its user, who must claim it first.
    pub user: Option<Name>,
    /// Whether this machine is its host.
    pub is_local: bool,
}

/// A user's request that this machine host a guest. It has passed all checks of the network, but
/// the machine's owner must agree too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostingRequest {
    /// Whether the guest sends its internet traffic through this machine.
    pub is_full_tunnel: bool,
    /// The guest.
    pub guest: GuestRequest,
    from: NodeId,
    nonce: u64,
}

impl UserQueries<'_> {
    /// Plans a new guest. By default, it is on this machine, and belongs to this machine's user.
    ///
    /// # Errors
    /// [`CommandError`] if there is no such host, or this machine may not choose the host or the user.
    pub fn plan_guest(
        self,
        key: GuestKey,
        host: Option<&str>,
        user: Option<Name>,
    ) -> Result<GuestPlan, CommandError> {
        let own = self.node.identity.node();
        let host = host.map(|it| self.node.select(it)).transpose()?;
        let host = host.map_or(own, |it| it.node);

        let own_user = self.node.members().ownership_of(&own).map(|it| it.user);
        if user.is_some() && user != own_user {
            self.node.membership.must_be_admin()?;
        }
        let user = user.or(own_user);
        if user.is_none() && host != own {
            return Err(CommandError::GuestWithoutUser);
        }

        // A guest with a key that somebody else has claimed would belong to that user.
        let device = self.node.members().device_of_guest(&host, key);
        let claim = device.and_then(|it| self.node.ledger().ownership(&it));
        if claim.is_some_and(|it| Some(&it.user) != user.as_ref()) {
            return Err(UserRefusal::KeyTaken.into());
        }

        Ok(GuestPlan {
            guest: GuestId { host, key },
            user,
            is_local: host == own,
        })
    }

    /// This machine's consent that a user claims a guest on it.
    ///
    /// # Errors
    /// If one of its guests has the key.
    pub fn consent(self, user: &Name, key: GuestKey) -> Result<Consent, CommandError> {
        if self.node.naming.hosts(key) {
            return Err(UserRefusal::KeyTaken.into());
        }
        let network = self.node.members().id();
        Ok(Consent::sign(
            &network,
            key,
            user,
            &self.node.identity.signing,
        ))
    }

    /// A guest of any host.
    #[must_use]
    pub fn guest(self, id: GuestId) -> Option<ZoneGuest> {
        let host = self.node.members().credentials(&id.host)?;
        self.node.naming.guest_with(host, id.key)
    }
}

/// An admin's part.
impl UserCommands<'_> {
    /// Gives a user a guest that does not exist yet.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn claim_guest(
        &mut self,
        user: &Name,
        id: GuestId,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.node.membership.must_be_active_user(user)?;
        let members = self.node.members();
        let host = members.credentials(&id.host);
        let host = host.ok_or_else(|| CommandError::NoSuchNode(id.host.to_string()))?;
        if self.node.naming.is_removed(host.ipv6(), id.key) {
            return Err(CommandError::GuestKeyRemoved);
        }

        // The keys of guests are public, so a claim must not take an existing one.
        let device = ledger::Device::Guest(host.ipv6(), id.key);
        if members
            .ledger
            .owner_of(&device)
            .is_some_and(|it| it.user == *user)
        {
            return Ok(());
        }
        if members.ledger.ownership(&device).is_some() || self.node.users().guest(id).is_some() {
            return Err(UserRefusal::KeyTaken.into());
        }

        let owner = Some(user.clone());
        self.write(Decision::Own { device, owner }, now)
    }

    pub(super) fn remove_guest(
        &mut self,
        user: &Name,
        id: GuestId,
        now: Instant,
    ) -> Result<(), CommandError> {
        let owner = self.node.members().user_of_guest(&id.host, id.key);
        if owner.is_none_or(|owner| owner.user != *user) {
            return Err(UserRefusal::NotOwned.into());
        }

        let users = self.node.users();
        if let Some(removal) = users.guest(id).and_then(|it| users.removal_of(&it)) {
            return self.write(removal, now);
        }

        // Unless this is a repetition, we have not heard of the guest, which keeps its access.
        let host = self.node.members().claims_of(&id.host);
        if host.is_some_and(|host| self.node.naming.is_removed(host.ipv6(), id.key)) {
            Ok(())
        } else {
            Err(UserRefusal::Unable.into())
        }
    }
}

/// A host's part.
impl UserCommands<'_> {
    pub(super) fn consent(&self, user: &Name, guest: GuestId) -> Result<UserAnswer, CommandError> {
        let consent = self.node.users().consent(user, guest.key)?;
        Ok(UserAnswer::Consented(consent))
    }

    /// Carries out a request about one of our guests. `None` if there is no answer yet.
    pub(super) fn serve_as_host(
        &mut self,
        from: NodeId,
        nonce: u64,
        request: UserRequest,
        now: Instant,
    ) -> Option<Result<UserAnswer, CommandError>> {
        let (UserRequest::HostGuest { guest, name, .. } | UserRequest::RenameGuest(guest, name)) =
            &request
        else {
            return None;
        };
        // The claim may be on its way.
        let user = self
            .node
            .members()
            .user_of_guest(&guest.host, guest.key)?
            .user;
        if let Err(refusal) = self.check_asker(from, &user, name) {
            return Some(Err(refusal.into()));
        }

        let UserRequest::HostGuest { is_full_tunnel, .. } = request else {
            return Some(self.rename_guest(*guest, name.clone(), now));
        };
        let hosting = HostingRequest {
            is_full_tunnel,
            guest: GuestRequest {
                name: name.clone(),
                key: guest.key,
                address: None,
            },
            from,
            nonce,
        };
        let queue = &mut self.node.requests.serving.hosting;
        if queue.len() < USER_REQUESTS_MAX && !queue.contains(&hosting) {
            queue.push_back(hosting);
        }
        None
    }

    /// Fails unless a machine may give this name to a guest of this user.
    fn check_asker(&self, from: NodeId, user: &Name, name: &Name) -> Result<(), UserRefusal> {
        let members = self.node.members();
        if members.is_admin(&from) {
            return Ok(());
        }
        if members.user_of(&from).is_none_or(|it| it.user != *user) {
            return Err(UserRefusal::NotOwned);
        }

        // Rules trust a host with the names of its guests, but not its users.
        let policy = self.node.access().policy();
        if policy.files.is_none() || policy.document.names_guest(name) || policy::is_replica(name) {
            return Err(UserRefusal::NameInUse);
        }
        Ok(())
    }

    fn rename_guest(
        &mut self,
        id: GuestId,
        name: Name,
        now: Instant,
    ) -> Result<UserAnswer, CommandError> {
        let guest = self.node.users().guest(id).ok_or(UserRefusal::NotOwned)?;
        let selector = guest.v6.to_string();
        self.node.naming_mut().rename_guest(&selector, name, now)?;
        Ok(UserAnswer::Done)
    }

    /// The next request to host a guest. Call it after [`crate::Node::poll_output`], and pass each
    /// to [`UserCommands::host`].
    pub fn poll_hosting(&mut self) -> Option<HostingRequest> {
        self.node.requests.serving.hosting.pop_front()
    }

    /// Adds the guest and answers its user. `offer` is what the guest needs to know about this
    /// machine, or why the machine's owner refuses.
    pub fn host(
        &mut self,
        request: HostingRequest,
        offer: Result<Hosting, UserRefusal>,
        now: Instant,
    ) {
        let result = offer.map_err(CommandError::from).and_then(|hosting| {
            self.add_hosted(request.from, request.guest, now)?;
            Ok(UserAnswer::Hosted(hosting))
        });
        self.answer(request.from, request.nonce, result, now);
    }

    fn add_hosted(
        &mut self,
        from: NodeId,
        guest: GuestRequest,
        now: Instant,
    ) -> Result<(), CommandError> {
        // Admins count only the guests that exist, so a user can have many unused claims.
        let members = self.node.members();
        if !members.is_admin(&from) {
            let user = members.user_of(&from).ok_or(UserRefusal::NotOwned)?.user;
            self.node.users().view(&user, now)?.must_have_room()?;
        }
        self.node.naming_mut().add_guest(guest, now)
    }
}
