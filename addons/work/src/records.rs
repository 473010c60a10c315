//! The records in the namespace `work`. All values are JSON.
//!
//! A deleted name counts against the node's quota for two hours, so heads and slots have numbered
//! names that are reused. [`Reservation`] and [`Leased`] are for the nodes, in their namespace
//! `replicas` (docs/reference/api.md).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;

use sdk::Records;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::{Code, Status};
use work_model::{Key, Kind, Phase};
use work_placement::{Head, Offer, Slot};

use crate::access::DEPLOY;
use crate::agent::Agent;
use crate::images::Digests;
use crate::limits::{
    BINDINGS_PER_RECORD, PLAN_PAUSE, PROBLEM_MAX, RECORD_MAX, RESERVATIONS_MAX, RETRY, RETRY_MAX,
    SETS_PER_RECORD,
};
use crate::objects::workload_key;

/// The name of a machine's [`Lease`].
pub(crate) const LEASE: &str = "work/lease";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) offer: Option<Offer>,
    /// Workloads that the machine's runtime cannot start, as many as fit.
    pub(crate) unable: BTreeSet<String>,
    /// [`work_model::Machine::architecture`].
    #[serde(default)]
    pub(crate) architecture: Option<String>,
}

/// A slot, with the details of its replica.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) slot: Slot,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) started_unix: u64,
    pub(crate) restarts: u32,
    pub(crate) problem: Option<String>,
    /// The phase while the replica is not ready.
    #[serde(default)]
    pub(crate) phase: Option<Phase>,
    #[serde(default)]
    pub(crate) is_running: bool,
    #[serde(default)]
    pub(crate) digests: Digests,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) exit_code: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) finished_unix: Option<u64>,
}

/// A part of [`work_placement::Machine::claims`].
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bindings {
    page: usize,
    pub(crate) claims: Vec<(u64, u64)>,
}

impl Claim {
    pub(crate) fn unready_phase(&self) -> Phase {
        let phase = self
            .phase
            .filter(|phase| matches!(phase, Phase::Starting | Phase::Failing | Phase::Stopping));
        phase.unwrap_or(if self.problem.is_some() {
            Phase::Failing
        } else {
            Phase::Starting
        })
    }

    /// Shortens the problem until the claim fits into a record, or the problem is empty.
    pub(crate) fn truncate_problem(&mut self) {
        self.problem = self
            .problem
            .take()
            .map(|text| text.chars().take(PROBLEM_MAX).collect());

        while !fits(&*self) {
            match &mut self.problem {
                Some(text) if !text.is_empty() => text.pop(),
                _ => return,
            };
        }
    }
}

impl Bindings {
    /// The oldest come first, so that a new binding changes only the last record.
    pub(crate) fn pages(claims: &BTreeMap<u64, u64>) -> Vec<Self> {
        let mut claims: Vec<_> = claims.clone().into_iter().collect();
        claims.sort_by_key(|(_, first_use_unix)| *first_use_unix);
        let pages = claims.chunks(BINDINGS_PER_RECORD).enumerate();
        pages
            .map(|(page, claims)| Self {
                page,
                claims: claims.into(),
            })
            .collect()
    }
}

/// The value of a permanent record with a numbered name.
pub(crate) trait Row: Clone + PartialEq + Serialize + DeserializeOwned {
    const PREFIX: &str;

    /// Whether both rows have the same key. An update reuses the row's number, so readers see no
    /// gap.
    fn is_same(&self, other: &Self) -> bool;
}

impl Row for Claim {
    const PREFIX: &str = "work/slot/";

    fn is_same(&self, other: &Self) -> bool {
        self.slot.is_same(&other.slot)
    }
}

impl Row for Bindings {
    const PREFIX: &str = "work/claims/";

    fn is_same(&self, other: &Self) -> bool {
        self.page == other.page
    }
}

impl Row for (Key, Head) {
    const PREFIX: &str = "work/head/";

