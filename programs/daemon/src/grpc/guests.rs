//! Guests: carries out the user's commands and reports the state of the tunnels.

mod endpoints;
mod for_users;
mod renewal;

use std::net::IpAddr;
use std::time::{Duration, Instant};

use fastpath::GUEST_MTU;
use hopmesh::engine::Driver;
use node::state::StateFile;
use node::{GuestRequest, HostedGuest, RouteState, RouteView, ZoneGuest};
use platform::clock;
use platform::host::everything;
use tonic::{Request, Response, Status};
use wire::{GuestKey, HostPort, Name};

use self::for_users::Claim;
pub(crate) use self::for_users::host_for_users;
use super::Reply;
use super::convert::{invalid, parse_address, parse_node, status, texts};
use super::revocation::is_removed_guest;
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
        let endpoint = parse_endpoint(request.endpoint)?;

        let plan = self.run(move |driver| {
            let users = driver.users();
            users
                .plan_guest(guest.key, host.as_deref(), user)
                .map_err(status)
        });
        let plan = plan.await?;
        if !plan.is_local && guest.address.is_some() {
            return Err(invalid("only its host can choose the address of a guest"));
        }

        let (key, full_tunnel) = (guest.key, request.full_tunnel);
        let claim = plan.user.map(|user| (user, plan.guest));
        let added = if plan.is_local {
            let claim = self.claim_by_request(claim).await?;
            let added = self.add_here(guest, claim, full_tunnel).await?;
            self.set_endpoints(added, key, endpoint, full_tunnel).await
        } else {
            if let Some((user, id)) = self.claim_by_request(claim).await? {
                let claimed =
                    self.change(move |driver, now| driver.users_mut().claim_guest(&user, id, now));
                claimed.await?;
            }
            self.add_elsewhere(plan.guest, guest.name, endpoint, full_tunnel)
                .await
        };
        added.map(Response::new)
    }

    async fn renew(&self, call: Request<api::RenewGuestRequest>) -> Reply<api::AddGuestReply> {
        self.renew_guest(call.into_inner()).await.map(Response::new)
    }

    async fn list(&self, _: Request<api::ListGuestsRequest>) -> Reply<api::ListGuestsReply> {
        let guests = self.run(|driver| Ok(guests(driver))).await?;
        Ok(Response::new(api::ListGuestsReply { guests }))
    }

    async fn remove(&self, call: Request<api::RemoveGuestRequest>) -> Reply<api::RemoveGuestReply> {
        let selector = parse_node(call.into_inner().name)?;
        let guest = self.run(
            move |driver| match driver.membership().select_guest(&selector) {
                Ok(guest) => Ok(Ok(guest)),
                Err(_) if is_removed_guest(driver, &selector) => Ok(Err(selector)),
                Err(error) => Err(status(error)),
            },
        );
        let guest = match guest.await? {
            Ok(guest) => guest,
            Err(name) => {
                self.note_change(false);
                return Ok(Response::new(api::RemoveGuestReply {
                    name,
                    ..<_>::default()
                }));
            }
        };

        // Unlike a revocation, this lets the host add the same key again.
        let name = guest.name.clone();
        if guest.host
            == self
                .run(|driver| Ok(driver.membership().claims().node))
                .await?
        {
            let removed =
                self.change(move |driver, now| driver.naming_mut().remove_guest(&name, now));
            self.remove_once(format!("guest {}", guest.name), removed)
                .await?;
            return Ok(Response::new(api::RemoveGuestReply {
                name: guest.name.to_string(),
                ..<_>::default()
            }));
        }

        let request = api::RevokeMachinesRequest {
            machines: vec![guest.v6.to_string()],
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
        claim: Option<Claim>,
        full_tunnel: bool,
    ) -> Result<api::AddGuestReply, Status> {
        let added = self.ask(move |daemon, driver, reply| {
            let new = NewGuest {
                name: guest.name.clone(),
                full_tunnel,
                until: clock::now() + ADDRESS_TIMEOUT,
                reply,
            };
            match add(driver, guest, claim, full_tunnel) {
                Ok(()) => daemon.new_guests.0.push(new),
                Err(error) => drop(new.reply.send(Err(error))),
            }
        });
        added.await
    }
}

