//! PCP (RFC 6887), with `crab_nat`.

use std::net::{IpAddr, SocketAddr};

use crab_nat::{InternetProtocol, PortMapping, PortMappingOptions, PortMappingType, pcp};

use super::report::{RouterResponse, is_usable};
use super::router::{Given, Lease, Question, from_io, life, patience};

/// A mapping that was created with PCP.
#[derive(Debug)]
pub(super) struct PcpLease {
    mapping: PortMapping,
    nonce: pcp::Nonce,
    external: SocketAddr,
}

impl PcpLease {
    /// Requests a mapping, or renews one.
    pub(super) async fn ask(question: Question, before: Option<&Self>) -> Result<Given, RouterResponse> {
        let base = pcp::BaseMapRequest::new(
            question.network.gateway.into(),
            question.network.local.into(),
            InternetProtocol::Udp,
            question.port,
        );
        let options = PortMappingOptions {
            external_port: Some(before.map_or(question.port, |lease| lease.mapping.external_port())),
            lifetime_seconds: Some(question.lease_s()),
            timeout_config: Some(patience()),
        };
        // The nonce authenticates the renewal. The address asks the router to keep the external address.
        let nonce = before.map(|lease| lease.nonce);
        let address = before.map(|lease| lease.external.ip());
        let mapping = pcp::port_mapping(base, nonce, address, options).await.map_err(|e| answer(&e))?;
        let PortMappingType::Pcp { nonce, external_ip: IpAddr::V4(ip), .. } = mapping.mapping_type() else {
            return Err(RouterResponse::refused("the router's external address is not IPv4"));
        };
        if !is_usable(ip) {
            return Err(RouterResponse::refused("the router has no external address"));
        }
        let external = SocketAddr::from((ip, mapping.external_port().get()));
        let life = life(mapping.lifetime())?;
        Ok(Given { lease: Lease::Pcp(Self { mapping, nonce, external }), external, life })
    }

    pub(super) async fn release(self) -> Result<(), RouterResponse> {
        self.mapping.try_drop().await.map_err(|(failure, _)| RouterResponse::refused(failure))
    }
}

fn answer(failure: &pcp::Failure) -> RouterResponse {
    if let pcp::Failure::Socket(error) = failure {
        from_io(error)
    } else if matches!(failure, pcp::Failure::Timeout) {
        RouterResponse::Silent
    } else {
        RouterResponse::refused(failure)
    }
}
