//! The report about a node that has started, for the person who waits for it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hopmesh::driver::Driver;
use overlay::InviteRequest;
use platform::clock;
use wire::invite::InviteRole;

use crate::grpc::roles;

/// Information about a node that has started.
#[derive(Debug, Clone)]
pub struct Ready {
    /// Name of the network.
    pub network_name: String,
    /// Id of the network.
    pub network_id: String,
    /// Prefix of the IPv4 mesh addresses.
    pub ipv4_range: String,
    /// Prefix of the IPv6 mesh addresses.
    pub ipv6_prefix: String,
    /// Name of this node.
    pub node_name: String,
    /// Id of this node.
    pub node_id: String,
    /// Mesh addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// Roles of this node.
    pub roles: Vec<String>,
    /// Interface name.
    pub interface: String,
    /// Interface MTU in bytes.
    pub mtu: u32,
    /// Local addresses of the UDP sockets.
    pub listen: Vec<SocketAddr>,
    /// An invite, if the network is new.
    pub invite: Option<String>,
}

/// Validity of the first invite to a new network.
pub const FIRST_INVITE_LIFETIME: Duration = Duration::from_secs(3600);

impl Ready {
    /// Describes the node. If it has just created its network (`is_new`), also creates the first invite.
    pub(crate) fn new(driver: &mut Driver, is_new: bool) -> Self {
        let view = driver.node.view(clock::now());
        let request = InviteRequest {
            name: None,
            address: None,
            role: InviteRole::Member,
            life: FIRST_INVITE_LIFETIME,
            services: vec![],
            replaces: None,
            tags: vec![],
        };
        let admits = driver.node.admission().is_ok_and(|admission| admission.is_open && admission.places > 0);
        let link = driver.node.link(clock::now()).ok().filter(|_| admits);
        let invite = link.or_else(|| is_new.then(|| driver.invite(&request).ok()).flatten());
        let report = driver.report();
        Self {
            network_name: view.network_name.to_string(),
            network_id: view.own.network.to_string(),
            ipv4_range: view.own.ipv4.trunc().to_string(),
            ipv6_prefix: wire::address::ipv6_prefix(&view.own.network).to_string(),
            node_name: view.own.name.to_string(),
            node_id: view.own.node.to_string(),
            addresses: vec![IpAddr::V4(view.own.ipv4.addr()), IpAddr::V6(view.own.ipv6())],
            roles: roles(&view.own),
            interface: report.interface,
            mtu: report.mtu,
            listen: report.listen,
            invite: invite.map(|invite| invite.to_string()),
        }
    }
}
