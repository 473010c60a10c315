//! Decides whether machines outside can reach the network, from what this machine knows.

use std::collections::BTreeMap;

use overlay::{Netcheck, PortMappingView, Remote, StreamAddress};
use platform::clock;
use problem::OutsideAccess;
use wire::address::is_internet;

use super::Driver;

/// Whether machines outside can reach the network.
#[derive(Debug, Clone)]
pub struct OutsideView {
    /// The verdict that all commands show.
    pub access: OutsideAccess,
    /// The verdict if this machine's firewall drops nothing. `None` if the firewall does not
    /// matter.
    pub access_if_open: Option<OutsideAccess>,
}

/// The facts that the Node lacks.
#[derive(Debug, Default)]
struct Surroundings {
    is_offline: bool,
    port_mapping: PortMappingView,
    /// The first address or URL that the owner has advertised.
    advertised: Option<String>,
    /// Whether the DHT answers, or may still do so.
    has_dht: bool,
    port: u16,
    /// The other ends of the open streams, by their numbers; without those of neighbours.
    streams: BTreeMap<u32, StreamAddress>,
}

impl Driver {
    /// Judges by the traffic, the addresses, the router and the latest inspection of the firewall.
    #[must_use]
    pub fn outside(&self) -> OutsideView {
        let open = self.access_if_open();
        if !open.depends_on_firewall() {
            return OutsideView {
                access: open,
                access_if_open: None,
            };
        }

        let firewall = self.firewall();
        let dropped = firewall.and_then(|view| OutsideAccess::of_firewall(&view.problems));
        OutsideView {
            access: dropped.unwrap_or_else(|| open.clone()),
            access_if_open: Some(open),
        }
    }

    fn access_if_open(&self) -> OutsideAccess {
        let dht = self.discovery.dht_view(&self.node);
        let address = self.settings.addresses.advertise.first();
        let url = self.settings.stream.served_url();
        let mut reachability = self.reach.view(dht);
        reachability.streams.retain(|_, other_end| match other_end {
            StreamAddress::Ip(address) => !self.node.peering().is_neighbour(address.ip()),
            StreamAddress::Url(_) => true,
        });

        let surroundings = Surroundings {
            is_offline: self.is_offline(),
            port_mapping: reachability.port_mapping,
            streams: reachability.streams,
            advertised: address
                .map(ToString::to_string)
                .or(url.map(ToString::to_string)),
            has_dht: dht.is_enabled && !dht.is_silent,
            port: self.shared.udp.port(),
        };
        judge(&self.node.status().netcheck(clock::now()), surroundings)
    }
}

impl Surroundings {
    fn is_outside(&self, remote: Remote) -> bool {
        match remote {
            Remote::Udp { address, .. } => is_internet(address.ip()),
            Remote::Stream(number) => match self.streams.get(&number) {
                Some(StreamAddress::Ip(address)) => is_internet(address.ip()),
                Some(StreamAddress::Url(_)) => true,
                None => false,
            },
            Remote::Circuit(_) => false,
        }
    }
}

