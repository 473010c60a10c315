//! Finds the servers behind closed ports that the firewall forwards, as container engines do.
//!
//! A local user or a neighbour can connect to a container's own address, and so pass the published
//! port. The node has no access to the engine, so it reads the engine's rules for destination NAT.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::host::ClosedPort;
use crate::subprocess;

/// `nft` cannot print all rules of iptables, and iptables prints none of `nft`.
const LISTINGS: [(&str, &[&str]); 3] = [
    ("iptables", &["--wait", "-t", "nat", "-S"]),
    ("ip6tables", &["--wait", "-t", "nat", "-S"]),
    ("nft", &["--terse", "--numeric", "list", "ruleset"]),
];

/// A TCP port of this machine that leads to another address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::linux) struct Translation {
    pub(super) port: u16,
    pub(super) server: SocketAddr,
}

/// The translations of these ports.
pub(super) async fn find(ports: &[ClosedPort]) -> BTreeSet<Translation> {
    let mut found = BTreeSet::new();
    if ports.is_empty() {
        return found;
    }
    for (program, arguments) in LISTINGS {
        let listing = subprocess::exchange(program, arguments, "").await;
        found.extend(listing.unwrap_or_default().lines().filter_map(parse));
    }
    found.retain(|it| ports.iter().any(|closed| closed.port == it.port));
    found
}

/// Parses a rule of either program. Only a translation has an address with a port.
fn parse(rule: &str) -> Option<Translation> {
    let words = Vec::from_iter(rule.split_whitespace());
    let port = words.windows(3).find_map(|words| match words {
        ["tcp", "dport" | "--dport", port] => port.parse().ok(),
        _ => None,
    })?;
    let server = words.iter().find_map(|word| word.parse().ok())?;
    Some(Translation { port, server })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_translations_of_tcp_ports_are_found() {
        let docker = |protocol| {
            format!(
                "-A DOCKER -d 127.0.0.1/32 ! -i docker0 -p {protocol} -m {protocol} --dport 8080 \
                 -j DNAT --to-destination 172.17.0.2:80"
            )
        };
        for (rule, server) in [
            (docker("tcp").as_str(), "172.17.0.2:80"),
            (docker("udp").as_str(), ""),
            ("tcp dport 8080 dnat ip6 to [fd00::2]:80", "[fd00::2]:80"),
            ("ip daddr 10.88.0.2 tcp dport 8080 accept", ""),
        ] {
            let expected = server.parse().ok();
            let expected = expected.map(|server| Translation { port: 8080, server });
            assert_eq!(parse(rule), expected, "{rule}");
        }
    }
}
