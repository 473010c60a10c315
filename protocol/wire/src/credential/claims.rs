//! The claims of a credential and their CWT encoding.

use crate::EntryId;
use crate::address::{ipv6_address, ipv6_prefix, parse_prefix, prefix_bytes};
use crate::invite::InviteProof;
use crate::packet::Forbidden;
use crate::{Name, NetworkId, NodeId, NoisePublicKey};
use coset::cbor::Value;
use coset::cwt::{ClaimName, ClaimsSet, ClaimsSetBuilder, Timestamp};
use coset::{CborSerializable, RegisteredLabelWithPrivate};
use ipnet::{IpNet, Ipv4Net};
use std::net::Ipv6Addr;

/// Maximum number of prefixes in a credential, in addition to the node's own addresses.
pub const PREFIXES_MAX: usize = 8;
/// Maximum number of tags in a credential.
pub const TAGS_MAX: usize = 8;
/// Number of bits of a serial below the seconds.
pub const SERIAL_BITS: u32 = 20;
/// Maximum number of service names delegated in a credential.
pub const SERVICES_MAX: usize = 8;

// Claim numbers below -65536 are for private use (RFC 8392 section 9.1).
const NODE: i64 = -65538;
const NOISE_KEY: i64 = -65539;
const IPV4: i64 = -65540;
const IPV6: i64 = -65541;
const ROLES: i64 = -65542;
const PREFIXES: i64 = -65543;
const TAGS: i64 = -65544;
const SERVICES: i64 = -65545;
const FORMER_NAME: i64 = -65546;
const INVITE: i64 = -65547;

/// The previous name of a renamed node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerName {
    /// The previous name.
    pub name: Name,
    /// Until then the name still resolves to the node and no other node can get it; seconds
    /// since 1970.
    pub until_s: u64,
}

/// Permissions of a node beyond plain membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Roles {
    /// May invite machines, assign addresses and revoke nodes.
    pub admin: bool,
    /// May forward datagrams of other nodes.
    pub hop: bool,
    /// How the node became a member.
    pub admission: Admission,
    /// Is a member only while it renews its member record. Neither an admin nor a public member can
    /// be ephemeral.
    pub is_ephemeral: bool,
    /// No admin has confirmed the node yet. This follows from the form of its
    /// [chain](crate::Chain::provisional), and is not encoded.
    pub is_provisional: bool,
    /// The credential only opens sessions, and the ledger decides the rest.
    pub needs_ledger: bool,
}

/// The invite on which the lease of an ephemeral member rests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeasedInvite {
    /// The entry of the ledger that contains its terms.
    pub entry: EntryId,
    /// Proves that the member holds the invite.
    pub proof: InviteProof,
}

/// How a node became a member. Versions without open networks reject all credentials of such a
/// network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Admission {
    /// It founded a private network, or was invited to one.
    #[default]
    Private = 0,
    /// It founded an open network, or was invited to one.
    Invited = 1,
    /// It used the public link, and may publish no records.
    Unlisted = 2,
    /// It used the public link, and may publish its addresses, its links and instances of services.
    Listed = 3,
}

impl Roles {
    /// Whether the node joined an open network with its public link.
    #[must_use]
    pub fn is_public(self) -> bool {
        matches!(self.admission, Admission::Unlisted | Admission::Listed)
    }

    /// Whether the membership ends by itself, without a revocation.
    #[must_use]
    pub fn has_lease(self) -> bool {
        self.is_public() || self.is_ephemeral
    }

    fn to_bits(self) -> u8 {
        let permissions = u8::from(self.admin) | u8::from(self.hop) << 1;
        let form = u8::from(self.is_ephemeral) << 4 | u8::from(self.needs_ledger) << 5;
        permissions | (self.admission as u8) << 2 | form
    }

    fn from_bits(bits: i128) -> Option<Self> {
        let all = [
            Admission::Private,
            Admission::Invited,
            Admission::Unlisted,
            Admission::Listed,
        ];
        let admission = all[usize::try_from(bits >> 2 & 3).ok()?];
        let roles = Self {
            admin: bits & 1 != 0,
            hop: bits & 2 != 0,
            admission,
            is_ephemeral: bits & 16 != 0,
            is_provisional: false,
            needs_ledger: bits & 32 != 0,
        };
        let exclusive =
            u8::from(roles.admin) + u8::from(roles.is_public()) + u8::from(roles.is_ephemeral);
        (exclusive <= 1 && i128::from(roles.to_bits()) == bits).then_some(roles)
    }
}

