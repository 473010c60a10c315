//! Translates the records with which `hopmesh-work` 0.2 reserves names and leases its guests.
//! Machines with that version may stay in a network, and their names must stay protected. This
//! format is frozen.

use overlay::{AppRecord, AppRecords, NameReservation};
use serde::Deserialize;
use wire::NodeId;

#[derive(Deserialize)]
struct Key {
    kind: String,
    name: String,
}

#[derive(Deserialize)]
struct Head {
    generation: u64,
    digest: Option<String>,
}

pub(super) fn requests(records: &AppRecords) -> impl Iterator<Item = NameReservation> {
    records.with_prefix("work/head/").iter().filter_map(request)
}

fn request(record: &AppRecord) -> Option<NameReservation> {
    let (key, head): (Key, Head) = serde_json::from_slice(record.value()).ok()?;
    let has_replicas = match key.kind.as_str() {
        "workload" => true,
        "service" => false,
        _ => return None,
    };

    Some(NameReservation {
        name: key.name.parse().ok()?,
        has_replicas,
        sets: None,
        publisher: record.owner(),
        generation: head.generation,
        is_deleted: head.digest.is_none(),
    })
}

/// The machines whose guests depend on a lease, each with the namespace of that lease.
pub(super) fn leased_hosts(records: &AppRecords) -> impl Iterator<Item = (&str, NodeId)> {
    records
        .with_prefix("work/slot/")
        .iter()
        .map(|slot| ("work", slot.owner()))
}
