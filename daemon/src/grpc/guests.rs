//! Guests: carries out the user's commands and reports the state of the tunnels.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use overlay::fastpath::GUEST_MTU;
use overlay::{GuestRequest, GuestView, HostedGuest, HostedGuests, PortMappingView, RouteState, RouteView};
use tonic::{Request, Response, Status};
use wire::Name;

use super::control_thread::{ControlThread, ReplySender};
use super::diagnosis;
use super::driver::Driver;
use super::parse::parse_address;
use super::refusal::{CallError, CallErrorKind, invalid, refusal};
use super::state;
use platform::clock;
use platform::host::everything;
use wire::address::is_private;

/// How long a command waits for a new guest's address. A running admin assigns one within a second; if that admin
/// fails, another one does so `GRANT_DELAY_S` later.
pub(super) const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// The port on which programs query DNS.
const DNS_PORT: u16 = 53;

/// The settings that all guests of this machine share.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct GuestNetwork {
    /// The prefixes of the mesh and its subnets.
    pub(super) routes: Vec<String>,
    /// Addresses of our DNS server.
    pub(super) dns: Vec<String>,
    pub(super) domain: String,
}

/// A command that waits for a new guest's address.
pub(super) struct NewGuest {
    name: Name,
    /// Whether the guest sends all its traffic through the tunnel.
    is_full: bool,
    until: Instant,
    reply: ReplySender<api::AddGuestReply>,
}

impl NewGuest {
    pub(super) fn deadline(&self) -> Instant {
        self.until
    }
}

#[tonic::async_trait]
impl api::guests_server::Guests for ControlThread {
    async fn add(&self, call: Request<api::AddGuestRequest>) -> Result<Response<api::AddGuestReply>, Status> {
        let request = call.into_inner();
        let (guest, is_full) = (parse_guest(&request)?, request.full_tunnel);
        self.ask(move |driver, answer| driver.add_guest(guest, is_full, answer)).await.map(Response::new)
    }

    async fn list(
        &self,
        _: Request<api::ListGuestsRequest>,
    ) -> Result<Response<api::ListGuestsReply>, Status> {
        let guests = self.run(|driver| Ok(driver.guest_views())).await?;
        Ok(Response::new(api::ListGuestsReply { guests }))
    }

    async fn remove(
        &self,
        call: Request<api::RemoveGuestRequest>,
    ) -> Result<Response<api::RemoveGuestReply>, Status> {
        let name = call.into_inner().name.parse().map_err(invalid)?;
        self.run(move |driver| driver.remove_guest(&name)).await.map(Response::new)
    }
}

fn parse_guest(request: &api::AddGuestRequest) -> Result<GuestRequest, CallError> {
    let key: [u8; 32] = request
        .public_key
        .as_slice()
        .try_into()
        .map_err(|_| invalid("a WireGuard public key has 32 bytes: use the output of `wg pubkey`"))?;
    if key == [0; 32] {
        return Err(invalid("this is not a valid WireGuard public key: use the output of `wg pubkey`"));
    }
    Ok(GuestRequest {
        name: request.name.parse().map_err(invalid)?,
        key: wire::GuestKey(key),
        address: request.address.as_deref().map(parse_address).transpose()?,
    })
}

impl Driver {
    /// Adds a guest. The caller gets its answer when the guest has an address.
    fn add_guest(&mut self, request: GuestRequest, is_full: bool, reply: ReplySender<api::AddGuestReply>) {
        if is_full && !self.host.routes_to_internet() {
            let message = "this machine cannot route a guest's internet traffic: run `hopmesh exit offer` to make it an exit, or \
                `hopmesh exit use NODE` to use one; then add the guest again";
            let _gone = reply.send(Err(CallError::new(CallErrorKind::Precondition, message.to_owned())));
            return;
        }
        let name = request.name.clone();
        self.files.clear_failure();
        let added = self.node.add_guest(request, clock::now()).map_err(|error| refusal(&error));
        let until = clock::now() + ADDRESS_TIMEOUT;
        let added = added.and_then(|()| {
            self.drain_outputs();
            self.files.check_saved()
        });
        match added {
            Ok(()) => self.pending.add_guest(NewGuest { name, is_full, until, reply }),
            Err(refusal) => drop(reply.send(Err(refusal))),
        }
        self.drain_outputs();
    }