/// Claims of the network about a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    pub network: NetworkId,
    pub node: NodeId,
    /// The node's Noise key. Every handshake proves its possession.
    pub noise_key: NoisePublicKey,
    /// The node's name, one DNS label.
    pub name: Name,
    /// The previous name, which remains valid for a while.
    pub former_name: Option<FormerName>,
    /// The node's IPv4 mesh address. Its prefix length is that of the network's range.
    pub ipv4: Ipv4Net,
    /// The node's IPv6 mesh address if it differs from the one derived from the node id. A machine
    /// keeps its address when its keys are replaced.
    pub kept_ipv6: Option<Ipv6Addr>,
    /// Prefixes behind the node, in addition to its own addresses.
    pub prefixes: Vec<IpNet>,
    /// Tags for policies.
    pub tags: Vec<Name>,
    /// Service names delegated to the node. A node without such a delegation cannot own these
    /// names.
    pub services: Vec<Name>,
    /// The node's permissions.
    pub roles: Roles,
    /// The time of the first issue in seconds since 1970, times 2^20, plus bits that distinguish
    /// credentials issued in the same second. Each reissue adds one. The highest serial of a node
    /// counts.
    pub serial: u64,
    /// When the node joined, in seconds since 1970. For a public member, when it got its lease; for
    /// an ephemeral one, when it got its name and address.
    pub not_before_s: u64,
    /// End of a public member's lease, in seconds since 1970. It has no effect for invited members.
    pub expires_s: u64,
    /// The invite of an ephemeral member. Most members have none, so it is
    /// boxed.
    pub invite: Option<Box<LeasedInvite>>,
}

impl Claims {
    /// The node's IPv6 mesh address: the one in the credential, or else the one derived from the
    /// network id and the node id.
    #[must_use]
    pub fn ipv6(&self) -> Ipv6Addr {
        self.kept_ipv6
            .unwrap_or_else(|| ipv6_address(&self.network, &self.node))
    }

    /// Rank among nodes that claim the same name or address: the lowest keeps it.
    ///
    /// Admins rank first, then members, public members and provisional ones, then lower serials
    /// before higher ones. Because only the root key signs admins, no admin can issue a credential
    /// that takes a name or address from another admin.
    ///
    /// Ephemeral members rank after permanent ones, and the latest of them first: one that returns
    /// after its lease has ended must not take back what another machine has got in the meantime.
    #[must_use]
    pub fn precedence(&self) -> u64 {
        const MEMBER_RANK: u64 = 1 << 63;
        const PUBLIC_RANK: u64 = 3 << 62;
        const PROVISIONAL_RANK: u64 = 7 << 61;

        if self.roles.is_ephemeral {
            let last = if self.roles.is_provisional {
                u64::MAX
            } else {
                PUBLIC_RANK - 1
            };
            return last - self.not_before_s.min(u64::MAX >> SERIAL_BITS);
        }

        if self.roles.is_provisional {
            return self.serial | PROVISIONAL_RANK;
        }
        if self.roles.is_public() {
            return self.serial | PUBLIC_RANK;
        }
        if self.roles.admin {
            self.serial & !MEMBER_RANK
        } else {
            self.serial | MEMBER_RANK
        }
    }

    /// When the node's first credential was issued, in seconds since 1970. The serial contains this
    /// time.
    #[must_use]
    pub fn issued_s(&self) -> u64 {
        self.serial >> SERIAL_BITS
    }

    /// Blocks in the network's IPv4 range from which the node addresses its guests.
    pub fn guest_blocks(&self) -> impl Iterator<Item = Ipv4Net> {
        let range = self.ipv4.trunc();
        self.prefixes.iter().filter_map(move |prefix| match prefix {
            IpNet::V4(block) if range.contains(block) => Some(*block),
            IpNet::V4(_) | IpNet::V6(_) => None,
        })
    }

    /// Whether a prefix lies inside the network's IPv4 range or IPv6 prefix.
    #[must_use]
    pub fn is_of_network(&self, prefix: &IpNet) -> bool {
        self.network_prefixes()
            .iter()
            .any(|own| own.contains(prefix))
    }

