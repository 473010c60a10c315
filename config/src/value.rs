//! Validates single values. The errors here have no useful text: [`crate::key::KEYS`] contains the
//! explanations.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::ops::RangeBounds;
use std::str::FromStr;

use ipnet::{IpNet, Ipv4Net};
use serde::de::{Deserialize, Deserializer, Error, Visitor};
use serde::{Serialize, Serializer};
use wire::Endpoint;

use crate::HostPort;
use crate::settings::Inbound;

/// Maximum length of a node's name, in bytes: one DNS label (RFC 1035 section 2.3.4).
const LABEL_LENGTH_MAX: usize = 63;
/// Maximum length of a network interface's name, in bytes: Linux's `IFNAMSIZ` without the final
/// NUL.
const INTERFACE_NAME_LENGTH_MAX: usize = 15;
/// Minimum MTU, in bytes: the smallest that IPv6 allows (RFC 8200 section 5).
pub const MTU_MIN: u16 = 1280;
/// Maximum number of combined uplinks: a cable, Wi-Fi and two modems.
const COMBINE_LENGTH_MAX: usize = 4;
/// Maximum number of excluded or metered interfaces.
const INTERFACES_LENGTH_MAX: usize = 32;
/// Maximum MTU, in bytes: the payload of a UDP datagram over IPv4 (65507) less our header and tag
/// (32).
const MTU_MAX: u16 = 65475;
/// Maximum number of worker threads: each has a queue, sockets and buffers.
const WORKERS_MAX: NonZeroUsize = NonZeroUsize::new(16).expect("16 is not zero");
/// Minimum prefix length of the IPv4 range: no network needs more than a /8.
const PREFIX_LENGTH_MIN: u8 = 8;
/// Maximum prefix length of the IPv4 range: the smallest with addresses for two machines.
const PREFIX_LENGTH_MAX: u8 = 30;
/// Minimum time between rekeys, in seconds. With less, distant nodes would be permanently rekeying.
const REKEY_AFTER_S_MIN: u64 = 2;
/// Maximum time between rekeys, in seconds: keys older than 180 s are rejected, and a rekey needs
/// time to succeed.
pub(crate) const REKEY_AFTER_S_MAX: u64 = 120;
/// Maximum number of manually advertised addresses: peers do not probe more of one kind.
const ADVERTISE_LENGTH_MAX: usize = 6;
/// Maximum number of DNS names among them: the rest of the record of endpoints is for URLs.
const ADVERTISED_NAMES_MAX: usize = 2;
/// Maximum number of seeds: each is resolved periodically and contacted.
const SEEDS_LENGTH_MAX: usize = 16;
/// Maximum number of DHT bootstrap nodes: each is contacted at every start.
const BOOTSTRAP_LENGTH_MAX: usize = 8;

/// Maximum number of STUN servers: three are enough to detect the type of NAT, and each is queried
/// every 25 s.
const STUN_SERVERS_LENGTH_MAX: usize = 8;
/// Maximum number of accepted prefixes: each route is compared with all of them.
const ACCEPT_LENGTH_MAX: usize = 64;
/// Maximum number of entries in `[inbound]`. One entry can list many ports.
const INBOUND_LENGTH_MAX: usize = 64;
/// Users in one list. More are better served by "everyone".
const USERS_LENGTH_MAX: usize = 64;
/// One for each service that a machine can proxy.
const CERTIFICATES_LENGTH_MAX: usize = 32;
/// Maximum number of DNS server addresses: each needs two sockets.
const DNS_LISTEN_LENGTH_MAX: usize = 8;
/// Minimum of `full_replication_max`: even if members publish as much as they may, each record
/// still has two replicas.
const FULL_REPLICATION_MIN: usize = 1000;
/// Maximum of `full_replication_max`: about half a gigabyte of memory.
const FULL_REPLICATION_MAX: usize = 1_000_000;
/// Maximum length of the DNS suffix, in bytes: names below it must not exceed DNS limits.
const SUFFIX_LENGTH_MAX: usize = 62;
/// Maximum length of a service's version, in bytes: the space in a record next to the name.
const VERSION_LENGTH_MAX: usize = 16;
/// Maximum number of labels per service: each is sent to every member.
const LABELS_LENGTH_MAX: usize = 16;
/// Maximum length of a label's key, in bytes: that of a DNS label.
const LABEL_KEY_LENGTH_MAX: usize = 63;
/// Maximum length of a label's value, in bytes: key and value share one string of a TXT record,
/// which has at most 255.
const LABEL_VALUE_LENGTH_MAX: usize = 191;
/// Maximum length of a health check's path, in bytes: the request fits one small segment.
const HEALTH_PATH_LENGTH_MAX: usize = 255;
/// Minimum TTL of a service, in seconds: it is renewed several times within this period, and each
/// renewal is sent to all members.
const TTL_S_MIN: u32 = 5;
/// Maximum TTL of a service, in seconds: a crashed service may remain visible for this long.
const TTL_S_MAX: u32 = 3600;
/// Maximum number of nodes in `with`. For more, use `any`.
const WITH_LENGTH_MAX: usize = 24;