/// Traffic proves most, and then this machine's own addresses. Only a machine that others have to
/// dial can say that they cannot.
fn judge(view: &Netcheck, surroundings: Surroundings) -> OutsideAccess {
    let port = surroundings.port;
    if surroundings.is_offline {
        return OutsideAccess::Offline;
    }
    let is_outside = |(_, remote): &&(_, Remote)| surroundings.is_outside(*remote);
    if let Some((machine, _)) = view.distant_peers.iter().find(is_outside) {
        let machine = machine.to_string();
        return OutsideAccess::Connected { machine };
    }
    if let Some(anchor) = view.anchors.first() {
        let machine = anchor.name.to_string();
        return OutsideAccess::Anchor { machine };
    }
    if view.is_anchor {
        return OutsideAccess::Dialled;
    }

    let machines: Vec<String> = view.silent_peers.iter().map(ToString::to_string).collect();
    if !machines.is_empty() && !view.waits_for_others {
        return OutsideAccess::NobodyAnswers { machines };
    }
    // An advertised address may be the router's, and then needs a port forward.
    if let (Some(address), None) = (view.public_ipv4, &surroundings.advertised) {
        let address = address.to_string();
        return OutsideAccess::PublicAddress { address };
    }

    let has_other_way = surroundings.has_dht || view.ipv6.has_address;
    match (surroundings.port_mapping, surroundings.advertised) {
        (PortMappingView::Mapped { external, .. }, _) if is_internet(external.ip()) => {
            let address = external.to_string();
            OutsideAccess::PortMapped { address }
        }
        (_, Some(address)) => OutsideAccess::Untested { address },
        (_, None) if !view.is_entrance && view.has_peer => OutsideAccess::OnlyLocalPeers { port },
        (_, None) if !view.is_entrance && machines.is_empty() => OutsideAccess::Connecting,
        (_, None) if !view.is_entrance => OutsideAccess::NobodyAnswers { machines },
        (PortMappingView::Mapped { external, .. }, None) => {
            let address = external.ip().to_string();
            OutsideAccess::SecondNat {
                address,
                port,
                has_other_way,
            }
        }
        (PortMappingView::Asking, None) => OutsideAccess::AskingRouter,
        (_, None) if has_other_way => OutsideAccess::NoKnownPort { port },
        (_, None) => OutsideAccess::NoOpenPort { port },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on an admin's machine behind a NAT, after a change.
    fn code(change: impl FnOnce(&mut Netcheck, &mut Surroundings)) -> String {
        let mut view = Netcheck {
            is_entrance: true,
            waits_for_others: true,
            ..Netcheck::default()
        };
        let mut surroundings = Surroundings::default();
        change(&mut view, &mut surroundings);
        judge(&view, surroundings).code()
    }

    fn mapped(external: &str) -> PortMappingView {
        PortMappingView::Mapped {
            protocol: "UPnP",
            external: external.parse().unwrap(),
        }
    }

    #[test]
    fn a_network_is_unreachable_only_if_no_way_is_left() {
        assert_eq!(code(|_, _| ()), "no-open-port");
        assert_eq!(code(|_, it| it.has_dht = true), "no-known-port");
        assert_eq!(code(|it, _| it.ipv6.has_address = true), "no-known-port");
        assert_eq!(code(|it, _| it.is_entrance = false), "connecting");
        let member = code(|it, _| (it.is_entrance, it.has_peer) = (false, true));
        assert_eq!(member, "only-local-peers");
        assert_eq!(code(|_, it| it.advertised = Some("a:1".into())), "untested");
        let asking = code(|_, it| it.port_mapping = PortMappingView::Asking);
        assert_eq!(asking, "asking-router");
    }

    #[test]
    fn a_stream_proves_nothing_within_a_local_network() {
        let with = |address: &str| {
            code(|view, surroundings| {
                view.distant_peers = vec![("b".parse().unwrap(), Remote::Stream(1))];
                surroundings.streams = [(1, StreamAddress::Ip(address.parse().unwrap()))].into();
            })
        };
        assert_eq!(with("192.168.1.5:7"), "no-open-port");
        assert_eq!(with("203.0.113.5:7"), "connected");
    }

    #[test]
    fn a_mapped_port_counts_only_at_a_public_address() {
        let with = |external| code(|_, it| it.port_mapping = mapped(external));
        assert_eq!(with("203.0.113.5:7"), "port-mapped");
        assert_eq!(with("100.64.0.5:7"), "second-nat");
    }

    #[test]
    fn a_sleeping_laptop_does_not_change_the_verdict_of_its_server() {
        let without_peers = |waits_for_others| {
            code(|view, surroundings| {
                view.silent_peers = vec!["b".parse().unwrap()];
                view.waits_for_others = waits_for_others;
                surroundings.port_mapping = mapped("203.0.113.5:7");
            })
        };
        assert_eq!(without_peers(true), "port-mapped");
        assert_eq!(without_peers(false), "nobody-answers");
    }
}
