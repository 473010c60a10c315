//! UPnP's Internet Gateway Device protocol. `search` finds the router, `service` lists its WAN
//! services, and `igd-next` maps the port with the best of them.

mod search;
mod service;

use std::net::{Ipv4Addr, SocketAddr};

use igd_next::aio::Gateway;
use igd_next::aio::tokio::Tokio;
use igd_next::{AddAnyPortError, AddPortError, PortMappingProtocol, RequestError};
use tokio::time::timeout;
use url::Url;

use self::search::Search;
use super::report::is_public;
use super::router::{Handle, Lease, Request, usable};
use super::{GatewayLink, Protocol, RouterResponse};
use crate::reach::limits::{SERVICE_WAIT, UPNP_WAIT};

/// The description of the mapping in the router's user interface.
const DESCRIPTION: &str = "hopmesh";
/// The lease duration of a permanent mapping, the only kind that some routers support.
const PERMANENT_LEASE: u32 = 0;
/// Error codes of routers that only support permanent mappings: invalid arguments, action failed.
const NO_LEASES: [u16; 2] = [402, 501];

/// Finds the router's service for the line that is in use.
pub(super) async fn find(network: GatewayLink) -> Result<Gateway<Tokio>, RouterResponse> {
    let mut search = Search::open(network).await.ok_or(RouterResponse::Silent)?;
    let mut failure = None;
    while let Some(location) = search.next().await {
        let services = timeout(UPNP_WAIT, service::list(&location)).await;
        match services.unwrap_or(Err(RouterResponse::Silent)) {
            Ok(services) => match best_of(services).await {
                Some(service) => return Ok(service),
                None => failure = Some(RouterResponse::refused("the router maps no ports")),
            },
            Err(response) => failure = Some(response),
        }
    }
    Err(failure.unwrap_or_else(|| search.failure()))
}

/// Prefers a line that is up, then one with a public address, then one with any address.
async fn best_of(mut services: Vec<Gateway<Tokio>>) -> Option<Gateway<Tokio>> {
    if services.len() < 2 {
        return services.pop();
    }

    let mut ranked = vec![];
    for service in services {
        let flaws = async {
            let ip = external_ip(&service).await.ok();
            let is_private = !ip.is_some_and(|ip| is_public(ip.into()));
            [service::is_down(&service).await, is_private, ip.is_none()]
        };
        let flaws = timeout(SERVICE_WAIT, flaws).await.unwrap_or([true; 3]);
        if flaws == [false; 3] {
            return Some(service);
        }
        ranked.push((flaws, service));
    }
    let (_, best) = ranked.into_iter().min_by_key(|(flaws, _)| *flaws)?;
    Some(best)
}

/// miniupnpd reports an empty address if its own is private.
async fn external_ip(service: &Gateway<Tokio>) -> Result<Ipv4Addr, RouterResponse> {
    let answer = service::call(service, "GetExternalIPAddress", "").await?;
    let Some(address) = answer.get("NewExternalIPAddress") else {
        let reason = answer.get("errorDescription").map(String::as_str);
        return Err(RouterResponse::refused(
            reason.unwrap_or("the router does not tell its address"),
        ));
    };
    if address.is_empty() {
        return Err(RouterResponse::NoAddress);
    }
    usable(address.parse().map_err(RouterResponse::refused)?)
}

/// The server of an HTTP URL, unless it has a name.
fn address_of(url: &Url) -> Option<SocketAddr> {
    let ip: Ipv4Addr = url.host_str()?.parse().ok()?;
    let port = url.port_or_known_default()?;
    (url.scheme() == "http").then_some((ip, port).into())
}

/// Requests or renews a mapping. A timeout counts as no response.
pub(super) async fn map(
    gateway: Gateway<Tokio>,
    request: Request,
) -> Result<Lease, RouterResponse> {
    let mapping = async {
        let ip = external_ip(&gateway).await?;

        for lease_s in [request.lease_s, PERMANENT_LEASE] {
            if let Some(port) = map_port(&gateway, request, lease_s).await? {
                return Ok(Lease::new(
                    Protocol::Upnp,
                    (ip, port).into(),
                    lease_s,
                    Handle::Upnp(gateway),
                ));
            }
        }
        Err(RouterResponse::refused(
            "the router offers neither temporary nor permanent mappings",
        ))
    };

    timeout(UPNP_WAIT, mapping)
        .await
        .unwrap_or(Err(RouterResponse::Silent))
}

/// Maps the requested port, or any other if another program uses it. Returns `None` if the router
/// supports only permanent mappings.
async fn map_port(
    gateway: &Gateway<Tokio>,
    request: Request,
    lease_s: u32,
) -> Result<Option<u16>, RouterResponse> {
    let udp = PortMappingProtocol::UDP;
    let local = SocketAddr::from((request.network.local, request.port.get()));
    let port = request.external_port.get();

    let add = || gateway.add_port(udp, port, local, lease_s, DESCRIPTION);
    let mut added = add().await;
    // Some routers report a conflict with our own mapping, instead of renewing it.
    if matches!(added, Err(AddPortError::PortInUse))
        && service::target_of(gateway, port).await? == Some(local)
    {
        let removed = gateway.remove_port(udp, port).await;
        removed.map_err(RouterResponse::refused)?;
        added = add().await;
    }

    match added {
        Ok(()) => return Ok(Some(port)),
        Err(AddPortError::PortInUse | AddPortError::SamePortValuesRequired) => {}
        Err(AddPortError::OnlyPermanentLeasesSupported) => return Ok(None),
        Err(AddPortError::RequestError(RequestError::ErrorCode(code, _)))
            if lease_s != PERMANENT_LEASE && NO_LEASES.contains(&code) =>
        {
            return Ok(None);
        }
        Err(error) => return Err(RouterResponse::refused(error)),
    }

    match gateway.add_any_port(udp, local, lease_s, DESCRIPTION).await {
        Ok(0) => Err(RouterResponse::refused("the router mapped port 0")),
        Ok(port) => Ok(Some(port)),
        Err(AddAnyPortError::OnlyPermanentLeasesSupported) => Ok(None),
        Err(error) => Err(RouterResponse::refused(error)),
    }
}
