//! The errors of commands, and the node that a command selects.

use crate::limits::{
    DELEGATED_LENGTH_MAX, GROUPS_PER_USER_MAX, INVITES_MAX, MACHINE_TAGS_MAX, PINGS_MAX,
};
use ipnet::{IpNet, Ipv4Net};
use routing::range::AddressError;
use std::collections::BTreeSet;
use std::net::IpAddr;
use wire::credential::{SERVICES_MAX, TAGS_MAX};
use wire::invite::USES_MAX;
use wire::policy::{COMPRESSED_LENGTH_MAX, FILES_LENGTH_MAX};
use wire::record::{GUESTS_MAX, SUBNETS_MAX};
use wire::user::UserRefusal;
use wire::{Claims, CredentialError, Name, NodeId, RecoveryError};

/// Why a command failed. The text must suit any caller, so it names no command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// Only admins may do this.
    #[error("only an admin may do this")]
    NotAdmin,
    /// This needs the root key.
    #[error("this requires the network's root key, which this machine does not have")]
    NotRoot,
    /// This needs the root key, which this other machine holds.
    #[error("this requires the network's root key, which this machine does not have")]
    RootKeyElsewhere(Name),
    /// A demotion would have no effect.
    #[error(
        "{0} holds the network's root key, with which it could make itself an admin again, so it \
         stays one"
    )]
    HoldsRootKey(Name),
    /// A provisional member cannot be promoted.
    #[error("{0} is a provisional member")]
    Unconfirmed(Name),
    /// This node was revoked.
    #[error("this machine was revoked")]
    Revoked,
    /// Neither a node nor a guest has this name, address or id.
    #[error("no machine {0:?} in this network")]
    NoSuchNode(String),
    /// No guest of any host has this name or address.
    #[error("no guest {0:?} in this network")]
    UnknownGuest(String),
    /// Several guests have this name. The second field names the host of one.
    #[error("several machines have a guest {0}: add the name of the host, as in {0}.{1}")]
    AmbiguousGuest(Name, Name),
    /// The command applies only to nodes. The second field names the guest's host.
    #[error("{0} is a guest, and this command is only for members")]
    IsGuest(Name, Name),
    /// A guest cannot learn of a new address. The second field names its host.
    #[error("{0} is a guest, whose address is part of its configuration")]
    GuestAddress(Name, Name, IpAddr),
    /// Only its host, which the second field names, can rename a guest.
    #[error("{0} is a guest, and only its host can rename it")]
    GuestElsewhere(Name, Name),
    /// A new name would cut a guest off from its tags or services.
    #[error("tags or services refer to the name {0}")]
    GuestNameInUse(Name),
    /// The guest is a wire or a replica.
    #[error("{0} belongs to a program on this machine: change its name there")]
    TransientGuest(Name),
    /// An admin has removed a guest with this key from this machine.
    #[error("an admin has removed the guest with this key")]
    GuestKeyRemoved,
    /// Several ids begin with this prefix.
    #[error("several machine IDs begin with {0:?}: enter more characters")]
    Ambiguous(String),
    /// Several machines have or had this name. The second field lists their ids and states.
    #[error("several machines are called {0}: enter one of the IDs {1}")]
    AmbiguousName(String, String),
    /// Another node uses the name, or an invite reserves it.
    #[error("the name {0} is taken in this network: choose another")]
    NameTaken(Name),
    /// The address is not available.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// IPv6 mesh addresses are derived from node ids.
    #[error(
        "{0} cannot be assigned, because IPv6 addresses are derived from node IDs: choose an IPv4 \
         address in {1}"
    )]
    Ipv6(IpAddr, Ipv4Net),
    /// The validity of an invite is out of bounds.
    #[error("an invite can be valid for one second to 30 days")]
    Expiry,
    /// More service names than a credential can hold.
    #[error(
        "at most {SERVICES_MAX} service names can be reserved for a machine, with at most \
         {DELEGATED_LENGTH_MAX} characters in total"
    )]
    TooManyServices,
    /// The prefix cannot be routed.
    #[error(
        "{0} cannot be routed: use a subnet without host bits and with a prefix length of at \
         least 8 (IPv6: 16), such as 192.168.1.0/24"
    )]
    Prefix(IpNet),
    /// The prefix overlaps with the mesh's own addresses.
    #[error("{0} cannot be routed, because it overlaps with this network's own addresses, {1}")]
    PrefixOfNetwork(IpNet, IpNet),
    /// The credential has no room for another prefix.
    #[error("{0} is approved for {SUBNETS_MAX} subnets, which is the most: remove one first")]
    TooManyRoutes(Name),
    /// The route to reject is not approved.
    #[error("{0} is not approved as a router for {1}")]
    NoSuchRoute(Name, IpNet),
    /// The node is not an exit.
    #[error("{0} is not an exit")]
    NoExit(Name),
    /// The network requires approval for exits, and the node has none.
    #[error("{0} lacks an admin's approval as an exit")]
    ExitNotApproved(Name),
    /// The node is not approved for the subnet.
    #[error("{0} is not approved as a router for {1}")]
    NoRouter(Name, IpNet),
    /// Too many open invites.
    #[error(
        "this machine has made {INVITES_MAX} invites recently: use one of them, or invite on \
         another admin; one `--reusable` invite adds many machines"
    )]
    TooManyInvites,
    /// The number of uses is out of bounds.
    #[error("an invite can have 1 to {USES_MAX} uses")]
    Uses,
    /// An invite for several machines has terms that suit only one.
    #[error(
        "an invite with a name, an address, the role admin or a machine to replace is for one \
         machine"
    )]
    SingleUse,
    /// No invite has this id.
    #[error("no invite {0:?} in this network")]
    NoSuchInvite(String),
    /// Several ids of invites begin with this prefix.
    #[error("several invite IDs begin with {0:?}")]
    AmbiguousInvite(String),
    /// Too many guests.
    #[error(
        "this machine has {GUESTS_MAX} guests: remove some, or add the guest on another machine"
    )]
    TooManyGuests,
    /// Another guest uses this key.
    #[error("guest {0} already uses this key: every device needs its own key")]
    GuestKeyTaken(Name),
    /// This node has no guest of this name. The second field names the node that has.
    #[error("{}", no_such_guest(.0, .1.as_ref()))]
    NoSuchGuest(Name, Option<Name>),
    /// The credential is too long for a record.
    #[error(
        "the machine's credential is full: remove service names, tags or prefixes from it first"
    )]
    TooLong,
    /// The selected node is this node.
    #[error("{0} is this machine itself")]
    Oneself(Name),
    /// Without the root key on this node, the network could no longer make or revoke admins.
    #[error(
        "this machine holds the network's root key, without which admins can no longer be created \
         or revoked"
    )]
    LastRoot,
    /// Too many overlay pings are under way.
    #[error("{PINGS_MAX} pings are already in progress: wait until they finish")]
    TooManyPings,
    /// The policy does not fit into its entries.
    #[error(
        "the policy is too long, because with the DNS entries it can have {FILES_LENGTH_MAX} bytes, \
         and {COMPRESSED_LENGTH_MAX} after compression: combine rules with tags, or shorten the \
         comments"
    )]
    PolicyTooLong,
    /// Another version has arrived since the change was previewed.
    #[error("the policy has changed meanwhile, so nothing was signed")]
    PolicyChanged,
    /// This node does not have the policy.
    #[error("this machine has not received the access policy yet")]
    PolicyMissing,
    /// A member may not take a name to which rules grant access.
    #[error("the access policy has rules for {0}, so an admin must give this name")]
    NameInPolicy(Name),
    /// Another rename would drop a former name that rules still use.
    #[error("the access policy still calls this machine {0}")]
    FormerNameInPolicy(Name),
    /// A new rule or alias names a service that a user's device or an ephemeral machine has published.
    /// The list has all names that this machine's delegation needs.
    #[error(
        "this would lead callers to {0} on {1}, and a user's device or an ephemeral machine needs a \
         delegation for that"
    )]
    ServiceNotDelegated(Name, Name, BTreeSet<Name>),
    /// Admins would ignore a request for another name for this many seconds.
    #[error(
        "this machine has just been renamed: try again in {0} s, or rename it on an admin's machine"
    )]
    RenamedRecently(u64),
    /// More tags than a credential can hold.
    #[error("a machine can have at most {MACHINE_TAGS_MAX} tags")]
    TooManyTags,
    /// An invite would give too many tags.
    #[error(
        "an invite can give at most {TAGS_MAX} tags: add the others after the machine has joined"
    )]
    TooManyTagsInInvite,
    /// The network is a private one.
    #[error("this network is private")]
    NotOpen,
    /// Public members cannot do or get this.
    #[error(
        "{0} joined with the public link, which gives access to services only: for more, it must \
         leave and join with an invite"
    )]
    Public(Name),
    /// A change of the DNS entries is invalid.
    #[error(transparent)]
    Dns(#[from] policy::dns::DnsError),
    /// An admin must not disappear.
    #[error("an ephemeral machine cannot be an admin")]
    EphemeralAdmin,
    /// No entry that the command applies to has this id.
    #[error("no void or overruled decision has the ID {0:?}")]
    NoSuchEntry(String),
    /// Several ids of entries begin with this prefix.
    #[error("several entry IDs begin with {0:?}: enter more characters")]
    AmbiguousEntry(String),
    /// This admin has used up its room in the ledger, or all but the reserve for more urgent
    /// decisions.
    #[error("the ledger has no room for further decisions of this kind by this admin")]
    LedgerFull,
    /// This node lacks the entry on which its own membership rests, or has lost entries.
    #[error("this machine does not have the whole ledger yet")]
    LedgerMissing,
    /// Erasing the root key would lose it.
    #[error("no copy of the root key was printed on this machine")]
    NoRootCopy,
    /// The days for which admins may certify are out of range.
    #[error(
        "choose from {least} to {most} days; only a new CA can shorten the time, because admins \
         keep what they have"
    )]
    AdminDays {
        /// The lowest number that is possible.
        least: u16,
        /// The highest one.
        most: u16,
    },
    /// There is no root key to erase.
    #[error("this machine does not store the root key")]
    NoRootKeyStored,
    /// A lent root key would have to stay in memory for too long.
    #[error("without a stored root key, an invite for an admin can be valid for at most one hour")]
    LoanTooLong,
    /// No user has this name.
    #[error("no user {0} in this network")]
    NoSuchUser(Name),
    /// A user has this name.
    #[error("the user {0} exists already")]
    UserExists(Name),
    /// A removed user had this name.
    #[error("a removed user had the name {0}, which rules and accounts on servers may still trust")]
    FormerUser(Name),
    /// The user's name comes from a login, so it grants no account.
    #[error("no admin has approved the user {0}, so that name grants no account")]
    UserNotApproved(Name),
    /// The network would get its first user or identity provider without an access policy.
    #[error("this network has no access policy, so every user would reach every machine")]
    PolicyNeeded,
    /// This admin belongs to a user who is suspended, removed or logged out.
    #[error("this admin belongs to {0}, who is blocked, so it can only take access away")]
    OwnerBlocked(Name),
    /// This user is suspended.
    #[error("the user {0} is suspended")]
    UserSuspended(Name),
    /// The login of this user has ended.
    #[error("the user {0} is not logged in")]
    LoggedOut(Name),
    /// Two accounts have logged in as this user.
    #[error("two different accounts have logged in as {0}")]
    UserDisputed(Name),
    /// This machine belongs to no user.
    #[error("this machine belongs to no user, so it needs no login")]
    NoOwner,
    /// The network has no identity provider.
    #[error("this network has no single sign-on")]
    NoProvider,
    /// No workload has this name.
    #[error("no workload {0} in this network")]
    NoSuchWorkload(Name),
    /// Another user waits for the account with this address, or has it.
    #[error("the address belongs to the user {0}")]
    AddressLinked(Name),
    /// The settings of single sign-on are invalid.
    #[error(transparent)]
    Sso(#[from] policy::sso::SsoError),
    /// The user of this machine is suspended, logged out or removed.
    #[error("{0} is blocked, because its user is suspended, logged out or removed")]
    Suspended(Name),
    /// This user is in the maximum number of groups.
    #[error("{0} is in {GROUPS_PER_USER_MAX} groups, which is the maximum")]
    TooManyGroups(Name),
    /// A device with tags cannot get an owner.
    #[error("{0} has tags, and a machine has either tags or a user")]
    HasTags(Name),
    /// A device with an owner cannot get tags. The second field names the user.
    #[error("{0} belongs to {1}, and a machine has either tags or a user")]
    HasOwner(Name, Name),
    /// An invite for a user has terms that exclude an owner.
    #[error("an invite for a user cannot have tags, be ephemeral or replace a machine")]
    OwnerTerms,
    /// Only an admin may choose these terms, or this user.
    #[error("a user can only add one device of their own at a time, and choose its name")]
    UserTerms,
    /// Only the guest of a user can be added on another machine.
    #[error("only the guest of a user can be added on another machine")]
    GuestWithoutUser,
    /// A user's request is refused.
    #[error(transparent)]
    Refused(#[from] UserRefusal),
    /// No admin has answered a user's request in time.
    #[error("no admin has answered")]
    NoAdminAnswers,
    /// A request would need an admin, and all are known to be off.
    #[error("this needs an admin's machine, and none is online")]
    NoAdminOnline,
    /// This host has not answered a user's request in time.
    #[error("{0} has not answered")]
    HostSilent(Name),
    /// A rule grants a login to this machine's user, but the local account with this ID asks.
    #[error("the local account {0} does not count as {1}, the user of this machine")]
    OtherLocalAccount(u32, Name),
    /// Too many requests of this machine are under way.
    #[error("too many requests are already in progress: wait until they finish")]
    TooManyRequests,
    /// The root key cannot be recovered.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The credential cannot be signed.
    #[error("cannot sign the credential: {0}")]
    Credential(#[from] CredentialError),
}

fn no_such_guest(name: &Name, host: Option<&Name>) -> String {
    host.map_or_else(
        || format!("this machine has no guest {name}"),
        |host| format!("{name} is a guest of {host}: remove it there, or on an admin's machine"),
    )
}

/// The node that a selector refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selected {
    pub node: NodeId,
    pub name: Name,
}

impl From<&Claims> for Selected {
    fn from(claims: &Claims) -> Self {
        Self {
            node: claims.node,
            name: claims.name.clone(),
        }
    }
}

impl CommandError {
    /// Whether the obstacle can end while all machines keep their roles.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::NoAdminOnline
                | Self::Suspended(_)
                | Self::LedgerMissing
                | Self::GuestNameInUse(_)
        )
    }
}
