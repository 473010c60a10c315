//! Guests: carries out the user's commands and reports the state of the tunnels.

mod for_users;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use hopmesh::engine::{Driver, Report};
use overlay::fastpath::GUEST_MTU;
use overlay::{GuestRequest, HostedGuest, PortMappingView, RouteState, RouteView, ZoneGuest};
use platform::clock;
use platform::host::everything;
use problem::Warning;
use tonic::{Request, Response, Status};
use wire::Name;
use wire::address::is_private;

pub(crate) use self::for_users::host_for_users;
use super::Reply;
use super::convert::{invalid, notices, parse_address, parse_node, status, texts};
use super::users::parse_user;
use crate::control_thread::{ControlThread, ReplySender};

/// How long a command waits for a new guest's address. A running admin assigns one within a second;
/// if that admin fails, another one does so `GRANT_DELAY_S` later.
pub(super) const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// The port on which programs query DNS.
const DNS_PORT: u16 = 53;

/// The settings that all guests of this machine share.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GuestNetwork {
    /// The prefixes of the mesh and its subnets.
    pub(crate) routes: Vec<String>,
    /// Addresses of our DNS server.
    pub(crate) dns: Vec<String>,
    pub(crate) domain: String,
}

impl GuestNetwork {
    /// The prefixes that a guest routes through its tunnel.
    fn allowed_ips(&self, full_tunnel: bool) -> Vec<String> {
        if full_tunnel {
            texts(everything())
        } else {
            self.routes.clone()
        }
    }
}

/// The calls that wait for a new guest's address.
#[derive(Default)]
pub(crate) struct NewGuests(Vec<NewGuest>);

struct NewGuest {
    name: Name,
    /// Whether the guest sends all its traffic through the tunnel.
    full_tunnel: bool,
    until: Instant,
    reply: ReplySender<api::AddGuestReply>,
}

#[tonic::async_trait]
impl api::guests_server::Guests for ControlThread {
    async fn add(&self, call: Request<api::AddGuestRequest>) -> Reply<api::AddGuestReply> {
        let request = call.into_inner();
        let guest = parse_guest(&request)?;
        let user = parse_user(request.user.as_deref())?;
        let host = request.host.map(parse_node).transpose()?;

        let plan = self.run(move |driver| {
            let users = driver.node.users();
            users
                .plan_guest(guest.key, host.as_deref(), user)
                .map_err(status)
        });
        let plan = plan.await?;
        if !plan.is_local && guest.address.is_some() {
            return Err(invalid("only its host can choose the address of a guest"));
        }

        if let Some(user) = plan.user {
            self.claim_guest(user, plan.guest).await?;
        }
        let added = if plan.is_local {
            self.add_here(guest, request.full_tunnel).await
        } else {
            self.add_elsewhere(plan.guest, guest.name, request.full_tunnel)
                .await
        };
        added.map(Response::new)
    }

    async fn list(&self, _: Request<api::ListGuestsRequest>) -> Reply<api::ListGuestsReply> {
        let guests = self.run(|driver| Ok(guests(driver))).await?;
        Ok(Response::new(api::ListGuestsReply { guests }))
    }

    async fn remove(&self, call: Request<api::RemoveGuestRequest>) -> Reply<api::RemoveGuestReply> {
        let selector = parse_node(call.into_inner().name)?;
        let guest = self.run(move |driver| {
            let naming = driver.node.naming();
            naming.select_guest(&selector).map_err(status)
        });
        let request = api::RevokeMachinesRequest {
            machines: vec![guest.await?.v6.to_string()],
            ..<_>::default()
        };

        let removed = self.revoke_all(request).await?.pop().unwrap_or_default();
        Ok(Response::new(api::RemoveGuestReply {
            name: removed.node,
            warnings: removed.warnings,
            warning_details: removed.warning_details,
        }))
    }
}

impl ControlThread {
    /// Adds a guest to this machine, and waits until it has an address.
    async fn add_here(
        &self,
        guest: GuestRequest,
        full_tunnel: bool,
    ) -> Result<api::AddGuestReply, Status> {
        let added = self.ask(move |daemon, driver, reply| {
            let new = NewGuest {
                name: guest.name.clone(),
                full_tunnel,
                until: clock::now() + ADDRESS_TIMEOUT,
                reply,
            };
            match add(driver, guest, full_tunnel) {
                Ok(()) => daemon.new_guests.0.push(new),
                Err(error) => drop(new.reply.send(Err(error))),
            }
        });
        added.await
    }
}

