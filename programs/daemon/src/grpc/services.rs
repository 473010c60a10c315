//! The service `Services` of the API.
//!
//! Most answers are views of an [`node::Zone`], an immutable snapshot of all names: `zone`
//! creates responses from it, and `watch` a stream of changes.

#[cfg(test)]
mod tests;
mod watch;
mod zone;

use std::net::SocketAddr;
use std::sync::Arc;

use hopmesh::engine::{Driver, Services, ZoneWatch};
use node::NameStatus::Waiting;
use node::state::StateFile;
use node::{HealthCheck, PublishedService, Sharing, Target, Zone};
use platform::clock;
use problem::Warning;
use tonic::{Request, Response, Status};
use wire::Name;
use wire::record::SHARED_NODES_MAX;
use wire::service::{Protocol, Version};

use self::zone::{LocalFacts, Query};
use super::convert::{invalid, notice, notices, parse_node, status, texts};
use super::{Replies, Reply, certificates};
use crate::control_thread::ControlThread;

/// Maximum number of concurrent watchers. Each keeps a connection open for a long time, and some
/// must remain for other commands.
const WATCHERS_MAX: usize = 16;
/// Default TTL in seconds. Records of a crashed node expire within a minute, and renewals cost next
/// to nothing.
const TTL_S_DEFAULT: u32 = 60;

#[tonic::async_trait]
impl api::services_server::Services for ControlThread {
    async fn publish(&self, call: Request<api::PublishRequest>) -> Reply<api::PublishReply> {
        let api::PublishRequest {
            server_uid,
            must_be_new,
            ..
        } = *call.get_ref();
        let (definition, nodes) = parse_publish(call.into_inner())?;
        // Another node may own the name.
        self.zone_with(&definition.name).await?;

        let name = definition.name.clone();
        let published = self.run(move |driver| {
            if must_be_new {
                must_not_exist(driver, &definition)?;
            }
            let reply = publish(driver, definition.clone(), &nodes, server_uid)?;
            Ok((reply, driver.services.target_warning(&definition)))
        });
        let (mut reply, target_warning) = published.await?;
        reply.warning_details.extend(notices(&target_warning.await));

        // The next job runs after the host has redirected the port, so the caller can connect at
        // once.
        let _applied_or_busy = self.run(|_| Ok(())).await;

        if reply.url.is_some()
            && !reply.is_own_domain
            && let Err(error) = self
                .await_certificate(move |driver, now| driver.certificates().certificate(&name, now))
                .await?
        {
            let pending = notice(&Warning::CertificatePending { cause: error });
            reply.warning_details.insert(0, pending);
        }
        reply.warning = joined(&reply.warning_details);
        Ok(Response::new(reply))
    }

    async fn unpublish(&self, call: Request<api::UnpublishRequest>) -> Reply<api::UnpublishReply> {
        let (name, version) = parse_unpublish(&call.into_inner())?;
        let text = name.to_string();
        let description = format!("service {name} {}", texts(&version).concat());
        let withdrawn = self.transact(move |driver| driver.unpublish(&name, version.as_ref()));

        let withdrawn = self.remove_once(description, withdrawn).await?;
        let versions = withdrawn.map_or(0, |it| it.versions);
        Ok(Response::new(api::UnpublishReply {
            name: text,
            withdrawn: u32::try_from(versions).unwrap_or(u32::MAX),
            is_configured: withdrawn.is_some_and(|it| it.is_configured),
        }))
    }

    async fn list(&self, _: Request<api::ListServicesRequest>) -> Reply<api::ListServicesReply> {
        let reply = self.run(|driver| {
            let naming = driver.naming();
            let zone = naming.zone();
            let is_waiting = |it: &PublishedService| naming.name_status(&it.name) == Waiting;
            let targets = driver.services.proxy().views();
            let publishers = zone.services.values().flat_map(|it| &it.instances);
            let publishers = publishers.map(|instance| instance.node).collect();
            let facts = LocalFacts {
                targets: targets
                    .map(|it| ((it.name, it.version), it.target))
                    .collect(),
                problems: driver.service_problems(),
                offline: driver.presence().offline_among(&publishers, clock::now()),
                has_waiting_name: naming.published_services().any(is_waiting),
            };
            Ok(zone::services(&zone, &facts))
        });
        reply.await.map(Response::new)
    }