fn parse_guest(request: &api::AddGuestRequest) -> Result<GuestRequest, Status> {
    Ok(GuestRequest {
        key: parse_key(&request.public_key)?,
        name: request.name.parse().map_err(invalid)?,
        address: request.address.as_deref().map(parse_address).transpose()?,
    })
}

fn parse_key(bytes: &[u8]) -> Result<GuestKey, Status> {
    let key = <[u8; 32]>::try_from(bytes);
    let key = key.map_err(|_| {
        invalid("a WireGuard public key has 32 bytes: use the output of `wg pubkey`")
    })?;
    if key == [0; 32] {
        return Err(invalid(
            "this is not a valid WireGuard public key: use the output of `wg pubkey`",
        ));
    }
    Ok(GuestKey(key))
}

fn parse_endpoint(text: Option<String>) -> Result<Option<HostPort>, Status> {
    text.map(|text| text.parse().map_err(invalid)).transpose()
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
            let hosted = driver.naming().hosted_guests();
            match hosted.values().find(|guest| guest.name == new.name) {
                Some(guest) if guest.v4.is_some() => {
                    drop(new.reply.send(Ok(added(driver, guest, new.full_tunnel))))
                }
                Some(_) if now < new.until => self.0.push(new),
                Some(_) | None => {
                    let _was_there = driver.naming_mut().remove_guest(&new.name, now);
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

/// Adds a guest, and gives it to a user. A guest with this name and key stays as it is.
fn add(
    driver: &mut Driver,
    request: GuestRequest,
    claim: Option<Claim>,
    full_tunnel: bool,
) -> Result<(), Status> {
    check_tunnel(driver, full_tunnel)?;
    let hosted = driver.naming().hosted_guests();
    let exists = hosted.values().any(|it| {
        let has_address = |wanted| it.v4.map(IpAddr::V4) == Some(wanted);
        it.name == request.name && it.key == request.key && request.address.is_none_or(has_address)
    });

    let name = request.name.clone();
    let mut is_added = false;
    let added = driver.transact(|driver| {
        if let Some((user, id)) = claim {
            driver.users_mut().claim_guest(&user, id, clock::now())?;
        }
        if !exists {
            driver.must_have_room(StateFile::Guests)?;
            driver.naming_mut().add_guest(request, clock::now())?;
            is_added = true;
        }
        Ok(())
    });

    // The ledger has refused the claim.
    if added.is_err() && is_added {
        let _is_there = driver.naming_mut().remove_guest(&name, clock::now());
    }
    added.map_err(status)
}

fn check_tunnel(driver: &Driver, full_tunnel: bool) -> Result<(), Status> {
    if full_tunnel && !driver.report().routes_to_internet {
        return Err(Status::failed_precondition(
            "this machine cannot route a guest's internet traffic: run `hopmesh exit offer` to \
             make it an exit, or `hopmesh exit use MACHINE` to use one; then try again",
        ));
    }
    Ok(())
}

/// The guests of all nodes, with the tunnel state of our own.
pub(crate) fn guests(driver: &Driver) -> Vec<api::Guest> {
    let hosted = driver.naming().hosted_guests();
    let own = driver.naming().zone().own;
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

    let guests = driver.naming().guests();
    guests.into_iter().map(view).collect()
}

/// Everything that a guest's configuration needs, except for its endpoints.
fn added(driver: &Driver, guest: &HostedGuest, full_tunnel: bool) -> api::AddGuestReply {
    let report = driver.report();
    let addresses = guest
        .v4
        .map(IpAddr::V4)
        .into_iter()
        .chain([IpAddr::V6(guest.v6)]);
    let network = guest_network(driver);

    api::AddGuestReply {
        guest: Some(api::Guest {
            name: guest.name.to_string(),
            host: driver.membership().claims().name.to_string(),
            addresses: texts(addresses),
            public_key: guest.key.0.to_vec(),
            is_local: true,
            ..api::Guest::default()
        }),
        host_public_key: report.guest_key.0.to_vec(),
        allowed_ips: network.allowed_ips(full_tunnel),
        domain: network.domain,
        dns: network.dns,
        mtu: GUEST_MTU.into(),
        ..<_>::default()
    }
}

pub(crate) fn guest_network(driver: &Driver) -> GuestNetwork {
    let own = driver.membership().claims();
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
    let routes = driver.naming().routes();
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
            endpoint: None,
        };
        let expected = GuestRequest {
            name: "phone".parse().unwrap(),
            key: GuestKey([5; 32]),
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
