//! The account of a user at the identity provider, and the user's latest login.
//!
//! Entries name accounts only by their digests. No token ever gets into the ledger.

use wire::{EntryId, NodeId};

use super::fields::Field;
use super::{Judge, Reason};
use crate::graph::Position;
use crate::{Account, UserChange};

/// The relation of a user to the identity provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sso {
    /// The user needs no login.
    Unlinked,
    /// The first account that logs in with this verified address becomes the user's.
    Expected {
        address: String,
        /// Whether the login of the previous account had ended. A link does not lift that block.
        is_blocked: bool,
    },
    /// The user has an account, and this is its latest login.
    Linked(Login),
    /// Admins have given the name to different accounts concurrently. All of them are blocked.
    Disputed,
}

/// A login of a user. It counts for all of the user's devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    pub account: Account,
    /// The entry of the login.
    pub entry: EntryId,
    /// The admin that has served it.
    pub admin: NodeId,
    /// Its date by the clock of that admin, in seconds since 1970.
    pub since_s: u64,
    /// Whether an admin has ended it. Only that blocks the user, and no clock does.
    pub has_ended: bool,
}

impl Sso {
    /// The latest login, also if it has ended.
    #[must_use]
    pub fn login(&self) -> Option<&Login> {
        match self {
            Self::Linked(login) => Some(login),
            Self::Unlinked | Self::Expected { .. } | Self::Disputed => None,
        }
    }

    /// The address of the latest login, or the one that is expected.
    #[must_use]
    pub fn address(&self) -> Option<&str> {
        match self {
            Self::Expected { address, .. } => Some(address),
            Self::Linked(login) => Some(&login.account.address),
            Self::Unlinked | Self::Disputed => None,
        }
    }

    /// Whether it blocks the user's devices and invites.
    #[must_use]
    pub fn blocks(&self) -> bool {
        match self {
            Self::Unlinked => false,
            Self::Expected { is_blocked, .. } => *is_blocked,
            Self::Linked(login) => login.has_ended,
            Self::Disputed => true,
        }
    }
}

/// The changes of a user's [`Sso`].
#[derive(Default)]
pub(super) struct LoginFields<'a> {
    links: Field<Option<&'a String>>,
    /// The account of each login, and `None` for each logout.
    logins: Field<Option<&'a Account>>,
}

impl<'a> LoginFields<'a> {
    /// Adds a change. Ignores one that concerns another field.
    pub(super) fn push(&mut self, entry: Position, change: &'a UserChange, void: Option<Reason>) {
        match change {
            UserChange::Link(address) => self.links.push(entry, address.as_ref(), void),
            UserChange::LogIn(account) => self.logins.push(entry, Some(account), void),
            UserChange::LogOut => self.logins.push(entry, None, void),
            UserChange::Add
            | UserChange::Remove
            | UserChange::Suspend
            | UserChange::Resume
            | UserChange::Limit(_)
            | UserChange::JoinGroup(_)
            | UserChange::LeaveGroup(_) => {}
        }
    }
}

impl Judge {
    pub(super) fn read_sso(&self, fields: &LoginFields<'_>) -> Sso {
        let graph = &self.graph;
        let knows_links = |entry| {
            fields
                .links
                .valid()
                .all(|it| graph.precedes(it.entry, entry))
        };
        let logins = fields.logins.valid().filter(|it| knows_links(it.entry));
        let logins = Vec::from_iter(logins.filter_map(|it| Some((it.entry, it.value?))));

        // A logout ends only the logins that its signer knew.
        let logouts = fields.logins.valid().filter(|it| it.value.is_none());
        let logouts = graph.latest(logouts.map(|it| it.entry));
        let has_ended = |login| logouts.iter().any(|it| graph.precedes(login, *it));

        let latest = graph.latest(logins.iter().map(|(entry, _)| *entry));
        let candidates = logins.iter().filter(|(entry, _)| latest.contains(entry));
        let best = candidates.max_by_key(|(entry, _)| (!has_ended(*entry), graph.date(*entry)));
        let Some((entry, account)) = best.copied() else {
            return self.read_link(fields, &logouts);
        };

        if logins.iter().any(|(_, other)| other.id != account.id) {
            return Sso::Disputed;
        }
        Sso::Linked(Login {
            account: account.clone(),
            entry: graph.id(entry),
            admin: graph.signer(entry),
            since_s: graph.date(entry).0,
            has_ended: has_ended(entry),
        })
    }

    /// The state of a user who has not logged in since the latest link.
    fn read_link(&self, fields: &LoginFields<'_>, logouts: &[Position]) -> Sso {
        let Some(address) = fields.links.current(&self.graph).and_then(|it| it.value) else {
            return Sso::Unlinked;
        };

        let is_lifted = |logout: &Position| {
            let mut unlinks = fields.links.valid().filter(|it| it.value.is_none());
            fields.logins.is_replaced(*logout, &self.graph)
                || unlinks.any(|it| self.graph.precedes(*logout, it.entry))
        };
        Sso::Expected {
            address: address.clone(),
            is_blocked: !logouts.iter().all(is_lifted),
        }
    }

    /// The void changes that no valid one has replaced. Admins log users in and out without
    /// asking each other, so one that is only overruled needs nobody's attention.
    pub(super) fn lost_logins(&self, fields: &LoginFields<'_>) -> Vec<(Position, Reason)> {
        let mut lost = self.lost_changes(&fields.logins, None);
        lost.retain(|(entry, _)| !fields.links.is_replaced(*entry, &self.graph));
        lost.extend(self.lost_changes(&fields.links, None));
        lost.retain(|(_, reason)| reason.is_void());
        lost
    }
}