    async fn resolve(&self, call: Request<api::ResolveRequest>) -> Reply<api::ResolveReply> {
        let query = Query::parse(call.into_inner())?;
        let zone = self.zone_with(&query.name).await?;
        Ok(Response::new(query.answer(&zone)?))
    }

    type WatchStream = Replies<api::WatchReply>;

    async fn watch(&self, call: Request<api::WatchRequest>) -> Reply<Self::WatchStream> {
        let name = call
            .into_inner()
            .name
            .map(|name| name.parse::<Name>().map_err(invalid))
            .transpose()?;
        let mut zones = self.run(|driver| start_watch(driver)).await?;
        if let Some(name) = name.clone() {
            zones.follow(name).await.map_err(status)?;
        }
        Ok(Response::new(watch::stream(zones, name)))
    }
}

impl ControlThread {
    /// Looks up a service on other nodes.
    pub(super) async fn find(&self, name: Name) -> Result<Arc<Zone>, Status> {
        self.wait(move |driver| Ok(driver.find(name))).await
    }

    /// A zone that is complete for this service name.
    async fn zone_with(&self, name: &Name) -> Result<Arc<Zone>, Status> {
        let zone = self.run(|driver| Ok(driver.naming().zone())).await?;
        complete(zone, name, self.find(name.clone())).await
    }
}

/// `zone` if it is complete for this service name, otherwise the result of `lookup`.
async fn complete(
    zone: Arc<Zone>,
    name: &Name,
    lookup: impl Future<Output = Result<Arc<Zone>, Status>>,
) -> Result<Arc<Zone>, Status> {
    if zone.knows(name) {
        Ok(zone)
    } else {
        lookup.await
    }
}

fn must_not_exist(driver: &Driver, new: &PublishedService) -> Result<(), Status> {
    let mut ours = driver.naming().published_services();
    if ours.any(|it| (&it.name, &it.version) == (&new.name, &new.version)) {
        return Err(Status::already_exists(format!(
            "this machine already publishes {}: remove that first, or choose another name",
            new.name
        )));
    }
    Ok(())
}

fn publish(
    driver: &mut Driver,
    definition: PublishedService,
    nodes: &[String],
    server_uid: Option<u32>,
) -> Result<api::PublishReply, Status> {
    let definition = driver.services.for_other_program(definition);
    if definition.is_https() {
        driver
            .certificates()
            .may_have_certificates()
            .map_err(certificates::unavailable)?;
    }

    let addresses = driver
        .report()
        .addresses
        .into_iter()
        .map(|ip| SocketAddr::new(ip, definition.port));
    let zone = driver
        .settings()
        .dns
        .zone(driver.naming().zone().network.as_str());
    let dns_name = format!("{}.{zone}", definition.name);

    let published = driver.transact(|driver| {
        // The services of a guest are not stored.
        if definition.guest().is_none() {
            driver.must_have_room(StateFile::Services)?;
        }
        let owners = driver.services.owners();
        driver.publish(definition.clone(), nodes, server_uid)?;
        if server_uid.is_some() {
            driver.note_effect((driver.services.owners() != owners).into());
        }
        Ok(())
    });
    published.map_err(status)?;

    let port = if definition.port == 443 {
        String::new()
    } else {
        format!(":{}", definition.port)
    };
    let warnings = [
        driver.services.warning(&definition),
        Services::restart_warning(&definition, &driver.settings().service),
    ];
    let warning_details = notices(warnings.iter().flatten());
    let in_zone = || format!("https://{dns_name}{port}");
    let proxy = driver.services.proxy();
    let in_own_domain = proxy.url_in_own_domain(&definition.name);
    Ok(api::PublishReply {
        is_own_domain: in_own_domain.is_some(),
        name_without_record: proxy.name_without_record(&definition.name),
        url: definition
            .is_https()
            .then(|| in_own_domain.unwrap_or_else(in_zone)),
        name: definition.name.to_string(),
        version: definition.version.as_ref().map(ToString::to_string),
        addresses: texts(addresses),
        to: definition.target.as_ref().map(ToString::to_string),
        dns_name,
        port: definition.port.into(),
        warning: None,
        warning_details,
        proxy_protocol: definition.sends_proxy_header,
        server_uid,
    })
}