    /// The network's IPv4 range and IPv6 prefix.
    #[must_use]
    pub fn network_prefixes(&self) -> [IpNet; 2] {
        [
            IpNet::V4(self.ipv4.trunc()),
            IpNet::V6(ipv6_prefix(&self.network)),
        ]
    }

    /// Prefixes of subnets behind the node. Several nodes may be routers for the same subnet.
    pub fn routed_prefixes(&self) -> impl Iterator<Item = IpNet> + '_ {
        self.prefixes
            .iter()
            .copied()
            .filter(|prefix| !self.is_of_network(prefix))
    }

    /// Prefixes that belong to this node alone: its two addresses, and its prefixes inside the
    /// network's own.
    #[must_use]
    pub fn exclusive_prefixes(&self) -> Vec<IpNet> {
        let addresses = [
            IpNet::V4(self.ipv4.addr().into()),
            IpNet::V6(self.ipv6().into()),
        ];
        addresses
            .iter()
            .chain(&self.prefixes)
            .copied()
            .filter(|prefix| self.is_of_network(prefix))
            .collect()
    }

    /// Whether the explicit IPv6 address, if any, is valid: inside the network's prefix, and
    /// different from the derived one. The second rule keeps the encoding of claims unique.
    fn may_keep_ipv6(&self) -> bool {
        let prefix = ipv6_prefix(&self.network);
        self.kept_ipv6.is_none_or(|kept| {
            prefix.contains(&kept)
                && kept != prefix.network()
                && kept != ipv6_address(&self.network, &self.node)
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let bytes = |bytes: &[u8]| Value::Bytes(bytes.to_vec());
        let seconds = |unix_s: u64| Timestamp::WholeSeconds(unix_s.try_into().unwrap_or(i64::MAX));
        let text = |name: &Name| Value::Text(name.to_string());

        // The order of the claims is part of the format: receivers reject any other.
        let mut set = ClaimsSetBuilder::new()
            .subject(self.name.as_str().to_owned())
            .expiration_time(seconds(self.expires_s))
            .not_before(seconds(self.not_before_s))
            .cwt_id(self.serial.to_be_bytes().to_vec())
            .private_claim(NODE, bytes(&self.node.0))
            .private_claim(NOISE_KEY, bytes(&self.noise_key.0))
            .private_claim(IPV4, bytes(&prefix_bytes(&IpNet::V4(self.ipv4))));
        if let Some(ipv6) = self.kept_ipv6 {
            set = set.private_claim(IPV6, bytes(&ipv6.octets()));
        }
        set = set.private_claim(ROLES, Value::Integer(self.roles.to_bits().into()));

        let prefixes: Vec<Value> = self
            .prefixes
            .iter()
            .map(|prefix| bytes(&prefix_bytes(prefix)))
            .collect();
        let tags = self.tags.iter().map(text).collect();
        let services = self.services.iter().map(text).collect();
        for (number, values) in [(PREFIXES, prefixes), (TAGS, tags), (SERVICES, services)] {
            // The canonical encoding omits empty arrays.
            if !values.is_empty() {
                set = set.private_claim(number, Value::Array(values));
            }
        }

        if let Some(FormerName { name, until_s }) = &self.former_name {
            set = set.private_claim(
                FORMER_NAME,
                Value::Array(vec![text(name), (*until_s).into()]),
            );
        }
        if let Some(LeasedInvite { entry, proof }) = self.invite.as_deref() {
            set = set.private_claim(INVITE, bytes(&[&entry.0[..], &proof.0[..]].concat()));
        }

        set.build()
            .to_vec()
            .expect("integers, text and bytes always encode")
    }

    /// Ignores unknown claims, so the caller must compare the credential with its canonical
    /// encoding.
    pub(super) fn decode(payload: &[u8], network: NetworkId) -> Option<Self> {
        let set = &ClaimsSet::from_slice(payload).ok()?;
        let bytes = |number| set_claim(set, number)?.as_bytes().map(Vec::as_slice);

        let claims = Self {
            network,
            node: bytes(NODE)?.try_into().ok()?,
            noise_key: bytes(NOISE_KEY)?.try_into().ok()?,
            name: set.subject.as_ref()?.parse().ok()?,
            former_name: match set_claim(set, FORMER_NAME) {
                None => None,
                Some(value) => Some(parse_former_name(value)?),
            },
            ipv4: match parse_prefix(bytes(IPV4)?)? {
                IpNet::V4(net) if net.prefix_len() <= 30 => net,
                IpNet::V4(_) | IpNet::V6(_) => return None,
            },
            kept_ipv6: match set_claim(set, IPV6) {
                None => None,
                Some(value) => Some(
                    <[u8; 16]>::try_from(value.as_bytes()?.as_slice())
                        .ok()?
                        .into(),
                ),
            },
            prefixes: set_array(set, PREFIXES, PREFIXES_MAX, |v| parse_prefix(v.as_bytes()?))?,
            tags: set_array(set, TAGS, TAGS_MAX, |v| v.as_text()?.parse().ok())?,
            services: set_array(set, SERVICES, SERVICES_MAX, |v| v.as_text()?.parse().ok())?,
            roles: Roles::from_bits(set_claim(set, ROLES)?.as_integer()?.into())?,
            serial: u64::from_be_bytes(set.cwt_id.as_deref()?.try_into().ok()?),
            not_before_s: unix(set.not_before.as_ref()?)?,
            expires_s: unix(set.expiration_time.as_ref()?)?,
            invite: match set_claim(set, INVITE) {
                None => None,
                Some(value) => Some(Box::new(parse_invite(value)?)),
            },
        };

        let routable = claims.prefixes.iter().all(is_routable) && is_host(claims.ipv4);
        (routable && claims.may_keep_ipv6() && claims.not_before_s < claims.expires_s)
            .then_some(claims)
    }
}

/// Whether an address can belong to a node: not the first or last address of its range, and not a
/// [`Forbidden`] one.
pub(super) fn is_host(address: Ipv4Net) -> bool {
    let ip = address.addr();
    ip != address.network() && ip != address.broadcast() && Forbidden::of(ip.into()).is_none()
}

/// Whether a prefix can lie behind a node.
///
/// It must not be so short that a few such prefixes add up to a default route: at least /8 for IPv4
/// (RFC 1122 has no shorter network) and /16 for IPv6. Its host bits must be zero, and its address
/// must not be [`Forbidden`].
#[must_use]
pub fn is_routable(prefix: &IpNet) -> bool {
    let length_min = if prefix.addr().is_ipv4() { 8 } else { 16 };
    prefix.trunc() == *prefix
        && prefix.prefix_len() >= length_min
        && Forbidden::of(prefix.addr()).is_none()
}

fn unix(timestamp: &Timestamp) -> Option<u64> {
    match timestamp {
        Timestamp::WholeSeconds(s) => u64::try_from(*s).ok(),
        Timestamp::FractionalSeconds(_) => None,
    }
}

fn set_claim(set: &ClaimsSet, number: i64) -> Option<&Value> {
    let label: ClaimName = RegisteredLabelWithPrivate::PrivateUse(number);
    set.rest
        .iter()
        .find(|(name, _)| *name == label)
        .map(|(_, value)| value)
}

fn parse_former_name(value: &Value) -> Option<FormerName> {
    let [name, until_s] = value.as_array()?.as_slice() else {
        return None;
    };
    let name = name.as_text()?.parse().ok()?;
    Some(FormerName {
        name,
        until_s: u64::try_from(i128::from(until_s.as_integer()?)).ok()?,
    })
}

fn parse_invite(value: &Value) -> Option<LeasedInvite> {
    let (entry, proof) = value.as_bytes()?.split_first_chunk()?;
    let proof: [u8; 64] = proof.try_into().ok()?;
    Some(LeasedInvite {
        entry: EntryId(*entry),
        proof: InviteProof(proof.into()),
    })
}

/// Reads an array claim. An absent claim is an empty array; an empty array that is present is not
/// canonical.
fn set_array<T>(
    set: &ClaimsSet,
    number: i64,
    max: usize,
    read: impl Fn(&Value) -> Option<T>,
) -> Option<Vec<T>> {
    match set_claim(set, number) {
        None => Some(Vec::new()),
        Some(value) => value
            .as_array()
            .filter(|a| a.len() <= max)?
            .iter()
            .map(read)
            .collect(),
    }
}
