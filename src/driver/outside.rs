//! Decides whether machines outside can reach the network, from what this machine has observed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use node::limits::DHT_REPUBLISH_INTERVAL;
use node::{DhtView, Netcheck, PortMappingView, Remote, StreamAddress};
use platform::{clock, seat};
use problem::{Outside, OutsideAccess};
use wire::Dependence;
use wire::address::is_internet;

use super::Driver;

/// For this long, our record counts as stored in the DHT. It is renewed in half that time.
const RECORD_LIFE: Duration = DHT_REPUBLISH_INTERVAL.saturating_mul(2);

/// Whether machines outside can reach the network.
#[derive(Debug, Clone)]
pub struct OutsideView {
    /// The verdict that all commands show.
    pub access: Outside,
    /// The verdict if this machine's firewall drops nothing. `None` if the firewall does not
    /// matter.
    pub access_if_open: Option<Outside>,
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
    /// Whether there are [`Driver::arrivals`].
    has_arrival: bool,
    /// Whether this machine has services or guests, or is the admin that the others depend on.
    is_server: bool,
    /// Whether this machine is a laptop, has moved, or is on a metered link.
    is_mobile: bool,
}

impl Driver {
    /// Judges by the traffic, the addresses, the router and the latest inspection of the firewall.
    #[must_use]
    pub fn outside(&self) -> OutsideView {
        let view = self.node.peering().netcheck(clock::now());
        let can_meet = can_meet(self.discovery.dht_view(&self.node))
            && !self.node.peering().has_called_in_vain(clock::now());
        let with_dht = |access| Outside { access, can_meet };

        let open = judge(&view, &self.surroundings(&view));
        if !open.depends_on_firewall() {
            return OutsideView {
                access: with_dht(open),
                access_if_open: None,
            };
        }
        OutsideView {
            access: with_dht(self.firewall_drops().unwrap_or_else(|| open.clone())),
            access_if_open: Some(with_dht(open)),
        }
    }

    /// The evidence on this machine's own port, which its guests must dial.
    pub(super) fn own_access(&self, view: &Netcheck) -> OutsideAccess {
        judge_port(view, &self.surroundings(view))
    }

    /// [`OutsideAccess::FirewallDrops`], if that is so.
    pub(super) fn firewall_drops(&self) -> Option<OutsideAccess> {
        OutsideAccess::of_firewall(&self.firewall()?.problems)
    }

    fn surroundings(&self, view: &Netcheck) -> Surroundings {
        let dht = self.discovery.dht_view(&self.node);
        let address = self.settings.addresses.advertise.first();
        let url = self.settings.stream.served_url();
        let mut connectivity = self.connectivity.view(dht);
        connectivity.streams.retain(|_, other_end| match other_end {
            StreamAddress::Ip(address) => !self.node.peering().is_neighbour(address.ip()),
            StreamAddress::Url(_) => true,
        });

        let naming = self.node.naming();
        let has_clients =
            naming.published_services().next().is_some() || !naming.hosted_guests().is_empty();
        // A peer that has come through a punched hole has a public address too.
        let is_entrance = view.is_entrance
            || (self.node.membership().claims().roles.admin
                && !view.distant_peers.is_empty()
                && self.node.peering().endpoints().next().is_none());

        Surroundings {
            is_offline: self.is_offline(),
            port_mapping: connectivity.port_mapping,
            streams: connectivity.streams,
            advertised: address
                .map(ToString::to_string)
                .or(url.map(ToString::to_string)),
            has_dht: dht.is_enabled && !dht.is_silent,
            port: self.shared.udp.port(),
            has_arrival: !self.arrivals(view, clock::now()).is_empty(),
            is_server: is_entrance || has_clients,
            is_mobile: view.has_moved
                || self.connectivity.uplinks().is_metered()
                || seat::is_portable(),
        }
    }

    /// The addresses of the connected members and guests that have sent to us from outside before
    /// we sent to them.
    pub(super) fn arrivals(&self, view: &Netcheck, now: Instant) -> Vec<IpAddr> {
        let peering = self.node.peering();
        // Behind a router with NAT loopback, a neighbour has our own public address.
        let own = peering.public_addresses(now);
        let outside_ip = |remote: Remote| {
            let is_outside =
                |ip: &IpAddr| is_internet(*ip) && !own.contains(ip) && !peering.is_neighbour(*ip);
            Some(remote.address()?.ip()).filter(is_outside)
        };

        // No hole is ever punched for a guest.
        let guests = self.node.naming().hosted_guests();
        let states = guests.keys().map(|position| self.guest_state(*position));
        let connected = states.filter(|state| state.last_handshake.is_some());
        let guests = connected.filter_map(|state| outside_ip(state.remote?));

        // A session outlives the port forward through which it began, but dial-backs fail then.
        let is_filtered = view.profile.filtering == Dependence::AddressAndPortDependent;
        let members = view.distant_peers.iter().filter_map(|it| outside_ip(it.1));
        let has_dialled =
            |ip: &IpAddr| !is_filtered && self.connectivity.first_contacts.is_unsolicited(*ip, now);
        guests.chain(members.filter(has_dialled)).collect()
    }
}