fn parse_guest(request: &api::AddGuestRequest) -> Result<GuestRequest, Status> {
    let key = <[u8; 32]>::try_from(request.public_key.as_slice());
    let key = key.map_err(|_| {
        invalid("a WireGuard public key has 32 bytes: use the output of `wg pubkey`")
    })?;
    if key == [0; 32] {
        return Err(invalid(
            "this is not a valid WireGuard public key: use the output of `wg pubkey`",
        ));
    }
    Ok(GuestRequest {
        name: request.name.parse().map_err(invalid)?,
        key: wire::GuestKey(key),
        address: request.address.as_deref().map(parse_address).transpose()?,
    })
}

impl NewGuests {
    /// When the first call times out.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.iter().map(|new| new.until).min()
    }

    /// Answers the calls whose guests have an address, or have not received one in time.
    pub(crate) fn review(&mut self, driver: &mut Driver) {
        for new in std::mem::take(&mut self.0) {
            let now = clock::now();
            let hosted = driver.node.naming().hosted_guests();
            match hosted.values().find(|guest| guest.name == new.name) {
                Some(guest) if guest.v4.is_some() => {
                    drop(new.reply.send(Ok(added(driver, guest, new.full_tunnel))))
                }
                Some(_) if now < new.until => self.0.push(new),
                Some(_) | None => {
                    let _was_there = driver.node.naming_mut().remove_guest(&new.name, now);
                    let message = "no admin has assigned an IPv4 address to the guest: start an \
                        admin's machine (`hopmesh status` there shows the role), then add the \
                        guest again. If one is running, the address range may be full: remove \
                        guests, or revoke machines that are gone";
                    let _gone = new.reply.send(Err(Status::deadline_exceeded(message)));
                }
            }
        }
    }
}

fn add(driver: &mut Driver, request: GuestRequest, full_tunnel: bool) -> Result<(), Status> {
    if full_tunnel && !driver.report().routes_to_internet {
        return Err(Status::failed_precondition(
            "this machine cannot route a guest's internet traffic: run `hopmesh exit offer` to \
             make it an exit, or `hopmesh exit use MACHINE` to use one; then add the guest again",
        ));
    }
    driver
        .node
        .naming_mut()
        .add_guest(request, clock::now())
        .map_err(status)?;
    driver.save().map_err(status)
}

/// The guests of all nodes, with the tunnel state of our own.
pub(crate) fn guests(driver: &Driver) -> Vec<api::Guest> {
    let hosted = driver.node.naming().hosted_guests();
    let own = driver.node.naming().zone().own;
    let view = |guest: ZoneGuest| {
        let at = hosted
            .iter()
            .find(|(_, ours)| guest.host == own && ours.name == guest.name);
        let state = at
            .map(|(position, _)| driver.guest_state(*position))
            .unwrap_or_default();

        api::Guest {
            name: guest.name.to_string(),
            host: guest.host_name.to_string(),
            addresses: texts(guest.addresses()),
            public_key: guest.key.0.to_vec(),
            is_local: guest.host == own,
            remote: state
                .remote
                .and_then(|remote| remote.address())
                .map(|address| address.to_string()),
            last_handshake_s: state.last_handshake.map(|age| age.as_secs_f64()),
            rx_bytes: state.rx_bytes,
            tx_bytes: state.tx_bytes,
        }
    };

    let guests = driver.node.naming().guests();
    guests.into_iter().map(view).collect()
}

/// Everything that a guest's configuration needs.
fn added(driver: &Driver, guest: &HostedGuest, full_tunnel: bool) -> api::AddGuestReply {
    let report = driver.report();
    let addresses = guest
        .v4
        .map(IpAddr::V4)
        .into_iter()
        .chain([IpAddr::V6(guest.v6)]);
    let (endpoints, warning) = endpoints(driver, &report);

    let network = guest_network(driver);

    api::AddGuestReply {
        guest: Some(api::Guest {
            name: guest.name.to_string(),
            host: driver.node.claims().name.to_string(),
            addresses: texts(addresses),
            public_key: guest.key.0.to_vec(),
            is_local: true,
            ..api::Guest::default()
        }),
        host_public_key: report.guest_key.0.to_vec(),
        endpoints,
        allowed_ips: network.allowed_ips(full_tunnel),
        domain: network.domain,
        dns: network.dns,
        mtu: GUEST_MTU.into(),
        warning: warning.as_ref().map(ToString::to_string),
        warning_details: notices(&warning),
    }
}

