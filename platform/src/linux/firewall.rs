//! Finds the traffic of a node that this machine's firewall drops, and the routes that the machine
//! cannot forward.
//!
//! ```text
//! nft, iptables-save ──▶ `ruleset` ──▶ `walk`, with typical packets of the node ──▶ `remedy` ──▶ `findings`
//! ```
//!
//! ufw, firewalld and Docker are recognised by their chains. **Must never** change a rule: the
//! firewall belongs to the machine's owner.

mod findings;
mod iptables;
mod packet;
mod remedy;
mod ruleset;
mod servers;
mod walk;
mod watch;

pub use findings::Findings;
pub use iptables::has_legacy_rules;
pub use watch::{Watch, inspect};

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use ipnet::IpNet;
use wire::record::{FaultCause, ForwardingFault};
use wire::service::Protocol;

use crate::firewall::Needs;
use findings::{Obstacle, Traffic, Urgency};
use packet::{Direction, Family, Packet};
use ruleset::Ruleset;

/// The port at which the node answers the DNS queries of containers, and of an exit's users.
const DNS_PORT: u16 = 53;

/// The interfaces through which the machine sends packets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Egress {
    /// The interface of the node's own datagrams, for each family with a route to the internet.
    underlay: BTreeMap<Family, String>,
    /// The interfaces that lead to each subnet of [`Needs::routes`].
    subnets: BTreeMap<IpNet, BTreeSet<String>>,
}

/// Evaluates the rules for each kind of traffic.
struct Inspection<'a> {
    needs: &'a Needs,
    egress: &'a Egress,
    servers: &'a BTreeSet<SocketAddr>,
    ruleset: &'a Ruleset,
}

