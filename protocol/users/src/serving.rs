//! The side of an admin or a host: decides about a user's request, and carries it out.
//!
//! A request runs the same command as an admin's own, after three checks: the device is the user's,
//! the user has room for it, and the user has not asked for too much. A node that cannot decide
//! stays silent, because it may lack an entry that is on its way.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use ledger::{Cause, Decision};
use wire::control::{MESSAGE_LENGTH_MAX, Message};
use wire::limiter::TokenBucket;
use wire::user::{Confirmation, UserAnswer, UserMessage, UserRefusal, UserRequest};
use wire::{EntryId, InviteId, Name, NodeId, cbor};

use super::UserCommands;
use crate::guests::HostingRequest;
use crate::limits::{
    INVITES_KEPT_FOR_COMMANDS, SERVED_REQUESTS_MAX, USER_ENTRIES_MAX, USER_REQUEST_PERIOD_S,
    USER_REQUEST_RATE, USER_REQUEST_TIMEOUT,
};
use component::CommandError;
use component::limits::INVITES_MAX;
use fastpath::DropReason;
use membership::InviteRequest;

/// The requests of other machines.
#[derive(Default)]
pub(super) struct Serving {
    /// Those that we have carried out, the oldest first.
    served: VecDeque<Served>,
    /// Those for which the caller must decide whether to host a guest.
    pub(super) hosting: VecDeque<HostingRequest>,
    /// Only the buckets that are not full.
    budgets: BTreeMap<Name, TokenBucket>,
}

struct Served {
    from: NodeId,
    nonce: u64,
    answer: UserAnswer,
    /// The latest entry at that time. If it is taken back, the request has had no effect.
    entry: Option<EntryId>,
    is_due: bool,
    until: Instant,
}

impl Serving {
    /// When to forget the oldest answer, which may contain the secret of an invite.
    pub(super) fn deadline(&self) -> Option<Instant> {
        Some(self.served.front()?.until)
    }
}

