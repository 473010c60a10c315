//! The status of the port mapping, for users.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Instant;

use super::{GatewayLink, Mapping, Protocol};
use crate::reach::limits::ERROR_TEXT_LENGTH_MAX;

/// The status that `netcheck` shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The network that we are on. `None` without an IPv4 default route.
    pub network: Option<GatewayLink>,
    /// The response to each protocol, in the order of the attempts.
    pub answers: Vec<(Protocol, RouterResponse)>,
    /// The overall result.
    pub outcome: MappingOutcome,
}

/// The router's response to one protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RouterResponse {
    /// No response.
    Silent,
    /// A rejection, with the error message.
    Refused(String),
    /// A mapping.
    Given,
}

/// The overall result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MappingOutcome {
    /// There is no gateway.
    NoGateway,
    /// Waiting for a response.
    Asking,
    /// There is a mapping.
    Mapped(Mapping),
    /// There is no mapping.
    Failed {
        /// Time of the next attempt.
        next_try: Instant,
    },
}

impl RouterResponse {
    /// A rejection. The message is shortened and stripped of control characters, because it may come from the router.
    pub(super) fn refused(words: impl fmt::Display) -> Self {
        let words = words.to_string();
        Self::Refused(words.chars().filter(|c| !c.is_control()).take(ERROR_TEXT_LENGTH_MAX).collect())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.outcome, &self.network) {
            (MappingOutcome::NoGateway, _) | (_, None) => {
                f.write_str("there is no IPv4 router that could map a port")
            }
            (MappingOutcome::Asking, Some(network)) => {
                write!(f, "requesting a port from {}", network.gateway)
            }
            (MappingOutcome::Mapped(mapping), Some(network)) => {
                write!(
                    f,
                    "{} forwards {} to this machine ({})",
                    network.gateway,
                    mapping.external,
                    mapping.protocol.as_str()
                )?;
                if mapping.is_behind_another_nat() {
                    f.write_str("; this is not a public address: another NAT is in front of the router")?;
                }
                Ok(())
            }
            (MappingOutcome::Failed { .. }, Some(network)) => {
                write!(f, "{} did not map a port", network.gateway)?;
                for (n, (protocol, answer)) in self.answers.iter().enumerate() {
                    f.write_str(if n == 0 { ": " } else { "; " })?;
                    match answer {
                        RouterResponse::Silent => write!(f, "{}: no answer", protocol.as_str())?,
                        RouterResponse::Refused(words) => write!(f, "{}: {words}", protocol.as_str())?,
                        RouterResponse::Given => write!(f, "{}: the mapping was lost", protocol.as_str())?,
                    }
                }
                Ok(())
            }
        }
    }
}

/// Whether a router's external address is a public IPv4 address.
pub(super) fn is_public(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    ip.is_ipv4() && wire::address::is_internet(ip)
}

/// Whether an address can be an external address at all.
pub(super) fn is_usable(ip: Ipv4Addr) -> bool {
    !(ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || ip.is_broadcast())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(outcome: MappingOutcome, answers: &[(Protocol, RouterResponse)]) -> String {
        let network = GatewayLink { gateway: [192, 168, 1, 1].into(), local: [192, 168, 1, 7].into() };
        Report { network: Some(network), answers: answers.to_vec(), outcome }.to_string()
    }

    #[test]
    fn the_report_attributes_each_answer() {
        let next_try = Instant::now();
        let answers = [
            (Protocol::Pcp, RouterResponse::Silent),
            (Protocol::Upnp, RouterResponse::refused("not\u{1b}[2J authorized")),
        ];
        assert_eq!(
            report(MappingOutcome::Failed { next_try }, &answers),
            "192.168.1.1 did not map a port: PCP: no answer; UPnP: not[2J authorized"
        );
        let mapping = |external: &str| {
            let external = external.parse().unwrap();
            MappingOutcome::Mapped(Mapping { external, protocol: Protocol::NatPmp, expires: None })
        };
        assert_eq!(
            report(mapping("203.0.113.9:41"), &[]),
            "192.168.1.1 forwards 203.0.113.9:41 to this machine (NAT-PMP)"
        );
        assert!(report(mapping("100.64.0.9:41"), &[]).ends_with("another NAT is in front of the router"));
        assert_eq!(report(MappingOutcome::NoGateway, &[]), "there is no IPv4 router that could map a port");
    }

    #[test]
    fn a_routers_error_text_is_truncated() {
        let RouterResponse::Refused(words) = RouterResponse::refused("x".repeat(10_000)) else {
            panic!("it refused")
        };
        assert_eq!(words.len(), ERROR_TEXT_LENGTH_MAX);
    }

    #[test]
    fn detects_addresses_behind_another_nat() {
        for (ip, public) in [
            ("10.0.0.1", false),
            ("172.16.0.1", false),
            ("192.168.1.1", false),
            ("100.64.0.1", false),
            ("100.127.255.1", false),
            ("100.128.0.1", true),
            ("169.254.1.1", false),
            ("192.0.0.5", false),
            ("198.18.0.1", false),
            ("0.1.2.3", false),
            ("240.0.0.1", false),
            ("8.8.8.8", true),
            ("203.0.113.9", true),
        ] {
            assert_eq!(is_public(ip.parse().unwrap()), public, "{ip}");
        }
    }
}
