//! A user's side of a request: turns a command into one, and repeats it until it has an answer.

use std::collections::BTreeMap;
use std::time::Instant;

use wire::control::Message;
use wire::user::{
    Consent, GuestId, Hosting, SshCredentials, UserAnswer, UserMessage, UserRefusal, UserRequest,
};
use wire::{Invite, Name, NodeId};

use super::{UserCommands, UserQueries};
use crate::UsersOutput;
use crate::limits::{
    SSH_REQUEST_TIMEOUT, SSH_REQUESTS_MAX, USER_REQUEST_INTERVAL, USER_REQUEST_PATIENCE,
    USER_REQUEST_TIMEOUT, USER_REQUESTS_MAX,
};
use component::CommandError;
use fastpath::DropReason;
use membership::limits::ADMINS_CALLED_MAX;
use membership::{InviteRequest, InviteView};
use overlay::Peer;

/// The result of a request that was not refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Granted {
    /// It is done.
    Done,
    /// The invite that was requested.
    Invite(Box<Invite>),
    /// A host has added the guest.
    Hosting(Hosting),
    /// A host lets the user claim a guest.
    Consent(Consent),
    /// A server lets a local account log in.
    Ssh(SshCredentials),
}

/// Our requests that have no answer yet, by their nonces.
#[derive(Default)]
pub(super) struct Asking(BTreeMap<u64, Question>);

struct Question {
    request: UserRequest,
    /// The nodes that have got it, the latest last.
    asked: Vec<NodeId>,
    /// When the next node takes the place of the latest.
    patience_ends: Instant,
    next: Instant,
    until: Instant,
}

impl Asking {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().map(|question| question.next).min()
    }
}

impl Question {
    /// The node to ask now, among those that are connected.
    fn choose(&mut self, connected: &[NodeId], now: Instant) -> Option<NodeId> {
        let latest = self.asked.last().copied();
        let latest = latest.filter(|it| connected.contains(it));
        if latest.is_some() && now < self.patience_ends {
            return latest;
        }

        let Some(next) = connected.iter().find(|it| !self.asked.contains(it)) else {
            return latest.or(connected.first().copied());
        };
        self.asked.push(*next);
        self.patience_ends = now + USER_REQUEST_PATIENCE;
        Some(*next)
    }
}

impl UserCommands<'_> {
    /// Sends a request to an admin, or to the host that it names. Returns the ticket of its
    /// [`UsersOutput::Answered`], which comes within [`USER_REQUEST_TIMEOUT`].
    ///
    /// # Errors
    /// [`CommandError`] if this machine may ask nothing now.
    pub fn ask(&mut self, request: UserRequest, now: Instant) -> Result<u64, CommandError> {
        if self.membership.queries().is_revoked() {
            return Err(CommandError::Revoked);
        }
        self.membership.queries().must_be_active()?;

        // Every local account can ask for logins, so they must not take the places of commands.
        let is_login = |it: &UserRequest| matches!(it, UserRequest::Ssh(_));
        let (count_max, timeout) = if is_login(&request) {
            (SSH_REQUESTS_MAX, SSH_REQUEST_TIMEOUT)
        } else {
            (USER_REQUESTS_MAX, USER_REQUEST_TIMEOUT)
        };
        let Asking(questions) = &mut self.users.requests.asking;
        let is_alike = |it: &&Question| is_login(&it.request) == is_login(&request);
        if questions.values().filter(is_alike).count() >= count_max {
            return Err(CommandError::TooManyRequests);
        }

        let nonce = self.membership.nonce();
        let question = Question {
            request,
            asked: vec![],
            patience_ends: now,
            next: now,
            until: now + timeout,
        };
        questions.insert(nonce, question);
        Ok(nonce)
    }

    pub(super) fn repeat_requests(&mut self, now: Instant) {
        let Asking(questions) = &mut self.users.requests.asking;
        let due: Vec<_> = questions.extract_if(.., |_, it| now >= it.next).collect();

        for (nonce, mut question) in due {
            if now >= question.until {
                let host = question
                    .request
                    .host()
                    .map(|it| self.membership.queries().name_of(&it));
                let silence = host.map_or(CommandError::NoAdminAnswers, CommandError::HostSilent);
                self.finish(nonce, Err(silence));
            } else {
                self.send_request(nonce, &mut question, now);
                question.next = now + USER_REQUEST_INTERVAL;
                self.users.requests.asking.0.insert(nonce, question);
            }
        }
    }

    fn send_request(&mut self, nonce: u64, question: &mut Question, now: Instant) {
        let servers: Vec<NodeId> = match question.request.host() {
            Some(host) => vec![host],
            None => self.membership.members().admins().collect(),
        };
        let peers = self.view.peers;
        let is_connected = |node: &NodeId| peers.get(node).is_some_and(Peer::is_connected);
        let (connected, absent): (Vec<_>, Vec<_>) = servers.into_iter().partition(is_connected);

        for node in absent.into_iter().take(ADMINS_CALLED_MAX) {
            self.users.outputs.push_back(UsersOutput::NeedSession(node));
        }
        if let Some(node) = question.choose(&connected, now) {
            let request = question.request.clone();
            let message = Box::new(UserMessage::Request { nonce, request });
            self.users.send(node, Message::User(message));
        }
    }

    pub(super) fn handle_answer(&mut self, from: NodeId, nonce: u64, answer: UserAnswer) {
        let Asking(questions) = &mut self.users.requests.asking;
        match questions.get(&nonce) {
            Some(question) if question.asked.contains(&from) => questions.remove(&nonce),
            Some(_) => return self.users.count_drop(DropReason::Control),
            // The answer to a repetition.
            None => return,
        };

        let result = match answer {
            UserAnswer::Done => Ok(Granted::Done),
            UserAnswer::Hosted(hosting) => Ok(Granted::Hosting(hosting)),
            UserAnswer::Consented(consent) => Ok(Granted::Consent(consent)),
            UserAnswer::Certified(credentials) => Ok(Granted::Ssh(credentials)),
            UserAnswer::Refused(refusal) => Err(refusal.into()),
            UserAnswer::Invited {
                mut invite,
                endpoints,
            } => {
                invite.endpoints = endpoints.iter().filter_map(|it| it.parse().ok()).collect();
                Ok(Granted::Invite(invite))
            }
        };
        self.finish(nonce, result);
    }

    fn finish(&mut self, ticket: u64, result: Result<Granted, CommandError>) {
        let output = UsersOutput::Answered { ticket, result };
        self.users.outputs.push_back(output);
    }
}