    fn is_same(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

/// A request to all nodes: only the hosts of this workload or service may publish under its name.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Reservation {
    name: String,
    has_replicas: bool,
    /// Workloads behind a service. The nodes join the lists of all its requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    sets: Vec<String>,
    #[serde(default)]
    page: usize,
    generation: u64,
    is_deleted: bool,
}

impl Reservation {
    /// There is at least one, even without any workloads.
    pub(crate) fn pages(key: &Key, head: &Head, sets: &[&str]) -> Vec<Self> {
        let page = |page| Self {
            name: key.name.clone(),
            has_replicas: key.kind == Kind::Workload,
            sets: sets
                .iter()
                .skip(page * SETS_PER_RECORD)
                .take(SETS_PER_RECORD)
                .map(|set| (*set).into())
                .collect(),
            page,
            generation: head.generation,
            is_deleted: head.digest.is_none(),
        };
        (0..sets.len().div_ceil(SETS_PER_RECORD).max(1))
            .map(page)
            .collect()
    }
}

impl Agent {
    /// The requests for the names of the heads that this machine publishes. It also lists the
    /// workloads among them for other machines' services, whose deployers may be switched off.
    pub(crate) fn reservations(&self, heads: &[(Key, Head)]) -> Vec<Reservation> {
        let store = self.store.borrow();
        let published: BTreeSet<_> = heads.iter().map(|(key, _)| key).collect();
        let mut requests = vec![];
        for (key, head) in heads {
            if [Kind::Workload, Kind::Service].contains(&key.kind) {
                requests.extend(Reservation::pages(
                    key,
                    head,
                    &self.workloads_behind(&store, key),
                ));
            }
        }
        for (key, head) in &store.heads {
            if key.kind == Kind::Service
                && !published.contains(key)
                && self.access.allows(&self.node.id, DEPLOY, &key.name)
            {
                let mut sets = self.workloads_behind(&store, key);
                sets.retain(|set| published.contains(&workload_key(set)));
                if !sets.is_empty() {
                    requests.extend(Reservation::pages(key, head, &sets));
                }
            }
        }
        // An Ingress may have the name of a deleted service.
        let for_sites = self.site_reservations(&store, &published);
        requests.retain(|request| !for_sites.iter().any(|other| other.is_same(request)));
        requests.extend(for_sites);

        // Keep the first page of as many names as possible.
        requests.sort_by_key(|request| request.page);
        requests.truncate(RESERVATIONS_MAX);
        requests
    }
}

impl Row for Reservation {
    const PREFIX: &str = "replicas/reserve/work/";

    fn is_same(&self, other: &Self) -> bool {
        (&self.name, self.has_replicas, self.page) == (&other.name, other.has_replicas, other.page)
    }
}

/// Tells all nodes that this machine's replicas count only while it renews its [`Lease`].
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Leased;

impl Row for Leased {
    const PREFIX: &str = "replicas/leased/work/";

