//! Users: people, their groups and their devices. The ledger has the rules.
//!
//! ```text
//! an admin's command ─▶ administration ────────────────────────────────▶ entries of the ledger
//! a user's command ───▶ asking ─ request ─▶ serving (admin or host) ─▶ entries, or a guest
//!                              ◀─ answer ─
//! ```
//!
//! `guests` has the steps for a user's guest, `ssh` those for a login, and `problems` those of `status`.

mod administration;
mod asking;
mod guests;
mod problems;
mod serving;
mod ssh;

use std::time::Instant;

use ledger::{Device, Invite, MachineState, Sso};
use registry::ZoneGuest;
use wire::Name;
use wire::user::{Owner, UserMessage, UserRefusal, UserRequest};

pub use self::administration::UserOutcome;
pub use self::asking::Granted;
pub use self::guests::{GuestPlan, HostingRequest};
pub use self::ssh::{CertificateRequest, SshLogin};
use super::Node;
use component::{CommandError, Selected, WaitReason};
use membership::seconds_left;

/// The commands for users and their devices, from [`Node::users_mut`].
pub struct UserCommands<'a> {
    node: &'a mut Node,
}

/// The queries for users and their devices, from [`Node::users`].
#[derive(Clone, Copy)]
pub struct UserQueries<'a> {
    node: &'a Node,
}

/// A user with all devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserView {
    /// The name.
    pub name: Name,
    /// Whether an admin has chosen or approved the name.
    pub is_approved: bool,
    /// Whether an admin has suspended the user.
    pub is_suspended: bool,
    /// The user's account at the identity provider.
    pub sso: Sso,
    /// See [`crate::LoginQueries::seconds_left`].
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
pub(super) struct Requests {
    asking: asking::Asking,
    serving: serving::Serving,
    ssh: ssh::SshServing,
}

impl Requests {
    /// When to call [`UserCommands::handle_timeout`].
    pub(super) fn deadline(&self) -> Option<(Instant, WaitReason)> {
        let deadlines = [self.asking.deadline(), self.serving.deadline()];
        let first = deadlines.into_iter().flatten().min()?;
        Some((first, WaitReason::UserRequest))
    }
}

impl Node {
    /// The commands for users and their devices.
    pub fn users_mut(&mut self) -> UserCommands<'_> {
        UserCommands { node: self }
    }

    /// The queries for users and their devices.
    #[must_use]
    pub fn users(&self) -> UserQueries<'_> {
        UserQueries { node: self }
    }
}

impl UserCommands<'_> {
    pub(super) fn handle_message(
        &mut self,
        from: wire::NodeId,
        message: UserMessage,
        now: Instant,
    ) {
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
    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.repeat_requests(now);
        self.send_saved_answers(now);
    }
}

impl UserQueries<'_> {
    /// The user whose access this machine has.
    #[must_use]
    pub fn own(self) -> Option<Owner> {
        self.node.members().user_of(&self.node.identity.node())
    }

    /// Fails if this machine may exchange no packets because of its user. It still has sessions, so
    /// its paths would look healthy.
    ///
    /// # Errors
    /// [`CommandError::Suspended`], or [`CommandError::LedgerMissing`] while its user is unknown.
    pub fn must_be_active(self) -> Result<(), CommandError> {
        let members = self.node.members();
        if !members.is_suspended(&self.node.identity.node()) {
            Ok(())
        } else if members.lacks_ledger() {
            Err(CommandError::LedgerMissing)
        } else {
            Err(CommandError::Suspended(self.node.name().clone()))
        }
    }

    /// All users, ordered by name.
    #[must_use]
    pub fn list(self, now: Instant) -> Vec<UserView> {
        let names = self.node.ledger().verdict().users.keys();
        names.filter_map(|name| self.view(name, now).ok()).collect()
    }

    /// One user.
    ///
    /// # Errors
    /// [`CommandError::NoSuchUser`].
    pub fn view(self, name: &Name, now: Instant) -> Result<UserView, CommandError> {
        let user = self.node.ledger().user(name);
        let user = user.ok_or_else(|| CommandError::NoSuchUser(name.clone()))?;

        let invites = self.node.ledger().invites_for(name);
        Ok(UserView {
            name: name.clone(),
            is_approved: user.is_approved,
            is_suspended: user.is_suspended,
            login_left_s: user
                .sso
                .login()
                .and_then(|it| self.node.logins().seconds_left(it, now)),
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
        let own = self.node.claims().node;
        let suspended = self.node.members().suspended();
        let others = suspended.filter(|claims| claims.node != own);
        let mut names: Vec<Name> = others.map(|claims| claims.name.clone()).collect();
        names.sort();
        names
    }

    fn machines_of(self, user: &Name) -> Vec<Selected> {
        let (members, ledger) = (self.node.members(), self.node.ledger());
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
                let host = self.node.members().with_address(host.into()).next()?;
                self.node.naming.guest_with(host, key)
            }
            Device::Machine(_) => None,
        };
        let devices = self.node.ledger().devices_of(user);

        let mut guests: Vec<ZoneGuest> = devices.filter_map(existing).collect();
        guests.sort_by(|a, b| a.name.cmp(&b.name));
        guests
    }

    /// How many more machines can join with an invite, if its user is not suspended.
    fn free_uses(self, invite: &Invite, now: Instant) -> usize {
        let members = self.node.members();
        let left_s = seconds_left(invite.terms().expires_s, self.node.clock.system_s(now));
        if members.end_of(invite).is_some() || left_s == 0 {
            return 0;
        }
        let pending = || members.pending(invite).count();
        let free = |left: u32| (left as usize).saturating_sub(pending());
        invite.uses_left.map_or(1, free)
    }
}
