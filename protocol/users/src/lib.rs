//! Users: people, their groups and their devices. The ledger has the rules.
//!
//! ```text
//! an admin's command ─▶ administration ────────────────────────────────▶ entries of the ledger
//! a user's command ───▶ asking ─ request ─▶ serving (admin or host) ─▶ entries, or a guest
//!                              ◀─ answer ─
//! ```
//!
//! `guests` has the steps for a user's guest, `ssh` those for a login, and `problems`
//! those of `status`. `logins` has single sign-on. All decisions are commands of membership.

mod administration;
mod asking;
mod guests;
pub mod limits;
mod logins;
mod problems;
mod serving;
mod ssh;

use std::collections::VecDeque;
use std::net::Ipv6Addr;
use std::time::Instant;

use ledger::{Device, Invite, MachineState, Sso};
use registry::ZoneGuest;
use wire::Name;
use wire::user::{Owner, UserMessage, UserRefusal, UserRequest};

pub use self::administration::UserOutcome;
pub use self::asking::Granted;
pub use self::guests::GuestPlan;
pub use self::guests::HostingRequest;
pub use self::logins::LoginOutcome;
pub use self::logins::LoginSession;
pub use self::logins::LoginTask;
pub use self::logins::LoginWork;
pub use self::logins::Tokens;
pub use self::logins::VerifiedToken;
pub use self::ssh::CertificateRequest;
pub use self::ssh::SshLogin;
use access::Access;
use component::{CommandError, Selected, WaitReason};
use directory::Directory;
use fastpath::DropReason;
use keys::Identity;
use membership::{MembershipCommands, MembershipQueries, seconds_left};
use naming::Naming;
use overlay::Peers;
use wire::NodeId;
use wire::control::Message;
use wire::record::AppRecordName;

/// The state of users: the requests and the logins that are under way.
#[derive(Default)]
pub struct Users {
    requests: Requests,
    logins: logins::Logins,
    outputs: VecDeque<UsersOutput>,
}

/// The state of the other components, as far as users read it.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The keys of this node.
    pub identity: &'a Identity,
    /// The guests.
    pub naming: &'a Naming,
    /// The policy.
    pub access: &'a Access,
    /// The records of spent tokens.
    pub directory: &'a Directory,
    pub peers: &'a Peers,
}

/// One action.
pub enum UsersOutput {
    /// Send a message to a peer, if there is a session.
    Send(NodeId, Box<Message>),
    /// Establish a session with an admin or a host.
    NeedSession(NodeId),
    /// A request of ours has ended.
    Answered {
        /// From [`UserCommands::ask`].
        ticket: u64,
        result: Result<Granted, CommandError>,
    },
    /// Rename a guest of this node, and pass the result to [`UserCommands::answer_request`].
    RenameGuest {
        /// The request of its user.
        request: RequestId,
        /// Its mesh address.
        address: Ipv6Addr,
        /// Its new name.
        name: Name,
    },
    /// Fetch the application records with this name.
    FindRecord(AppRecordName),
    /// Publish a permanent application record.
    PutRecord(AppRecordName, Vec<u8>),
    /// Write the sessions of logins, at this time at the latest.
    WriteBy(Instant),
    /// Count a dropped message.
    Dropped(DropReason),
}

/// Identifies the request of another machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId {
    from: NodeId,
    nonce: u64,
}

/// The commands for users, their devices and their logins. Their effects wait in
/// [`Users::poll_output`], and in the outputs of membership.
pub struct UserCommands<'a> {
    users: &'a mut Users,
    membership: MembershipCommands<'a>,
    view: View<'a>,
}

/// The queries for users, their devices and their logins.
#[derive(Clone, Copy)]
pub struct UserQueries<'a> {
    users: &'a Users,
    membership: MembershipQueries<'a>,
    view: View<'a>,
}

impl Users {
    pub fn commands<'a>(
        &'a mut self,
        membership: MembershipCommands<'a>,
        view: View<'a>,
    ) -> UserCommands<'a> {
        UserCommands {
            users: self,
            membership,
            view,
        }
    }

    #[must_use]
    pub fn queries<'a>(
        &'a self,
        membership: MembershipQueries<'a>,
        view: View<'a>,
    ) -> UserQueries<'a> {
        UserQueries {
            users: self,
            membership,
            view,
        }
    }

    /// When to call [`UserCommands::handle_timeout`].
    #[must_use]
    pub fn deadline(&self) -> Option<(Instant, WaitReason)> {
        let Requests {
            asking, serving, ..
        } = &self.requests;
        let first = [asking.deadline(), serving.deadline()]
            .into_iter()
            .flatten()
            .min()?;
        Some((first, WaitReason::UserRequest))
    }

    /// Returns the next action. Call it after each input, until there is none.
    pub fn poll_output(&mut self) -> Option<UsersOutput> {
        self.outputs.pop_front()
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.outputs
            .push_back(UsersOutput::Send(to, Box::new(message)));
    }

    fn count_drop(&mut self, reason: DropReason) {
        self.outputs.push_back(UsersOutput::Dropped(reason));
    }
}

