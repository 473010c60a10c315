//! UPnP's Internet Gateway Device protocol, with `igd-next`.
//!
//! Any device on the LAN can claim to be a gateway. Only the gateway of our default route is used.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use igd_next::aio::Gateway;
use igd_next::aio::tokio::{Tokio, search_gateway};
use igd_next::{
    AddAnyPortError, AddPortError, PortMappingProtocol, RequestError, SearchError, SearchOptions,
};
use tokio::time::timeout;

use super::router::{Handle, Lease, Request, usable};
use super::{GatewayLink, Protocol, RouterResponse};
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

/// Searches by multicast, then by unicast: some access points block multicast, and some routers
/// ignore unicast searches.
pub(super) async fn find(network: GatewayLink) -> Result<Gateway<Tokio>, RouterResponse> {
    // Multicast from a bound address ignores the routing rules, which are all that is left of a
    // kill switch after a flush of nftables.
    if !is_routable(network) {
        return Err(RouterResponse::Silent);
    }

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
                let other = gateway.addr.ip();
                answer =
                    RouterResponse::refused(format!("{other} responded, which is not our router"));
            }
            Err(SearchError::NoResponseWithinTimeout) => {}
            Err(error) => answer = RouterResponse::refused(error),
        }
    }
    Err(answer)
}

/// Whether the routing rules let a search reach the gateway. Sends nothing.
fn is_routable(network: GatewayLink) -> bool {
    UdpSocket::bind((network.local, 0))
        .and_then(|socket| socket.connect((network.gateway, SSDP_PORT)))
        .is_ok()
}

/// Requests or renews a mapping. A timeout counts as no response.
pub(super) async fn map(
    gateway: Gateway<Tokio>,
    request: Request,
) -> Result<Lease, RouterResponse> {
    let mapping = async {
        let ip = usable(
            gateway
                .get_external_ip()
                .await
                .map_err(RouterResponse::refused)?,
        )?;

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

/// Maps the requested port, or any other if it is in use. Returns `None` if the router supports
/// only permanent mappings.
async fn map_port(
    gateway: &Gateway<Tokio>,
    request: Request,
    lease_s: u32,
) -> Result<Option<u16>, RouterResponse> {
    let udp = PortMappingProtocol::UDP;
    let local = SocketAddr::from((request.network.local, request.port.get()));
    let port = request.external_port.get();

    match gateway
        .add_port(udp, port, local, lease_s, DESCRIPTION)
        .await
    {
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