    /// Updates the guests of this machine: opens and closes tunnels, and permits their DNS queries for names outside
    /// the mesh.
    pub(super) fn set_guests(&mut self, hosted: &HostedGuests) {
        let mut tunnels = hosted.clone();
        tunnels.retain(|position, _| !self.wires.has_guest(*position));
        self.shared.guests.set(&tunnels);
        self.refresh_guest_services(hosted);
        self.host.refresh_dns_clients(&self.node);
    }

    fn remove_guest(&mut self, name: &Name) -> Result<api::RemoveGuestReply, CallError> {
        self.files.clear_failure();
        self.node.remove_guest(name, clock::now()).map_err(|error| refusal(&error))?;
        self.drain_outputs();
        self.files.check_saved()?;
        Ok(api::RemoveGuestReply { name: name.to_string() })
    }

    /// Answers the commands whose guests have an address, or have not received one in time.
    pub(super) fn answer_guest_commands(&mut self) {
        let waiting = self.pending.take_guests();
        if waiting.is_empty() {
            return;
        }
        let (now, hosted) = (clock::now(), self.node.hosted_guests());
        for new in waiting {
            let guest = hosted.values().find(|guest| guest.name == new.name);
            match guest {
                Some(guest) if guest.v4.is_none() && now < new.until => self.pending.add_guest(new),
                Some(guest) if guest.v4.is_some() => {
                    let added = self.guest_added(guest, new.is_full);
                    let _gone = new.reply.send(Ok(added));
                }
                Some(_) | None => {
                    let _was_there = self.node.remove_guest(&new.name, now);
                    let message = "no admin has assigned an IPv4 address to the guest: start an admin's machine \
                        (`hopmesh status` there shows the role), then add the guest again. If one is running, the address range may be full: \
                        remove guests, or revoke machines that are gone";
                    let _gone =
                        new.reply.send(Err(CallError::new(CallErrorKind::Timeout, message.to_owned())));
                    // Close the tunnel now, not at the next event. `drain_outputs` calls this function again, but not
                    // for this guest.
                    self.drain_outputs();
                }
            }
        }
    }

    /// Saves the guests' last known addresses if they have changed, for the next start.
    pub(super) fn keep_guest_places(&mut self) {
        let places = self.shared.guests.places();
        // Guests that have sent nothing since the start may still be at their saved address.
        let is_known = |key: &wire::GuestKey| places.iter().any(|(known, _)| known == key);
        let hosted = self.node.hosted_guests();
        let before = self
            .files
            .guest_places()
            .iter()
            .filter(|(key, _)| !is_known(key) && hosted.values().any(|guest| guest.key == *key));
        let places: Vec<state::GuestEndpoint> = before.copied().chain(places.iter().copied()).collect();
        self.files.save_guest_places(places);
    }

    /// The guests of all nodes, with the tunnel state of our own.
    pub(super) fn guest_views(&self) -> Vec<api::Guest> {
        let hosted = self.node.hosted_guests();
        let own = self.node.zone().own;
        let view = |guest: GuestView| {
            let at = hosted.iter().find(|(_, ours)| guest.host == own && ours.name == guest.name);
            let state = at.map(|(position, _)| self.shared.guests.state(*position)).unwrap_or_default();
            api::Guest {
                name: guest.name.to_string(),
                host: guest.host_name.to_string(),
                addresses: guest.addresses.iter().map(ToString::to_string).collect(),
                public_key: guest.key.0.to_vec(),
                is_local: guest.host == own,
                remote: state.remote.and_then(|remote| remote.address()).map(|address| address.to_string()),
                last_handshake_s: state.last_handshake.map(|age| age.as_secs_f64()),
                rx_bytes: state.rx_bytes,
                tx_bytes: state.tx_bytes,
            }
        };
        self.node.guests().into_iter().map(view).collect()
    }

    /// Everything that a guest's configuration needs.
    fn guest_added(&self, guest: &HostedGuest, is_full: bool) -> api::AddGuestReply {
        let own = self.own();
        let host = own.name.to_string();
        let addresses = guest.v4.map(IpAddr::V4).into_iter().chain([IpAddr::V6(guest.v6)]);
        let (endpoints, warning) = self.endpoints();
        let GuestNetwork { routes, dns, domain } = self.guest_network();
        let allowed_ips = match is_full {
            true => everything().map(|any| any.to_string()).to_vec(),
            false => routes,
        };
        api::AddGuestReply {
            guest: Some(api::Guest {
                name: guest.name.to_string(),
                host,
                addresses: addresses.map(|address| address.to_string()).collect(),
                public_key: guest.key.0.to_vec(),
                is_local: true,
                ..api::Guest::default()
            }),
            host_public_key: self.shared.guests.public_key().0.to_vec(),
            endpoints,
            allowed_ips,
            domain,
            dns,
            mtu: GUEST_MTU.into(),
            warning,
        }
    }

