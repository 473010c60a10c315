//! Finds the containers behind closed ports.
//!
//! A caller can bypass a closed port at the container's own address, or through a second published
//! port. The node has no access to the engine, so it reads the engine's rules for destination NAT.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::host::Fence;
use crate::subprocess;

/// `nft` cannot print all rules of iptables, and iptables prints none of `nft`.
const LISTINGS: [(&str, &[&str]); 3] = [
    ("iptables", &["--wait", "-t", "nat", "-S"]),
    ("ip6tables", &["--wait", "-t", "nat", "-S"]),
    ("nft", &["--terse", "--numeric", "list", "ruleset"]),
];

/// A TCP port of this machine that leads to a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::linux) struct Translation {
    pub(super) port: u16,
    pub(super) server: SocketAddr,
}

/// All translations to the servers behind the closed ports.
pub(super) async fn find(fence: &Fence) -> BTreeSet<Translation> {
    let mut found = BTreeSet::new();
    if fence.closed_ports.is_empty() || fence.containers.is_empty() {
        return found;
    }
    for (program, arguments) in LISTINGS {
        let listing = subprocess::exchange(program, arguments, "").await;
        let rules = listing.unwrap_or_default();
        found.extend(rules.lines().filter_map(parse).flatten());
    }

    let is_container =
        |server: &SocketAddr| fence.containers.iter().any(|it| it.contains(&server.ip()));
    let closed = fence.closed_ports.iter();
    let behind = closed.flat_map(|closed| servers_behind(&found, closed.port));
    let servers = BTreeSet::from_iter(behind.filter(is_container));
    found.retain(|it| servers.contains(&it.server));
    found
}

/// The servers to which a port leads.
pub(super) fn servers_behind(
    translations: &BTreeSet<Translation>,
    port: u16,
) -> impl Iterator<Item = SocketAddr> {
    let of_port = translations.iter().filter(move |it| it.port == port);
    of_port.map(|it| it.server)
}

/// Parses a rule of either program. Only a translation has an address with a port. podman
/// translates a range with one rule: `--dport 80:81 … 10.88.0.2:90-91/80`.
fn parse(rule: &str) -> Option<Vec<Translation>> {
    let words = Vec::from_iter(rule.split_whitespace());
    let ports = words.windows(3).find_map(|words| match words {
        ["tcp", "dport" | "--dport", ports] => Some(*ports),
        _ => None,
    })?;
    let (first, last) = ports.split_once([':', '-']).unwrap_or((ports, ports));
    let ports = first.parse().ok()?..=last.parse().ok()?;

    let first_of_range = |word: &&str| word.split('-').next()?.parse().ok();
    let start: SocketAddr = words.iter().find_map(first_of_range)?;
    let servers = (start.port()..=u16::MAX).map(|port| SocketAddr::new(start.ip(), port));
    let translation = |(port, server)| Translation { port, server };
    Some(ports.zip(servers).map(translation).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_translations_of_tcp_ports_are_found() {
        for (rule, expected) in [
            (
                "-A DOCKER -d 127.0.0.1/32 -p tcp -m tcp --dport 8080 -j DNAT --to-destination \
                 172.17.0.2:80",
                "8080 172.17.0.2:80",
            ),
            (
                "-A N -p tcp -m tcp --dport 80:81 -j DNAT --to-destination 10.88.0.2:90-91/80",
                "80 10.88.0.2:90, 81 10.88.0.2:91",
            ),
            ("tcp dport 80 dnat ip6 to [fd00::2]:90", "80 [fd00::2]:90"),
            ("udp dport 80 dnat ip to 10.88.0.2:90", ""),
            ("ip daddr 10.88.0.2 tcp dport 8080 accept", ""),
        ] {
            let found = parse(rule).into_iter().flatten();
            let texts = Vec::from_iter(found.map(|it| format!("{} {}", it.port, it.server)));
            assert_eq!(texts.join(", "), expected, "{rule}");
        }
    }
}
