//! The decisions that entries contain.
//!
//! A *machine* is named by the id of its first keys, so it keeps its name, addresses and tags when
//! its keys are replaced. A *node* is one set of keys.

mod kind;
mod user;

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use wire::policy::{CompressedFiles, PolicyVersion};
use wire::{
    Chain, ChunkId, Claims, Commitment, EntryId, GuestKey, KeyBinding, Name, NodeId, NoisePublicKey,
};

pub(crate) use self::kind::Kind;
pub use self::user::{Account, AccountId, Device, UserChange};
use crate::Setback;

/// A decision, and how it came about. Nodes store a statement that they cannot parse, and ignore
/// it: a later version may have written it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Statement {
    #[n(0)]
    pub decision: Decision,
    /// Its cause, according to the signer.
    #[n(1)]
    pub cause: Cause,
    /// The node that has used the root key, if that has signed the entry.
    #[n(2)]
    pub through: Option<NodeId>,
}

/// The cause of a decision.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Cause {
    /// A person or a program on the signer's machine.
    #[n(0)]
    Command {
        /// The name of the account, if it is known.
        #[n(0)]
        user: Option<String>,
    },
    /// Another node.
    #[n(1)]
    Request(#[n(0)] NodeId),
    /// Nobody: admins do this by themselves.
    #[n(2)]
    Duty,
    /// Nobody: the machine could not keep its name or its address.
    #[n(3)]
    Conflict {
        /// The name that it has lost.
        #[n(0)]
        name: Option<Name>,
        /// The IPv4 address that it has lost.
        #[n(1)]
        ipv4: Option<Ipv4Addr>,
    },
    /// A user, about one of the user's own devices.
    #[n(4)]
    User {
        #[n(0)]
        user: Name,
        /// The node from which the user has asked.
        #[n(1)]
        node: NodeId,
    },
}

