//! The one verdict on whether machines outside can reach a network.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::phrases::listed;
use crate::{Problem, Traffic};

/// Whether a machine in another place can connect to the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It can.
    Reachable,
    /// It cannot.
    Unreachable,
    /// Nothing proves either.
    Unknown,
}

/// The fact that decides the [`Verdict`]. Like a [`Problem`], it has a stable code
/// and fields. `port` is this machine's UDP port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "code", content = "fields", rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the comment of a variant explains its fields")]
pub enum OutsideAccess {
    /// Members in two other networks have dialled this machine.
    Dialled,
    /// This peer is connected over the internet.
    Connected { machine: String },
    /// Members in two other networks have dialled this peer.
    Anchor { machine: String },
    /// This machine has a public IPv4 address.
    PublicAddress { address: String },
    /// The router forwards this public address to this machine.
    PortMapped { address: String },

    /// This machine has no network.
    Offline,
    /// This machine's firewall drops the datagrams of others. `commands` allow them.
    FirewallDrops { commands: Vec<String> },
    /// The router has mapped a port, but is itself behind a NAT at this address.
    /// `has_other_way` says whether the DHT or IPv6 may do without a port.
    SecondNat {
        address: String,
        port: u16,
        has_other_way: bool,
    },
    /// This machine is behind a NAT without an open port, and nothing can punch through that.
    NoOpenPort { port: u16 },

    /// The node has just started, and is still looking for the others.
    Connecting,
    /// The router has not answered the request for a port yet.
    AskingRouter,
    /// The owner has advertised this address, and nobody uses it at the moment.
    Untested { address: String },
    /// No port is known to be open, but the DHT or IPv6 may do without.
    NoKnownPort { port: u16 },
    /// These machines do not answer, and one of them may be the reachable one.
    NobodyAnswers { machines: Vec<String> },
    /// Only machines nearby are connected, and one of them may be the reachable one.
    OnlyLocalPeers { port: u16 },
}

impl OutsideAccess {
    /// [`Self::FirewallDrops`], if one of these problems keeps other machines from the UDP port.
    #[must_use]
    pub fn of_firewall(problems: &[Problem]) -> Option<Self> {
        problems.iter().find_map(|problem| {
            if let Problem::FirewallDrops {
                traffic: Traffic::Incoming,
                is_tcp_only: false,
                commands,
                ..
            } = problem
            {
                let commands = commands.clone();
                Some(Self::FirewallDrops { commands })
            } else {
                None
            }
        })
    }

    /// Whether a closed firewall overrides this fact.
    #[must_use]
    pub fn depends_on_firewall(&self) -> bool {
        !matches!(
            self,
            Self::Offline | Self::Connected { .. } | Self::Anchor { .. }
        )
    }

    /// The stable name of this kind of fact, such as `no-open-port`.
    #[must_use]
    pub fn code(&self) -> String {
        crate::code(self)
    }

    /// The fields by name. A list is written as JSON.
    #[must_use]
    pub fn fields(&self) -> BTreeMap<String, String> {
        crate::fields(self)
    }

    /// The verdict that follows from this fact.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        match self {
            Self::Dialled
            | Self::Connected { .. }
            | Self::Anchor { .. }
            | Self::PublicAddress { .. }
            | Self::PortMapped { .. } => Verdict::Reachable,
            Self::Offline
            | Self::FirewallDrops { .. }
            | Self::SecondNat {
                has_other_way: false,
                ..
            }
            | Self::NoOpenPort { .. } => Verdict::Unreachable,
            Self::Connecting
            | Self::SecondNat { .. }
            | Self::AskingRouter
            | Self::Untested { .. }
            | Self::NoKnownPort { .. }
            | Self::NobodyAnswers { .. }
            | Self::OnlyLocalPeers { .. } => Verdict::Unknown,
        }
    }

    /// The verdict and its reason, as one sentence.
    #[must_use]
    pub fn summary(&self) -> String {
        let reason = self.reason();
        match self.verdict() {
            Verdict::Reachable => format!("Machines outside can reach this network: {reason}."),
            Verdict::Unreachable => {
                format!("Machines outside cannot reach this network, because {reason}.")
            }
            Verdict::Unknown => format!(
                "It is not known yet whether machines outside can reach this network: {reason}."
            ),
        }
    }

    fn reason(&self) -> String {
        match self {
            Self::Dialled => "they have connected to this machine".to_owned(),
            Self::Connected { machine } => format!("{machine} is connected over the internet"),
            Self::Anchor { machine } => format!("they have connected to {machine}"),
            Self::Connecting => "this machine is still looking for the others".to_owned(),
            Self::PublicAddress { address } => format!("this machine has the address {address}"),
            Self::PortMapped { address } => format!("the router has opened {address}"),
            Self::Offline => "this machine has no network".to_owned(),
            Self::FirewallDrops { .. } => "this machine's firewall drops their packets".to_owned(),
            Self::SecondNat { address, .. } => {
                format!("the router's own address {address} is behind another NAT")
            }
            Self::NoOpenPort { .. } => "this machine has only private addresses".to_owned(),
            Self::AskingRouter => "the router has not answered".to_owned(),
            Self::Untested { address } => format!("none is connected through {address} now"),
            Self::NoKnownPort { .. } => {
                "the router has opened no port, so it depends on their NATs".to_owned()
            }
            Self::NobodyAnswers { machines } => {
                format!("no other machine answers ({})", listed(machines))
            }
            Self::OnlyLocalPeers { .. } => "only local machines are connected".to_owned(),
        }
    }

    /// The one thing to do, in whole sentences. `None` if the network is reachable.
    #[must_use]
    pub fn next_step(&self) -> Option<String> {
        let forward = |port: &u16, way: &str| {
            format!(
                "UDP port {port} on {way} `hopmesh set addresses.advertise \
                 NAME:{port}` with your dynamic DNS name or public address."
            )
        };
        Some(match self {
            Self::Dialled
            | Self::Connected { .. }
            | Self::Anchor { .. }
            | Self::PublicAddress { .. }
            | Self::PortMapped { .. } => return None,
            Self::Offline => "Connect it.".to_owned(),
            Self::FirewallDrops { commands } => format!("Run `{}`.", commands.join(" && ")),
            Self::SecondNat { address, port, .. } => format!(
                "If that NAT is your provider's, add a machine with a public address. Otherwise, \
                 forward {}",
                forward(port, &format!("the outer router to {address}, and run"))
            ),
            Self::NoOpenPort { port } | Self::NoKnownPort { port } => {
                format!(
                    "Forward {}",
                    forward(port, "the router to this machine, and run")
                )
            }
            Self::Connecting | Self::AskingRouter => {
                "Run `hopmesh netcheck` in ten seconds.".to_owned()
            }
            Self::Untested { .. } => {
                "To test it, connect a member through a phone's hotspot.".to_owned()
            }
            Self::NobodyAnswers { .. } => {
                "If one of them is running, `hopmesh netcheck` there shows what to do.".to_owned()
            }
            Self::OnlyLocalPeers { port } => format!(
                "If no machine is reachable yet, forward {}",
                forward(port, "the router to one that is always on, and there run")
            ),
        })
    }
}