/// A user with all devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserView {
    pub name: Name,
    /// Whether an admin has chosen or approved the name.
    pub is_approved: bool,
    /// Whether an admin has suspended the user.
    pub is_suspended: bool,
    /// The user's account at the identity provider.
    pub sso: Sso,
    /// See [`crate::UserQueries::seconds_left`].
    pub login_left_s: Option<u64>,
    /// The groups, in ascending order.
    pub groups: Vec<Name>,
    /// How many devices the user may have without a command of an admin.
    pub limit: u16,
    /// The machines, ordered by name.
    pub machines: Vec<Selected>,
    /// The guests, ordered by name.
    pub guests: Vec<ZoneGuest>,
    /// How many more machines can join with the user's invites. A reusable one counts once.
    pub invited: usize,
}

impl UserView {
    fn free_places(&self) -> usize {
        let taken = self.machines.len() + self.guests.len() + self.invited;
        usize::from(self.limit).saturating_sub(taken)
    }

    /// Fails unless the user may add another device.
    fn must_have_room(&self) -> Result<(), UserRefusal> {
        if self.free_places() > 0 {
            Ok(())
        } else {
            Err(UserRefusal::LimitReached(self.limit))
        }
    }
}

/// The requests about devices that are under way: ours, and those of other machines.
#[derive(Default)]
struct Requests {
    asking: asking::Asking,
    serving: serving::Serving,
    ssh: ssh::SshServing,
}

impl UserCommands<'_> {
    fn queries(&self) -> UserQueries<'_> {
        self.users.queries(self.membership.queries(), self.view)
    }

    /// Handles a request or an answer of another machine.
    pub fn handle_message(&mut self, from: NodeId, message: UserMessage, now: Instant) {
        match message {
            UserMessage::Request {
                nonce,
                request: UserRequest::Ssh(request),
            } => self.serve_ssh(from, nonce, request, now),
            UserMessage::Request { nonce, request } => self.serve(from, nonce, request, now),
            UserMessage::Answer { nonce, answer } => self.handle_answer(from, nonce, answer),
        }
    }

    /// Does what is due. It may be called at any time.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.repeat_requests(now);
        self.send_saved_answers(now);
    }
}

impl UserQueries<'_> {
    /// The user whose access this machine has.
    #[must_use]
    pub fn own(self) -> Option<Owner> {
        self.membership
            .members()
            .user_of(&self.membership.members().own_id())
    }

    /// All users, ordered by name.
    #[must_use]
    pub fn list(self, now: Instant) -> Vec<UserView> {
        let names = self.membership.ledger().verdict().users.keys();
        names.filter_map(|name| self.view(name, now).ok()).collect()
    }

    /// One user.
    ///
    /// # Errors
    /// [`CommandError::NoSuchUser`].
    pub fn view(self, name: &Name, now: Instant) -> Result<UserView, CommandError> {
        let user = self.membership.ledger().user(name);
        let user = user.ok_or_else(|| CommandError::NoSuchUser(name.clone()))?;

        let invites = self.membership.ledger().invites_for(name);
        Ok(UserView {
            name: name.clone(),
            is_approved: user.is_approved,
            is_suspended: user.is_suspended,
            login_left_s: user.sso.login().and_then(|it| self.seconds_left(it, now)),
            sso: user.sso,
            groups: user.groups.into_iter().collect(),
            limit: user.limit,
            machines: self.machines_of(name),
            guests: self.guests_of(name),
            invited: invites.map(|invite| self.free_uses(invite, now)).sum(),
        })
    }

    /// The other machines that are blocked because of their users, ordered by name.
    #[must_use]
    pub fn suspended_machines(self) -> Vec<Name> {
        let own = self.membership.claims().node;
        let suspended = self.membership.members().suspended();
        let others = suspended.filter(|claims| claims.node != own);
        let mut names: Vec<Name> = others.map(|claims| claims.name.clone()).collect();
        names.sort();
        names
    }

    fn machines_of(self, user: &Name) -> Vec<Selected> {
        let (members, ledger) = (self.membership.members(), self.membership.ledger());
        let machines = ledger.devices_of(user).filter_map(|device| match device {
            Device::Machine(id) => ledger.machine(&id),
            Device::Guest(..) => None,
        });
        let admitted = machines.filter(|machine| machine.state == MachineState::Member);
        let admitted = admitted.map(|machine| Selected {
            node: machine.keys.node,
            name: machine.name,
        });

        let pending = ledger.invites_for(user).flat_map(|it| members.pending(it));
        let provisional = pending.filter_map(|it| members.credentials(&it.claims().node));

        let mut all: Vec<Selected> = admitted.chain(provisional.map(Selected::from)).collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    fn guests_of(self, user: &Name) -> Vec<ZoneGuest> {
        let existing = |device| match device {
            Device::Guest(host, key) => {
                let host = self.membership.members().with_address(host.into()).next()?;
                self.view.naming.guest_with(host, key)
            }
            Device::Machine(_) => None,
        };
        let devices = self.membership.ledger().devices_of(user);

        let mut guests: Vec<ZoneGuest> = devices.filter_map(existing).collect();
        guests.sort_by(|a, b| a.name.cmp(&b.name));
        guests
    }

    /// How many more machines can join with an invite, if its user is not suspended.
    fn free_uses(self, invite: &Invite, now: Instant) -> usize {
        let members = self.membership.members();
        let left_s = seconds_left(
            invite.terms().expires_s,
            self.membership.clock().system_s(now),
        );
        if members.end_of(invite).is_some() || left_s == 0 {
            return 0;
        }
        let pending = || members.pending(invite).count();
        let free = |left: u32| (left as usize).saturating_sub(pending());
        invite.uses_left.map_or(1, free)
    }
}
