//! Connects to targets: resolves their names, checks the addresses and uses the first one that
//! responds.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use node::{Host, Target, Zone, machine_address};
use platform::sync::lock;
use tokio::net::lookup_host;
use tokio::time::timeout;
use wire::service::Protocol;

use super::gateway::is_own;
use super::limits::{ADDRESSES_MAX, CONNECT_TIMEOUT, RESOLVE_TIMEOUT};
use super::{Owners, Port};
use crate::net::{Connection, Datagrams, Network};

/// The targets that have last led to this machine, as text, with their addresses there.
pub(crate) type LocalTargets = BTreeMap<String, Vec<SocketAddr>>;

/// Why a target cannot be reached.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The target is a node, which can publish the service itself.
    #[error(
        "{0} is a machine of the network, and proxying to it could create a loop: publish the \
         service there, or omit --to if it is this machine"
    )]
    Node(IpAddr),
    /// The gateway does not forward to the address.
    #[error("{0} is this machine, or is not in a subnet that it serves")]
    NotRouted(IpAddr),
    /// The server on this machine is not that of the published service.
    #[error("{0} has no server of the user who had it first")]
    OtherUser(SocketAddr),
    /// The name has no usable address.
    #[error("the name {0} has no reachable address")]
    NoAddress(String),
    /// The name was not resolved in time.
    #[error("the name {0} was not resolved within {limit} s", limit = RESOLVE_TIMEOUT.as_secs())]
    NotResolved(String),
    /// The target did not respond in time.
    #[error("{0} did not respond within {limit} s", limit = CONNECT_TIMEOUT.as_secs())]
    Timeout(SocketAddr),
    /// Any other I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Connects to targets, which may be any host except the network's nodes. If two nodes proxied to
/// each other, each connection would create another one, in an endless loop. A guest proxies
/// nothing, so it may be a target.
#[derive(Debug, Clone)]
pub struct UpstreamDialer {
    network: Network,
    zone: Arc<ArcSwap<Zone>>,
    /// Our own mesh addresses, which may not be in the zone yet.
    own: Arc<ArcSwap<Vec<IpAddr>>>,
    /// The users whose servers on this machine it may connect to.
    pub(crate) owners: Owners,
    pub(super) local_targets: Arc<Mutex<LocalTargets>>,
    /// The ports of this machine at which the last scan has found an intruder.
    pub(super) taken: Arc<ArcSwap<BTreeSet<Port>>>,
}

impl UpstreamDialer {
    /// Uses the latest `zone` to recognize nodes.
    #[must_use]
    pub fn new(network: Network, zone: Arc<ArcSwap<Zone>>) -> Self {
        Self {
            network,
            zone,
            own: Arc::default(),
            owners: Owners::default(),
            local_targets: Arc::default(),
            taken: Arc::default(),
        }
    }

    /// The network through which it connects.
    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// The latest zone.
    pub(super) fn zone(&self) -> Arc<Zone> {
        self.zone.load_full()
    }

    /// Sets our own mesh addresses.
    pub(super) fn set_own(&self, addresses: &[IpAddr]) {
        self.own.store(Arc::new(addresses.to_vec()));
    }

    /// Checks a target as far as possible without resolving its name.
    pub(super) fn check(&self, target: &Target) -> Result<(), DialError> {
        match target.host() {
            Host::Address(address) => self.check_address(*address).map(drop),
            Host::Name(_) => Ok(()),
        }
    }

    /// Like [`Self::addresses`], and notes those that belong to this machine.
    pub(super) async fn locate(&self, target: &Target) -> Result<Vec<SocketAddr>, DialError> {
        let addresses = self.addresses(target).await?;
        let mut local = addresses.clone();
        let key = target.to_string();
        let before = lock(&self.local_targets).get(&key).cloned();
        let before = before.unwrap_or_default();
        // Any user can cause an error, by occupying all ephemeral ports.
        local.retain(|address| is_own(*address).unwrap_or(before.contains(address)));

        let mut targets = lock(&self.local_targets);
        if local.is_empty() {
            targets.remove(&key);
        } else {
            targets.insert(key, local);
        }
        Ok(addresses)
    }

