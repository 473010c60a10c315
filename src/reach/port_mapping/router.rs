//! Requests to the router: PCP (RFC 6887) and NAT-PMP (RFC 6886) with `crab_nat`, and the parts
//! that UPnP shares.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::time::Duration;

use crab_nat::{InternetProtocol, PortMappingOptions, PortMappingType, TimeoutConfig, natpmp, pcp};
use igd_next::PortMappingProtocol;
use igd_next::aio::Gateway;
use igd_next::aio::tokio::Tokio;

use super::{GatewayLink, Mapping, Params, Protocol, RouterResponse, upnp};
use crate::reach::limits::{ANSWER_RETRIES_MAX, ANSWER_WAIT_FIRST, LEASE_MAX};
use platform::clock;

/// Timeouts for PCP and NAT-PMP: much shorter than in their RFCs, so that the next protocol gets
/// its turn soon.
const TIMEOUTS: TimeoutConfig = TimeoutConfig {
    initial_timeout: ANSWER_WAIT_FIRST,
    max_retries: ANSWER_RETRIES_MAX,
    max_retry_timeout: None,
};

/// The parameters of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) network: GatewayLink,
    pub(super) port: NonZeroU16,
    pub(super) external_port: NonZeroU16,
    /// The requested lifetime in seconds. Never 0, which would delete the mapping.
    pub(super) lease_s: u32,
}

/// A mapping that the router has granted.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) mapping: Mapping,
    /// `None` if it does not expire.
    pub(super) life: Option<Duration>,
    handle: Handle,
}

/// The data needed to renew or release a mapping.
#[derive(Debug)]
pub(super) enum Handle {
    PcpOrNatPmp(crab_nat::PortMapping),
    Upnp(Gateway<Tokio>),
}

impl Lease {
    /// Requests a mapping with one protocol, or renews the one in `before`.
    pub(super) async fn request(
        params: &Params,
        network: GatewayLink,
        protocol: Protocol,
        before: Option<&Self>,
    ) -> Result<Self, RouterResponse> {
        let assigned_port = before.and_then(|lease| NonZeroU16::new(lease.mapping.external.port()));
        let request = Request {
            network,
            port: params.port,
            external_port: assigned_port.unwrap_or(params.port),
            lease_s: u32::try_from(params.lease.as_secs())
                .unwrap_or(u32::MAX)
                .max(1),
        };
        match (protocol, before.map(|lease| &lease.handle)) {
            (Protocol::Pcp, Some(Handle::PcpOrNatPmp(mapping))) => {
                by_pcp(request, Some(mapping.mapping_type())).await
            }
            (Protocol::Pcp, _) => by_pcp(request, None).await,
            (Protocol::NatPmp, _) => by_nat_pmp(request).await,
            (Protocol::Upnp, Some(Handle::Upnp(gateway))) => {
                upnp::map(gateway.clone(), request).await
            }
            (Protocol::Upnp, _) => upnp::map(upnp::find(network).await?, request).await,
        }
    }

    /// A lease that starts now. With a lifetime of 0 s, it does not expire.
    pub(super) fn new(
        protocol: Protocol,
        external: SocketAddr,
        life_s: u32,
        handle: Handle,
    ) -> Self {
        let life = (life_s != 0).then(|| Duration::from_secs(life_s.into()));
        let expires = life.map(|life| clock::now() + life.min(LEASE_MAX));
        Self {
            mapping: Mapping {
                external,
                protocol,
                expires,
            },
            life,
            handle,
        }
    }

    /// Releases the mapping. If this fails, the mapping expires.
    pub(super) async fn release(self) -> Result<(), RouterResponse> {
        match self.handle {
            Handle::PcpOrNatPmp(mapping) => mapping
                .try_drop()
                .await
                .map_err(|(failure, _)| RouterResponse::refused(failure)),
            Handle::Upnp(gateway) => {
                let port = self.mapping.external.port();
                gateway
                    .remove_port(PortMappingProtocol::UDP, port)
                    .await
                    .map_err(RouterResponse::refused)
            }
        }
    }
}

