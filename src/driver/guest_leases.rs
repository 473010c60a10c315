//! Takes the guests of a machine out of DNS when that machine stops renewing one short lease.
//!
//! Instances last a minute, because a machine cannot renew hundreds of them every few seconds. A
//! program that needs a faster failover puts a record below `replicas/leased/NAMESPACE/`, and
//! renews `NAMESPACE/lease`. While the program is down, its node renews `NAMESPACE/alive` instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node::{AppRecord, AppRecords, Node};
use platform::clock;
use tokio::time::{Instant, sleep_until};
use wire::NodeId;
use wire::record::AppRecordName;

/// The beginning of the records that make their owner's guests depend on a lease. The lease's
/// namespace follows.
const LEASED: &str = "replicas/leased/";
/// Duration of the node's own lease.
const LEASE: Duration = Duration::from_secs(15);
/// Interval at which the node checks the program's lease, and renews its own.
const RENEWAL: Duration = Duration::from_secs(5);
/// The program is late if its lease ends within this time. It should renew with 10 s left.
const LATE: Duration = Duration::from_secs(9);

/// Keeps this machine's guests in DNS while their program does not renew its lease.
#[derive(Default)]
pub(super) struct Heartbeat {
    /// The leases on which our guests depend.
    leases: Vec<Lease>,
    /// `None` without leases.
    due: Option<Instant>,
}

/// The two records, either of which shows that a machine is alive.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Lease {
    of_program: AppRecordName,
    of_node: AppRecordName,
}

impl Heartbeat {
    pub(super) fn handle_records(&mut self, records: &AppRecords, own: NodeId) {
        let ours = dependents(records)
            .into_iter()
            .filter(|(_, hosts)| hosts.contains(&own));
        self.leases = ours.map(|(lease, _)| lease).collect();
        self.due = (!self.leases.is_empty()).then(|| self.due.unwrap_or_else(Instant::now));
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
        if !node
            .naming()
            .published_services()
            .any(|service| service.guest().is_some())
        {
            return;
        }

        let now = clock::now();
        let own = node.membership().claims().node;
        let records = node.directory().app_records();
        let is_current =
            |lease: &AppRecord| lease.owner() == own && lease.expires > Some(now + LATE);
        for Lease {
            of_program,
            of_node,
        } in &self.leases
        {
            if !records.with_name(of_program).iter().any(is_current)
                && let Err(error) = node
                    .directory_mut()
                    .put_record(of_node, &[], Some(LEASE), now)
            {
                tracing::debug!(%error, "cannot renew the lease of this machine's guests");
            }
        }
    }
}

/// The other machines whose guests depend on a lease that they no longer renew.
pub(super) fn silent_hosts(records: &AppRecords, own: NodeId) -> BTreeSet<NodeId> {
    let mut silent = BTreeSet::new();
    for (
        Lease {
            of_program,
            of_node,
        },
        mut hosts,
    ) in dependents(records)
    {
        // In another shard, a missing record proves nothing.
        if !records.is_complete_for(&of_program) || !records.is_complete_for(&of_node) {
            continue;
        }

        for alive in records
            .with_name(&of_program)
            .iter()
            .chain(records.with_name(&of_node))
        {
            hosts.remove(&alive.owner());
        }
        silent.append(&mut hosts);
    }

    silent.remove(&own);
    silent
}

/// For each lease, the machines whose guests depend on it.
fn dependents(records: &AppRecords) -> BTreeMap<Lease, BTreeSet<NodeId>> {
    let current = records.with_prefix(LEASED).iter().filter_map(|record| {
        let (namespace, _) = record.name().strip_prefix(LEASED)?.split_once('/')?;
        Some((namespace, record.owner()))
    });

    let mut hosts = BTreeMap::<&str, BTreeSet<NodeId>>::new();
    for (namespace, host) in current {
        hosts.entry(namespace).or_default().insert(host);
    }
    hosts
        .into_iter()
        .filter_map(|(namespace, hosts)| Some((Lease::of(namespace)?, hosts)))
        .collect()
}

impl Lease {
    fn of(namespace: &str) -> Option<Self> {
        Some(Self {
            of_program: format!("{namespace}/lease").parse().ok()?,
            of_node: format!("{namespace}/alive").parse().ok()?,
        })
    }
}
