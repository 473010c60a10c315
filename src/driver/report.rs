//! Status information that the Node does not track.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use node::{DhtView, PortMappingView, StreamAddress};
use worker::Shared;

use super::connectivity;
use crate::dns;
use crate::host::{HostManager, NameServiceView};

/// How a running node is set up on its machine.
#[derive(Debug, Clone)]
pub struct Report {
    /// Name of the mesh interface.
    pub interface: String,
    /// Its MTU in bytes.
    pub mtu: u32,
    /// The mesh addresses in use, IPv4 first. An address that belongs to another network of this
    /// machine is left out.
    pub addresses: Vec<IpAddr>,
    /// The main UDP port.
    pub port: u16,
    /// Local addresses of the UDP sockets.
    pub listen: Vec<SocketAddr>,
    /// Addresses from the configuration that others may dial.
    pub advertised: Vec<SocketAddr>,
    /// How the machine is found and reached.
    pub connectivity: ConnectivityView,
    /// The DNS server, if it is running.
    pub dns: Option<NameServiceView>,
    /// Its queries since the start.
    pub dns_counters: Option<dns::Counters>,
    /// The public key that WireGuard guests use for this machine.
    pub guest_key: wire::GuestKey,
    /// Whether this machine offers itself as an exit.
    pub is_exit: bool,
    /// Whether it can route a guest's internet traffic: through an exit, or because it is one.
    pub routes_to_internet: bool,
    /// The owner's choice of exits.
    pub exit_choice: Option<crate::host::Choice>,
}

/// The state of port mapping, the DHT and TCP streams. By default, everything is unknown.
#[derive(Debug, Default, Clone)]
pub struct ConnectivityView {
    /// The port mapping on the router.
    pub port_mapping: PortMappingView,
    /// The DHT client.
    pub dht: Option<DhtView>,
    /// The remote addresses of the TCP streams that carry datagrams, by stream number.
    pub streams: BTreeMap<u32, StreamAddress>,
    /// The NAT64 prefix through which IPv4 addresses are reached, if any.
    pub nat64: Option<ipnet::Ipv6Net>,
}

impl Report {
    pub(super) fn new(
        host: &HostManager,
        connectivity: &connectivity::Connectivity,
        dht: DhtView,
        shared: &Shared,
    ) -> Self {
        Self {
            interface: host.name().to_owned(),
            mtu: host.mtu(),
            addresses: host.own_ips(),
            port: shared.udp.port(),
            listen: shared.udp.local_addresses(),
            advertised: connectivity
                .advertised()
                .iter()
                .map(wire::Candidate::socket_address)
                .collect(),
            connectivity: connectivity.view(dht),
            dns: host.name_service(),
            dns_counters: host.dns_counters(),
            guest_key: shared.guests.public_key(),
            is_exit: host.is_exit(),
            routes_to_internet: host.routes_to_internet(),
            exit_choice: host.exit_choice().cloned(),
        }
    }
}
