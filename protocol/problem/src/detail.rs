//! The types of fields that are more than a text or a number.

use std::fmt;

use serde::Serialize;

/// Why an entry of the ledger does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum VoidCause {
    /// Its signer was no longer an admin, or was removed by a machine that did not have the entry.
    SignerNotAdmin,
    /// It is about an admin, and was not signed with the root key.
    MachineIsAdmin,
    /// It depends on another void entry, such as an invite or a version of the policy.
    RestsOnVoid,
    /// Its invite was cancelled.
    InviteCancelled,
    /// Other machines have used up its invite.
    InviteUsedUp,
    /// Its invite had expired, and an admin had closed it.
    InviteClosed,
}

/// Why an exit is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExitAbsence {
    /// It does not answer.
    Silent,
    /// It is a member, but no longer an exit.
    NotOffered,
    /// It is no longer a member.
    Removed,
    /// The network requires approval for exits, and it has none.
    NotApproved,
}

/// Why a router or an exit cannot forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ForwardingObstacle {
    /// Its system refuses to enable forwarding.
    Refused,
    /// Its firewall drops the packets.
    Firewall,
    /// It has no route.
    NoRoute,
}

/// Why this node does not get a certificate now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CertificateError {
    /// This node was revoked.
    Revoked,
    /// No admin has invited this node.
    NotAdmitted,
    /// The name is not one of this node's.
    NotOwn(String),
    /// No admin is connected.
    NoAdmin,
    /// The admins have another zone.
    OtherZone,
    /// The admins cannot sign for a full year, or at all.
    NoIntermediate,
    /// The admins do not agree that the name is this node's.
    Unconfirmed,
    /// No usable answer has arrived.
    Unanswered,
}

impl fmt::Display for CertificateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (fact, advice) = self.words();
        write!(f, "{fact}: {advice}")
    }
}

impl std::error::Error for CertificateError {}

/// Why a server cannot listen at an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ListenObstacle {
    /// Another program uses the port.
    InUse { port: u16 },
    /// The port needs privileges.
    NotPermitted,
    /// The machine has no IPv6.
    NoIpv6,
    /// Any other error.
    Other {
        /// The message of the system.
        reason: String,
    },
}

/// A kind of traffic that a firewall drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Traffic {
    /// Datagrams and streams of peers.
    Incoming,
    /// Datagrams to peers.
    Outgoing,
    /// Packets of members for a subnet or the internet.
    Forwarded,
    /// Connections from a subnet to members.
    FromSubnet,
    /// Connections from members to this machine.
    FromMembers,
    /// DNS queries of the users of this exit.
    Queries,
    /// Connections from this machine to members.
    ToMembers,
}

/// A group of settings that a node keeps on its machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum HostPart {
    /// The addresses and the MTU of the interface.
    Interface,
    Routes,
    /// The rules of nftables.
    Rules,
    /// The kernel's settings for forwarding.
    Forwarding,
    /// The machine's DNS configuration.
    Resolver,
}

impl HostPart {
    /// The name of the part, for use in a sentence.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Interface => "the settings of the mesh interface",
            Self::Routes => "the routes of the mesh",
            Self::Rules => "this node's nftables rules",
            Self::Forwarding => "the kernel's settings for forwarding",
            Self::Resolver => "this machine's DNS configuration",
        }
    }
}

/// A feature that is lost because the kernel refuses a rule or a setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    /// Accepting packets for our mesh addresses only from the mesh.
    Guard,
    /// Keeping packets for the mesh away from other VPNs.
    Confinement,
    /// Blocking the subnets that the machine does not accept.
    Fence,
    /// Closing the ports of the applications behind HTTPS.
    ClosedPorts,
    /// The redirects of DNS and of published ports.
    Redirects,
    /// Mesh names for programs with musl.
    MuslNames,
    /// Mesh names for containers.
    ContainerNames,
    /// Replying to a nearby subnet without the mesh.
    DirectReplies,
    /// Passing the reverse-path filter.
    Marks,
    Ipv4Forwarding,
    Ipv6Forwarding,
    /// Forwarding to this prefix.
    Route(String),
}
