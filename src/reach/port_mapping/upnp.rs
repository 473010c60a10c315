//! UPnP's Internet Gateway Device protocol, with `igd-next`.
//!
//! Any device on the LAN can claim to be a gateway. Only the gateway of our default route is used.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::num::NonZeroU16;
use std::time::Duration;

use igd_next::aio::Gateway;
use igd_next::aio::tokio::{Tokio, search_gateway};
use igd_next::{
    AddAnyPortError, AddPortError, PortMappingProtocol, RequestError, SearchError, SearchOptions,
};
use tokio::time::timeout;

use super::GatewayLink;
use super::report::{RouterResponse, is_usable};
use super::router::{Given, Lease, Question};
use crate::reach::limits::{SEARCH_WAIT, UPNP_WAIT};

/// The port on which devices listen for searches.
const SSDP_PORT: u16 = 1900;
/// The multicast group for searches.
const SSDP_GROUP: Ipv4Addr = Ipv4Addr::new(239, 255, 255, 250);
/// The description of the mapping in the router's user interface.
const DESCRIPTION: &str = "hopmesh";
/// The lease duration of a permanent mapping, the only kind that some routers support.
const PERMANENT_LEASE: u32 = 0;
/// Error codes of routers that only support permanent mappings: invalid arguments, action failed.
const NO_LEASES: [u16; 2] = [402, 501];

/// A mapping that was created with UPnP.
#[derive(Debug)]
pub(super) struct UpnpLease {
    gateway: Gateway<Tokio>,
    external_port: NonZeroU16,
}

impl UpnpLease {
    pub(super) async fn ask(question: Question) -> Result<Given, RouterResponse> {
        let gateway = find(question.network).await?;
        with_timeout(map(gateway, question, question.port)).await
    }

    pub(super) async fn renew(&self, question: Question) -> Result<Given, RouterResponse> {
        with_timeout(map(self.gateway.clone(), question, self.external_port)).await
    }

    pub(super) async fn release(self) -> Result<(), RouterResponse> {
        let port = self.external_port.get();
        self.gateway.remove_port(PortMappingProtocol::UDP, port).await.map_err(RouterResponse::refused)
    }
}

/// Searches by multicast, then by unicast: some access points block multicast, and some routers ignore unicast
/// searches.
async fn find(network: GatewayLink) -> Result<Gateway<Tokio>, RouterResponse> {
    let mut answer = RouterResponse::Silent;
    for target in [SSDP_GROUP, network.gateway] {
        let mut options = SearchOptions::default();
        options.bind_addr = SocketAddr::from((network.local, 0));
        options.broadcast_address = SocketAddr::from((target, SSDP_PORT));
        options.timeout = Some(SEARCH_WAIT);
        options.single_search_timeout = Some(SEARCH_WAIT);
        match search_gateway(options).await {
            Ok(gateway) if gateway.addr.ip() == IpAddr::V4(network.gateway) => return Ok(gateway),
            Ok(gateway) => {
                answer = RouterResponse::refused(format_args!(
                    "{} responded, which is not our router",
                    gateway.addr.ip()
                ));
            }
            Err(SearchError::NoResponseWithinTimeout) => {}
            Err(error) => answer = RouterResponse::refused(error),
        }
    }
    Err(answer)
}

/// Limits the time of a request. A timeout counts as no response.
async fn with_timeout(
    asking: impl Future<Output = Result<Given, RouterResponse>>,
) -> Result<Given, RouterResponse> {
    timeout(UPNP_WAIT, asking).await.unwrap_or(Err(RouterResponse::Silent))
}

async fn map(
    gateway: Gateway<Tokio>,
    question: Question,
    requested: NonZeroU16,
) -> Result<Given, RouterResponse> {
    let IpAddr::V4(ip) = gateway.get_external_ip().await.map_err(RouterResponse::refused)? else {
        return Err(RouterResponse::refused("the router's external address is not IPv4"));
    };
    if !is_usable(ip) {
        return Err(RouterResponse::refused("the router has no external address"));
    }
    let local = SocketAddr::from(SocketAddrV4::new(question.network.local, question.port.get()));
    let lease_s = question.lease_s();
    let (port, lease_s) = match map_port(&gateway, local, requested, lease_s).await {
        Err(UpnpError::OnlyPermanent) => {
            (map_port(&gateway, local, requested, PERMANENT_LEASE).await, PERMANENT_LEASE)
        }
        other => (other, lease_s),
    };
    let external_port = port.map_err(|refusal| match refusal {
        UpnpError::OnlyPermanent => {
            RouterResponse::refused("the router offers neither temporary nor permanent mappings")
        }
        UpnpError::Other(answer) => answer,
    })?;
    let external = SocketAddr::from((ip, external_port.get()));
    let life = (lease_s != PERMANENT_LEASE).then(|| Duration::from_secs(lease_s.into()));
    Ok(Given { lease: Lease::Upnp(UpnpLease { gateway, external_port }), external, life })
}

/// Why a router does not map a port.
enum UpnpError {
    OnlyPermanent,
    Other(RouterResponse),
}

/// Maps the requested port, or any other if it is in use.
async fn map_port(
    gateway: &Gateway<Tokio>,
    local: SocketAddr,
    requested: NonZeroU16,
    lease_s: u32,
) -> Result<NonZeroU16, UpnpError> {
    let udp = PortMappingProtocol::UDP;
    match gateway.add_port(udp, requested.get(), local, lease_s, DESCRIPTION).await {
        Ok(()) => return Ok(requested),
        Err(AddPortError::PortInUse | AddPortError::SamePortValuesRequired) => {}
        Err(AddPortError::OnlyPermanentLeasesSupported) => return Err(UpnpError::OnlyPermanent),
        Err(AddPortError::RequestError(RequestError::ErrorCode(code, _)))
            if lease_s != PERMANENT_LEASE && NO_LEASES.contains(&code) =>
        {
            return Err(UpnpError::OnlyPermanent);
        }
        Err(error) => return Err(UpnpError::Other(RouterResponse::refused(error))),
    }
    match gateway.add_any_port(udp, local, lease_s, DESCRIPTION).await {
        Ok(port) => NonZeroU16::new(port)
            .ok_or_else(|| UpnpError::Other(RouterResponse::refused("the router mapped port 0"))),
        Err(AddAnyPortError::OnlyPermanentLeasesSupported) => Err(UpnpError::OnlyPermanent),
        Err(error) => Err(UpnpError::Other(RouterResponse::refused(error))),
    }
}
