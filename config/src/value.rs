//! Validates single values. The errors here have no useful text: [`crate::key::KEYS`] contains the explanations.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroUsize;

use ipnet::{IpNet, Ipv4Net};
use serde::de::{Deserialize, Deserializer, Error};

use crate::host::HostPort;

/// Maximum length of a node's name, in bytes: one DNS label (RFC 1035 section 2.3.4).
pub const LABEL_LENGTH_MAX: usize = 63;
/// Maximum length of a network interface's name, in bytes: Linux's `IFNAMSIZ` without the final NUL.
pub const INTERFACE_NAME_LENGTH_MAX: usize = 15;
/// Minimum MTU, in bytes: the smallest that IPv6 allows (RFC 8200 section 5).
pub const MTU_MIN: u16 = 1280;
/// Maximum MTU, in bytes: the payload of a UDP datagram over IPv4 (65507) less our header and tag (32).
pub const MTU_MAX: u16 = 65475;
/// Maximum number of worker threads: each has a queue, sockets and buffers.
pub const WORKERS_MAX: NonZeroUsize = NonZeroUsize::new(16).expect("16 is not zero");
/// Minimum prefix length of the IPv4 range: no network needs more than a /8.
pub const PREFIX_LENGTH_MIN: u8 = 8;
/// Maximum prefix length of the IPv4 range: the smallest with addresses for two machines.
pub const PREFIX_LENGTH_MAX: u8 = 30;
/// Minimum time between rekeys, in seconds. With less, distant nodes would be permanently rekeying.
pub const REKEY_AFTER_S_MIN: u64 = 2;
/// Maximum time between rekeys, in seconds: keys older than 180 s are rejected, and a rekey needs time to succeed.
pub const REKEY_AFTER_S_MAX: u64 = 120;
/// Maximum number of manually advertised addresses: peers do not probe more of one kind.
pub const ADVERTISE_LENGTH_MAX: usize = 6;
/// Maximum number of seeds: each is resolved periodically and contacted.
pub const SEEDS_LENGTH_MAX: usize = 16;
/// Maximum number of DHT bootstrap nodes: each is contacted at every start.
pub const BOOTSTRAP_LENGTH_MAX: usize = 8;

/// Maximum number of STUN servers: three are enough to detect the type of NAT, and each is queried every 25 s.
pub const STUN_SERVERS_LENGTH_MAX: usize = 8;
/// Maximum number of accepted prefixes: each route is compared with all of them.
const ACCEPT_LENGTH_MAX: usize = 64;
/// Maximum number of DNS server addresses: each needs two sockets.
pub const DNS_LISTEN_LENGTH_MAX: usize = 8;
/// Minimum of `full_replication_max`: even if members publish as much as they may, each record still has two replicas.
const FULL_REPLICATION_MIN: usize = 1000;
/// Maximum of `full_replication_max`: about half a gigabyte of memory.
const FULL_REPLICATION_MAX: usize = 1_000_000;
/// Maximum length of the DNS suffix, in bytes: names below it must not exceed DNS limits.
const SUFFIX_LENGTH_MAX: usize = 62;
/// Maximum length of a service's version, in bytes: the space in a record next to the name.
pub const VERSION_LENGTH_MAX: usize = 16;
/// Maximum number of labels per service: each is sent to every member.
pub const LABELS_LENGTH_MAX: usize = 16;
/// Maximum length of a label's key, in bytes: that of a DNS label.
pub const LABEL_KEY_LENGTH_MAX: usize = 63;
/// Maximum length of a label's value, in bytes: key and value share one string of a TXT record, which has at most 255.
pub const LABEL_VALUE_LENGTH_MAX: usize = 191;
/// Maximum length of a health check's path, in bytes: the request fits one small segment.
pub const HEALTH_PATH_LENGTH_MAX: usize = 255;
/// Minimum TTL of a service, in seconds: it is renewed several times within this period, and each renewal is sent to
/// all members.
pub const TTL_S_MIN: u32 = 5;
/// Maximum TTL of a service, in seconds: a crashed service may remain visible for this long.
pub const TTL_S_MAX: u32 = 3600;
/// Maximum number of nodes in `with`. For more, use `any`.
pub const WITH_LENGTH_MAX: usize = 24;

pub(crate) fn label<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(input)?;
    allowed(is_label(&text), Some(text))
}

pub(crate) fn interface_name<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(input)?;
    // Linux rejects '/', ':' and white space, and interprets '%' as a pattern (`dev_valid_name` in net/core/dev.c).
    let inner = text.bytes().all(|b| b.is_ascii_graphic() && !b"/:%".contains(&b));
    let length = (1..=INTERFACE_NAME_LENGTH_MAX).contains(&text.len());
    allowed(inner && length && text != "." && text != "..", Some(text))
}

pub(crate) fn mtu<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u16>, D::Error> {
    let mtu = u16::deserialize(input)?;
    allowed((MTU_MIN..=MTU_MAX).contains(&mtu), Some(mtu))
}

pub(crate) fn workers<'de, D: Deserializer<'de>>(input: D) -> Result<Option<NonZeroUsize>, D::Error> {
    let workers = NonZeroUsize::deserialize(input)?;
    allowed(workers <= WORKERS_MAX, Some(workers))
}

pub(crate) fn accept<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<IpNet>>, D::Error> {
    let list: Vec<IpNet> = Vec::deserialize(input)?;
    allowed(
        list.iter().all(|prefix| prefix.trunc() == *prefix) && list.len() <= ACCEPT_LENGTH_MAX,
        Some(list),
    )
}