impl Inspection<'_> {
    fn findings(&self) -> Findings {
        let mut obstacles = self.underlay();
        obstacles.extend(
            self.needs
                .ranges
                .iter()
                .flat_map(|range| self.members(*range)),
        );

        // A subnet router or an exit must also forward the packets of members.
        let mut faults = vec![];
        for (&prefix, &subnet) in &self.needs.routes {
            let family = Family::of(prefix);
            let Some(&range) = self
                .needs
                .ranges
                .iter()
                .find(|range| Family::of(**range) == family)
            else {
                continue;
            };
            let Some(interfaces) = self.egress.subnets.get(&subnet) else {
                continue;
            };

            if interfaces.is_empty() {
                faults.push(ForwardingFault {
                    prefix,
                    cause: FaultCause::NoRoute,
                });
                continue;
            }

            let mut found = self.forwarding(range, prefix, subnet, interfaces);
            if prefix.prefix_len() == 0 {
                // An exit also answers the DNS queries of its users.
                found.extend(self.names(range));
            }
            if !found.is_empty() {
                faults.push(ForwardingFault {
                    prefix,
                    cause: FaultCause::Firewall,
                });
            } else if self.needs.two_way.contains(&prefix) {
                // Blocked connections from the subnet are no fault: members still reach it.
                found = self.subnet_clients(range, subnet, interfaces);
            }
            obstacles.extend(found);
        }

        Findings {
            obstacles,
            faults,
            closed_bridges: self.closed_bridges(),
            unread: self.ruleset.unread.clone(),
        }
    }

    /// The datagrams and streams that carry the mesh.
    fn underlay(&self) -> Vec<Obstacle> {
        let Needs {
            interface,
            port,
            stream_port,
            ..
        } = self.needs;
        let mut families: Vec<Family> = self.egress.underlay.keys().copied().collect();
        if families.is_empty() {
            families.push(Family::V4);
        }

        let mut found = vec![];
        for &family in &families {
            // The node works without IPv6 if it has IPv4, and without streams unless its owner has
            // chosen their port.
            let urgency = |urgency| {
                if family == families[0] {
                    urgency
                } else {
                    Urgency::Never
                }
            };

            let device = self.egress.underlay.get(&family).map(String::as_str);
            let first = Packet {
                arrives: device,
                protocol: Protocol::Udp,
                port: Some(*port),
                ..Packet::new(family, interface)
            };
            let reply = Packet {
                is_new: false,
                ..first
            };
            let sent = Packet {
                direction: Direction::Output,
                arrives: None,
                leaves: device,
                ..first
            };

            found.extend(self.obstacles(Traffic::Incoming, &first, urgency(Urgency::IfDialled)));
            found.extend(self.obstacles(Traffic::Incoming, &reply, urgency(Urgency::Always)));
            found.extend(self.obstacles(Traffic::Outgoing, &sent, urgency(Urgency::Always)));

            if let Some(stream_port) = stream_port {
                let stream = Packet {
                    protocol: Protocol::Tcp,
                    port: Some(*stream_port),
                    ..first
                };
                let need = if stream_port == port {
                    Urgency::Never
                } else {
                    Urgency::IfDialled
                };
                found.extend(self.obstacles(Traffic::Incoming, &stream, urgency(need)));
            }
        }
        found
    }

    /// Connections between this machine and other members.
    fn members(&self, range: IpNet) -> Vec<Obstacle> {
        let first = self.member_packet(range);
        let reply = Packet {
            is_new: false,
            ..first
        };
        let sent = Packet {
            direction: Direction::Output,
            arrives: None,
            leaves: first.arrives,
            ..first
        };

        let is_closed = |server: &SocketAddr| {
            let packet = Packet {
                port: Some(server.port()),
                ..first
            };
            servers::listens_in(*server, range) && !walk::denials(self.ruleset, &packet).is_empty()
        };
        let urgency = if self.servers.iter().any(is_closed) {
            Urgency::IfServer
        } else {
            Urgency::IfExpected
        };

        let mut found = self.obstacles(Traffic::FromMembers, &first, urgency);
        found.extend(self.obstacles(Traffic::FromMembers, &reply, Urgency::Always));
        found.extend(self.obstacles(Traffic::ToMembers, &sent, Urgency::Always));
        found
    }

    /// Connections from members to a subnet. It suffices that they can leave through one of its
    /// `interfaces`.
    fn forwarding(
        &self,
        range: IpNet,
        prefix: IpNet,
        subnet: IpNet,
        interfaces: &BTreeSet<String>,
    ) -> Vec<Obstacle> {
        let is_exit = prefix.prefix_len() == 0;
        let mut found = vec![];
        // The machine's own addresses are reached without forwarding.
        for interface in interfaces.iter().filter(|interface| *interface != "lo") {
            let there = Packet {
                direction: Direction::Forward,
                leaves: Some(interface),
                destination: Some(if is_exit {
                    Family::of(prefix).internet_host()
                } else {
                    subnet
                }),
                is_translated: prefix != subnet,
                ..self.member_packet(range)
            };
            let back = Packet {
                arrives: there.leaves,
                leaves: there.arrives,
                source: there.destination,
                destination: there.source,
                is_new: false,
                ..there
            };

            let both =
                [there, back].map(|it| self.obstacles(Traffic::Forwarded, &it, Urgency::Always));
            if both.iter().all(Vec::is_empty) {
                return vec![];
            }
            found.extend(both.into_iter().flatten());
        }
        found
    }

    /// Connections from the hosts of a subnet to members.
    fn subnet_clients(
        &self,
        range: IpNet,
        subnet: IpNet,
        interfaces: &BTreeSet<String>,
    ) -> Vec<Obstacle> {
        let mut found = vec![];
        for interface in interfaces.iter().filter(|interface| *interface != "lo") {
            let first = Packet {
                direction: Direction::Forward,
                arrives: Some(interface),
                leaves: Some(&self.needs.interface),
                source: Some(subnet),
                ..self.member_packet(range)
            };
            found.extend(self.obstacles(Traffic::FromSubnet, &first, Urgency::IfServer));
        }
        found
    }

    /// The DNS queries of an exit's users.
    fn names(&self, range: IpNet) -> Vec<Obstacle> {
        let query = Packet {
            protocol: Protocol::Udp,
            port: Some(DNS_PORT),
            ..self.member_packet(range)
        };
        self.obstacles(Traffic::Queries, &query, Urgency::Always)
    }

    /// The bridges whose DNS queries do not reach the node.
    fn closed_bridges(&self) -> Vec<String> {
        let is_closed = |bridge: &&String| {
            self.needs.ranges.first().is_some_and(|range| {
                let query = Packet {
                    arrives: Some(bridge),
                    destination: Some(*range),
                    protocol: Protocol::Udp,
                    port: Some(DNS_PORT),
                    ..Packet::new(Family::of(*range), &self.needs.interface)
                };
                !walk::denials(self.ruleset, &query).is_empty()
            })
        };
        let closed = self.needs.bridges.iter().filter(is_closed);
        closed.cloned().collect()
    }

    /// The first packet of a member's connection to this machine.
    fn member_packet(&self, range: IpNet) -> Packet<'_> {
        let interface = self.needs.interface.as_str();
        Packet {
            arrives: Some(interface),
            range: Some(range),
            source: Some(range),
            destination: Some(range),
            ..Packet::new(Family::of(range), interface)
        }
    }

    fn obstacles(&self, traffic: Traffic, packet: &Packet<'_>, urgency: Urgency) -> Vec<Obstacle> {
        let mut found = vec![];
        for denial in walk::denials(self.ruleset, packet) {
            // A rule that names the mesh interface shows that the owner wants no connections from
            // members.
            let is_wanted =
                denial.is_specific && matches!(urgency, Urgency::IfServer | Urgency::IfExpected);
            found.push(Obstacle {
                traffic,
                protocol: packet.protocol,
                target: packet.target(),
                urgency: if is_wanted { Urgency::Never } else { urgency },
                remedy: remedy::remedy(&denial, packet),
            });
        }
        found
    }
}

#[cfg(test)]
mod tests;
