//! `hopmesh wire list` and `watch`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use nsm_protocol::Dialled;
use nsm_protocol::connection::{Connection, ConnectionEventType, State};
use nsm_protocol::permanent::Permanent;
use rustix::process::geteuid;
use sdk::{Options, Table, print_line, printable};
use serde::Serialize;
use serde_json::{Value, json};

use crate::agent::Agent;
use crate::manager::{self, extra};

/// One end of a wire, as the commands print it.
#[derive(Default, Clone, PartialEq, Serialize)]
pub(crate) struct Vwire {
    pub(crate) id: String,
    pub(crate) service: String,
    role: String,
    state: Status,
    pub(crate) interface: String,
    addresses: Vec<String>,
    peer_addresses: Vec<String>,
    /// The machine at the other end.
    node: String,
    pub(crate) endpoint: String,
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
        let first = connection
            .path
            .as_ref()
            .and_then(|path| path.path_segments.first());
        let interface = connection
            .mechanism
            .as_ref()
            .and_then(|one| one.parameters.get("name"));
        Self {
            id: first.map_or(&connection.id, |segment| &segment.id).clone(),
            service: connection.network_service.clone(),
            role: role.into(),
            state: if connection.state() == State::Down {
                Status::Down
            } else {
                Status::Up
            },
            interface: interface.cloned().unwrap_or_default(),
            addresses,
            peer_addresses,
            node: extra(connection, "hopmesh/node").into(),
            endpoint: connection.network_service_endpoint_name.clone(),
            payload: connection.payload.clone(),
            mtu: connection.context.as_ref().map_or(0, |context| context.mtu),
            dns: manager::dns_configs(connection)
                .iter()
                .flat_map(|one| one.dns_server_ips.clone())
                .collect(),
        }
    }
}

impl Vwire {
    pub(crate) fn summary(&self) -> String {
        let Self {
            id,
            service,
            interface,
            endpoint,
            node,
            ..
        } = self;
        let ends = self.addresses.iter().enumerate().map(|(index, own)| {
            match self.peer_addresses.get(index) {
                Some(peer) => format!(", {own} to {peer}"),
                None => format!(", {own}"),
            }
        });
        let place = if node.is_empty() {
            String::new()
        } else {
            format!(" (endpoint {endpoint} on {node})")
        };
        printable(&format!(
            "Connected to {service}{place}: wire {id}, interface {interface}{}",
            ends.collect::<String>()
        ))
    }

    /// Whether this is the wire with this ID, or a local end of the endpoint with this name.
    pub(crate) fn belongs_to(&self, id: &str) -> bool {
        self.id == id || (self.role == "endpoint" && self.endpoint == id)
    }

    fn row(&self) -> [String; 7] {
        let Self {
            id,
            service,
            role,
            state,
            interface,
            node,
            addresses,
            ..
        } = self;
        [
            id,
            service,
            role,
            state.name(),
            interface,
            node,
            &addresses.join(" "),
        ]
        .map(printable)
    }
}