/// A text that its type can parse.
pub(crate) fn parsed<'de, D: Deserializer<'de>, T: FromStr>(
    input: D,
) -> Result<Option<T>, D::Error> {
    String::deserialize(input)?
        .parse()
        .map(Some)
        .map_err(|_| Error::custom("invalid text"))
}

/// The opposite of [`parsed`].
pub(crate) fn printed<S: Serializer, T: ToString>(
    value: &Option<T>,
    output: S,
) -> Result<S::Ok, S::Error> {
    value.as_ref().map(T::to_string).serialize(output)
}

pub(crate) fn label<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    name(input).map(Some)
}

pub(crate) fn interface_name<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(input)?;
    // Linux rejects '/', ':' and white space, and interprets '%' as a pattern (`dev_valid_name` in
    // net/core/dev.c).
    let inner = text
        .bytes()
        .all(|b| b.is_ascii_graphic() && !b"/:%".contains(&b));
    let length = (1..=INTERFACE_NAME_LENGTH_MAX).contains(&text.len());
    allowed(inner && length && text != "." && text != "..", Some(text))
}

pub(crate) fn mtu<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u16>, D::Error> {
    within(input, MTU_MIN..=MTU_MAX).map(Some)
}

pub(crate) fn workers<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<NonZeroUsize>, D::Error> {
    within(input, ..=WORKERS_MAX).map(Some)
}

pub(crate) fn accept<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<IpNet>>, D::Error> {
    prefixes(input).map(Some)
}

pub(crate) fn prefixes<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<IpNet>, D::Error> {
    list(input, ..=ACCEPT_LENGTH_MAX, |prefix: &IpNet| {
        prefix.trunc() == *prefix
    })
}

pub(crate) fn full_replication_max<'de, D: Deserializer<'de>>(input: D) -> Result<usize, D::Error> {
    within(input, FULL_REPLICATION_MIN..=FULL_REPLICATION_MAX)
}

pub(crate) fn ipv4_range<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Ipv4Net>, D::Error> {
    let range: Ipv4Net = String::deserialize(input)?.parse().map_err(Error::custom)?;
    let length = (PREFIX_LENGTH_MIN..=PREFIX_LENGTH_MAX).contains(&range.prefix_len());
    let first = range.network();
    // 0/8 and 127/8 never leave a machine; 224/4 is multicast and 240/4 is reserved (RFC 6890).
    let usable = !matches!(first.octets()[0], 0 | 127 | 224..);
    allowed(length && usable && first == range.addr(), Some(range))
}

pub(crate) fn advertise<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<HostPort>, D::Error> {
    let entries: Vec<Advertised> = list(input, ..=ADVERTISE_LENGTH_MAX, |_| true)?;
    let hosts: Vec<HostPort> = entries.into_iter().map(|entry| entry.0).collect();
    let names = hosts.iter().filter(|host| host.address().is_none()).count();
    allowed(names <= ADVERTISED_NAMES_MAX, hosts)
}

/// An entry of `addresses.advertise`: an address, which may have a zone, or a name that fits into
/// an invite.
struct Advertised(HostPort);

impl<'de> Deserialize<'de> for Advertised {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_str(AdvertisedText)
    }
}

/// A visitor, so that the parser can report the position of an invalid entry.
struct AdvertisedText;

impl Visitor<'_> for AdvertisedText {
    type Value = Advertised;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a host with a port")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Advertised, E> {
        match (text.parse::<SocketAddr>(), text.parse::<Endpoint>()) {
            (Ok(address), _) if is_dialable(&address) => Ok(Advertised(HostPort {
                host: address.ip().to_string(),
                port: address.port(),
            })),
            (_, Ok(Endpoint::Name(name))) => Ok(Advertised(name)),
            _ => Err(E::custom(wire::HostPortError)),
        }
    }
}

pub(crate) fn seeds<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<HostPort>, D::Error> {
    list(input, ..=SEEDS_LENGTH_MAX, |_| true)
}

pub(crate) fn combine<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    let names = list(input, ..=COMBINE_LENGTH_MAX, |name: &String| {
        !name.is_empty()
    })?;
    let is_distinct = names
        .iter()
        .enumerate()
        .all(|(position, name)| !names[..position].contains(name));
    allowed(is_distinct && names.len() != 1, names)
}

pub(crate) fn interfaces<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    list(input, ..=INTERFACES_LENGTH_MAX, |name: &String| {
        !name.is_empty()
    })
}

pub(crate) fn some_interfaces<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Vec<String>>, D::Error> {
    interfaces(input).map(Some)
}

pub(crate) fn bootstrap<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Vec<HostPort>>, D::Error> {
    list(input, 1..=BOOTSTRAP_LENGTH_MAX, |_| true).map(Some)
}

pub(crate) fn rekey_after_s<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    within(input, REKEY_AFTER_S_MIN..=REKEY_AFTER_S_MAX)
}

pub(crate) fn stun_servers<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    list(input, ..=STUN_SERVERS_LENGTH_MAX, |text: &String| {
        text.parse::<HostPort>().is_ok()
    })
}

