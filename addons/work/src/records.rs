//! The records in the namespace `work`. All values are JSON.
//!
//! A deleted name counts against the node's quota for two hours, so heads and slots have numbered names that are reused.
//! The daemon reads the heads too, to reserve their names (`src/driver/workloads.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;

use sdk::Records;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::{Code, Status};
use work_model::Key;
use work_placement::{Head, Offer, Slot};

use crate::agent::Agent;
use crate::limits::{PLAN_PAUSE, RECORD_MAX, RETRY, RETRY_MAX};

/// The name of a machine's [`Lease`].
pub(crate) const LEASE: &str = "work/lease";
/// The start of the text of a [`Problem::Waiting`]. It is part of the record format.
pub(crate) const WAITING_PREFIX: &str = "waiting for etcd: ";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) offer: Option<Offer>,
    /// Workloads that the machine's runtime cannot start, as many as fit.
    pub(crate) unable: BTreeSet<String>,
}

/// A slot, with the details of its replica.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) slot: Slot,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) started_unix: u64,
    pub(crate) restarts: u32,
    pub(crate) problem: Option<Problem>,
}

impl Claim {
    /// Shortens the problem's text until the claim fits into a record, or the text is empty.
    pub(crate) fn truncate_problem(&mut self) {
        while let Some(problem) = &self.problem {
            let mut text = problem.text().to_owned();
            if fits(&*self) || text.pop().is_none() {
                return;
            }
            self.problem = Some(Problem::from(text));
        }
    }
}

/// Why a replica is not ready, with the whole text for the user.
///
/// A record holds only that text, which agents of all versions read. Its prefix encodes the variant, so
/// create a problem only with `from`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "String", untagged)]
pub(crate) enum Problem {
    /// The replica waits for its lock, or to join its etcd.
    Waiting(String),
    /// A step of the replica has failed.
    Failure(String),
}

impl Problem {
    pub(crate) fn text(&self) -> &str {
        match self {
            Self::Waiting(text) | Self::Failure(text) => text,
        }
    }
}

impl From<String> for Problem {
    fn from(text: String) -> Self {
        if text.starts_with(WAITING_PREFIX) { Self::Waiting(text) } else { Self::Failure(text) }
    }
}

/// The value of a permanent record with a numbered name.
pub(crate) trait Row: Clone + PartialEq + Serialize + DeserializeOwned {
    const PREFIX: &str;

    /// Whether both rows have the same key. An update reuses the row's number, so readers see no gap.
    fn is_same(&self, other: &Self) -> bool;
}

impl Row for Claim {
    const PREFIX: &str = "work/slot/";

    fn is_same(&self, other: &Self) -> bool {
        self.slot.is_same(&other.slot)
    }
}

impl Row for (Key, Head) {
    const PREFIX: &str = "work/head/";

    fn is_same(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

/// The valid rows among the records that `is_wanted` accepts.
pub(crate) fn rows<T: Row>(
    records: &Records,
    is_wanted: impl Fn(&api::Record) -> bool,
) -> impl Iterator<Item = (&api::Record, T)> {
    let wanted =
        records.values().filter(move |record| record.name.starts_with(T::PREFIX) && is_wanted(record));
    wanted.filter_map(|record| Some((record, serde_json::from_slice(&record.value).ok()?)))
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all our maps have text keys")
}

pub(crate) fn fits(value: &impl Serialize) -> bool {
    encode(value).len() <= RECORD_MAX
}

/// Keeps this node's records equal to `wanted`.
pub(crate) async fn publish<T: Row>(agent: Rc<Agent>, mut wanted: watch::Receiver<Vec<T>>) {
    let mut records = agent.records.clone();
    let mut pause = RETRY;
    loop {
        let own = rows(&records.borrow_and_update(), |record| record.owner_id == agent.node.id)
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
    let name_of = |row: &T| own.iter().find(|(_, old)| old.is_same(row)).map(|(name, _)| name.clone());
    let kept: BTreeSet<_> = wanted.iter().filter_map(name_of).collect();
    let mut free =
        (0..wanted.len()).map(|number| format!("{}{number}", T::PREFIX)).filter(|name| !kept.contains(name));
    let mut changes: BTreeMap<_, _> = own.keys().map(|name| (name.clone(), None)).collect();
    changes.extend(
        wanted.iter().filter_map(|row| Some((name_of(row).or_else(|| free.next())?, Some(row.clone())))),
    );
    changes.retain(|name, row| own.get(name) != row.as_ref());
    changes
}

async fn apply<T: Row>(agent: &Agent, changes: BTreeMap<String, Option<T>>) -> Result<(), Status> {
    for (name, row) in changes {
        let mut records = agent.node.client()?.records();
        match row {
            Some(row) => {
                drop(records.put(api::PutRecordRequest { name, value: encode(&row), ttl_s: None }).await?)
            }
            None => drop(records.delete(api::DeleteRecordRequest { name }).await?),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_stored_as_its_text() {
        for text in ["waiting for etcd: no quorum", "main has ended"] {
            let json = serde_json::json!(text);
            assert_eq!(serde_json::json!(Problem::deserialize(&json).unwrap()), json);
        }
    }

    #[test]
    fn rows_keep_their_numbers_and_free_numbers_are_reused() {
        let claim = |ordinal| Claim { slot: Slot { ordinal, ..Slot::default() }, ..Claim::default() };
        let own = (0..3).map(|number| (format!("work/slot/{number}"), claim(number))).collect();
        let expected = [("work/slot/0".into(), Some(claim(7))), ("work/slot/2".into(), None)];
        assert!(difference(own, &[claim(1), claim(7)]) == expected.into());
    }
}
