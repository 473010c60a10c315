//! The arguments and results of an admin's commands.

use std::net::IpAddr;
use std::time::Duration;
use wire::Name;
use wire::invite::InviteRole;

/// The terms of a new invite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InviteRequest {
    /// The joiner's name; if absent, the joiner chooses it.
    pub name: Option<Name>,
    /// The joiner's mesh address; if absent, a free one.
    pub address: Option<IpAddr>,
    /// The joiner's role.
    pub role: InviteRole,
    /// How long the invite is valid.
    pub life: Duration,
    /// Service names that the joiner's credential delegates to it.
    pub services: Vec<Name>,
    /// The joiner's tags.
    pub tags: Vec<Name>,
    /// A node that the joiner replaces. It takes over that node's name, addresses, role and
    /// everything else.
    pub replaces: Option<String>,
    /// Whether the joiner disappears some minutes after it was last seen.
    pub is_ephemeral: bool,
    /// How many machines may join; `None` for any number.
    pub uses: Option<u32>,
    /// The user to whom the joiner belongs.
    pub owner: Option<Name>,
    /// See [`wire::invite::Terms::workload`]. Only the Node sets it.
    pub workload: Option<Name>,
}

impl InviteRequest {
    /// The terms for one permanent member, which chooses its name.
    #[must_use]
    pub fn for_one_machine(life: Duration) -> Self {
        Self {
            name: None,
            address: None,
            role: InviteRole::Member,
            life,
            services: vec![],
            tags: vec![],
            replaces: None,
            is_ephemeral: false,
            uses: Some(1),
            owner: None,
            workload: None,
        }
    }
}

/// The result of [`crate::MembershipCommands::dismiss`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dismissal {
    /// The number of decisions.
    pub count: usize,
    /// Whether only this machine's holds have ended, because it is not an admin.
    pub is_only_here: bool,
}
