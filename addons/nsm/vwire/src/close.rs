//! `hopmesh wire remove`.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use nsm_protocol::connection::Connection;
use nsm_protocol::permanent::Permanent;
use nsm_protocol::registry::NetworkService;
use nsm_protocol::registry::network_service_registry_client::NetworkServiceRegistryClient;
use rustix::process::{Signal, geteuid};
use sdk::{Options, print_line, printable};
use serde_json::json;

use crate::agent::Agent;
use crate::list::{Vwire, connections};
use crate::{manager, permanent};

/// Ends our own agents even if the manager does not run. The manager closes the wires of other
/// programs.
pub(crate) async fn close(options: &Options, name: &str) -> Result<()> {
    let is_named = |id: &str, service: &str, interface: Option<&str>| {
        [Some(id), Some(service), interface].contains(&Some(name))
    };
    let mut agents = Agent::all(options);
    agents.retain(|agent| is_named(&agent.id, &agent.service, agent.interface.as_deref()));
    let mut permanent = Permanent::all(options);
    permanent.retain(|one| is_named(&one.id, &one.service, one.interface.as_deref()));
    let manager = match manager::dial(options).await {
        Err(error) if agents.is_empty() && permanent.is_empty() => return Err(error),
        manager => manager.ok(),
    };
    let all = if let Some(manager) = &manager {
        connections(manager, "").await?
    } else {
        vec![]
    };
    let mut vwires: Vec<_> = all
        .into_iter()
        .map(|connection| (Vwire::from(&connection), connection))
        .collect();
    vwires.retain(|(vwire, _)| is_named(&vwire.id, &vwire.service, Some(&vwire.interface)));
    // Other users close their own wires, and leave root's permanent ones with their ends and
    // chains.
    let spared = if geteuid().is_root() {
        vec![]
    } else {
        std::mem::take(&mut permanent)
    };
    vwires.retain(|(vwire, _)| !spared.iter().any(|one| vwire.belongs_to(&one.id)));
    if let Some(Permanent { id, .. }) = spared
        .first()
        .filter(|_| agents.is_empty() && vwires.is_empty())
    {
        bail!("{id} is permanent: close it with sudo");
    }
    let mut named: BTreeMap<_, _> = agents
        .iter()
        .map(|agent| (&agent.id, &agent.service))
        .collect();
    named.extend(vwires.iter().map(|(vwire, _)| (&vwire.id, &vwire.service)));
    named.extend(permanent.iter().map(|one| (&one.id, &one.service)));
    let service = name.to_owned();
    let has_chain = spared.iter().all(|one| one.interface.is_some())
        && crate::offer::chain_owner(options, name)
            .await
            .is_ok_and(|owner| owner.is_some());
    if has_chain && named.is_empty() {
        named.insert(&service, &service);
    }
    let ids = printable(
        &named
            .keys()
            .map(|id| id.as_str())
            .collect::<Vec<_>>()
            .join(", "),
    );
    ensure!(
        !named.is_empty(),
        "this user has no wire or offer {name} on this machine: see `hopmesh wire list`"
    );
    ensure!(
        named.len() == 1 || named.values().all(|service| *service == name),
        "{name} is ambiguous: use one of the IDs {ids}"
    );
    permanent
        .iter()
        .try_for_each(|one| permanent::remove(options, one))?;
    for agent in &agents {
        agent.stop(options, Signal::TERM).await?;
    }
    for (vwire, connection) in &vwires {
        let had_agent = agents
            .iter()
            .any(|agent| agent.id == vwire.id || agent.id == vwire.endpoint);
        if !had_agent && let Some(manager) = &manager {
            manager::close(
                manager,
                Connection {
                    id: connection.id.clone(),
                    ..Default::default()
                },
            )
            .await?;
        }
    }
    if let Some(manager) = manager.filter(|_| has_chain) {
        let definition = NetworkService {
            name: name.into(),
            ..Default::default()
        };
        manager::call(NetworkServiceRegistryClient::new(manager.channel).unregister(definition))
            .await?;
    }
    print_line(if options.json {
        json!({ "closed": Vec::from_iter(named.keys()) }).to_string()
    } else {
        format!("Closed {ids}.")
    })
}