/// The words of all warnings as one text; `None` if there is no warning.
fn joined(warnings: &[api::Notice]) -> Option<String> {
    let words: Vec<&str> = warnings
        .iter()
        .map(|warning| warning.text.as_str())
        .collect();
    (!words.is_empty()).then(|| words.join(" "))
}

fn start_watch(driver: &Driver) -> Result<ZoneWatch, Status> {
    if driver.snapshots.zone_subscribers() >= WATCHERS_MAX {
        let message = format!("{WATCHERS_MAX} watches are already open: close one of them first");
        return Err(Status::resource_exhausted(message));
    }
    Ok(driver.subscribe_zones())
}

/// The service, and the nodes that may also publish under its name, which are not looked up yet.
/// The Node decides whether the network allows them.
fn parse_publish(request: api::PublishRequest) -> Result<(PublishedService, Vec<String>), Status> {
    let protocol = match request.protocol() {
        api::Protocol::Unspecified | api::Protocol::Tcp => Protocol::Tcp,
        api::Protocol::Udp => Protocol::Udp,
    };
    let sharing = sharing(&request)?;
    let nodes = request
        .sharing_nodes
        .into_iter()
        .map(parse_node)
        .collect::<Result<_, _>>()?;

    let port = u16::try_from(request.port).ok().filter(|port| *port != 0);
    let target: Option<Target> = request
        .to
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(invalid)?;

    let is_proxied =
        request.proxy_loopback || request.proxy_protocol || request.https_port.is_some();
    let proxies_loopback = is_proxied && target.is_none();
    let health = match request.health.as_str() {
        "" => HealthCheck::usual(protocol, target.as_ref(), proxies_loopback),
        text => text.parse().map_err(invalid)?,
    };

    let mut published = PublishedService {
        name: request.name.parse().map_err(invalid)?,
        version: parse_version(request.version.as_deref())?,
        protocol,
        port: port.ok_or_else(|| invalid("the port must be a number from 1 to 65535"))?,
        labels: request.labels.into_iter().collect(),
        ttl_s: if request.ttl_s == 0 {
            TTL_S_DEFAULT
        } else {
            request.ttl_s
        },
        sharing,
        health,
        target,
        proxies_loopback,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: request.keep_port_open,
        sends_identity: request.identity_headers,
    };

    if request.proxy_protocol {
        published = published
            .with_proxy_header()
            .ok_or_else(|| invalid("the PROXY protocol needs the protocol tcp"))?;
    }

    let Some(port) = request.https_port else {
        return Ok((published, nodes));
    };
    let port = u16::try_from(port).ok().filter(|port| *port != 0);
    let published = port.and_then(|port| published.with_https(port));
    let published = published
        .ok_or_else(|| invalid("HTTPS needs the protocol tcp, and a port from 1 to 65535"))?;
    Ok((published, nodes))
}

fn parse_unpublish(request: &api::UnpublishRequest) -> Result<(Name, Option<Version>), Status> {
    Ok((
        request.name.parse().map_err(invalid)?,
        parse_version(request.version.as_deref())?,
    ))
}

fn parse_version(text: Option<&str>) -> Result<Option<Version>, Status> {
    text.map(|text| text.parse().map_err(invalid)).transpose()
}

fn sharing(request: &api::PublishRequest) -> Result<Sharing, Status> {
    let sharing = request.sharing();
    let named = request.sharing_nodes.len();
    match sharing {
        api::Sharing::Nodes if (1..=SHARED_NODES_MAX).contains(&named) => {
            Ok(Sharing::Nodes(vec![]))
        }
        api::Sharing::Nodes => Err(invalid(format!(
            "a name can be shared with 1 to {SHARED_NODES_MAX} nodes, or with all members"
        ))),
        _ if named > 0 => Err(invalid(
            "nodes are listed, but the name is not shared with individual nodes",
        )),
        api::Sharing::Unspecified | api::Sharing::Owner => Ok(Sharing::Owner),
        api::Sharing::Members => Ok(Sharing::Members),
    }
}