impl UserCommands<'_> {
    pub(super) fn serve(&mut self, from: NodeId, nonce: u64, request: UserRequest, now: Instant) {
        let Some(asker) = self.admit_request(from, &request, now) else {
            return self.users.count_drop(DropReason::Control);
        };
        let mut served = self.users.requests.serving.served.iter_mut();
        if let Some(served) = served.find(|it| (it.from, it.nonce) == (from, nonce)) {
            served.is_due = true;
            return;
        }

        let result = if let UserRequest::Consent(guest) = request {
            Some(self.consent(&asker, guest))
        } else if let UserRequest::ConfirmLogin(confirmation) = &request {
            Some(self.confirm_login(from, confirmation))
        } else if request.host().is_some() {
            self.serve_as_host(from, nonce, request)
        } else {
            Some(self.serve_as_admin(asker, from, request, now))
        };
        if let Some(result) = result {
            self.answer(from, nonce, result, now);
        }
    }

    /// The name of the asker, if a request is for us and within its budget. A host also answers
    /// admins.
    fn admit_request(&mut self, from: NodeId, request: &UserRequest, now: Instant) -> Option<Name> {
        let members = self.membership.members();
        let claims = members.credentials(&from)?;
        let user = members.user_of(&from).map(|owner| owner.user);

        let asker = match request.host() {
            Some(host) if host != members.own_id() => None,
            Some(_) if claims.roles.admin => return Some(claims.name.clone()),
            Some(_) => user,
            None if self.membership.queries().is_admin() => user,
            None => None,
        }?;

        let budgets = &mut self.users.requests.serving.budgets;
        budgets.retain(|_, bucket| !bucket.is_full(now));
        let budget = budgets.entry(asker.clone());
        let has_budget = budget.or_default().take(USER_REQUEST_RATE, 1, now);
        has_budget.then_some(asker)
    }

    fn confirm_login(
        &mut self,
        from: NodeId,
        confirmation: &Confirmation,
    ) -> Result<UserAnswer, CommandError> {
        let members = self.membership.members();
        let is_of_user = members
            .user_of(&from)
            .is_some_and(|it| it.user == confirmation.user);
        if !is_of_user && !members.is_admin(&from) {
            return Err(UserRefusal::NotOwned.into());
        }
        self.confirm_here(confirmation)?;
        Ok(UserAnswer::Done)
    }

    fn serve_as_admin(
        &mut self,
        user: Name,
        node: NodeId,
        request: UserRequest,
        now: Instant,
    ) -> Result<UserAnswer, CommandError> {
        let since_s = self.membership.queries().clock().system_s(now);
        let since_s = since_s.saturating_sub(USER_REQUEST_PERIOD_S);
        let is_removal = matches!(
            request,
            UserRequest::CancelInvite(_) | UserRequest::Revoke(_) | UserRequest::RemoveGuest(_)
        );
        // A thief must not prevent the removal of the stolen machine. Each can happen only once.
        if !is_removal
            && self
                .membership
                .queries()
                .ledger()
                .count_requests(&user, since_s)
                >= USER_ENTRIES_MAX
        {
            return Err(UserRefusal::TooManyChanges.into());
        }

        let cause = Cause::User {
            user: user.clone(),
            node,
        };
        let before = self.membership.replace_cause(cause);
        let result = self.carry_out(&user, request, now);
        self.membership.replace_cause(before);
        result
    }

    fn carry_out(
        &mut self,
        user: &Name,
        request: UserRequest,
        now: Instant,
    ) -> Result<UserAnswer, CommandError> {
        match request {
            UserRequest::Invite { life_s, name } => return self.invite(user, life_s, name, now),
            UserRequest::CancelInvite(id) => self.cancel_invite(user, id, now)?,
            UserRequest::Rename(node, name) => self.rename(user, node, name, now)?,
            UserRequest::Revoke(node) => self.revoke(user, node, now)?,
            UserRequest::RemoveGuest(guest) => self.remove_guest(user, guest, now)?,
            UserRequest::ClaimGuest(guest, consent) => {
                if !consent.is_for(&self.membership.members().id(), guest, user) {
                    return Err(UserRefusal::KeyTaken.into());
                }
                self.make_room(user, now)?;
                self.claim_guest(user, guest, now)?;
            }
            UserRequest::HostGuest { .. }
            | UserRequest::RenameGuest(..)
            | UserRequest::Consent(_)
            | UserRequest::ConfirmLogin(_)
            | UserRequest::Ssh(_) => {
                return Err(UserRefusal::Unable.into());
            }
        }
        Ok(UserAnswer::Done)
    }

    /// Fails unless a user may add another device. An expired invite admits a joiner with a false
    /// date until it ends, so this cancels as many of these as the limit requires.
    pub(crate) fn make_room(&mut self, user: &Name, now: Instant) -> Result<(), CommandError> {
        let view = self.queries().view(user, now)?;
        view.must_have_room()?;

        let (members, unix_s) = (
            self.membership.members(),
            self.membership.queries().clock().system_s(now),
        );
        let is_abandoned = |invite: &&ledger::Invite| {
            invite.terms().expires_s <= unix_s
                && invite.uses_left != Some(0)
                && members.end_of(invite).is_none()
                && members.pending(invite).next().is_none()
        };
        let abandoned = members.ledger().invites_for(user).filter(is_abandoned);
        let mut abandoned = Vec::from_iter(abandoned.map(|it| (it.terms().expires_s, it.entry)));
        abandoned.sort();

        let excess = (abandoned.len() + 1).saturating_sub(view.free_places());
        for (_, entry) in abandoned.into_iter().take(excess) {
            self.write(Decision::Cancel(entry), now)?;
        }
        Ok(())
    }

    fn invite(
        &mut self,
        user: &Name,
        life_s: u64,
        name: Option<Name>,
        now: Instant,
    ) -> Result<UserAnswer, CommandError> {
        self.make_room(user, now)?;
        let unix_s = self.membership.queries().clock().system_s(now);
        if self.membership.queries().count_invites(unix_s) + INVITES_KEPT_FOR_COMMANDS
            >= INVITES_MAX
        {
            return Err(CommandError::TooManyInvites);
        }
        // The name in an invite counts as an admin's choice.
        let members = self.membership.members();
        if let Some(name) = name.as_ref().filter(|it| members.is_in_policy(it)) {
            return Err(CommandError::NameInPolicy(name.clone()));
        }

        let request = InviteRequest {
            name,
            owner: Some(user.clone()),
            ..InviteRequest::for_one_machine(Duration::from_secs(life_s))
        };
        let invite = self.membership.invite(&request, now)?;
        Ok(UserAnswer::Invited {
            endpoints: invite.endpoints.iter().map(ToString::to_string).collect(),
            invite: Box::new(invite),
        })
    }

    fn cancel_invite(
        &mut self,
        user: &Name,
        id: InviteId,
        now: Instant,
    ) -> Result<(), CommandError> {
        let invite = self.membership.members().invite(&id);
        if invite.and_then(|it| it.terms().owner.as_ref()) != Some(user) {
            return Err(UserRefusal::NotOwned.into());
        }
        self.membership
            .cancel_invite(&id.to_string(), now)
            .map(drop)
    }

    fn rename(
        &mut self,
        user: &Name,
        node: NodeId,
        name: Name,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.must_be_changeable(user, node)?;
        self.membership.command(
            |membership, context| {
                membership.rename_on_request(node, name, membership.command(), context)
            },
            now,
        )
    }

    fn revoke(&mut self, user: &Name, node: NodeId, now: Instant) -> Result<(), CommandError> {
        self.must_be_changeable(user, node)?;
        if self.membership.members().is_removed(&node) {
            return Ok(());
        }
        self.membership
            .command(|membership, context| membership.revoke(node, context), now)
    }

    /// Fails unless a user may rename and revoke a machine.
    fn must_be_changeable(&self, user: &Name, node: NodeId) -> Result<(), UserRefusal> {
        let members = self.membership.members();
        // The holder of an invite can invent any number of machines that are no members.
        let exists = members.ledger().has_machine(&node) || members.credentials(&node).is_some();
        if !exists
            || members
                .user_of(&node)
                .is_none_or(|owner| owner.user != *user)
        {
            return Err(UserRefusal::NotOwned);
        }
        if self.membership.queries().needs_end(&node) {
            return Err(UserRefusal::IsAdmin);
        }
        Ok(())
    }

    /// Sends a refusal at once, and any other answer when its entries are on disk.
    pub(super) fn answer(
        &mut self,
        to: NodeId,
        nonce: u64,
        result: Result<UserAnswer, CommandError>,
        now: Instant,
    ) {
        let answer = match result {
            Ok(answer) => answer,
            Err(error) => {
                let refusal = UserAnswer::Refused(refusal_for(&error));
                return self.answer_at_once(to, nonce, refusal);
            }
        };

        let entry = self
            .membership
            .queries()
            .ledger()
            .entries()
            .next_back()
            .map(|it| it.id());
        let served = &mut self.users.requests.serving.served;
        if served.len() >= SERVED_REQUESTS_MAX {
            served.pop_front();
        }
        served.push_back(Served {
            from: to,
            nonce,
            answer,
            entry,
            is_due: true,
            until: now + USER_REQUEST_TIMEOUT,
        });
    }

    pub(super) fn answer_at_once(&mut self, to: NodeId, nonce: u64, answer: UserAnswer) {
        self.users.send(to, fitting(nonce, answer));
    }

    pub(super) fn send_saved_answers(&mut self, now: Instant) {
        let ledger = self.membership.members().ledger();
        let served = &mut self.users.requests.serving.served;
        served.retain(|it| now < it.until && it.entry.is_none_or(|it| ledger.contains(&it)));
        if ledger.has_unsaved() {
            return;
        }

        let mut due = vec![];
        for served in served.iter_mut().filter(|it| it.is_due) {
            served.is_due = false;
            due.push((served.from, fitting(served.nonce, served.answer.clone())));
        }
        for (to, message) in due {
            self.users.send(to, message);
        }
    }
}

