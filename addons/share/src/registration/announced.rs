//! Follows the gateways that other members announce, and the roles of these members.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use anyhow::Result;
use sdk::Records;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::agent::Agent;
use crate::gateway::GATEWAY_RECORD;
use crate::limits::{REGISTER_INTERVAL, ROLE_TTL};

/// The address of each gateway, and whether an admin announces it.
pub(super) type Announced = BTreeMap<SocketAddr, bool>;

/// Keeps `announced` up to date.
pub(super) async fn follow(agent: &Agent, announced: &watch::Sender<Announced>) -> Result<()> {
    let mut records = agent.node.records(GATEWAY_RECORD).await?;
    let mut roles = BTreeMap::<String, (bool, Instant)>::new();
    loop {
        let members = addresses(&records.borrow_and_update(), &agent.node.id);
        let mut gateways = Announced::new();
        roles.retain(|id, _| members.contains_key(id));
        for (id, address) in members {
            if roles.get(&id).is_none_or(|(_, time)| time.elapsed() >= ROLE_TTL)
                && let Some(is_admin) = agent.is_admin(&id).await
            {
                roles.insert(id.clone(), (is_admin, Instant::now()));
            }
            let is_admin = roles.get(&id).is_some_and(|&(is_admin, _)| is_admin);
            if is_admin || sdk::is_internet(address.ip()) {
                *gateways.entry(address).or_default() |= is_admin;
            }
        }
        if *announced.borrow() != gateways {
            announced.send_replace(gateways);
        }
        agent.registrations.is_loaded.set(true);
        timeout(REGISTER_INTERVAL, records.changed()).await.unwrap_or(Ok(()))?;
    }
}

/// The announced addresses by node ID.
fn addresses(records: &Records, own_id: &str) -> BTreeMap<String, SocketAddr> {
    let others = records.values().filter(|record| record.name == GATEWAY_RECORD && record.owner_id != own_id);
    others
        .filter_map(|record| {
            Some((record.owner_id.clone(), str::from_utf8(&record.value).ok()?.parse().ok()?))
        })
        .collect()
}