/// A decision. The table on the first page says who may take which.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Decision {
    /// Makes a node an admin.
    #[n(0)]
    Grant {
        /// The machine's id, which stays when its keys are replaced.
        #[n(0)]
        machine: NodeId,
        /// The node with its current keys.
        #[n(1)]
        node: NodeId,
        /// Its [`Chain`] as an admin, with which it signs the credentials of others.
        #[n(2)]
        credential: ByteVec,
    },
    /// Ends a node's time as an admin.
    #[n(1)]
    End {
        #[n(0)]
        node: NodeId,
        /// The grants that it ends. It also ends those that are concurrent with it.
        #[n(1)]
        grants: Vec<EntryId>,
        /// The node's last entries that count. Their past counts too.
        #[n(2)]
        cut: Vec<EntryId>,
    },
    /// The signer leaves the network.
    #[n(2)]
    Leave {
        #[n(0)]
        machine: NodeId,
    },
    /// Makes an invite, with these [terms](wire::invite::SignedTerms).
    #[n(3)]
    Invite(#[n(0)] ByteVec),
    /// Cancels an invite. Only the admissions in the past of this entry stay.
    #[n(4)]
    Cancel(#[n(0)] EntryId),
    /// Closes an invite that has expired by the signer's clock.
    #[n(5)]
    Close(#[n(0)] EntryId),
    /// Makes a machine a member, or gives it other keys.
    #[n(6)]
    Admit(#[n(0)] Box<Admission>),
    /// Gives a machine another name.
    #[n(7)]
    Rename {
        #[n(0)]
        machine: NodeId,
        #[n(1)]
        name: Name,
    },
    /// Gives a machine another address.
    #[n(8)]
    Assign {
        #[n(0)]
        machine: NodeId,
        /// The IPv4 mesh address.
        #[n(1)]
        ipv4: Ipv4Addr,
    },
    /// Gives a machine tags, service names or prefixes.
    #[n(9)]
    Add {
        #[n(0)]
        machine: NodeId,
        /// The items to add.
        #[n(1)]
        items: Vec<Item>,
    },
    /// Takes them away.
    #[n(10)]
    Remove {
        #[n(0)]
        machine: NodeId,
        /// The items to remove.
        #[n(1)]
        items: Vec<Item>,
    },
    /// Revokes the keys of a machine.
    #[n(11)]
    Revoke {
        /// The machine. If it has only a lease, this is the node.
        #[n(0)]
        machine: NodeId,
        /// The keys.
        #[n(1)]
        node: NodeId,
    },
    /// Removes a guest from its host.
    #[n(12)]
    RemoveGuest(#[n(0)] RemovedGuest),
    /// Makes a version of the policy, whose files also contain the DNS entries and the settings.
    #[n(13)]
    Policy {
        /// Higher than the numbers of the versions that the signer knew.
        #[n(0)]
        number: u64,
        /// The versions that it replaces.
        #[n(1)]
        parents: Vec<ChunkId>,
        #[n(2)]
        files: CompressedFiles,
        /// See [`PolicyVersion::is_difference`].
        #[n(3)]
        is_difference: bool,
    },
    /// Commits to a new network key.
    #[n(14)]
    NetworkKey {
        /// The number of its epoch.
        #[n(0)]
        epoch: u32,
        #[n(1)]
        commitment: Commitment,
    },
    /// Accepts that these decisions do not hold.
    #[n(15)]
    Dismiss(#[n(0)] Vec<Setback>),
    /// Takes over a fact from version 0.2.
    #[n(16)]
    Inherit(#[n(0)] Box<Inherited>),
    /// Tells people of an event.
    #[n(17)]
    Note(#[n(0)] Note),
    /// Replaces the certificate authority for HTTPS, or lets admins certify for longer.
    #[n(18)]
    Authority(#[n(0)] AuthorityTerms),
    /// Adds, changes or removes a user.
    #[n(19)]
    User {
        #[n(0)]
        user: Name,
        #[n(1)]
        change: UserChange,
    },
    /// Gives a device to a user, or takes it away.
    #[n(20)]
    Own {
        #[n(0)]
        device: Device,
        /// Its user from now on.
        #[n(1)]
        owner: Option<Name>,
    },
}

/// The terms of the certificate authority (CA) for HTTPS. Of all that the root key has signed, the
/// greatest apply: a certificate that was signed cannot be shortened, except by a new CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct AuthorityTerms {
    /// How often the CA was replaced.
    #[n(0)]
    pub generation: u16,
    /// For how many days an admin can certify names after it has last met the root key.
    #[n(1)]
    pub admin_days: u16,
}

/// The keys of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Keys {
    #[n(0)]
    pub node: NodeId,
    /// Its Noise key. Handshakes verify that by its credential.
    #[n(1)]
    pub noise_key: NoisePublicKey,
    /// Its signature of the Noise key, which a new credential needs.
    #[n(2)]
    pub binding: KeyBinding,
}

impl Keys {
    /// The keys in a credential.
    #[must_use]
    pub fn of(chain: &Chain) -> Self {
        Self {
            node: chain.claims().node,
            noise_key: chain.claims().noise_key,
            binding: chain.binding(),
        }
    }
}

/// The content of [`Decision::Admit`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Admission {
    #[n(0)]
    pub keys: Keys,
    #[n(1)]
    pub name: Name,
    /// The IPv4 mesh address.
    #[n(2)]
    pub ipv4: Ipv4Addr,
    /// The items to add, as in [`Decision::Add`].
    #[n(3)]
    pub items: Vec<Item>,
    /// Whether it is a member only while it runs. It then claims neither its name nor its address.
    #[n(4)]
    pub is_ephemeral: bool,
    /// Whether a person has decided about this very machine. The admission then holds whatever
    /// becomes of the invite, and lifts the revocations in its past.
    #[n(5)]
    pub is_approved: bool,
    /// The invite of which it takes a use.
    #[n(6)]
    pub invite: Option<EntryId>,
    /// The machine, if these are not its first keys.
    #[n(7)]
    pub successor_of: Option<NodeId>,
    /// The user to whom it gives the machine. `None` changes nothing.
    #[n(8)]
    pub owner: Option<Name>,
}

impl Admission {
    /// An approved admission of the node with these claims, without an invite.
    #[must_use]
    pub fn of(claims: &Claims, binding: KeyBinding) -> Self {
        Self {
            keys: Keys {
                node: claims.node,
                noise_key: claims.noise_key,
                binding,
            },
            name: claims.name.clone(),
            ipv4: claims.ipv4.addr(),
            items: Item::all_of(claims).collect(),
            is_ephemeral: claims.roles.is_ephemeral,
            is_approved: true,
            invite: None,
            successor_of: None,
            owner: None,
        }
    }

    /// The machine that it admits.
    #[must_use]
    pub fn machine(&self) -> NodeId {
        self.successor_of.unwrap_or(self.keys.node)
    }
}

/// Something that a machine has or lacks. Each merges separately.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Item {
    #[n(0)]
    Tag(#[n(0)] Name),
    /// A service name that is reserved for it.
    #[n(1)]
    Service(#[n(0)] Name),
    /// A subnet that it may route to, or a block of addresses for its guests.
    #[n(2)]
    Prefix(#[cbor(n(0), with = "prefix")] IpNet),
}

impl Item {
    /// The items in a node's claims.
    pub fn all_of(claims: &Claims) -> impl Iterator<Item = Self> + '_ {
        let tags = claims.tags.iter().cloned().map(Self::Tag);
        let services = claims.services.iter().cloned().map(Self::Service);
        let prefixes = claims.prefixes.iter().copied().map(Self::Prefix);
        tags.chain(services).chain(prefixes)
    }
}

/// A guest that an admin has removed from the network.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RemovedGuest {
    /// The guest's name at that time, for people. The removal applies under any name.
    #[n(0)]
    pub name: Name,
    /// The IPv6 mesh address of its host. Unlike the host's id, this stays the same when its keys
    /// are replaced.
    #[n(1)]
    pub host: Ipv6Addr,
    /// The guest's WireGuard public key.
    #[n(2)]
    pub key: GuestKey,
    /// The guest's IPv4 mesh address, if it had one.
    #[n(3)]
    pub ipv4: Option<Ipv4Addr>,
}

/// A fact from the records of version 0.2. It lies before all entries.
#[expect(clippy::large_enum_variant, reason = "most facts are machines")]
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Inherited {
    #[n(0)]
    Machine(#[n(0)] InheritedMachine),
    /// Keys that were revoked for good.
    #[n(1)]
    RevokedKeys(#[n(0)] NodeId),
    /// A guest that was removed.
    #[n(2)]
    RemovedGuest(#[n(0)] RemovedGuest),
    #[n(3)]
    Policy(#[n(0)] PolicyVersion),
    /// There is nothing more to inherit.
    #[n(4)]
    Complete,
}

/// A machine with a credential of version 0.2.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct InheritedMachine {
    /// Its keys, name, address and items.
    #[n(0)]
    pub admission: Admission,
    #[n(1)]
    pub role: InheritedRole,
    /// The admin that has signed the credential, or the node itself if the root key has.
    #[n(2)]
    pub signer: NodeId,
    /// See [`Claims::serial`].
    #[n(3)]
    pub serial: u64,
    /// When it joined, in seconds since 1970.
    #[n(4)]
    pub joined_s: u64,
    /// See [`Claims::kept_ipv6`].
    #[n(5)]
    pub kept_ipv6: Option<Ipv6Addr>,
    /// Its previous name, and until when that works.
    #[n(6)]
    pub former_name: Option<(Name, u64)>,
}

/// The role of an [`InheritedMachine`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum InheritedRole {
    /// It was never an admin.
    #[n(0)]
    Member,
    /// It is an admin.
    #[n(1)]
    Admin,
    /// The root key has demoted or revoked it.
    #[n(2)]
    FormerAdmin,
}

/// An event that changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Note {
    /// The signer has printed a copy of the root key.
    #[n(0)]
    CopiedRootKey,
    /// It has restored the root key from a copy.
    #[n(1)]
    RecoveredRootKey,
    /// It has erased the root key.
    #[n(2)]
    ErasedRootKey,
    /// It has issued the first certificate of a name to a machine.
    #[n(3)]
    Certified {
        #[n(0)]
        machine: NodeId,
        #[n(1)]
        name: Name,
    },
    /// It ran version 0.2, and the ledger has all that it knew then.
    #[n(4)]
    Upgraded,
    /// This many ephemeral machines have joined with an invite.
    #[n(5)]
    Counted {
        #[n(0)]
        invite: EntryId,
        #[n(1)]
        count: u32,
    },
}

impl Decision {
    /// The machine that it concerns, if it is about one.
    #[must_use]
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others concern the network"
    )]
    pub fn machine(&self) -> Option<NodeId> {
        match self {
            Self::Admit(admission) => Some(admission.machine()),
            Self::Grant { machine, .. }
            | Self::Leave { machine }
            | Self::Rename { machine, .. }
            | Self::Assign { machine, .. }
            | Self::Add { machine, .. }
            | Self::Remove { machine, .. }
            | Self::Revoke { machine, .. }
            | Self::Own {
                device: Device::Machine(machine),
                ..
            } => Some(*machine),
            _ => None,
        }
    }

    /// The device that it gives to a user, and that user.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others give none")]
    pub(crate) fn ownership(&self) -> Option<(Device, &Name)> {
        match self {
            Self::Admit(it) => Some((Device::Machine(it.machine()), it.owner.as_ref()?)),
            Self::Own { device, owner } => Some((*device, owner.as_ref()?)),
            _ => None,
        }
    }

    /// The items that it gives or takes.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have none")]
    pub(crate) fn items(&self) -> &[Item] {
        match self {
            Self::Admit(admission) => &admission.items,
            Self::Add { items, .. } | Self::Remove { items, .. } => items,
            _ => &[],
        }
    }

    /// Whether only the root key may take it about an admin.
    #[must_use]
    pub fn concerns_identity(&self) -> bool {
        self.kind().concerns_identity()
    }

    /// Whether a member may take it, because it concerns only the signer.
    #[must_use]
    pub fn is_personal(&self) -> bool {
        self.kind().is_personal()
    }

    /// Whether it may take access away.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        self.kind().is_removal()
    }

    /// Whether it takes access away, and gives none. A full ledger must not prevent that.
    #[must_use]
    pub fn only_takes_access(&self) -> bool {
        self.kind().only_takes_access()
    }
}

/// Encodes a prefix as in a credential.
mod prefix {
    use ipnet::IpNet;
    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder, Write};
    use wire::address::{parse_prefix, prefix_bytes};
    use wire::credential::is_routable;

    pub(super) fn encode<C, W: Write>(
        prefix: &IpNet,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        encoder.bytes(&prefix_bytes(prefix))?.ok()
    }

    pub(super) fn decode<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<IpNet, decode::Error> {
        let prefix = parse_prefix(decoder.bytes()?).filter(is_routable);
        prefix.ok_or_else(|| decode::Error::message("not a routable prefix"))
    }
}
