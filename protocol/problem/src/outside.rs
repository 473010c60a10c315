//! The one verdict on whether machines outside can reach a network.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::phrases::listed;
use crate::{Problem, Traffic};

/// How a device in another place can connect to the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It can dial a member.
    Reachable,
    /// It can dial no member, but machines can meet through the DHT. Phones cannot.
    DhtOnly,
    /// It can neither dial nor meet a member.
    Unreachable,
    /// Nothing proves any of these.
    Unknown,
}

/// The evidence for a [`Verdict`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outside {
    /// Whether others can dial.
    pub access: OutsideAccess,
    /// Whether the DHT answers, and holds this machine's addresses.
    pub can_meet: bool,
}

/// The fact that decides whether others can dial the network. Like a [`Problem`], it has a stable
/// code and fields. `port` is this machine's UDP port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "code", content = "fields", rename_all = "kebab-case")]
pub enum OutsideAccess {
    /// A member or a guest has dialled this machine from outside, without a punched hole.
    Dialled,
    /// This peer is connected over the internet, without a punched hole.
    Connected { machine: String },
    /// Members in two other networks have dialled this peer.
    Anchor { machine: String },

    /// This machine has no network.
    Offline,
    /// This machine's firewall drops the datagrams of others. `commands` allow them.
    FirewallDrops { commands: Vec<String> },
    /// The router is itself behind a NAT, at this address if it tells it. `has_other_way` says
    /// whether the DHT or IPv6 may do without a port.
    SecondNat {
        address: Option<String>,
        port: u16,
        has_other_way: bool,
    },
    /// This machine is behind a NAT without an open port, and nothing can punch through that.
    NoOpenPort { port: u16 },
    /// No port is known to be open, but the DHT or IPv6 may do without. A hard NAT has a port for
    /// each destination.
    NoKnownPort { port: u16, is_hard_nat: bool },
    /// No port is known to be open, and this machine moves, so it is not the place for one.
    Mobile,

    /// This machine has a public IPv4 address, and nobody uses it at the moment.
    PublicAddress { address: String },
    /// The router forwards this public address to this machine, and nobody uses it at the moment.
    PortMapped { address: String },
    /// The owner has advertised this address, and nobody uses it at the moment.
    Untested { address: String },
    /// This peer is connected over the internet, perhaps only through a punched hole.
    MaybePunched { machine: String },
    /// The node has just started, and is still looking for the others.
    Connecting,
    /// The router has not answered the request for a port yet.
    AskingRouter,
    /// These machines do not answer, and one of them may be the reachable one.
    NobodyAnswers { machines: Vec<String> },
    /// Only machines nearby are connected, and one of them may be the reachable one.
    OnlyLocalPeers { port: u16 },
}