pub(crate) fn full_replication_max<'de, D: Deserializer<'de>>(input: D) -> Result<usize, D::Error> {
    let records = usize::deserialize(input)?;
    allowed((FULL_REPLICATION_MIN..=FULL_REPLICATION_MAX).contains(&records), records)
}

pub(crate) fn ipv4_range<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Ipv4Net>, D::Error> {
    let range: Ipv4Net = String::deserialize(input)?.parse().map_err(Error::custom)?;
    let length = (PREFIX_LENGTH_MIN..=PREFIX_LENGTH_MAX).contains(&range.prefix_len());
    let first = range.network();
    // 0/8 and 127/8 never leave a machine; 224/4 is multicast and 240/4 is reserved (RFC 6890).
    let usable = !matches!(first.octets()[0], 0 | 127 | 224..);
    allowed(length && usable && first == range.addr(), Some(range))
}

pub(crate) fn advertise<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<SocketAddr>, D::Error> {
    let list = Vec::<SocketAddr>::deserialize(input)?;
    allowed(list.iter().all(is_dialable) && list.len() <= ADVERTISE_LENGTH_MAX, list)
}

pub(crate) fn seeds<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<HostPort>, D::Error> {
    let list = Vec::<HostPort>::deserialize(input)?;
    allowed(list.len() <= SEEDS_LENGTH_MAX, list)
}

pub(crate) fn bootstrap<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<HostPort>>, D::Error> {
    let list = Vec::<HostPort>::deserialize(input)?;
    allowed((1..=BOOTSTRAP_LENGTH_MAX).contains(&list.len()), Some(list))
}

pub(crate) fn rekey_after_s<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    let seconds = u64::deserialize(input)?;
    allowed((REKEY_AFTER_S_MIN..=REKEY_AFTER_S_MAX).contains(&seconds), seconds)
}

pub(crate) fn stun_servers<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    let list = Vec::<String>::deserialize(input)?;
    allowed(list.iter().all(|text| is_server(text)) && list.len() <= STUN_SERVERS_LENGTH_MAX, list)
}

pub(crate) fn suffix<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let text = String::deserialize(input)?;
    allowed(text.split('.').all(is_label) && text.len() <= SUFFIX_LENGTH_MAX, text)
}

pub(crate) fn dns_listen<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<SocketAddr>>, D::Error> {
    let list = Vec::<SocketAddr>::deserialize(input)?;
    allowed(list.iter().all(is_dialable) && (1..=DNS_LISTEN_LENGTH_MAX).contains(&list.len()), Some(list))
}

pub(crate) fn metrics_listen<'de, D: Deserializer<'de>>(input: D) -> Result<Option<SocketAddr>, D::Error> {
    let address = SocketAddr::deserialize(input)?;
    allowed(address.ip().is_loopback() && address.port() != 0, Some(address))
}

pub(crate) fn name<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let text = String::deserialize(input)?;
    allowed(is_label(&text), text)
}

pub(crate) fn port<'de, D: Deserializer<'de>>(input: D) -> Result<u16, D::Error> {
    let port = u16::deserialize(input)?;
    allowed(port != 0, port)
}

pub(crate) fn version<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(input)?;
    let inner = text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b));
    allowed(inner && (1..=VERSION_LENGTH_MAX).contains(&text.len()), Some(text))
}

pub(crate) fn labels<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, String>, D::Error> {
    let labels = BTreeMap::<String, String>::deserialize(input)?;
    let is_word = |key: &str| {
        let inner = key.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-._".contains(&b));
        inner && (1..=LABEL_KEY_LENGTH_MAX).contains(&key.len())
    };
    let is_text = |value: &str| {
        value.len() <= LABEL_VALUE_LENGTH_MAX && value.bytes().all(|b| matches!(b, b' '..=b'~'))
    };
    let good = labels.iter().all(|(key, value)| is_word(key) && is_text(value));
    allowed(good && labels.len() <= LABELS_LENGTH_MAX, labels)
}

pub(crate) fn health<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(input)?;
    let is_path = |path: &str| {
        let inner = path.bytes().all(|b| b.is_ascii_graphic());
        path.starts_with('/') && path.len() <= HEALTH_PATH_LENGTH_MAX && inner
    };
    let is_check = ["none", "tcp"].contains(&&*text) || text.strip_prefix("http:").is_some_and(is_path);
    allowed(is_check, Some(text))
}

pub(crate) fn ttl_s<'de, D: Deserializer<'de>>(input: D) -> Result<u32, D::Error> {
    let seconds = u32::deserialize(input)?;
    allowed((TTL_S_MIN..=TTL_S_MAX).contains(&seconds), seconds)
}

pub(crate) fn with<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    let list = Vec::<String>::deserialize(input)?;
    // Names, ids and prefixes of ids all have the form of a label.
    allowed(list.iter().all(|text| is_label(text)) && list.len() <= WITH_LENGTH_MAX, list)
}

pub(crate) fn is_label(text: &str) -> bool {
    let inner = text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let length = (1..=LABEL_LENGTH_MAX).contains(&text.len());
    inner && length && !text.starts_with('-') && !text.ends_with('-')
}

/// Whether a text is a valid `host:port` of a remote server.
fn is_server(text: &str) -> bool {
    text.parse::<HostPort>().is_ok()
}

fn is_dialable(address: &SocketAddr) -> bool {
    address.port() != 0 && !address.ip().is_unspecified() && !address.ip().is_multicast()
}

fn allowed<T, E: Error>(yes: bool, value: T) -> Result<T, E> {
    if yes { Ok(value) } else { Err(E::custom("not allowed")) }
}