/// The message with an answer, and with as many of its endpoints as fit into a datagram.
fn fitting(nonce: u64, mut answer: UserAnswer) -> Message {
    loop {
        let message = Message::User(Box::new(UserMessage::Answer {
            nonce,
            answer: answer.clone(),
        }));
        let endpoints = match &mut answer {
            UserAnswer::Invited { endpoints, .. } => endpoints,
            UserAnswer::Hosted(hosting) => &mut hosting.endpoints,
            UserAnswer::Done
            | UserAnswer::Refused(_)
            | UserAnswer::Consented(_)
            | UserAnswer::Certified(_) => return message,
        };
        if cbor::encode(&message).len() <= MESSAGE_LENGTH_MAX || endpoints.pop().is_none() {
            return message;
        }
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the user can do nothing about the others"
)]
fn refusal_for(error: &CommandError) -> UserRefusal {
    match error {
        CommandError::Refused(refusal) => *refusal,
        CommandError::NameTaken(_) => UserRefusal::NameTaken,
        CommandError::NameInPolicy(_)
        | CommandError::FormerNameInPolicy(_)
        | CommandError::GuestNameInUse(_) => UserRefusal::NameInUse,
        CommandError::GuestKeyTaken(_) | CommandError::GuestKeyRemoved => UserRefusal::KeyTaken,
        CommandError::RenamedRecently(_) => UserRefusal::RenamedRecently,
        _ => UserRefusal::Unable,
    }
}
