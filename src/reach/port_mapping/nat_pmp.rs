//! NAT-PMP (RFC 6886), with `crab_nat`.

use std::net::SocketAddr;

use crab_nat::{InternetProtocol, PortMapping, PortMappingOptions, natpmp};

use super::report::{RouterResponse, is_usable};
use super::router::{Given, Lease, Question, from_io, life, patience};

/// A mapping that was created with NAT-PMP.
#[derive(Debug)]
pub(super) struct NatPmpLease {
    mapping: PortMapping,
}

impl NatPmpLease {
    /// Requests a mapping, or renews one. Queries the external address first: routers without one still create
    /// mappings, which do not work.
    pub(super) async fn ask(question: Question, before: Option<&Self>) -> Result<Given, RouterResponse> {
        let gateway = question.network.gateway.into();
        let ip = natpmp::external_address(gateway, Some(patience())).await.map_err(|e| answer(&e))?;
        if !is_usable(ip) {
            return Err(RouterResponse::refused("the router has no external address"));
        }
        let options = PortMappingOptions {
            external_port: Some(before.map_or(question.port, |lease| lease.mapping.external_port())),
            lifetime_seconds: Some(question.lease_s()),
            timeout_config: Some(patience()),
        };
        let mapping = natpmp::port_mapping(gateway, InternetProtocol::Udp, question.port, options)
            .await
            .map_err(|e| answer(&e))?;
        let external = SocketAddr::from((ip, mapping.external_port().get()));
        let life = life(mapping.lifetime())?;
        Ok(Given { lease: Lease::NatPmp(Self { mapping }), external, life })
    }

    pub(super) async fn release(self) -> Result<(), RouterResponse> {
        self.mapping.try_drop().await.map_err(|(failure, _)| RouterResponse::refused(failure))
    }
}

fn answer(failure: &natpmp::Failure) -> RouterResponse {
    if let natpmp::Failure::Socket(error) = failure {
        from_io(error)
    } else if matches!(failure, natpmp::Failure::Timeout) {
        RouterResponse::Silent
    } else {
        RouterResponse::refused(failure)
    }
}
