//! Persistent volumes.
//!
//! The `register` says which machine has the data of each, and `access` lets either replicas or an
//! operation use it. `transfer` moves it, in `groups`. Users have `commands` and a `listing`.
//! Besides manifests, `images` can declare volumes.
//!
//! The runner stores a volume under a label: `NAME-ORDINAL` for a slot, or `NAME-cDIGESTUID` for a
//! claim. So a claim that is created again starts empty.

pub(crate) mod access;
pub(crate) mod commands;
pub(crate) mod groups;
pub(crate) mod images;
pub(crate) mod listing;
pub(crate) mod register;
pub(crate) mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::{Context, Result};
use tokio::time::sleep;
use work_consensus::owner;
use work_model::{Container, Key, Kind, Workload, claim_id};
use work_runtime::transfer::Volume;
use work_runtime::{Action, Request};

use crate::agent::Agent;
use crate::limits::{CLAIM_PREFIX_MAX, RETRY_MAX};
use crate::objects::workload_key;
use crate::store::digest;
use register::Entry;

/// The names of volumes, for a sentence.
pub(crate) fn names<'a>(volumes: impl IntoIterator<Item = &'a Volume>) -> String {
    Vec::from_iter(volumes.into_iter().map(|volume| volume.name.as_str())).join(", ")
}

pub(crate) fn claim_key(name: &str) -> Key {
    Key {
        kind: Kind::Claim,
        name: name.into(),
    }
}

/// `uid` is the [`claim_id`]. Different names can have the same prefix, so the label also has a
/// digest of the name.
fn label(claim: &str, uid: u64) -> String {
    let prefix = claim.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    format!(
        "{prefix:.CLAIM_PREFIX_MAX$}-c{:.16}{uid:016x}",
        digest(claim)
    )
}

/// Whether a label belongs to a claim with this name and any `uid`.
fn is_claim_of(text: &str, claim: &str) -> bool {
    let uid = text
        .get(text.len().saturating_sub(16)..)
        .and_then(|uid| u64::from_str_radix(uid, 16).ok());
    uid.is_some_and(|uid| label(claim, uid) == text)
}

/// The workload whose etcd has the volume with this label.
fn etcd_owner(label: &str) -> Option<&str> {
    let (members, _) = label
        .rsplit_once('-')
        .filter(|(_, ordinal)| ordinal.parse::<u32>().is_ok())?;
    Some(owner(members)).filter(|workload| *workload != members)
}

/// Replaces the names of claims with their labels. `uid` looks up a claim.
pub(crate) fn use_labels(
    containers: &mut [Container],
    uid: impl Fn(&str) -> Result<u64>,
) -> Result<()> {
    for claim in containers
        .iter_mut()
        .flat_map(|one| one.volumes.values_mut())
        .flat_map(|one| &mut one.claim)
    {
        *claim = label(claim, uid(claim)?);
    }
    Ok(())
}

impl Agent {
    /// The [`claim_id`] of a claim that exists.
    pub(crate) fn claim_uid(&self, name: &str) -> Option<u64> {
        self.store
            .borrow()
            .heads
            .get(&claim_key(name))
            .filter(|head| !head.is_gone())
            .map(|head| claim_id(name, head.uid))
    }

    /// The volume of a claim that exists.
    pub(crate) fn claim_volume(&self, name: &str) -> Option<Volume> {
        Some(Volume {
            name: name.into(),
            label: label(name, self.claim_uid(name)?),
            is_claim: true,
        })
    }

    /// The claims that a workload mounts, and its companions unless they have been deleted.
    pub(crate) fn needed_claims<'a>(&self, workload: &'a Workload) -> BTreeSet<&'a str> {
        let companions = workload.companions.iter().map(String::as_str);
        let existing = companions.filter(|claim| self.claim_uid(claim).is_some());
        workload.template.claims().chain(existing).collect()
    }

    /// Replaces the names of claims with the labels that they have now.
    pub(crate) fn label_claims(&self, containers: &mut [Container]) -> Result<()> {
        use_labels(containers, |claim| {
            let missing = || format!("the volume claim {claim} does not exist: create it");
            self.claim_uid(claim).with_context(missing)
        })
    }

    /// The name and `uid` of each claim that exists, by label.
    pub(crate) fn claim_labels(&self) -> BTreeMap<String, (String, u64)> {
        let store = self.store.borrow();
        let claims = store
            .heads
            .iter()
            .filter(|(key, head)| key.kind == Kind::Claim && !head.is_gone());
        let claims = claims.map(|(key, head)| (key.name.clone(), claim_id(&key.name, head.uid)));
        claims
            .map(|(name, uid)| (label(&name, uid), (name, uid)))
            .collect()
    }

    /// The volumes with data that this machine may deploy or host.
    pub(crate) fn visible_volumes(&self) -> Vec<Entry> {
        let network = self.network.borrow();
        let is_visible = |entry: &&Entry| {
            entry.has_data() && self.may_hold(&network.programs, &self.node.id, &entry.volume)
        };
        network
            .volumes
            .values()
            .filter(is_visible)
            .cloned()
            .collect()
    }
}