pub(crate) fn suffix<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let text = String::deserialize(input)?;
    allowed(
        text.split('.').all(is_label) && text.len() <= SUFFIX_LENGTH_MAX,
        text,
    )
}

pub(crate) fn dns_listen<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Vec<SocketAddr>>, D::Error> {
    list(input, 1..=DNS_LISTEN_LENGTH_MAX, is_dialable).map(Some)
}

pub(crate) fn loopback_listen<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<SocketAddr>, D::Error> {
    let address = SocketAddr::deserialize(input)?;
    allowed(
        address.ip().is_loopback() && address.port() != 0,
        Some(address),
    )
}

pub(crate) fn certificates<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    list(input, ..=CERTIFICATES_LENGTH_MAX, |path: &String| {
        std::path::Path::new(path).is_absolute()
    })
}

pub(crate) fn users<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    list(input, ..=USERS_LENGTH_MAX, |user: &String| !user.is_empty())
}

pub(crate) fn accounts<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    list(input, ..=USERS_LENGTH_MAX, |pair: &String| {
        let parts = pair.split_once('=');
        parts.is_some_and(|(user, account)| is_label(user) && !account.is_empty())
    })
}

pub(crate) fn name<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let text = String::deserialize(input)?;
    allowed(is_label(&text), text)
}

pub(crate) fn port<'de, D: Deserializer<'de>>(input: D) -> Result<u16, D::Error> {
    within(input, 1..)
}

pub(crate) fn version<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(input)?;
    let inner = text
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b));
    allowed(
        inner && (1..=VERSION_LENGTH_MAX).contains(&text.len()),
        Some(text),
    )
}

pub(crate) fn labels<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let labels = BTreeMap::<String, String>::deserialize(input)?;
    let is_word = |key: &str| {
        let inner = key
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-._".contains(&b));
        inner && (1..=LABEL_KEY_LENGTH_MAX).contains(&key.len())
    };
    let is_text = |value: &str| {
        value.len() <= LABEL_VALUE_LENGTH_MAX && value.bytes().all(|b| matches!(b, b' '..=b'~'))
    };
    let good = labels
        .iter()
        .all(|(key, value)| is_word(key) && is_text(value));
    allowed(good && labels.len() <= LABELS_LENGTH_MAX, labels)
}

pub(crate) fn health<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(input)?;
    let is_path = |path: &str| {
        let inner = path.bytes().all(|b| b.is_ascii_graphic());
        path.starts_with('/') && path.len() <= HEALTH_PATH_LENGTH_MAX && inner
    };
    let is_check = ["none", "listening", "tcp"].contains(&&*text)
        || text.strip_prefix("http:").is_some_and(is_path);
    allowed(is_check, Some(text))
}

pub(crate) fn ttl_s<'de, D: Deserializer<'de>>(input: D) -> Result<u32, D::Error> {
    within(input, TTL_S_MIN..=TTL_S_MAX)
}

pub(crate) fn with<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    // Names, ids and prefixes of ids all have the form of a label.
    list(input, ..=WITH_LENGTH_MAX, |text: &String| is_label(text))
}

pub(crate) fn inbound<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Vec<String>>, D::Error> {
    list(input, ..=INBOUND_LENGTH_MAX, |entry: &String| {
        is_inbound_entry(entry)
    })
    .map(Some)
}

pub(crate) fn is_label(text: &str) -> bool {
    let inner = text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let length = (1..=LABEL_LENGTH_MAX).contains(&text.len());
    inner && length && !text.starts_with('-') && !text.ends_with('-')
}

fn is_inbound_entry(entry: &str) -> bool {
    match entry.split_once('/') {
        None => [
            Inbound::PUBLISHED,
            Inbound::EVERYTHING,
            "ping",
            "icmp",
            "tcp",
            "udp",
        ]
        .contains(&entry),
        Some(("proto", number)) => number.parse::<u8>().is_ok(),
        Some(("tcp" | "udp", list)) => list.split(',').all(is_port_range),
        Some(_) => false,
    }
}

fn is_port_range(text: &str) -> bool {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    matches!((first.parse::<u16>(), last.parse::<u16>()), (Ok(first), Ok(last)) if (1..=last).contains(&first))
}

fn is_dialable(address: &SocketAddr) -> bool {
    address.port() != 0 && !address.ip().is_unspecified() && !address.ip().is_multicast()
}

fn within<'de, D: Deserializer<'de>, T: Deserialize<'de> + Ord>(
    input: D,
    range: impl RangeBounds<T>,
) -> Result<T, D::Error> {
    let number = T::deserialize(input)?;
    allowed(range.contains(&number), number)
}

fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    input: D,
    lengths: impl RangeBounds<usize>,
    is_valid: impl Fn(&T) -> bool,
) -> Result<Vec<T>, D::Error> {
    let list = Vec::<T>::deserialize(input)?;
    allowed(
        lengths.contains(&list.len()) && list.iter().all(is_valid),
        list,
    )
}

fn allowed<T, E: Error>(yes: bool, value: T) -> Result<T, E> {
    if yes {
        Ok(value)
    } else {
        Err(E::custom("not allowed"))
    }
}