    fn is_same(&self, _: &Self) -> bool {
        true
    }
}

/// The valid rows among the records that `is_wanted` accepts.
pub(crate) fn rows<T: Row>(
    records: &Records,
    is_wanted: impl Fn(&api::Record) -> bool,
) -> impl Iterator<Item = (&api::Record, T)> {
    let wanted = records
        .values()
        .filter(move |record| record.name.starts_with(T::PREFIX) && is_wanted(record));
    wanted.filter_map(|record| Some((record, serde_json::from_slice(&record.value).ok()?)))
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all our maps have text keys")
}

pub(crate) fn fits(value: &impl Serialize) -> bool {
    encode(value).len() <= RECORD_MAX
}

/// Keeps this node's rows among `records` equal to `wanted`.
pub(crate) async fn publish<T: Row>(
    agent: Rc<Agent>,
    mut records: watch::Receiver<Records>,
    mut wanted: watch::Receiver<Vec<T>>,
) {
    let mut pause = RETRY;
    loop {
        let own = rows(&records.borrow_and_update(), |record| {
            record.owner_id == agent.node.id
        })
        .map(|(record, row)| (record.name.clone(), row))
        .collect();
        let changes = difference(own, &wanted.borrow_and_update());
        if let Err(error) = apply(&agent, changes).await {
            if ![Code::Unavailable, Code::NotFound].contains(&error.code()) {
                tracing::warn!("cannot publish a record: {}", error.message());
            }
            sleep(pause).await;
            pause = RETRY_MAX.min(pause * 2);
            continue;
        }
        pause = RETRY;
        sleep(PLAN_PAUSE).await;
        tokio::select! {
            _ = records.changed() => {}
            _ = wanted.changed() => {}
        }
    }
}

/// The records to write. `None` deletes a record.
fn difference<T: Row>(own: BTreeMap<String, T>, wanted: &[T]) -> BTreeMap<String, Option<T>> {
    let name_of = |row: &T| {
        own.iter()
            .find(|(_, old)| old.is_same(row))
            .map(|(name, _)| name.clone())
    };
    let kept: BTreeSet<_> = wanted.iter().filter_map(name_of).collect();
    let mut free = (0..wanted.len())
        .map(|number| format!("{}{number}", T::PREFIX))
        .filter(|name| !kept.contains(name));
    let mut changes: BTreeMap<_, _> = own.keys().map(|name| (name.clone(), None)).collect();
    changes.extend(
        wanted
            .iter()
            .filter_map(|row| Some((name_of(row).or_else(|| free.next())?, Some(row.clone())))),
    );
    changes.retain(|name, row| own.get(name) != row.as_ref());
    changes
}

async fn apply<T: Row>(agent: &Agent, changes: BTreeMap<String, Option<T>>) -> Result<(), Status> {
    for (name, row) in changes {
        let mut records = agent.node.client()?.records();
        match row {
            Some(row) => drop(
                records
                    .put(api::PutRecordRequest {
                        name,
                        value: encode(&row),
                        ttl_s: None,
                    })
                    .await?,
            ),
            None => drop(records.delete(api::DeleteRecordRequest { name }).await?),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_claim_and_bindings_fit_into_records() {
        let needs = work_placement::Resources {
            memory_bytes: u64::MAX,
            millicpus: u32::MAX,
        };
        let workload = "w".repeat(crate::limits::WORKLOAD_NAME_MAX);
        let slot = Slot {
            workload,
            ordinal: u32::MAX,
            uid: u64::MAX,
            revision: u64::MAX,
            needs,
            ..Slot::default()
        };
        let digests = vec!["A".repeat(43); crate::limits::CONTAINERS_MAX];
        let mut claim = Claim {
            slot,
            addresses: vec![[255; 4].into(), [255; 16].into()],
            problem: Some("x".repeat(2000)),
            digests: serde_json::from_value(digests.into()).unwrap(),
            finished_unix: Some(u32::MAX.into()),
            ..Claim::default()
        };
        claim.truncate_problem();
        assert!(fits(&claim) && claim.problem.unwrap().len() > 100);
        let claims = (0..100)
            .map(|number| (u64::MAX - number, u32::MAX.into()))
            .collect();
        assert!(Bindings::pages(&claims).iter().all(fits));
    }

    #[test]
    fn rows_keep_their_numbers_and_free_numbers_are_reused() {
        let claim = |ordinal| Claim {
            slot: Slot {
                ordinal,
                ..Slot::default()
            },
            ..Claim::default()
        };
        let own = (0..3)
            .map(|number| (format!("work/slot/{number}"), claim(number)))
            .collect();
        let expected = [
            ("work/slot/0".into(), Some(claim(7))),
            ("work/slot/2".into(), None),
        ];
        assert!(difference(own, &[claim(1), claim(7)]) == expected.into());
    }
}
