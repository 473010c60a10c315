//! Reads the names of workloads from the records of `hopmesh-work` (`addons/work/src/records.rs`).
//!
//! Every node needs them, also one without an agent: its DNS server must know which instances count.

use overlay::{AppRecord, AppRecords, WorkloadHead};
use serde::Deserialize;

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

/// The heads of the objects that have a name in DNS.
pub(super) fn heads(records: &AppRecords) -> Vec<WorkloadHead> {
    records.with_prefix("work/head/").iter().filter_map(head).collect()
}

fn head(record: &AppRecord) -> Option<WorkloadHead> {
    let (key, head): (Key, Head) = serde_json::from_slice(record.value()).ok()?;
    let is_service = key.kind == "service";
    (is_service || key.kind == "workload").then_some(WorkloadHead {
        name: key.name.parse().ok()?,
        is_service,
        publisher: record.owner(),
        generation: head.generation,
        is_deleted: head.digest.is_none(),
    })
}