pub(crate) fn guest_network(driver: &Driver) -> GuestNetwork {
    let own = driver.node.claims();
    let names = driver.report().dns;
    let answered = names.as_ref().map_or(&[][..], |names| &names.listen);

    let mesh = [own.ipv4.addr().to_string(), own.ipv6().to_string()];
    let is_answered = |address: &&String| {
        answered
            .iter()
            .any(|a| a.port() == DNS_PORT && a.ip().to_string() == **address)
    };
    let dns: Vec<String> = mesh.iter().filter(is_answered).cloned().collect();

    let mesh_prefixes = own.network_prefixes().map(|prefix| prefix.to_string());
    // The guest reaches the same subnets as this machine, through this machine.
    let reached =
        |view: &RouteView| matches!(view.state, RouteState::Active(_) | RouteState::Serving);
    let routes = driver.node.naming().routes();
    let subnets = routes
        .into_iter()
        .filter(reached)
        .map(|view| view.prefix.to_string());

    let domain = match names {
        Some(names) if !dns.is_empty() => names.domain,
        Some(_) | None => String::new(),
    };
    GuestNetwork {
        routes: mesh_prefixes.into_iter().chain(subnets).collect(),
        dns,
        domain,
    }
}

/// The names and addresses at which this machine can be dialled, best first, and a warning if they
/// may not work.
fn endpoints(driver: &Driver, report: &Report) -> (Vec<String>, Option<Warning>) {
    let netcheck = driver.node.status().netcheck(clock::now());
    let mapped = match report.reachability.port_mapping {
        PortMappingView::Mapped { external, .. } => Some(external),
        PortMappingView::Unknown
        | PortMappingView::Off
        | PortMappingView::Asking
        | PortMappingView::Failed { .. } => None,
    };

    let advertised = &report.advertised;
    let candidates = netcheck
        .candidates
        .iter()
        .map(wire::Candidate::socket_address);
    let mut endpoints: Vec<SocketAddr> = advertised
        .iter()
        .copied()
        .chain(mapped)
        .chain(candidates)
        .collect();

    // Configured and mapped addresses come first, then public before private ones, then IPv4 before
    // IPv6.
    let rank = |address: &SocketAddr| {
        let is_certain = advertised.contains(address) || Some(*address) == mapped;
        (!is_certain, is_private(address.ip()), address.is_ipv6())
    };
    endpoints.sort_by_key(rank);
    let mut seen = BTreeSet::new();
    endpoints.retain(|address| seen.insert(*address));

    let port = report.port;
    let names = texts(driver.settings().addresses.advertised_names());
    let is_certain =
        !names.is_empty() || !advertised.is_empty() || mapped.is_some() || netcheck.is_anchor;
    // A public address without a NAT needs no port forwarding.
    let is_open =
        !netcheck.profile.translates && endpoints.first().is_some_and(|a| !is_private(a.ip()));
    let warning = (!is_certain && !is_open).then_some(Warning::GuestEndpointUnconfirmed { port });
    ([names, texts(&endpoints)].concat(), warning)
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
            host: None,
            user: None,
        };
        let expected = GuestRequest {
            name: "phone".parse().unwrap(),
            key: wire::GuestKey([5; 32]),
            address: Some(IpAddr::from([10, 7, 0, 9])),
        };
        assert_eq!(parse_guest(&good).unwrap(), expected);
        for request in [
            api::AddGuestRequest {
                name: "a.b".to_owned(),
                ..good.clone()
            },
            api::AddGuestRequest {
                public_key: vec![5; 31],
                ..good.clone()
            },
            api::AddGuestRequest {
                public_key: vec![0; 32],
                ..good.clone()
            },
            api::AddGuestRequest {
                address: Some("b".to_owned()),
                ..good.clone()
            },
        ] {
            assert_eq!(
                parse_guest(&request).unwrap_err().code(),
                tonic::Code::InvalidArgument,
                "{request:?}"
            );
        }
    }
}