    /// Whether an intruder on this machine may get the datagrams for a target.
    pub(super) fn is_taken(&self, target: &Target) -> bool {
        self.taken.load().contains(&(Protocol::Udp, target.port()))
            && lock(&self.local_targets).contains_key(&target.to_string())
    }

    /// The allowed addresses of a target, at least one. A name is resolved with the host's resolver
    /// on every call.
    async fn addresses(&self, target: &Target) -> Result<Vec<SocketAddr>, DialError> {
        let name = match target.host() {
            Host::Address(address) => {
                return Ok(vec![SocketAddr::new(
                    self.check_address(*address)?,
                    target.port(),
                )]);
            }
            // RFC 6761. No name server must be able to move an application of this machine
            // elsewhere.
            Host::Name(name) if name == "localhost" => {
                let port = target.port();
                return Ok(vec![
                    (Ipv4Addr::LOCALHOST, port).into(),
                    (Ipv6Addr::LOCALHOST, port).into(),
                ]);
            }
            Host::Name(name) => name,
        };

        let found = timeout(RESOLVE_TIMEOUT, lookup_host((name.as_str(), target.port()))).await;
        let found = found.map_err(|_| DialError::NotResolved(name.clone()))??;

        let mut refused = DialError::NoAddress(name.clone());
        let mut addresses = Vec::new();
        for address in found {
            let Ok(ip) = machine_address(address.ip()) else {
                continue;
            };
            match self.check_address(ip) {
                Ok(ip) => addresses.push(SocketAddr::new(ip, address.port())),
                Err(error) => refused = error,
            }
        }

        addresses.dedup();
        addresses.truncate(ADDRESSES_MAX);
        if addresses.is_empty() {
            Err(refused)
        } else {
            Ok(addresses)
        }
    }

    /// Connects to the first address of a target that accepts the connection.
    ///
    /// # Errors
    /// [`DialError`] of the last address.
    pub async fn connect(&self, target: &Target) -> Result<Connection, DialError> {
        let mut last = None;
        for address in self.locate(target).await? {
            last = Some(
                match timeout(CONNECT_TIMEOUT, self.network.connect(address)).await {
                    Ok(Ok(stream))
                        if self
                            .owners
                            .admits(Protocol::Tcp, stream.local_addr()?, address) =>
                    {
                        return Ok(stream);
                    }
                    Ok(Ok(_)) => DialError::OtherUser(address),
                    Ok(Err(error)) => error.into(),
                    Err(_) => DialError::Timeout(address),
                },
            );
        }
        Err(last.expect("there is at least one address"))
    }

    /// A socket connected to the first address of a target that the machine has a route to. It only
    /// receives datagrams from there.
    ///
    /// # Errors
    /// [`DialError`] of the last address.
    pub(super) async fn associate(&self, target: &Target) -> Result<Datagrams, DialError> {
        let mut last = None;
        for address in self.locate(target).await? {
            match self.network.connect_udp(address).await {
                Ok(Datagrams::System(socket, _))
                    if !self
                        .owners
                        .admits(Protocol::Udp, socket.local_addr()?, address) =>
                {
                    last = Some(DialError::OtherUser(address));
                }
                Ok(socket) => return Ok(socket),
                Err(error) => last = Some(DialError::Io(error)),
            }
        }
        Err(last.expect("there is at least one address"))
    }

    fn check_address(&self, address: IpAddr) -> Result<IpAddr, DialError> {
        let zone = self.zone.load();
        let known = zone
            .addresses
            .get(&address)
            .and_then(|name| zone.nodes.get(name));
        let is_node = known.is_some_and(|node| address == node.v4 || address == node.v6);
        if is_node || self.own.load().contains(&address) {
            return Err(DialError::Node(address));
        }
        Ok(address)
    }
}
