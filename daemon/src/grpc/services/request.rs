//! Parses requests to publish and withdraw services into valid values. The Node decides whether the network allows them.

use overlay::{HealthCheck, PublishedService, Sharing, Target};
use tonic::Status;
use wire::Name;
use wire::record::SHARED_NODES_MAX;
use wire::service::{Protocol, Version};

use crate::grpc::convert::{invalid, parse_node};

/// Default TTL in seconds. Records of a crashed node expire within a minute, and renewals cost next to nothing.
const TTL_S_DEFAULT: u32 = 60;

/// The service, and the nodes that may also publish under its name, which are not looked up yet.
pub(super) fn parse_publish(request: api::PublishRequest) -> Result<(PublishedService, Vec<String>), Status> {
    let protocol = match request.protocol() {
        api::Protocol::Unspecified | api::Protocol::Tcp => Protocol::Tcp,
        api::Protocol::Udp => Protocol::Udp,
    };
    let sharing = sharing(&request)?;
    let nodes = request.sharing_nodes.into_iter().map(parse_node).collect::<Result<_, _>>()?;
    let port = u16::try_from(request.port).ok().filter(|port| *port != 0);
    let target: Option<Target> = request.to.as_deref().map(str::parse).transpose().map_err(invalid)?;
    let health = match request.health.as_str() {
        "" => HealthCheck::usual(protocol, target.as_ref()),
        text => text.parse().map_err(invalid)?,
    };
    let published = PublishedService {
        name: request.name.parse().map_err(invalid)?,
        version: parse_version(request.version.as_deref())?,
        protocol,
        port: port.ok_or_else(|| invalid("the port must be a number from 1 to 65535"))?,
        labels: request.labels.into_iter().collect(),
        ttl_s: if request.ttl_s == 0 { TTL_S_DEFAULT } else { request.ttl_s },
        sharing,
        health,
        target,
    };
    Ok((published, nodes))
}

pub(super) fn parse_unpublish(request: &api::UnpublishRequest) -> Result<(Name, Option<Version>), Status> {
    Ok((request.name.parse().map_err(invalid)?, parse_version(request.version.as_deref())?))
}

pub(super) fn parse_version(text: Option<&str>) -> Result<Option<Version>, Status> {
    text.map(|text| text.parse().map_err(invalid)).transpose()
}

fn sharing(request: &api::PublishRequest) -> Result<Sharing, Status> {
    let sharing = request.sharing();
    let named = request.sharing_nodes.len();
    match sharing {
        api::Sharing::Nodes if (1..=SHARED_NODES_MAX).contains(&named) => Ok(Sharing::Nodes(vec![])),
        api::Sharing::Nodes => Err(invalid(format!(
            "a name can be shared with 1 to {SHARED_NODES_MAX} nodes, or with all members"
        ))),
        _ if named > 0 => Err(invalid("nodes are listed, but the name is not shared with individual nodes")),
        api::Sharing::Unspecified | api::Sharing::Owner => Ok(Sharing::Owner),
        api::Sharing::Members => Ok(Sharing::Members),
    }
}
