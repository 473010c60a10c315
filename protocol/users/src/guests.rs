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
use wire::user::{Consent, GuestId, UserAnswer, UserRefusal, UserRequest};
use wire::{GuestKey, Name, NodeId};

use super::{UserCommands, UserQueries};
use crate::limits::USER_REQUESTS_MAX;
use crate::{RequestId, UsersOutput};
use component::CommandError;
use naming::GuestRequest;

/// Where a new guest is added, and for whom.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestPlan {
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
    pub guest: GuestRequest,
    /// Identifies the request.
    pub id: RequestId,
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
        let own = self.membership.members().own_id();
        let host = host.map(|it| self.membership.select(it)).transpose()?;
        let host = host.map_or(own, |it| it.node);

        let own_user = self
            .membership
            .members()
            .ownership_of(&own)
            .map(|it| it.user);
        if user.is_some() && user != own_user {
            self.membership.must_be_admin()?;
        }
        let user = user.or(own_user);
        if user.is_none() && host != own {
            return Err(CommandError::GuestWithoutUser);
        }

        // A guest with a key that somebody else has claimed would belong to that user.
        let device = self.membership.members().device_of_guest(&host, key);
        let claim = device.and_then(|it| self.membership.ledger().ownership(&it));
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
        if self.view.naming.hosts(key) {
            return Err(UserRefusal::KeyTaken.into());
        }
        let network = self.membership.members().id();
        Ok(Consent::sign(
            &network,
            key,
            user,
            &self.view.identity.signing,
        ))
    }

    /// A guest of any host.
    #[must_use]
    pub fn guest(self, id: GuestId) -> Option<ZoneGuest> {
        let host = self.membership.members().credentials(&id.host)?;
        self.view.naming.guest_with(host, id.key)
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
        self.membership.queries().must_be_active_user(user)?;
        let members = self.membership.members();
        let host = members.credentials(&id.host);
        let host = host.ok_or_else(|| CommandError::NoSuchNode(id.host.to_string()))?;
        if self.view.naming.is_removed(host.ipv6(), id.key) {
            return Err(CommandError::GuestKeyRemoved);
        }

        // The keys of guests are public, so a claim must not take an existing one.
        let device = ledger::Device::Guest(host.ipv6(), id.key);
        if members
            .ledger()
            .owner_of(&device)
            .is_some_and(|it| it.user == *user)
        {
            return Ok(());
        }
        if members.ledger().ownership(&device).is_some() || self.queries().guest(id).is_some() {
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
        let owner = self.membership.members().user_of_guest(&id.host, id.key);
        if owner.is_none_or(|owner| owner.user != *user) {
            return Err(UserRefusal::NotOwned.into());
        }

        let users = self.queries();
        if let Some(removal) = users.guest(id).and_then(|it| users.removal_of(&it)) {
            return self.write(removal, now);
        }

        // Unless this is a repetition, we have not heard of the guest, which keeps its access.
        let host = self.membership.members().claims_of(&id.host);
        if host.is_some_and(|host| self.view.naming.is_removed(host.ipv6(), id.key)) {
            Ok(())
        } else {
            Err(UserRefusal::Unable.into())
        }
    }
}

/// A host's part.
impl UserCommands<'_> {
    pub(super) fn consent(&self, user: &Name, guest: GuestId) -> Result<UserAnswer, CommandError> {
        let consent = self.queries().consent(user, guest.key)?;
        Ok(UserAnswer::Consented(consent))
    }

    /// Carries out a request about one of our guests. `None` if there is no answer yet.
    pub(super) fn serve_as_host(
        &mut self,
        from: NodeId,
        nonce: u64,
        request: UserRequest,
    ) -> Option<Result<UserAnswer, CommandError>> {
        let (UserRequest::HostGuest { guest, name, .. } | UserRequest::RenameGuest(guest, name)) =
            &request
        else {
            return None;
        };
        // The claim may be on its way.
        let user = self
            .membership
            .members()
            .user_of_guest(&guest.host, guest.key)?
            .user;
        if let Err(refusal) = self.check_asker(from, &user, name) {
            return Some(Err(refusal.into()));
        }

        let UserRequest::HostGuest { is_full_tunnel, .. } = request else {
            let request = RequestId { from, nonce };
            return self
                .rename_guest(request, *guest, name.clone())
                .err()
                .map(Err);
        };
        let hosting = HostingRequest {
            is_full_tunnel,
            guest: GuestRequest {
                name: name.clone(),
                key: guest.key,
                address: None,
            },
            id: RequestId { from, nonce },
        };
        let queue = &mut self.users.requests.serving.hosting;
        if queue.len() < USER_REQUESTS_MAX && !queue.contains(&hosting) {
            queue.push_back(hosting);
        }
        None
    }

    /// Fails unless a machine may give this name to a guest of this user.
    fn check_asker(&self, from: NodeId, user: &Name, name: &Name) -> Result<(), UserRefusal> {
        let members = self.membership.members();
        if members.is_admin(&from) {
            return Ok(());
        }
        if members.user_of(&from).is_none_or(|it| it.user != *user) {
            return Err(UserRefusal::NotOwned);
        }

        // Rules trust a host with the names of its guests, but not its users.
        let policy = self.view.access.policy();
        if policy.files.is_none() || policy.document.names_guest(name) || policy::is_replica(name) {
            return Err(UserRefusal::NameInUse);
        }
        Ok(())
    }

    fn rename_guest(
        &mut self,
        request: RequestId,
        id: GuestId,
        name: Name,
    ) -> Result<(), CommandError> {
        let address = self.queries().guest(id).ok_or(UserRefusal::NotOwned)?.v6;
        self.users.outputs.push_back(UsersOutput::RenameGuest {
            request,
            address,
            name,
        });
        Ok(())
    }

    /// The next request to host a guest. Each needs a [`Self::answer_request`].
    pub fn poll_hosting(&mut self) -> Option<HostingRequest> {
        self.users.requests.serving.hosting.pop_front()
    }

    /// Answers a request that another component has carried out.
    pub fn answer_request(
        &mut self,
        id: RequestId,
        result: Result<UserAnswer, CommandError>,
        now: Instant,
    ) {
        self.answer(id.from, id.nonce, result, now);
    }
}

impl UserQueries<'_> {
    /// Checks that the user of a new guest may have another device. Admins count only the guests
    /// that exist, so a user can have many unused claims.
    ///
    /// # Errors
    /// The refusal for the user.
    pub fn must_have_room_for(
        self,
        request: &HostingRequest,
        now: Instant,
    ) -> Result<(), CommandError> {
        let (members, from) = (self.membership.members(), &request.id.from);
        if !members.is_admin(from) {
            let user = members.user_of(from).ok_or(UserRefusal::NotOwned)?.user;
            self.view(&user, now)?.must_have_room()?;
        }
        Ok(())
    }
}
