//! `hopmesh wire list`, `watch` and `close`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use nsm_protocol::Dialled;
use nsm_protocol::connection::{Connection, ConnectionEventType, State};
use nsm_protocol::registry::NetworkService;
use nsm_protocol::registry::network_service_registry_client::NetworkServiceRegistryClient;
use rustix::process::geteuid;
use sdk::{Options, Table, print_line, printable};
use serde::Serialize;
use serde_json::json;

use crate::agent::Agent;
use crate::manager::{self, extra};
use crate::permanent::{self, Permanent};

/// One end of a wire, as the commands print it.
#[derive(Default, Clone, PartialEq, Serialize)]
pub(crate) struct Vwire {
    id: String,
    service: String,
    role: String,
    state: Status,
    interface: String,
    addresses: Vec<String>,
    peer_addresses: Vec<String>,
    /// The machine at the other end.
    node: String,
    endpoint: String,
    payload: String,
    mtu: u32,
    dns: Vec<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Up,
    #[default]
    Down,
    Closed,
}

impl Status {
    fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Down => "down",
            Self::Closed => "closed",
        }
    }
}

impl From<&Connection> for Vwire {
    fn from(connection: &Connection) -> Self {
        let ip = manager::ip_context(connection);
        let role = extra(connection, "hopmesh/role");
        let (addresses, peer_addresses) = if role == "endpoint" {
            (ip.dst_ip_addrs, ip.src_ip_addrs)
        } else {
            (ip.src_ip_addrs, ip.dst_ip_addrs)
        };
        let first = connection.path.as_ref().and_then(|path| path.path_segments.first());
        let interface = connection.mechanism.as_ref().and_then(|one| one.parameters.get("name"));
        Self {
            id: first.map_or(&connection.id, |segment| &segment.id).clone(),
            service: connection.network_service.clone(),
            role: role.into(),
            state: if connection.state() == State::Down { Status::Down } else { Status::Up },
            interface: interface.cloned().unwrap_or_default(),
            addresses,
            peer_addresses,
            node: extra(connection, "hopmesh/node").into(),
            endpoint: connection.network_service_endpoint_name.clone(),
            payload: connection.payload.clone(),
            mtu: connection.context.as_ref().map_or(0, |context| context.mtu),
            dns: manager::dns_configs(connection).iter().flat_map(|one| one.dns_server_ips.clone()).collect(),
        }
    }
}

impl Vwire {
    pub(crate) fn summary(&self) -> String {
        let Self { id, service, interface, endpoint, node, .. } = self;
        let ends =
            self.addresses.iter().enumerate().map(|(index, own)| match self.peer_addresses.get(index) {
                Some(peer) => format!(", {own} to {peer}"),
                None => format!(", {own}"),
            });
        let place = if node.is_empty() { String::new() } else { format!(" (endpoint {endpoint} on {node})") };
        printable(&format!(
            "Connected to {service}{place}: wire {id}, interface {interface}{}",
            ends.collect::<String>()
        ))
    }

    fn row(&self) -> [String; 7] {
        let Self { id, service, role, state, interface, node, addresses, .. } = self;
        [id, service, role, state.name(), interface, node, &addresses.join(" ")].map(printable)
    }
}

pub(crate) async fn list(options: &Options) -> Result<()> {
    let manager = manager::dial(options).await?;
    let mut vwires: Vec<_> = connections(&manager).await?.iter().map(Vwire::from).collect();
    for Agent { id, service, interface, .. } in Agent::all(options) {
        if let Some(interface) = interface.filter(|_| vwires.iter().all(|vwire| vwire.id != id)) {
            vwires.push(Vwire { id, service, interface, role: "client".into(), ..Vwire::default() });
        }
    }
    let mut found = manager::find(&manager, "", false).await?;
    let mut services = BTreeSet::new();
    while let Some(reply) = found.message().await? {
        let mut endpoint = reply.network_service_endpoint.unwrap_or_default();
        for service in endpoint.network_service_names {
            let labels = endpoint.network_service_labels.remove(&service).unwrap_or_default().labels;
            services.insert((service, endpoint.name.clone(), endpoint.path_ids.concat(), labels));
        }
    }
    let is_up = |id: &String| {
        vwires.iter().any(|vwire| vwire.id == *id && vwire.state == Status::Up)
            || services.iter().any(|(_, endpoint, ..)| endpoint == id)
    };
    let permanent = permanent_rows(options, is_up);
    if options.json {
        let permanent = permanent.iter().map(
            |[id, state, command, unit]| json!({ "id": id, "state": state, "command": command, "unit": unit }),
        );
        let services = services.iter().map(
            |(name, endpoint, owner, labels)| json!({ "service": name, "endpoint": endpoint, "owner": owner, "labels": labels }),
        );
        let all = json!({ "wires": vwires, "services": Vec::from_iter(services), "permanent": Vec::from_iter(permanent) });
        return print_line(all.to_string());
    }
    let head = ["WIRE", "SERVICE", "ROLE", "STATE", "INTERFACE", "NODE", "ADDRESSES"];
    let wires = Table::with_headings(head).wide_only(&["ROLE", "NODE"]);
    print_table(options, wires, vwires.iter().map(Vwire::row).collect(), "This machine has no wires.")?;
    print_line("")?;
    if !permanent.is_empty() {
        let table = Table::with_headings(["PERMANENT", "STATE", "COMMAND", "UNIT"]).wide_only(&["UNIT"]);
        print_table(options, table, permanent, "")?;
        print_line("")?;
    }
    let rows = services.iter().map(|(service, endpoint, owner, labels)| {
        let labels: String = labels.iter().map(|(key, value)| format!("{key}={value} ")).collect();
        [service, endpoint, owner, labels.as_str()].map(printable)
    });
    let offers = Table::with_headings(["SERVICE", "ENDPOINT", "OWNER", "LABELS"]);
    print_table(
        options,
        offers,
        rows.collect(),
        "The network has no services: add one with `hopmesh wire offer`.",
    )
}

