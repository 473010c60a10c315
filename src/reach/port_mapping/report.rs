//! The status of the port mapping, for users.

use std::fmt;
use std::net::IpAddr;
use std::time::Instant;

use super::{GatewayLink, Mapping, Protocol};
use crate::reach::limits::ERROR_TEXT_LENGTH_MAX;

/// The status that `netcheck` shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    /// The network that we are on. `None` without an IPv4 default route.
    pub network: Option<GatewayLink>,
    /// The response to each protocol, in the order of the attempts.
    pub answers: Vec<(Protocol, RouterResponse)>,
    /// The overall result.
    pub outcome: MappingOutcome,
}

/// The router's response to one protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RouterResponse {
    /// No response.
    Silent,
    /// A rejection, with the error message.
    Refused(String),
    /// The router has no public address, and so maps no port.
    NoAddress,
    /// A mapping.
    Granted,
}

/// The overall result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MappingOutcome {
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
    /// A rejection. The message may come from the router, so it is shortened, and loses control
    /// characters and XML.
    pub(super) fn refused(text: impl fmt::Display) -> Self {
        let text = text.to_string();
        let words = text.split('<').next().unwrap_or_default();
        let words = words.trim_end_matches([':', ' ']).chars();
        let printable = words.filter(|c| !c.is_control());
        Self::Refused(printable.take(ERROR_TEXT_LENGTH_MAX).collect())
    }
}

impl Report {
    /// Whether the router has answered that it has no public address.
    pub(crate) fn lacks_address(&self) -> bool {
        let mut answers = self.answers.iter();
        answers.any(|(_, answer)| *answer == RouterResponse::NoAddress)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const NO_ROUTER: &str = "there is no IPv4 router that could map a port";
        let Some(GatewayLink { gateway, .. }) = self.network else {
            return f.write_str(NO_ROUTER);
        };

        match &self.outcome {
            MappingOutcome::NoGateway => f.write_str(NO_ROUTER),
            MappingOutcome::Asking => write!(f, "requesting a port from {gateway}"),
            MappingOutcome::Mapped(
                mapping @ Mapping {
                    external, protocol, ..
                },
            ) => {
                write!(
                    f,
                    "{gateway} forwards {external} to this machine ({})",
                    protocol.as_str()
                )?;
                if mapping.is_behind_another_nat() {
                    f.write_str(
                        "; this is not a public address: another NAT is in front of the router",
                    )?;
                }
                Ok(())
            }
            MappingOutcome::Failed { .. } => {
                write!(f, "{gateway} did not map a port")?;
                for (n, (protocol, answer)) in self.answers.iter().enumerate() {
                    f.write_str(if n == 0 { ": " } else { "; " })?;
                    match answer {
                        RouterResponse::Silent => write!(f, "{}: no answer", protocol.as_str())?,
                        RouterResponse::Refused(text) => {
                            write!(f, "{}: {text}", protocol.as_str())?
                        }
                        RouterResponse::NoAddress => {
                            write!(f, "{}: the router has no public address", protocol.as_str())?
                        }
                        RouterResponse::Granted => {
                            write!(f, "{}: the mapping was lost", protocol.as_str())?
                        }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn report(outcome: MappingOutcome, answers: &[(Protocol, RouterResponse)]) -> String {
        let network = GatewayLink {
            gateway: [192, 168, 1, 1].into(),
            local: [192, 168, 1, 7].into(),
        };
        Report {
            network: Some(network),
            answers: answers.to_vec(),
            outcome,
        }
        .to_string()
    }

    #[test]
    fn the_report_attributes_each_answer() {
        let next_try = Instant::now();
        let answers = [
            (Protocol::Pcp, RouterResponse::Silent),
            (
                Protocol::Upnp,
                RouterResponse::refused("not\u{1b}[2J authorized: <?xml version"),
            ),
        ];
        assert_eq!(
            report(MappingOutcome::Failed { next_try }, &answers),
            "192.168.1.1 did not map a port: PCP: no answer; UPnP: not[2J authorized"
        );
        let mapping = |external: &str| {
            let external = external.parse().unwrap();
            MappingOutcome::Mapped(Mapping {
                external,
                protocol: Protocol::NatPmp,
                expires: None,
            })
        };
        assert_eq!(
            report(mapping("203.0.113.9:41"), &[]),
            "192.168.1.1 forwards 203.0.113.9:41 to this machine (NAT-PMP)"
        );
        assert!(
            report(mapping("100.64.0.9:41"), &[])
                .ends_with("another NAT is in front of the router")
        );
        assert_eq!(
            report(MappingOutcome::NoGateway, &[]),
            "there is no IPv4 router that could map a port"
        );
    }

    #[test]
    fn a_routers_error_text_is_truncated() {
        let RouterResponse::Refused(text) = RouterResponse::refused("x".repeat(10_000)) else {
            panic!("it refused")
        };
        assert_eq!(text.len(), ERROR_TEXT_LENGTH_MAX);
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