async fn by_pcp(
    request: Request,
    before: Option<PortMappingType>,
) -> Result<Lease, RouterResponse> {
    let GatewayLink { gateway, local } = request.network;
    let base = pcp::BaseMapRequest::new(
        gateway.into(),
        local.into(),
        InternetProtocol::Udp,
        request.port,
    );

    // The nonce authenticates the renewal. The address asks the router to keep the external
    // address.
    let (nonce, address) = match before {
        Some(PortMappingType::Pcp {
            nonce, external_ip, ..
        }) => (Some(nonce), Some(external_ip)),
        Some(PortMappingType::NatPmp) | None => (None, None),
    };

    let mapping = match pcp::port_mapping(base, nonce, address, options(request)).await {
        Ok(mapping) => mapping,
        Err(pcp::Failure::Socket(error)) => return Err(from_io(&error)),
        Err(pcp::Failure::Timeout) => return Err(RouterResponse::Silent),
        Err(pcp::Failure::NetworkFailure(_)) => return Err(RouterResponse::NoAddress),
        Err(failure) => return Err(RouterResponse::refused(failure)),
    };

    let PortMappingType::Pcp { external_ip, .. } = mapping.mapping_type() else {
        return Err(RouterResponse::refused(
            "the router's external address is not IPv4",
        ));
    };
    granted(Protocol::Pcp, usable(external_ip)?, mapping)
}

/// Queries the external address first: routers without one still create mappings, which do not
/// work.
async fn by_nat_pmp(request: Request) -> Result<Lease, RouterResponse> {
    let gateway = request.network.gateway.into();
    let ip = usable(
        natpmp::external_address(gateway, Some(TIMEOUTS))
            .await
            .map_err(from_nat_pmp)?
            .into(),
    )?;
    let mapping = natpmp::port_mapping(
        gateway,
        InternetProtocol::Udp,
        request.port,
        options(request),
    )
    .await;
    granted(Protocol::NatPmp, ip, mapping.map_err(from_nat_pmp)?)
}

fn options(request: Request) -> PortMappingOptions {
    PortMappingOptions {
        external_port: Some(request.external_port),
        lifetime_seconds: Some(request.lease_s),
        timeout_config: Some(TIMEOUTS),
    }
}

/// The lease of a PCP or NAT-PMP mapping. A lifetime of zero means that there is no mapping.
fn granted(
    protocol: Protocol,
    ip: Ipv4Addr,
    mapping: crab_nat::PortMapping,
) -> Result<Lease, RouterResponse> {
    if mapping.lifetime() == 0 {
        return Err(RouterResponse::refused(
            "the router created a mapping for 0 s",
        ));
    }
    let external = SocketAddr::from((ip, mapping.external_port().get()));
    Ok(Lease::new(
        protocol,
        external,
        mapping.lifetime(),
        Handle::PcpOrNatPmp(mapping),
    ))
}

/// Checks that an address can be the router's external address at all.
pub(super) fn usable(ip: IpAddr) -> Result<Ipv4Addr, RouterResponse> {
    let IpAddr::V4(ip) = ip else {
        return Err(RouterResponse::refused(
            "the router's external address is not IPv4",
        ));
    };
    if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || ip.is_broadcast() {
        return Err(RouterResponse::NoAddress);
    }
    Ok(ip)
}

fn from_nat_pmp(failure: natpmp::Failure) -> RouterResponse {
    if let natpmp::Failure::Socket(error) = &failure {
        from_io(error)
    } else if matches!(failure, natpmp::Failure::Timeout) {
        RouterResponse::Silent
    } else if matches!(failure, natpmp::Failure::NetworkFailure) {
        RouterResponse::NoAddress
    } else {
        RouterResponse::refused(failure)
    }
}

/// Classifies an I/O error: if the gateway refuses or drops the connection, it does not support the
/// protocol.
fn from_io(error: &io::Error) -> RouterResponse {
    use io::ErrorKind::{ConnectionRefused, ConnectionReset, TimedOut};
    if matches!(error.kind(), ConnectionRefused | ConnectionReset | TimedOut) {
        RouterResponse::Silent
    } else {
        RouterResponse::refused(error)
    }
}
