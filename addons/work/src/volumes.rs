//! Persistent volumes: binds claims to this machine, lists and deletes volumes, and sweeps those of
//! deleted objects.
//!
//! The runner stores a volume under a label: `NAME-ORDINAL` for a slot, or `NAME-cDIGESTUID` for a
//! claim. So a claim that is created again starts empty.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use sdk::Screen;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;
use work_consensus::owner;
use work_model::{Container, Error, Key, Kind, Machine, VolumeUse, claim_id};
use work_runtime::{Action, Request};

use crate::access::DEPLOY;
use crate::agent::Agent;
use crate::calls::{Call, unavailable};
use crate::commands::{Report, table};
use crate::limits::{CLAIM_PREFIX_MAX, RETRY_MAX};
use crate::objects::{Change, workload_key};
use crate::store::digest;

/// A volume on one machine.
#[derive(Serialize, Deserialize)]
pub(crate) struct Volume {
    /// The name of its claim, or else its label.
    name: String,
    label: String,
    is_claim: bool,
    bytes: u64,
    is_used: bool,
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

    /// Records that the claims of these containers are on this machine, and replaces their names
    /// with labels.
    pub(crate) async fn bind_claims(&self, containers: &mut [Container]) -> Result<()> {
        let has_claims = containers
            .iter()
            .flat_map(|one| one.volumes.values())
            .any(|one| one.claim.is_some());
        let mut orphans: Vec<String> = if has_claims {
            self.runner.call(Request::Volumes).await?
        } else {
            vec![]
        };
        let known = self.claim_labels();
        orphans.retain(|label| !known.contains_key(label));
        use_labels(containers, |claim| {
            let uid = self.claim_uid(claim);
            let uid =
                uid.with_context(|| format!("the volume claim {claim} does not exist: create it"))?;
            if !self.settings.borrow().claims.contains_key(&uid) {
                if let Some(orphan) = orphans.iter().find(|orphan| is_claim_of(orphan, claim)) {
                    bail!(
                        "{orphan} has the data of an earlier claim {claim}: save that, and run \
                         `hopmesh work volumes --delete {orphan}`"
                    );
                }
                self.change_settings(|settings| {
                    settings.claims.extend([(uid, sdk::unix_time().as_secs())])
                })?;
            }
            Ok(uid)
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

    /// The volumes of this machine that belong to names which `caller` may deploy.
    pub(crate) async fn local_volumes(&self, caller: &str) -> Result<Vec<Volume>, Error> {
        let mut measured = match self.runner.call::<Vec<VolumeUse>>(Request::VolumeUse).await {
            // A machine that only submits needs no runner.
            Err(_) if self.settings.borrow().offer.is_none() => vec![],
            measured => measured.map_err(unavailable)?,
        };
        let claims = self.claim_labels();
        // A claim is bound before its directory exists.
        for (label, _) in claims
            .iter()
            .filter(|(_, (_, uid))| self.settings.borrow().claims.contains_key(uid))
        {
            if measured.iter().all(|volume| volume.name != *label) {
                measured.push(VolumeUse {
                    name: label.clone(),
                    ..VolumeUse::default()
                });
            }
        }
        let describe = |VolumeUse {
                            name,
                            bytes,
                            is_used,
                        }| {
            let claim = claims.get(&name).map(|(claim, _)| claim.clone());
            let scope = claim
                .as_deref()
                .unwrap_or_else(|| owner(name.rsplit_once('-').unwrap_or_default().0));
            self.access.allows(caller, DEPLOY, scope).then(|| Volume {
                is_claim: claim.is_some(),
                name: claim.clone().unwrap_or_else(|| name.clone()),
                label: name.clone(),
                bytes,
                is_used,
            })
        };
        Ok(measured.into_iter().filter_map(describe).collect())
    }

    pub(crate) async fn delete_local_volume(&self, caller: &str, label: &str) -> Result<(), Error> {
        if self
            .local_volumes(caller)
            .await?
            .iter()
            .any(|volume| volume.label == label)
        {
            self.runner
                .act(label, Action::RemoveVolumes)
                .await
                .map_err(unavailable)?;
            self.survey
                .send_modify(|survey| survey.volumes.retain(|other| other != label));
            if let Some((_, uid)) = self.claim_labels().get(label) {
                self.change_settings(|settings| settings.claims.retain(|other, _| other != uid))
                    .map_err(unavailable)?;
            }
        }
        Ok(())
    }
}

pub(crate) async fn list(agent: &Agent, screen: Screen) -> Report {
    let (volumes, problems) = collect(agent).await;
    let row = |(machine, volume): &(Machine, Volume)| {
        let kind = if volume.is_claim { "claim" } else { "replica" };
        let state = if volume.is_used { "in use" } else { "unused" };
        let size = format!("{} MiB", volume.bytes.div_ceil(1 << 20));
        [
            volume.name.clone(),
            kind.into(),
            machine.name.clone(),
            size,
            state.into(),
        ]
    };
    let entry = |(machine, volume): &(Machine, Volume)| {
        let Volume {
            name,
            is_claim,
            bytes,
            is_used,
            ..
        } = volume;
        json!({"name": name, "machine": machine.name, "is_claim": is_claim, "bytes": bytes, "is_used": is_used})
    };
    let rows = table(
        screen,
        ["VOLUME", "OWNER", "MACHINE", "SIZE", "STATE"],
        volumes.iter().map(row).collect(),
    );
    let text = if volumes.is_empty() {
        "No volumes.\n".into()
    } else {
        rows
    };
    let json =
        json!({"volumes": volumes.iter().map(entry).collect::<Vec<_>>(), "problems": problems});
    Report {
        text: text + &problems.join("\n"),
        json,
    }
}

pub(crate) async fn delete(agent: &Agent, name: &str, machine: Option<&str>) -> Result<Report> {
    let (mut volumes, problems) = collect(agent).await;
    volumes.retain(|(host, volume)| {
        volume.name == name && machine.is_none_or(|wanted| host.name == wanted)
    });
    let (host, volume) = match &volumes[..] {
        [] => bail!(
            "there is no volume {name}: `hopmesh work volumes` shows all\n{}",
            problems.join("\n")
        ),
        [one] => one,
        _ => bail!("several machines have a volume {name}: choose one with --machine"),
    };
    ensure!(
        !volume.is_used,
        "a replica uses {name}: stop its workload first"
    );
    agent
        .call(&host.id, Call::DeleteVolume(volume.label.clone()))
        .await?;
    let is_elsewhere = |other: &Machine| {
        other.id != host.id
            && agent
                .claim_uid(name)
                .is_some_and(|uid| other.claims.contains(&uid))
    };
    if volume.is_claim && !agent.state.borrow().machines.iter().any(is_elsewhere) {
        agent.submit(&claim_key(name), None, Change::Whole).await?;
    }
    let text = format!("Deleted {name} on {}, with its data.", host.name);
    Ok(Report {
        text,
        json: json!({"name": name, "machine": host.name}),
    })
}

/// The volumes of all machines, and a sentence for each machine that does not answer.
async fn collect(agent: &Agent) -> (Vec<(Machine, Volume)>, Vec<String>) {
    let machines = agent.state.borrow().machines.clone();
    let ask = async |machine: &Machine| -> Result<Vec<Volume>> {
        ensure!(machine.is_alive, "it does not answer");
        Ok(serde_json::from_str(
            &agent.call(&machine.id, Call::Volumes).await?.0,
        )?)
    };
    let mut volumes = vec![];
    let mut problems = vec![];
    for (machine, answer) in machines
        .iter()
        .zip(join_all(machines.iter().map(ask)).await)
    {
        match answer {
            Ok(found) => volumes.extend(found.into_iter().map(|volume| (machine.clone(), volume))),
            Err(error) => problems.push(format!(
                "The volumes of {} are unknown: {error}",
                machine.name
            )),
        }
    }
    volumes.sort_by(|a, b| a.1.name.cmp(&b.1.name));
    (volumes, problems)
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