fn can_meet(dht: DhtView) -> bool {
    dht.is_bootstrapped && dht.last_published.is_some_and(|age| age < RECORD_LIFE)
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

    /// A dial-back comes from a port to which we have never sent. A NAT that filters only by
    /// address passes it too, so it counts only if a port is meant to be open.
    fn is_dialled(&self, view: &Netcheck) -> bool {
        let is_meant_to_be_open = view.public_ipv4.is_some()
            || self.advertised.is_some()
            || self.public_mapping().is_some();
        let has_dial_back = view.profile.filtering == Dependence::AddressDependent
            && view.distant_peers.iter().any(|it| self.is_outside(it.1));
        self.has_arrival || (is_meant_to_be_open && has_dial_back)
    }

    fn public_mapping(&self) -> Option<String> {
        let PortMappingView::Mapped { external, .. } = self.port_mapping else {
            return None;
        };
        is_internet(external.ip()).then(|| external.to_string())
    }
}

/// Only an arrival that needed no punched hole proves that others can dial. Only a server that
/// stays in its place is told to open a port.
fn judge(view: &Netcheck, surroundings: &Surroundings) -> OutsideAccess {
    if surroundings.is_offline {
        return OutsideAccess::Offline;
    }
    let distant = view.distant_peers.iter();
    let mut outside = distant.filter(|(_, remote)| surroundings.is_outside(*remote));
    let streamed = (outside.clone()).find(|(_, remote)| matches!(remote, Remote::Stream(_)));
    if let Some(machine) = view.open_peer.as_ref().or(streamed.map(|it| &it.0)) {
        let machine = machine.to_string();
        return OutsideAccess::Connected { machine };
    }
    if let Some(anchor) = view.anchors.first() {
        let machine = anchor.name.to_string();
        return OutsideAccess::Anchor { machine };
    }
    if surroundings.is_dialled(view) {
        return OutsideAccess::Dialled;
    }

    let machines: Vec<String> = view.silent_peers.iter().map(ToString::to_string).collect();
    if !machines.is_empty() && !view.waits_for_others {
        return OutsideAccess::NobodyAnswers { machines };
    }

    let own = judge_port(view, surroundings);
    let may_be_open = matches!(
        own,
        OutsideAccess::PublicAddress { .. }
            | OutsideAccess::PortMapped { .. }
            | OutsideAccess::Untested { .. }
    );
    let is_in_place = surroundings.is_server && !surroundings.is_mobile;
    match outside.next() {
        _ if may_be_open || is_in_place => own,
        Some((machine, _)) => OutsideAccess::MaybePunched {
            machine: machine.to_string(),
        },
        None if view.is_entrance => own,
        None if view.has_peer => OutsideAccess::OnlyLocalPeers {
            port: surroundings.port,
        },
        None if machines.is_empty() => OutsideAccess::Connecting,
        None => OutsideAccess::NobodyAnswers { machines },
    }
}

/// What the addresses and the router say about this machine's own port.
fn judge_port(view: &Netcheck, surroundings: &Surroundings) -> OutsideAccess {
    // An advertised address may be the router's, and then needs a port forward.
    if let (Some(address), None) = (view.public_ipv4, &surroundings.advertised) {
        let address = address.to_string();
        return OutsideAccess::PublicAddress { address };
    }
    if let Some(address) = surroundings.public_mapping() {
        return OutsideAccess::PortMapped { address };
    }
    if let Some(address) = surroundings.advertised.clone() {
        return OutsideAccess::Untested { address };
    }

    let port = surroundings.port;
    let has_other_way = surroundings.has_dht || view.ipv6.has_address;
    let second_nat = |address| OutsideAccess::SecondNat {
        address,
        port,
        has_other_way,
    };
    match surroundings.port_mapping {
        PortMappingView::Asking => OutsideAccess::AskingRouter,
        _ if surroundings.is_mobile => OutsideAccess::Mobile,
        PortMappingView::Mapped { external, .. } => second_nat(Some(external.ip().to_string())),
        PortMappingView::Failed {
            lacks_address: true,
            ..
        } => second_nat(None),
        _ if !has_other_way => OutsideAccess::NoOpenPort { port },
        PortMappingView::Unknown | PortMappingView::Off | PortMappingView::Failed { .. } => {
            let is_hard_nat = matches!(
                view.profile.mapping,
                Dependence::AddressDependent | Dependence::AddressAndPortDependent
            );
            OutsideAccess::NoKnownPort { port, is_hard_nat }
        }
    }
}

#[cfg(test)]
mod tests;
