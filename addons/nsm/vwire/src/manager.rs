//! Calls to the manager, and the conventions that Hopmesh adds to the NSM API.

use anyhow::{Context, Result};
use nsm_protocol::connection::monitor_connection_client::MonitorConnectionClient;
use nsm_protocol::connection::{
    Connection, ConnectionEvent, Mechanism, MonitorScopeSelector, PathSegment,
};
use nsm_protocol::connectioncontext::{DnsConfig, IpContext};
use nsm_protocol::networkservice::network_service_client::NetworkServiceClient;
use nsm_protocol::registry::network_service_endpoint_registry_client::NetworkServiceEndpointRegistryClient;
use nsm_protocol::registry::network_service_registry_client::NetworkServiceRegistryClient;
use nsm_protocol::registry::{
    NetworkService, NetworkServiceEndpoint, NetworkServiceEndpointQuery,
    NetworkServiceEndpointResponse, NetworkServiceQuery,
};
use nsm_protocol::{Dialled, Peer, inode};
use sdk::Options;
use sdk::control::connect_error;
use tokio::time::timeout;
use tonic::{Code, Response, Status, Streaming};

use crate::limits::{CALL_TIMEOUT, IDENTITY_MAX};
use crate::namespace::Namespace;

/// Labels, or the parameters of a mechanism.
pub(crate) type Map = std::collections::BTreeMap<String, String>;

/// The key in the extra context for the client of a pass-through endpoint.
pub(crate) const ON_BEHALF_OF: &str = "on-behalf-of";

pub(crate) async fn dial(options: &Options) -> Result<Dialled> {
    let path = options.socket("nsm");
    nsm_protocol::dial(&path)
        .await
        .map_err(|error| connect_error(error, &path, options.not_running("nsm")))
}

pub(crate) async fn call<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T> {
    let reply = timeout(CALL_TIMEOUT, call)
        .await
        .context("hopmesh-nsm does not answer; see its log")??;
    Ok(reply.into_inner())
}

/// The kind of grant that a request needs.
#[derive(Clone, Copy)]
pub(crate) enum Grant {
    Connect,
    Offer,
}

impl Grant {
    /// Adds the missing grant to a refusal, whose text NSM prescribes.
    pub(crate) fn explain(self, error: anyhow::Error, service: &str) -> anyhow::Error {
        let denial = error
            .downcast_ref::<Status>()
            .filter(|status| status.code() == Code::PermissionDenied);
        let Some(refusal) = denial.map(Status::message) else {
            return error;
        };
        let users =
            "; without sudo, the rule must name your uid/UID, or the service must end in -uUID";
        let (action, users) = match self {
            Self::Connect => ("wire", ""),
            Self::Offer => ("offer", users),
        };
        anyhow::anyhow!("{refusal}: check that the access policy grants {action}:{service}{users}")
    }
}

/// The events of one wire, or of all if `id` is empty.
pub(crate) async fn monitor(manager: &Dialled, id: &str) -> Result<Streaming<ConnectionEvent>> {
    let path_segments = vec![PathSegment {
        id: id.into(),
        ..Default::default()
    }];
    let selector = MonitorScopeSelector {
        path_segments,
        ..Default::default()
    };
    let mut monitor =
        MonitorConnectionClient::new(manager.channel.clone()).max_decoding_message_size(usize::MAX);
    call(monitor.monitor_connections(selector)).await
}

pub(crate) async fn close(manager: &Dialled, connection: Connection) -> Result<()> {
    call(NetworkServiceClient::new(manager.channel.clone()).close(connection)).await
}

/// One endpoint, or all if `name` is empty.
pub(crate) async fn find(
    manager: &Dialled,
    name: &str,
    watch: bool,
) -> Result<Streaming<NetworkServiceEndpointResponse>> {
    let network_service_endpoint = Some(NetworkServiceEndpoint {
        name: name.into(),
        ..Default::default()
    });
    let query = NetworkServiceEndpointQuery {
        network_service_endpoint,
        watch,
    };
    call(NetworkServiceEndpointRegistryClient::new(manager.channel.clone()).find(query)).await
}

/// The definition of a service that applies on this machine.
pub(crate) async fn definition(options: &Options, service: &str) -> Result<NetworkService> {
    let network_service = Some(NetworkService {
        name: service.into(),
        ..Default::default()
    });
    let mut registry = NetworkServiceRegistryClient::new(dial(options).await?.channel);
    let found = call(registry.find(NetworkServiceQuery {
        network_service,
        watch: false,
    }))
    .await?
    .message()
    .await?;
    Ok(found
        .and_then(|reply| reply.network_service)
        .unwrap_or_default())
}

/// Sends the namespace to the manager, and describes an interface in it.
pub(crate) fn mechanism(
    manager: &Peer,
    namespace: &Namespace,
    mut parameters: Map,
) -> Result<Mechanism> {
    parameters.insert(
        inode::PARAMETER.into(),
        inode::send(&manager.descriptors, namespace.open()?)?,
    );
    Ok(Mechanism {
        cls: "LOCAL".into(),
        r#type: "KERNEL".into(),
        parameters,
    })
}

/// A value of the extra context, or an empty one.
pub(crate) fn extra<'a>(connection: &'a Connection, key: &str) -> &'a str {
    connection
        .context
        .as_ref()
        .and_then(|context| context.extra_context.get(key))
        .map_or("", String::as_str)
}

/// The identity that owns names and addresses. It starts with the verified identity, so a forged
/// suffix cannot impersonate other clients.
pub(crate) fn client(request: &Connection) -> String {
    format!(
        "{} {:.IDENTITY_MAX$}",
        extra(request, "hopmesh/client"),
        extra(request, ON_BEHALF_OF)
    )
}

/// The addresses that a client asks for. The manager moves them here, because stock endpoints
/// accept them unchecked.
pub(crate) fn previous_addresses(request: &Connection) -> impl Iterator<Item = &str> {
    extra(request, "hopmesh/addresses").split_terminator(',')
}

pub(crate) fn ip_context(connection: &Connection) -> IpContext {
    connection
        .context
        .as_ref()
        .and_then(|context| context.ip_context.clone())
        .unwrap_or_default()
}

pub(crate) fn dns_configs(connection: &Connection) -> &[DnsConfig] {
    let dns = connection
        .context
        .as_ref()
        .and_then(|context| context.dns_context.as_ref());
    dns.map_or(&[], |dns| &dns.configs)
}
