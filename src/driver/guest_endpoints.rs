//! Chooses the endpoints for the configurations of guests, and notices when one becomes stale.
//!
//! A guest cannot punch holes or look anything up, so an address that only the DHT or a peer has
//! seen is of no use to it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use minicbor::{Decode, Encode};
use node::{Netcheck, PortMappingView};
use platform::clock;
use problem::{OutsideAccess, Problem};
use wire::address::{is_local, is_private};
use wire::{Candidate, GuestKey};

use super::Driver;

/// Where guests can dial this machine.
#[derive(Debug, Clone)]
pub struct GuestEndpoints {
    /// Names and addresses that are meant to work from outside, as `HOST:PORT`, best first.
    pub outside: Vec<String>,
    /// The address in the local network, unless this machine has no NAT.
    pub lan: Option<SocketAddr>,
    /// The router of that network, which usually answers DNS queries.
    pub router: Option<Ipv4Addr>,
    /// Further addresses, of which nothing is known.
    pub others: Vec<SocketAddr>,
    /// The evidence that this machine's port is open or closed.
    pub access: OutsideAccess,
    /// The commands that open the firewall, if it drops the packets of guests.
    pub firewall_commands: Option<Vec<String>>,
}

/// The endpoints and the tunnel mode in a guest's printed configuration.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct GuestCode {
    #[n(0)]
    key: GuestKey,
    #[n(1)]
    is_full_tunnel: bool,
    /// The endpoints with an address that was this machine's.
    #[n(2)]
    endpoints: Vec<(Candidate, PortOrigin)>,
}

/// Why the port of an endpoint led to this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
enum PortOrigin {
    /// The node listens on it.
    #[n(0)]
    Listening,
    /// The router has mapped it.
    #[n(1)]
    Mapping,
    /// The owner has chosen it.
    #[n(2)]
    Owner,
}

impl Driver {
    /// Where guests can dial this machine.
    #[must_use]
    pub fn guest_endpoints(&self) -> GuestEndpoints {
        let view = self.node.peering().netcheck(clock::now());
        let lan = self.lan_address();
        let addresses = self.outside_addresses(&view, lan.is_some());

        let names = self.settings.addresses.advertised_names();
        let mut outside: Vec<String> = names.map(|name| name.to_string()).collect();
        for address in addresses.iter().map(ToString::to_string) {
            if !outside.contains(&address) {
                outside.push(address);
            }
        }
        let candidates = view.candidates.iter().map(Candidate::socket_address);
        let others = candidates.filter(|it| !addresses.contains(it) && Some(*it) != lan);
        let router = self.connectivity.gateway().map(|link| link.gateway);

        GuestEndpoints {
            outside,
            lan,
            router: router.filter(|ip| lan.is_some() && is_local((*ip).into())),
            others: others.collect(),
            access: self.own_access(&view),
            firewall_commands: match self.firewall_drops() {
                Some(OutsideAccess::FirewallDrops { commands }) => Some(commands),
                Some(_) | None => None,
            },
        }
    }

    /// The address towards the router comes first, because others may belong to containers.
    fn lan_address(&self) -> Option<SocketAddr> {
        let local = self.connectivity.local();
        let routed = self
            .connectivity
            .gateway()
            .map(|link| IpAddr::V4(link.local));
        let private = local.iter().copied().filter(|ip| is_private(*ip));
        let ip = routed
            .filter(|ip| local.contains(ip))
            .or_else(|| private.min_by_key(IpAddr::is_ipv6))?;
        is_private(ip).then(|| (ip, self.shared.udp.port()).into())
    }

    fn outside_addresses(&self, view: &Netcheck, has_lan: bool) -> Vec<SocketAddr> {
        let advertised = self.connectivity.advertised().iter();
        let mut addresses: Vec<_> = advertised.map(Candidate::socket_address).collect();
        addresses.extend(self.mapped().filter(|it| !is_private(it.ip())));

        let with_port = |ip: &IpAddr| SocketAddr::new(*ip, self.shared.udp.port());
        let public = self
            .connectivity
            .local()
            .iter()
            .filter(|ip| !is_private(**ip));
        let (v4, v6): (Vec<_>, Vec<_>) = public.map(with_port).partition(SocketAddr::is_ipv4);
        addresses.extend(v4);

        // A home router's NAT and its firewall for IPv6 are closed, unless somebody has passed.
        let arrivals = self.arrivals(view, clock::now());
        if addresses.is_empty() && arrivals.iter().any(IpAddr::is_ipv4) {
            let reflexive = view.reflexive.iter().map(Candidate::socket_address);
            let seen = self.node.peering().public_addresses(clock::now());
            let mut all = reflexive.chain(seen.iter().map(with_port));
            addresses.extend(all.find(|it| it.is_ipv4() && !is_private(it.ip())));
        }
        if !has_lan || arrivals.iter().any(IpAddr::is_ipv6) {
            addresses.extend(v6);
        }
        addresses
    }