/// Deletes the data of deleted claims, and of etcd members whose workload is gone, when their pods
/// have stopped.
///
/// Only a deletion that this machine has seen counts. A claim can also get another `uid` because it
/// was created on both sides of a partition. Its data then stays until somebody deletes it.
pub(crate) async fn sweep(agent: Rc<Agent>) {
    let mut network = agent.network.subscribe();
    let mut doomed = BTreeSet::new();
    let mut swept = None;
    while network.changed().await.is_ok() {
        let mut gone = agent.store.borrow().heads.clone();
        gone.retain(|key, head| {
            [Kind::Workload, Kind::Claim].contains(&key.kind) && head.is_gone()
        });
        let pods: Vec<_> = agent.pods.borrow().keys().cloned().collect();
        forget_claims(&agent);
        let inputs = Some((gone.clone(), pods));
        if inputs == swept || (gone.is_empty() && doomed.is_empty()) {
            continue;
        }
        let claims = gone.iter().filter(|(key, _)| key.kind == Kind::Claim);
        doomed.extend(claims.map(|(key, head)| label(&key.name, claim_id(&key.name, head.uid))));
        let Ok(labels) = agent.runner.call::<Vec<String>>(Request::Volumes).await else {
            sleep(RETRY_MAX).await;
            continue;
        };
        swept = inputs;
        doomed.retain(|label| labels.contains(label));
        for label in labels {
            let is_used = |name| {
                agent
                    .pods
                    .borrow()
                    .values()
                    .any(|pod| owner(&pod.context.slot.workload) == name)
            };
            let is_over = |name| gone.contains_key(&workload_key(name)) && !is_used(name);
            let is_garbage = doomed.contains(&label) || etcd_owner(&label).is_some_and(is_over);
            if is_garbage && let Err(error) = agent.runner.act(&label, Action::RemoveVolumes).await
            {
                tracing::info!("the volume {label} stays for now: {error:#}");
            }
        }
    }
}

/// Ends the bindings of claims that no longer exist.
fn forget_claims(agent: &Agent) {
    let claims = agent.claim_labels();
    let exists = |uid: &u64| claims.values().any(|(_, other)| other == uid);
    let has_ended = !agent.settings.borrow().claims.keys().all(exists);
    if has_ended
        && let Err(error) =
            agent.change_settings(|settings| settings.claims.retain(|uid, _| exists(uid)))
    {
        tracing::warn!("{error:#}; check the disk");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_never_mistaken_for_a_member_of_an_etcd() {
        assert_eq!(etcd_owner("milvus-etcd-2"), Some("milvus"));
        assert_eq!(etcd_owner("milvus-2"), None);
        assert_eq!(etcd_owner(&label("milvus-etcd", 2)), None);
    }

    #[test]
    fn a_claim_with_a_similar_name_and_a_copied_uid_has_its_own_volume() {
        let long = "a".repeat(CLAIM_PREFIX_MAX);
        assert_ne!(label("db.data", 7), label("db-data", 7));
        assert_ne!(
            label(&format!("{long}--prod"), 7),
            label(&format!("{long}--test"), 7)
        );
        work_runtime::check::label(&label(&format!("{long}--prod"), u64::MAX)).unwrap();
    }

    #[test]
    fn the_label_of_a_claim_is_recognised_with_any_uid() {
        assert!(is_claim_of(&label("my.data", 7), "my.data"));
        assert!(!is_claim_of(&label("my-data-2", 7), "my-data") && !is_claim_of("data-c1", "data"));
    }
}