/// The requests for commands. Each is `None` if this node can run the command, or refuse it, by
/// itself.
impl UserQueries<'_> {
    /// The request for an invite.
    ///
    /// # Errors
    /// [`CommandError::UserTerms`].
    pub fn request_for_invite(
        self,
        terms: &InviteRequest,
    ) -> Result<Option<UserRequest>, CommandError> {
        if !self.membership.needs_admin() {
            return Ok(None);
        }

        let own = self.own().map(|owner| owner.user);
        let permitted = InviteRequest {
            name: terms.name.clone(),
            owner: terms.owner.as_ref().and(own),
            ..InviteRequest::for_one_machine(terms.life)
        };
        if *terms != permitted {
            return Err(CommandError::UserTerms);
        }
        Ok(Some(UserRequest::Invite {
            life_s: terms.life.as_secs(),
            name: permitted.name,
        }))
    }

    /// The request to cancel the invite whose id begins with `prefix`, and that invite.
    ///
    /// # Errors
    /// [`CommandError`] if no invite matches, or several do.
    pub fn request_for_cancellation(
        self,
        prefix: &str,
        now: Instant,
    ) -> Result<Option<(UserRequest, InviteView)>, CommandError> {
        if !self.membership.needs_admin() {
            return Ok(None);
        }
        let (registry, unix_s) = (
            self.membership.registry(),
            self.membership.clock().system_s(now),
        );
        let view = self.membership.select_invite(prefix, registry, unix_s)?;
        Ok(Some((UserRequest::CancelInvite(view.terms.id), view)))
    }

    /// The request to rename another machine, or a guest of another host, with its present name.
    ///
    /// # Errors
    /// [`CommandError`] if no device matches, or it is not the user's.
    pub fn request_for_rename(
        self,
        selector: &str,
        name: Name,
    ) -> Result<Option<(UserRequest, Name)>, CommandError> {
        let own = self.membership.members().own_id();
        if self.membership.is_guest(selector) {
            let guest = self.membership.select_guest(selector)?;
            let has_owner = self
                .membership
                .members()
                .user_of_guest(&guest.host, guest.key)
                .is_some();
            let may_ask = self.membership.needs_admin() || self.membership.is_admin();
            let id = GuestId {
                host: guest.host,
                key: guest.key,
            };
            let request = (UserRequest::RenameGuest(id, name), guest.name);
            return Ok((has_owner && may_ask && guest.host != own).then_some(request));
        }

        if !self.membership.needs_admin() {
            return Ok(None);
        }
        let selected = self.membership.select(selector)?;
        let request = (UserRequest::Rename(selected.node, name), selected.name);
        Ok((selected.node != own).then_some(request))
    }

    /// The request to revoke another machine, or to remove a guest of another host.
    ///
    /// # Errors
    /// [`CommandError`] if no device matches, or it is not the user's.
    pub fn request_for_removal(self, selector: &str) -> Result<Option<UserRequest>, CommandError> {
        if !self.membership.needs_admin() {
            return Ok(None);
        }

        let (members, own) = (
            self.membership.members(),
            self.membership.members().own_id(),
        );
        let (request, owner) = if self.membership.is_guest(selector) {
            let guest = self.membership.select_guest(selector)?;
            let (host, key) = (guest.host, guest.key);
            if host == own {
                return Ok(None);
            }
            let request = UserRequest::RemoveGuest(GuestId { host, key });
            (request, members.user_of_guest(&host, key))
        } else {
            let selected = self.membership.select(selector)?;
            if selected.node == own {
                return Err(CommandError::Oneself(selected.name));
            }
            let request = UserRequest::Revoke(selected.node);
            (request, members.user_of(&selected.node))
        };

        // A command may name several devices, and must fail before it removes the first.
        if owner.is_none() || owner != self.own() {
            return Err(UserRefusal::NotOwned.into());
        }
        Ok(Some(request))
    }
}