    pub(super) fn guest_network(&self) -> GuestNetwork {
        let own = self.own();
        let names = self.host.name_service();
        let answered = names.as_ref().map_or(&[][..], |names| &names.listen);
        let mesh = diagnosis::addresses(&own);
        let is_answered = |address: &&String| {
            answered.iter().any(|a| a.port() == DNS_PORT && a.ip().to_string() == **address)
        };
        let dns: Vec<String> = mesh.iter().filter(is_answered).cloned().collect();
        let mesh_prefixes = own.network_prefixes().map(|prefix| prefix.to_string());
        // The guest reaches the same subnets as this machine, through this machine.
        let reached = |view: &RouteView| matches!(view.state, RouteState::Active(_) | RouteState::Serving);
        let subnets = self.node.routes().into_iter().filter(reached).map(|view| view.prefix.to_string());
        let domain = names.filter(|_| !dns.is_empty()).map_or_else(String::new, |names| names.domain);
        GuestNetwork { routes: mesh_prefixes.into_iter().chain(subnets).collect(), dns, domain }
    }

    /// The addresses at which this machine can be dialled, best first, and a warning if they may not work.
    fn endpoints(&self) -> (Vec<String>, Option<String>) {
        let netcheck = self.node.netcheck(clock::now());
        let mapped = match self.reachability().port_mapping {
            PortMappingView::Mapped { external, .. } => Some(external),
            PortMappingView::Unknown
            | PortMappingView::Off
            | PortMappingView::Asking
            | PortMappingView::Failed { .. } => None,
        };
        let advertised: Vec<SocketAddr> =
            self.reach.advertised().iter().map(wire::Candidate::socket_address).collect();
        let candidates = netcheck.candidates.iter().map(wire::Candidate::socket_address);
        let mut endpoints: Vec<SocketAddr> =
            advertised.iter().copied().chain(mapped).chain(candidates).collect();
        let rank = |address: &SocketAddr| {
            let is_certain = advertised.contains(address) || Some(*address) == mapped;
            (!is_certain, is_private(address.ip()), address.is_ipv6())
        };
        endpoints.sort_by_key(rank);
        endpoints.dedup();
        let port = self.shared.udp.port();
        let is_certain = !advertised.is_empty() || mapped.is_some() || netcheck.is_anchor;
        let is_open = !netcheck.profile.translates && endpoints.first().is_some_and(|a| !is_private(a.ip()));
        let warning = (!is_certain && !is_open).then(|| {
            format!(
                "No peer has reached this machine from outside, so the guest may only be able to connect from this machine's local \
                 network: forward UDP port {port} on the router, or set `addresses.advertise` in the configuration to a public \
                 address, or add the guest on another machine."
            )
        });
        (endpoints.iter().map(ToString::to_string).collect(), warning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_needs_a_name_and_a_valid_key() {
        let good = api::AddGuestRequest {
            name: "Phone".to_owned(),
            public_key: vec![5; 32],
            address: Some("10.7.0.9".to_owned()),
            full_tunnel: false,
        };
        let expected = GuestRequest {
            name: "phone".parse().unwrap(),
            key: wire::GuestKey([5; 32]),
            address: Some(IpAddr::from([10, 7, 0, 9])),
        };
        assert_eq!(parse_guest(&good).unwrap(), expected);
        for request in [
            api::AddGuestRequest { name: "a.b".to_owned(), ..good.clone() },
            api::AddGuestRequest { public_key: vec![5; 31], ..good.clone() },
            api::AddGuestRequest { public_key: vec![0; 32], ..good.clone() },
            api::AddGuestRequest { address: Some("b".to_owned()), ..good.clone() },
        ] {
            assert_eq!(
                parse_guest(&request).unwrap_err().kind,
                CallErrorKind::InvalidArgument,
                "{request:?}"
            );
        }
    }
}
