//! Requests to the router, independent of the protocol.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::time::{Duration, Instant};

use crab_nat::TimeoutConfig;

use super::nat_pmp::NatPmpLease;
use super::pcp::PcpLease;
use super::report::RouterResponse;
use super::upnp::UpnpLease;
use super::{GatewayLink, Mapping, Protocol};
use crate::reach::limits::{ANSWER_RETRIES_MAX, ANSWER_WAIT_FIRST, LEASE_MAX};
use platform::clock;

/// The parameters of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Question {
    pub(super) network: GatewayLink,
    pub(super) port: NonZeroU16,
    pub(super) lease: Duration,
}

impl Question {
    /// The requested lifetime in seconds. Never 0, which would delete the mapping.
    pub(super) fn lease_s(&self) -> u32 {
        u32::try_from(self.lease.as_secs()).unwrap_or(u32::MAX).max(1)
    }
}

/// The data needed to renew or release a mapping.
#[derive(Debug)]
pub(super) enum Lease {
    Pcp(PcpLease),
    NatPmp(NatPmpLease),
    Upnp(UpnpLease),
}

/// A successful response: the mapping, its external address and its lifetime (`None` if it does not expire).
#[derive(Debug)]
pub(super) struct Given {
    pub(super) lease: Lease,
    pub(super) external: SocketAddr,
    pub(super) life: Option<Duration>,
}

impl Given {
    /// The mapping, with its lifetime counted from now.
    pub(super) fn mapping(&self) -> Mapping {
        let protocol = match self.lease {
            Lease::Pcp(_) => Protocol::Pcp,
            Lease::NatPmp(_) => Protocol::NatPmp,
            Lease::Upnp(_) => Protocol::Upnp,
        };
        let expires = self.life.map(|life| clock::now() + life.min(LEASE_MAX));
        Mapping { external: self.external, protocol, expires }
    }
}

/// Requests a mapping with one protocol.
pub(super) async fn ask(question: Question, protocol: Protocol) -> Result<Given, RouterResponse> {
    match protocol {
        Protocol::Pcp => PcpLease::ask(question, None).await,
        Protocol::NatPmp => NatPmpLease::ask(question, None).await,
        Protocol::Upnp => UpnpLease::ask(question).await,
    }
}

/// Renews a mapping.
pub(super) async fn renew(question: Question, lease: &Lease) -> Result<Given, RouterResponse> {
    match lease {
        Lease::Pcp(lease) => PcpLease::ask(question, Some(lease)).await,
        Lease::NatPmp(lease) => NatPmpLease::ask(question, Some(lease)).await,
        Lease::Upnp(lease) => lease.renew(question).await,
    }
}

/// Releases a mapping. If this fails, the mapping expires.
pub(super) async fn release(lease: Lease) -> Result<(), RouterResponse> {
    match lease {
        Lease::Pcp(lease) => lease.release().await,
        Lease::NatPmp(lease) => lease.release().await,
        Lease::Upnp(lease) => lease.release().await,
    }
}

/// Timeouts for PCP and NAT-PMP: much shorter than in their RFCs, so that the next protocol gets its turn soon.
pub(super) fn patience() -> TimeoutConfig {
    TimeoutConfig {
        initial_timeout: ANSWER_WAIT_FIRST,
        max_retries: ANSWER_RETRIES_MAX,
        max_retry_timeout: None,
    }
}

/// The lifetime of a PCP or NAT-PMP mapping. Zero means that there is no mapping.
pub(super) fn life(lease_s: u32) -> Result<Option<Duration>, RouterResponse> {
    if lease_s == 0 {
        return Err(RouterResponse::refused("the router created a mapping for 0 s"));
    }
    Ok(Some(Duration::from_secs(lease_s.into())))
}

/// Classifies an I/O error: if the gateway refuses or drops the connection, it does not support the protocol.
pub(super) fn from_io(error: &std::io::Error) -> RouterResponse {
    use std::io::ErrorKind::{ConnectionRefused, ConnectionReset, TimedOut};
    if matches!(error.kind(), ConnectionRefused | ConnectionReset | TimedOut) {
        RouterResponse::Silent
    } else {
        RouterResponse::refused(error)
    }
}

/// Sleeps until `deadline`, or forever if there is none.
pub(super) async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