/// The manager hides root's wires from some users, so only root can know that one is down.
fn permanent_rows(options: &Options, is_up: impl Fn(&String) -> bool) -> Vec<[String; 4]> {
    let row = |permanent: &Permanent| {
        let state = if is_up(&permanent.id) { Status::Up } else { Status::Down };
        let row = [&permanent.id, state.name(), &permanent.command().join(" "), &permanent.unit()];
        (state == Status::Up || geteuid().is_root()).then(|| row.map(printable))
    };
    permanent::all(options).iter().filter_map(row).collect()
}

pub(crate) async fn watch(options: &Options) -> Result<()> {
    let manager = manager::dial(options).await?;
    let mut events = manager::monitor(&manager, "").await?;
    let mut known = BTreeMap::new();
    while let Ok(Some(event)) = events.message().await {
        for (id, connection) in &event.connections {
            let mut vwire = Vwire::from(connection);
            if event.r#type() == ConnectionEventType::Delete {
                known.remove(id);
                vwire.state = Status::Closed;
            } else if known.insert(id.clone(), vwire.clone()).as_ref() == Some(&vwire) {
                continue;
            }
            print_line(if options.json { serde_json::to_string(&vwire)? } else { vwire.row().join("  ") })?;
        }
    }
    bail!("hopmesh-nsm has stopped")
}

/// Ends our own agents even if the manager does not run. The manager closes the wires of other programs.
pub(crate) async fn close(options: &Options, name: &str) -> Result<()> {
    let is_named = |id: &str, service: &str, interface: Option<&str>| {
        [Some(id), Some(service), interface].contains(&Some(name))
    };
    let mut agents = Agent::all(options);
    agents.retain(|agent| is_named(&agent.id, &agent.service, agent.interface.as_deref()));
    let mut permanent = permanent::all(options);
    permanent.retain(|one| is_named(&one.id, &one.service, one.interface.as_deref()));
    let manager = match manager::dial(options).await {
        Err(error) if agents.is_empty() && permanent.is_empty() => return Err(error),
        manager => manager.ok(),
    };
    let all = if let Some(manager) = &manager { connections(manager).await? } else { vec![] };
    let mut vwires: Vec<_> =
        all.into_iter().map(|connection| (Vwire::from(&connection), connection)).collect();
    vwires.retain(|(vwire, _)| is_named(&vwire.id, &vwire.service, Some(&vwire.interface)));
    // Root's permanent wires to a service do not keep other users from closing their own.
    let is_meant = |id: &String| id == name || vwires.iter().any(|(vwire, _)| vwire.id == *id);
    permanent.retain(|one| geteuid().is_root() || is_meant(&one.id));
    let mut named: BTreeMap<_, _> = agents.iter().map(|agent| (&agent.id, &agent.service)).collect();
    named.extend(vwires.iter().map(|(vwire, _)| (&vwire.id, &vwire.service)));
    named.extend(permanent.iter().map(|one| (&one.id, &one.service)));
    let service = name.to_owned();
    let has_chain = crate::offer::chain_owner(options, name).await.is_ok_and(|owner| owner.is_some());
    if has_chain && named.is_empty() {
        named.insert(&service, &service);
    }
    let ids = printable(&named.keys().map(|id| id.as_str()).collect::<Vec<_>>().join(", "));
    ensure!(
        !named.is_empty(),
        "this user has no wire or offer {name} on this machine: see `hopmesh wire list`"
    );
    ensure!(
        named.len() == 1 || named.values().all(|service| *service == name),
        "{name} is ambiguous: use one of the IDs {ids}"
    );
    permanent.iter().try_for_each(|one| one.remove(options))?;
    for agent in &agents {
        agent.stop(options).await?;
    }
    for (vwire, connection) in &vwires {
        let had_agent = agents.iter().any(|agent| agent.id == vwire.id || agent.id == vwire.endpoint);
        if !had_agent && let Some(manager) = &manager {
            manager::close(manager, Connection { id: connection.id.clone(), ..Default::default() }).await?;
        }
    }
    if let Some(manager) = manager.filter(|_| has_chain) {
        let definition = NetworkService { name: name.into(), ..Default::default() };
        manager::call(NetworkServiceRegistryClient::new(manager.channel).unregister(definition)).await?;
    }
    print_line(if options.json {
        json!({ "closed": Vec::from_iter(named.keys()) }).to_string()
    } else {
        format!("Closed {ids}.")
    })
}

async fn connections(manager: &Dialled) -> Result<Vec<Connection>> {
    let event = manager::monitor(manager, "").await?.message().await?.context("hopmesh-nsm has stopped")?;
    Ok(event.connections.into_values().collect())
}

fn print_table<const N: usize>(
    options: &Options,
    mut table: Table<N>,
    rows: Vec<[String; N]>,
    if_empty: &str,
) -> Result<()> {
    if rows.is_empty() {
        return print_line(if_empty);
    }
    rows.into_iter().for_each(|row| table.row(row));
    table.render(options.screen()).iter().try_for_each(|line| print_line(line.to_string()))
}