impl Outside {
    /// The verdict that follows from the evidence.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        use OutsideAccess as Access;
        let closed = |may_meet: bool| match (self.can_meet, may_meet) {
            (true, _) => Verdict::DhtOnly,
            (false, true) => Verdict::Unknown,
            (false, false) => Verdict::Unreachable,
        };
        match self.access {
            Access::Dialled | Access::Connected { .. } | Access::Anchor { .. } => {
                Verdict::Reachable
            }
            Access::Offline => Verdict::Unreachable,
            Access::FirewallDrops { .. } | Access::NoOpenPort { .. } => closed(false),
            Access::SecondNat { has_other_way, .. } => closed(has_other_way),
            Access::NoKnownPort { .. } | Access::Mobile => closed(true),
            Access::PublicAddress { .. }
            | Access::PortMapped { .. }
            | Access::Untested { .. }
            | Access::MaybePunched { .. }
            | Access::Connecting
            | Access::AskingRouter
            | Access::NobodyAnswers { .. }
            | Access::OnlyLocalPeers { .. } => Verdict::Unknown,
        }
    }

    /// The verdict and its reason, in whole sentences.
    #[must_use]
    pub fn summary(&self) -> String {
        let reason = self.access.reason();
        match self.verdict() {
            Verdict::Reachable => format!("Machines outside can reach this network: {reason}."),
            Verdict::DhtOnly => format!(
                "Machines can meet through the DHT, but phones cannot connect from outside: \
                 {reason}."
            ),
            Verdict::Unreachable => {
                format!("Machines outside cannot reach this network, because {reason}.")
            }
            Verdict::Unknown if self.can_meet => format!(
                "Machines can meet through the DHT. It is not known yet whether phones can \
                 connect from outside: {reason}."
            ),
            Verdict::Unknown => format!(
                "It is not known yet whether machines outside can reach this network: {reason}."
            ),
        }
    }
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
            Self::Offline
                | Self::Connected { .. }
                | Self::Anchor { .. }
                | Self::MaybePunched { .. }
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

    fn reason(&self) -> String {
        match self {
            Self::Dialled => "they have connected to this machine".to_owned(),
            Self::Connected { machine } => format!("{machine} is connected over the internet"),
            Self::Anchor { machine } => format!("they have connected to {machine}"),
            Self::Offline => "this machine has no network".to_owned(),
            Self::FirewallDrops { .. } => "this machine's firewall drops their packets".to_owned(),
            Self::SecondNat {
                address: Some(address),
                ..
            } => format!("the router's own address {address} is behind another NAT"),
            Self::SecondNat { address: None, .. } => {
                "the router has no public address, so it is behind another NAT".to_owned()
            }
            Self::NoOpenPort { .. } => "this machine has only private addresses".to_owned(),
            Self::NoKnownPort { .. } | Self::Mobile => "the router has opened no port".to_owned(),
            Self::PublicAddress { address } => {
                format!("this machine has the address {address}, but a firewall may be in the way")
            }
            Self::PortMapped { address } => {
                format!("the router has opened {address}, but nobody has been seen to use it")
            }
            Self::Untested { address } => format!("nobody has been seen to use {address}"),
            Self::MaybePunched { machine } => {
                format!("{machine} is connected, but perhaps through a punched hole")
            }
            Self::Connecting => "this machine is still looking for the others".to_owned(),
            Self::AskingRouter => "the router has not answered".to_owned(),
            Self::NobodyAnswers { machines } => {
                format!("no other machine answers ({})", listed(machines))
            }
            Self::OnlyLocalPeers { .. } => "only local machines are connected".to_owned(),
        }
    }

    /// The one thing to do so that others can dial, in whole sentences. `None` if they can.
    #[must_use]
    pub fn next_step(&self) -> Option<String> {
        let forward = |port: &u16, way: &str| {
            format!(
                "forward UDP port {port} on {way}, and run `hopmesh set addresses.advertise \
                 NAME:{port}` with your dynamic DNS name or public address."
            )
        };
        let here = "the router to this machine";
        Some(match self {
            Self::Dialled | Self::Connected { .. } | Self::Anchor { .. } => return None,
            Self::Offline => "Connect it.".to_owned(),
            Self::FirewallDrops { commands } => format!("Run `{}`.", commands.join(" && ")),
            Self::SecondNat { port, .. } => format!(
                "If that NAT is your provider's, no setting of your router helps: ask for a \
                 public address, or add a machine that has one. If both routers are yours, {}",
                forward(port, "each of them")
            ),
            Self::NoOpenPort { port }
            | Self::NoKnownPort {
                port,
                is_hard_nat: false,
            } => format!("To change that, {}", forward(port, here)),
            Self::NoKnownPort { port, .. } => format!(
                "This NAT picks a port for each destination, as those of providers do, so a \
                 machine on a hotspot may need IPv6. If the router has a public address, {}",
                forward(port, here)
            ),
            Self::PublicAddress { .. } | Self::PortMapped { .. } | Self::Untested { .. } => {
                "To test it, connect a phone over mobile data, or a member from a new place."
                    .to_owned()
            }
            Self::Mobile | Self::MaybePunched { .. } | Self::OnlyLocalPeers { .. } => {
                "Phones need a machine that stays in one place: `hopmesh guest add NAME` there \
                 says what else they need."
                    .to_owned()
            }
            Self::Connecting | Self::AskingRouter => {
                "Run `hopmesh netcheck` in ten seconds.".to_owned()
            }
            Self::NobodyAnswers { .. } => {
                "If one of them is running, `hopmesh netcheck` there shows what to do.".to_owned()
            }
        })
    }
}
