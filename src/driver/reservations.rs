//! Reads the names of workloads from the records of `hopmesh-work` (`addons/work/src/records.rs`).
//!
//! Every node needs them, also one without an agent: its DNS server must know which instances count.
//!
//! The instances of replicas last a minute, because a machine cannot renew hundreds of them every few seconds. One short
//! lease shows that the machine is alive. Normally that is the agent's. While the agent is down, the node has its own.

use std::collections::BTreeSet;
use std::time::Duration;

use overlay::{AppRecord, AppRecords, Node, WorkloadHead};
use platform::clock;
use serde::Deserialize;
use tokio::time::{Instant, sleep_until};
use wire::NodeId;
use wire::record::AppRecordName;

const AGENT_LEASE: &str = "work/lease";
const NODE_LEASE: &str = "work/alive";
const SLOTS: &str = "work/slot/";
/// Duration of the node's lease, like that of the agent's.
const LEASE: Duration = Duration::from_secs(15);
/// Interval at which the node checks the agent's lease, and renews its own.
const RENEWAL: Duration = Duration::from_secs(5);
/// The agent is late if its lease ends within this time. It normally renews with 10 s left.
const LATE: Duration = Duration::from_secs(9);

/// Keeps this machine's replicas in DNS while their agent does not renew its lease.
#[derive(Default)]
pub(super) struct Heartbeat {
    /// `None` while this machine has no slots.
    due: Option<Instant>,
}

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

impl Heartbeat {
    pub(super) fn handle_records(&mut self, records: &AppRecords, own: NodeId) {
        let has_slots = records.with_prefix(SLOTS).iter().any(|record| record.owner() == own);
        self.due = has_slots.then(|| self.due.unwrap_or_else(Instant::now));
    }

    /// Waits until [`Self::beat`] is due. Cancel-safe.
    pub(super) async fn due(&self) {
        match self.due {
            Some(due) => sleep_until(due).await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn beat(&mut self, node: &mut Node) {
        self.due = Some(Instant::now() + RENEWAL);
        let now = clock::now();
        let own = node.claims().node;
        let is_current = |lease: &AppRecord| lease.owner() == own && lease.expires > Some(now + LATE);
        let has_agent = node.directory().app_records().with_name(&name(AGENT_LEASE)).iter().any(is_current);
        let has_replicas = node.naming().published_services().any(|service| service.guest().is_some());
        if has_replicas
            && !has_agent
            && let Err(error) = node.directory_mut().put_record(&name(NODE_LEASE), &[], Some(LEASE), now)
        {
            tracing::debug!(%error, "cannot renew the lease of this machine's replicas");
        }
    }
}

/// The other machines that have slots, but no lease.
pub(super) fn silent_hosts(records: &AppRecords, own: NodeId) -> BTreeSet<NodeId> {
    let leases = [AGENT_LEASE, NODE_LEASE].map(name);
    if !leases.iter().all(|lease| records.is_complete_for(lease)) {
        return BTreeSet::new();
    }
    let mut hosts: BTreeSet<_> = records.with_prefix(SLOTS).iter().map(AppRecord::owner).collect();
    for alive in leases.iter().flat_map(|lease| records.with_name(lease)).map(AppRecord::owner).chain([own]) {
        hosts.remove(&alive);
    }
    hosts
}

fn name(text: &str) -> AppRecordName {
    text.parse().expect("our constants are valid names")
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