pub(crate) async fn list(options: &Options) -> Result<()> {
    let manager = match manager::dial(options).await {
        Ok(manager) => manager,
        Err(error) => return list_without_manager(options).and(Err(error)),
    };
    let vwires = all_wires(&manager, options).await?;

    let mut found = manager::find(&manager, "", false).await?;
    let mut services = BTreeSet::new();
    while let Some(reply) = found.message().await? {
        let mut endpoint = reply.network_service_endpoint.unwrap_or_default();
        for service in endpoint.network_service_names {
            let labels = endpoint
                .network_service_labels
                .remove(&service)
                .unwrap_or_default()
                .labels;
            services.insert((
                service,
                endpoint.name.clone(),
                endpoint.path_ids.concat(),
                labels,
            ));
        }
    }

    let mut up = BTreeSet::new();
    for Permanent { id, interface, .. } in Permanent::all(options) {
        // Other users can choose the same ID or name. With an ID, the manager shows only the
        // caller's own wire.
        let is_up = if interface.is_none() {
            let is_roots = |(_, endpoint, owner, _): &(_, String, String, _)| {
                *endpoint == id && owner.ends_with("/uid/0")
            };
            // Another machine can use the name too, so root also looks for its agent.
            let has_agent =
                !geteuid().is_root() || Agent::all(options).iter().any(|agent| agent.id == id);
            has_agent && services.iter().any(is_roots)
        } else if geteuid().is_root() {
            connections(&manager, &id)
                .await?
                .iter()
                .any(|own| own.state() != State::Down)
        } else {
            vwires
                .iter()
                .any(|vwire| vwire.id == id && vwire.state == Status::Up)
        };
        up.extend(is_up.then_some(id));
    }

    let permanent = permanent_rows(options, &up);
    if options.json {
        let services = services.iter().map(
            |(name, endpoint, owner, labels)| json!({ "service": name, "endpoint": endpoint, "owner": owner, "labels": labels }),
        );
        let all = json!({ "wires": vwires, "services": Vec::from_iter(services), "permanent": permanent_json(&permanent) });
        return print_line(all.to_string());
    }

    let head = [
        "WIRE",
        "SERVICE",
        "ROLE",
        "STATE",
        "INTERFACE",
        "MACHINE",
        "ADDRESSES",
    ];
    let wires = Table::with_headings(head).wide_only(&["ROLE", "MACHINE"]);
    print_table(
        options,
        wires,
        vwires.iter().map(Vwire::row).collect(),
        "This machine has no wires.",
    )?;
    print_line("")?;
    if !permanent.is_empty() {
        print_permanent(options, permanent)?;
        print_line("")?;
    }
    let rows = services.iter().map(|(service, endpoint, owner, labels)| {
        let labels: String = labels
            .iter()
            .map(|(key, value)| format!("{key}={value} "))
            .collect();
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

/// The wires that the manager knows, and those that only their agents know.
async fn all_wires(manager: &Dialled, options: &Options) -> Result<Vec<Vwire>> {
    let mut vwires: Vec<_> = connections(manager, "")
        .await?
        .iter()
        .map(Vwire::from)
        .collect();
    for Agent {
        id,
        service,
        interface,
        ..
    } in Agent::all(options)
    {
        if let Some(interface) = interface
            && vwires.iter().all(|vwire| vwire.id != id)
        {
            vwires.push(Vwire {
                id,
                service,
                interface,
                role: "client".into(),
                ..Vwire::default()
            });
        }
    }
    Ok(vwires)
}

/// Only the permanent wires and offers are known without a manager.
fn list_without_manager(options: &Options) -> Result<()> {
    match permanent_rows(options, &BTreeSet::new()) {
        rows if rows.is_empty() => Ok(()),
        rows if options.json => {
            print_line(json!({ "permanent": permanent_json(&rows) }).to_string())
        }
        rows => print_permanent(options, rows),
    }
}

fn print_permanent(options: &Options, rows: Vec<[String; 4]>) -> Result<()> {
    let table =
        Table::with_headings(["PERMANENT", "STATE", "COMMAND", "UNIT"]).wide_only(&["UNIT"]);
    print_table(options, table, rows, "")
}

fn permanent_json(rows: &[[String; 4]]) -> Value {
    let object = |[id, state, command, unit]: &[String; 4]| json!({ "id": id, "state": state, "command": command, "unit": unit });
    rows.iter().map(object).collect()
}

/// The manager hides root's wires from some users, so only root can know that one is down.
fn permanent_rows(options: &Options, up: &BTreeSet<String>) -> Vec<[String; 4]> {
    let row = |permanent: &Permanent| {
        let state = if up.contains(&permanent.id) {
            Status::Up
        } else {
            Status::Down
        };
        let row = [
            &permanent.id,
            state.name(),
            &permanent.command().join(" "),
            &permanent.unit(),
        ];
        (state == Status::Up || geteuid().is_root()).then(|| row.map(printable))
    };
    Permanent::all(options).iter().filter_map(row).collect()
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
            print_line(if options.json {
                serde_json::to_string(&vwire)?
            } else {
                vwire.row().join("  ")
            })?;
        }
    }
    bail!("hopmesh-nsm has stopped")
}

pub(crate) async fn connections(manager: &Dialled, id: &str) -> Result<Vec<Connection>> {
    let event = manager::monitor(manager, id)
        .await?
        .message()
        .await?
        .context("hopmesh-nsm has stopped")?;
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
    table
        .render(options.screen())
        .iter()
        .try_for_each(|line| print_line(line.to_string()))
}