    fn mapped(&self) -> Option<SocketAddr> {
        let PortMappingView::Mapped { external, .. } = self.connectivity.mapping() else {
            return None;
        };
        Some(*external)
    }

    /// Saves what the configuration of a hosted guest contains. Of its `endpoints`, names and the
    /// addresses of other machines are ignored.
    pub fn remember_guest_code(&mut self, key: GuestKey, endpoints: &[&str], is_full_tunnel: bool) {
        let own = self.own_addresses();
        let tracked = |endpoint: &&str| {
            let address: SocketAddr = endpoint.parse().ok()?;
            let mut advertised = self.connectivity.advertised().iter();
            let origin = if advertised.any(|it| it.socket_address() == address) {
                PortOrigin::Owner
            } else if self.mapped() == Some(address) {
                PortOrigin::Mapping
            } else if address.port() == self.shared.udp.port() {
                PortOrigin::Listening
            } else {
                PortOrigin::Owner
            };
            let is_ours = is_among(&own, address.ip())?;
            is_ours.then_some((Candidate::new(address)?, origin))
        };
        let code = GuestCode {
            key,
            is_full_tunnel,
            endpoints: endpoints.iter().filter_map(tracked).collect(),
        };

        let hosted = self.node.naming().hosted_guests();
        let mut codes = self.files.guest_codes().to_vec();
        codes.retain(|code| code.key != key);
        codes.push(code);
        codes.retain(|code| hosted.values().any(|guest| guest.key == code.key));
        self.files.save_guest_codes(codes);
    }

    /// Whether a guest's configuration sends all its traffic through the tunnel.
    #[must_use]
    pub fn is_full_tunnel(&self, key: GuestKey) -> bool {
        let mut codes = self.files.guest_codes().iter();
        codes.any(|code| code.key == key && code.is_full_tunnel)
    }

    /// The guests whose configurations lead elsewhere by now, if there are any.
    pub(super) fn stale_guest_codes(&self) -> Option<Problem> {
        if self.files.guest_codes().is_empty() {
            return None;
        }
        let (hosted, own) = (self.node.naming().hosted_guests(), self.own_addresses());
        let stale = |code: &GuestCode| {
            let mut endpoints = code.endpoints.iter();
            let (endpoint, _) = endpoints.find(|(at, origin)| self.is_stale(*at, *origin, &own))?;
            let guest = hosted.values().find(|guest| guest.key == code.key)?;
            Some((guest.name.to_string(), endpoint.socket_address()))
        };
        let mut all: Vec<_> = self.files.guest_codes().iter().filter_map(stale).collect();

        let (_, endpoint) = *all.first()?;
        all.retain(|(_, other)| *other == endpoint);
        Some(Problem::GuestEndpointStale {
            guests: all.into_iter().map(|(name, _)| name).collect(),
            endpoint: endpoint.to_string(),
        })
    }

    fn is_stale(&self, endpoint: Candidate, origin: PortOrigin, own: &[IpAddr]) -> bool {
        let address = endpoint.socket_address();
        let is_advertised = self.connectivity.advertised().contains(&endpoint);
        let has_lost_port = match origin {
            PortOrigin::Listening => address.port() != self.shared.udp.port(),
            PortOrigin::Mapping => {
                *self.connectivity.mapping() != PortMappingView::Asking
                    && self.mapped() != Some(address)
            }
            PortOrigin::Owner => false,
        };
        (has_lost_port && !is_advertised) || is_among(own, address.ip()) == Some(false)
    }

    /// The addresses of this machine and its router. What others see beats a mapping, because a
    /// router tells its new address only when the mapping is renewed.
    fn own_addresses(&self) -> Vec<IpAddr> {
        let now = clock::now();
        let reflexive = self.node.peering().netcheck(now).reflexive;
        let mut own: Vec<_> = reflexive
            .iter()
            .map(|it| it.socket_address().ip())
            .collect();
        if !own.iter().any(IpAddr::is_ipv4) {
            own.extend(self.node.peering().public_addresses(now));
        }
        own.extend(self.connectivity.local());
        own
    }
}

/// Whether `ip` is among our `own` addresses. `None` if we know no address of that kind.
fn is_among(own: &[IpAddr], ip: IpAddr) -> Option<bool> {
    let kind = |ip: &IpAddr| (ip.is_ipv4(), is_private(*ip));
    let is_known = own.iter().any(|other| kind(other) == kind(&ip));
    is_known.then(|| own.contains(&ip))
}
