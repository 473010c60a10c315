//! Requests a mapping of our port from the router, renews it, and releases it at the end.
//!
//! This runs as a separate actor, because routers take seconds to respond. It tries PCP, NAT-PMP
//! and UPnP with the default gateway, in this order, and keeps the first mapping. The driver
//! reports the network and receives events:
//!
//! ```text
//! PortMapping::start ─▶ set_network ─▶ next_event: Asking, Mapped, Mapped (renewed), Lost … ─▶ close
//! ```
//!
//! Must never request a mapping from a host other than the default gateway, map a port other than
//! ours, or assume that a mapping works: it is a candidate like any other.

mod actor;
mod report;
mod router;
mod upnp;

use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};

pub(crate) use report::{MappingOutcome, Report, RouterResponse};

use super::limits::{CLOSE_WAIT, EVENTS_MAX, LEASE};
use crate::sync::Task;

/// A protocol for port mappings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    /// The Port Control Protocol (RFC 6887).
    Pcp,
    /// The NAT Port Mapping Protocol (RFC 6886).
    NatPmp,
    /// UPnP's Internet Gateway Device.
    Upnp,
}

impl Protocol {
    /// All protocols, in the order in which they are tried: the ones with the fastest and most
    /// detailed responses first.
    pub(crate) const ALL: [Self; 3] = [Self::Pcp, Self::NatPmp, Self::Upnp];

    /// Display name of the protocol.
    #[must_use]
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Pcp => "PCP",
            Self::NatPmp => "NAT-PMP",
            Self::Upnp => "UPnP",
        }
    }
}

/// The requested mapping.
#[derive(Debug, Clone)]
pub(crate) struct Params {
    /// The UDP port of the data socket. We request the same external port, but routers may assign
    /// another.
    pub port: NonZeroU16,
    /// The requested lifetime. Routers may assign another.
    pub lease: Duration,
    /// The protocols to try, in this order.
    pub protocols: Vec<Protocol>,
}

impl Params {
    /// The default parameters for `port`.
    #[must_use]
    pub(crate) fn new(port: NonZeroU16) -> Self {
        Self {
            port,
            lease: LEASE,
            protocols: Protocol::ALL.to_vec(),
        }
    }
}

/// The router, and our address on its network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GatewayLink {
    /// The gateway of the IPv4 default route.
    pub gateway: Ipv4Addr,
    /// Our address on the gateway's network.
    pub local: Ipv4Addr,
}

/// A mapping on the router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mapping {
    /// The external address and port.
    pub external: SocketAddr,
    /// The protocol that created it.
    pub protocol: Protocol,
    /// When it expires unless it is renewed. `None` if it lasts until it is released.
    pub expires: Option<Instant>,
}

impl Mapping {
    /// Whether the external address is not public, so there is another NAT in front of the router.
    /// The mapping is still useful for peers behind that same NAT.
    #[must_use]
    pub(crate) fn is_behind_another_nat(&self) -> bool {
        !report::is_public(self.external.ip())
    }
}

/// An event for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event {
    /// There is a mapping: a new or renewed one, or one with a changed address or port.
    Mapped(Mapping),
    /// The mapping no longer exists.
    Lost,
    /// The information for `netcheck` has changed.
    State(Report),
}

/// Handle of the actor. Dropping it stops the actor immediately and lets the mapping expire; to
/// release it, use [`PortMapping::close`].
#[derive(Debug)]
pub(crate) struct PortMapping {
    network: watch::Sender<Option<GatewayLink>>,
    /// Closing this makes the actor release the mapping and stop.
    events: mpsc::Receiver<Event>,
    task: Task,
}

impl PortMapping {
    /// Starts the actor as a task of the current tokio runtime, which needs time and I/O enabled.
    /// It sends nothing until it knows the network.
    #[must_use]
    pub(crate) fn start(params: Params) -> Self {
        let (network, network_updates) = watch::channel(None);
        let (events_out, events) = mpsc::channel(EVENTS_MAX);
        Self {
            network,
            events,
            task: Task(tokio::spawn(actor::run(
                params,
                network_updates,
                events_out,
            ))),
        }
    }

    /// Sets the network. Call this at the start and after each change of addresses or routes, with
    /// `None` if there is no IPv4 default route. If the network looks the same, the actor still
    /// checks the mapping, within limits: it may be a different network.
    pub(crate) fn set_network(&self, network: Option<GatewayLink>) {
        self.network.send_replace(network);
    }

    /// Waits for the next event. Cancel-safe.
    pub(crate) async fn next_event(&mut self) -> Event {
        match self.events.recv().await {
            Some(event) => event,
            // The task ends before its handle only if it panics, which is logged.
            None => std::future::pending().await,
        }
    }

    /// Releases the mapping and stops the actor. Takes at most 2 s, or 4 s if a request is in
    /// progress.
    pub(crate) async fn close(mut self) {
        self.events.close();
        // Twice: for a request in progress, and for the release.
        let _late = tokio::time::timeout(CLOSE_WAIT * 2, &mut self.task.0).await;
    }
}

#[cfg(test)]
mod tests;
