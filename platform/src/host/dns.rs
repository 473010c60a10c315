//! The settings that the host's resolver needs to send us queries: zones, server addresses and
//! interface.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Maximum length of a DNS name in text form, in bytes (RFC 1035).
const NAME_LENGTH_MAX: usize = 253;
/// Maximum length of a label, in bytes (RFC 1035).
const LABEL_LENGTH_MAX: usize = 63;
/// Bits per label of `in-addr.arpa`.
const OCTET: u8 = 8;
/// Bits per label of `ip6.arpa`.
const NIBBLE: u8 = 4;

/// The first label of [`ResolverPlan::search`], by which networks on one machine recognise each
/// other's search domains.
pub const SHORT_NAMES_LABEL: &str = "short-names";

/// The settings to apply to the host's resolver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolverPlan {
    /// The mesh interface.
    pub interface: String,
    /// Index of the interface.
    pub index: u32,
    /// The addresses at which our DNS server listens on port 53, the preferred one first.
    /// `resolvconf` needs a mesh address among them, because it drops all other servers if one is a
    /// loopback address. A bare resolv.conf works best with a loopback address.
    pub servers: Vec<IpAddr>,
    /// The zones that we resolve.
    pub zones: Vec<Zone>,
    /// Whether we also resolve all other names.
    pub is_everything: bool,
    /// Whether we may pass those names to the machine's usual servers. We would send them
    /// unencrypted, so a resolver that uses DNS over TLS keeps them.
    #[serde(default)]
    pub yields_to_tls: bool,
    /// The domain to append to short names, before the host's own ones.
    #[serde(default)]
    pub search: Option<Zone>,
}

/// How this machine's programs resolve names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolverSettings {
    /// The servers that they query, in order.
    pub servers: Vec<SocketAddr>,
    /// The servers behind systemd-resolved or NetworkManager's dnsmasq, if they use one of these.
    pub behind_stub: Option<Vec<SocketAddr>>,
    /// The domains that they append to short names, in order, in lower case and without a final
    /// dot.
    pub search: Vec<String>,
}

/// The DNS server for the machine's containers, which do not use the host's resolver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerDns {
    /// The mesh addresses at which our server answers on port 53.
    pub servers: Vec<IpAddr>,
    /// The zone of the network's names.
    pub zone: Zone,
    /// Whether an exit is in use, so that the name servers of the local network are blocked.
    pub uses_exit: bool,
    /// The names of the bridges whose queries the machine's firewall drops.
    pub closed_bridges: Vec<String>,
}

/// A DNS address whose port may belong to another program. Queries sent to it must be redirected to
/// our port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortRedirect {
    /// The address that programs send queries to.
    pub asked: SocketAddr,
    /// The port that we listen on, at the same IP address.
    pub port: u16,
}

/// A zone that we resolve: `home.internal`, `77.10.in-addr.arpa`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Zone(String);

impl TryFrom<String> for Zone {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        Self::new(&name).ok_or("no host name of DNS")
    }
}

impl Zone {
    /// The zone with this name, in lower case. Returns `None` for the root, and for a name that
    /// ends in a dot or is not a valid host name, apart from underscores.
    #[must_use]
    pub fn new(name: &str) -> Option<Self> {
        let is_plain = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
        let is_label = |label: &str| {
            (1..=LABEL_LENGTH_MAX).contains(&label.len())
                && label.bytes().all(is_plain)
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        (name.len() <= NAME_LENGTH_MAX && name.split('.').all(is_label))
            .then(|| Self(name.to_ascii_lowercase()))
    }

    /// The reverse zones of `prefix`: one if its length is a whole number of labels, otherwise as
    /// many as cover it exactly, at most 128.
    #[must_use]
    pub fn reverse(prefix: IpNet) -> Vec<Self> {
        let label = if prefix.addr().is_ipv4() {
            OCTET
        } else {
            NIBBLE
        };
        let length = prefix.prefix_len().next_multiple_of(label);
        let parts = prefix
            .subnets(length)
            .expect("no shorter than the prefix, and whole labels fit an address");
        parts.map(|part| Self(reverse_name(part))).collect()
    }

    /// The name, without a final dot.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The zone of a network, if `domain` is that network's search domain.
#[must_use]
pub fn zone_of_search_domain(domain: &str) -> Option<&str> {
    domain.strip_prefix(SHORT_NAMES_LABEL)?.strip_prefix('.')
}

/// The reverse name of a prefix whose length is a whole number of labels.
fn reverse_name(prefix: IpNet) -> String {
    let (mut labels, bits, zone): (Vec<String>, _, _) = match prefix.addr() {
        IpAddr::V4(ip) => (
            ip.octets().iter().map(u8::to_string).collect(),
            OCTET,
            "in-addr.arpa",
        ),
        IpAddr::V6(ip) => (
            format!("{:032x}", ip.to_bits())
                .chars()
                .map(String::from)
                .collect(),
            NIBBLE,
            "ip6.arpa",
        ),
    };
    labels.truncate((prefix.prefix_len() / bits).into());
    labels
        .iter()
        .rev()
        .map(|label| format!("{label}."))
        .collect::<String>()
        + zone
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reverse(prefix: &str) -> Vec<String> {
        Zone::reverse(prefix.parse().unwrap())
            .iter()
            .map(Zone::to_string)
            .collect()
    }

    #[test]
    fn prefixes_that_end_between_labels_are_one_zone() {
        for (prefix, zone) in [
            ("10.0.0.0/8", "10.in-addr.arpa"),
            ("10.77.0.0/16", "77.10.in-addr.arpa"),
            ("192.168.7.0/24", "7.168.192.in-addr.arpa"),
            ("10.77.1.2/32", "2.1.77.10.in-addr.arpa"),
            ("fd12:3456:789a::/48", "a.9.8.7.6.5.4.3.2.1.d.f.ip6.arpa"),
            ("0.0.0.0/0", "in-addr.arpa"),
        ] {
            assert_eq!(reverse(prefix), [zone], "wrong zone for {prefix}");
        }
    }

    #[test]
    fn other_prefixes_are_covered_exactly() {
        let zones = reverse("172.16.0.0/12");
        assert_eq!(zones.len(), 16);
        assert_eq!(zones.first().unwrap(), "16.172.in-addr.arpa");
        assert_eq!(zones.last().unwrap(), "31.172.in-addr.arpa");
        assert_eq!(reverse("100.64.0.0/10").len(), 64);
        assert_eq!(
            reverse("fd12:3456:789a:8000::/50"),
            [
                "8.a.9.8.7.6.5.4.3.2.1.d.f.ip6.arpa",
                "9.a.9.8.7.6.5.4.3.2.1.d.f.ip6.arpa",
                "a.a.9.8.7.6.5.4.3.2.1.d.f.ip6.arpa",
                "b.a.9.8.7.6.5.4.3.2.1.d.f.ip6.arpa",
            ]
        );
        assert_eq!(reverse("128.0.0.0/1").len(), 128);
    }

    #[test]
    fn only_host_names_are_zones() {
        assert_eq!(
            Zone::new("Home.Internal").unwrap().as_str(),
            "home.internal"
        );
        let long = "a".repeat(64);
        for wrong in [
            "",
            ".",
            "home.",
            "home..internal",
            "-home",
            "home-",
            "home/internal",
            "a b",
            "~.",
            &long,
        ] {
            assert_eq!(Zone::new(wrong), None, "{wrong:?}");
        }
        assert_eq!(Zone::new(&["a"; 128].join(".")), None);
    }
}
