//! The life of one member. Three rules prevent a second etcd:
//!
//! 1. Only the founders listed in the head start a new etcd, and only with their original disk. A majority of
//!    them must take part.
//! 2. Once a member has answered, it never starts without its data. The agent stores that fact, and
//!    `member.sh` enforces it.
//! 3. Every other member is added by a quorum (`repair.rs`), with a new ID and a new data directory.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, Result};
use sdk::durable;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::limits::{BROKEN_MS, CHECK_INTERVAL, RETRY};
use crate::repair::Repair;
use crate::template::DATA;
use crate::{Assignment, now_ms};

/// This machine's part in one slot of one etcd.
#[derive(Serialize, Deserialize)]
struct Membership {
    /// The ID that a quorum has assigned. Absent for a founder.
    id: Option<String>,
    /// Its peer URL.
    url: String,
    /// The peer URLs of all members at the time this member was created.
    peers: Vec<String>,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Stage {
    New,
    Answered,
    Removed,
}

/// Resumes, founds or joins, and returns the member's environment.
pub(crate) async fn admit(
    assignment: &Assignment,
    repair: &mut Repair,
) -> Result<Vec<(&'static str, String)>> {
    let membership = match Membership::load(assignment)?.or_else(|| Membership::found(assignment)) {
        Some(membership) if membership.stage != Stage::Removed => membership,
        Some(_) | None => {
            let (id, peers) = repair.join(assignment).await?;
            Membership { id: Some(id), url: assignment.own_url(), peers, stage: Stage::New }
        }
    };
    membership.save(assignment)?;
    let Membership { id, url, peers, stage } = membership;
    let uid = format!("{:x}", assignment.head.uid);
    let name = |url: &str| {
        format!("{uid}-{}", url.trim_start_matches("http://").split('.').next().unwrap_or_default())
    };
    let peers: Vec<_> = peers.iter().map(|url| format!("{}={url}", name(url))).collect();
    Ok(vec![
        ("MAY_BE_EMPTY", (stage == Stage::New).to_string()),
        ("ETCD_NAME", name(&url)),
        ("ETCD_DATA_DIR", format!("{DATA}/member-{uid}-{}", id.as_deref().unwrap_or("founder"))),
        ("ETCD_ADVERTISE_CLIENT_URLS", assignment.client_url(assignment.ordinal)),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", url),
        ("ETCD_INITIAL_CLUSTER", peers.join(",")),
        ("ETCD_INITIAL_CLUSTER_STATE", if id.is_none() { "new" } else { "existing" }.to_owned()),
        ("ETCD_INITIAL_CLUSTER_TOKEN", uid),
    ])
}

/// Returns when a quorum no longer lists the member. Removes the member if it stays silent while the others
/// have a quorum.
pub(crate) async fn supervise(assignment: &Assignment) -> String {
    let url = assignment.own_url();
    let mut repair = Repair::new(assignment);
    let mut silent_since_ms = now_ms();
    loop {
        if assignment.connect(|pod| assignment.is_at(pod, &url)).await.is_ok() {
            Membership::advance(assignment, Stage::Answered);
            sleep(CHECK_INTERVAL).await;
            silent_since_ms = now_ms();
            continue;
        }
        match async { assignment.connect(|_| true).await?.members().await }.await {
            Ok(members) if members.iter().all(|member| member.peer_urls[0] != url) => {
                Membership::advance(assignment, Stage::Removed);
                return "it is no longer a member of its etcd".to_owned();
            }
            Ok(_) if now_ms() >= silent_since_ms + BROKEN_MS => {
                if let Err(error) = repair.vacate(assignment).await {
                    tracing::debug!("cannot replace {url} yet: {error:#}");
                }
            }
            Ok(_) => {}
            Err(_) => silent_since_ms = now_ms(),
        }
        sleep(RETRY).await;
    }
}

impl Membership {
    fn found(assignment: &Assignment) -> Option<Self> {
        let founders = &assignment.head.founders;
        let own = founders
            .get(assignment.ordinal as usize)
            .filter(|founder| founder.node == assignment.node && founder.disk == assignment.disk)?;
        let peers = (0..)
            .zip(founders)
            .map(|(ordinal, founder)| assignment.peer_url(ordinal, &founder.name))
            .collect();
        Some(Self {
            id: None,
            url: assignment.peer_url(assignment.ordinal, &own.name),
            peers,
            stage: Stage::New,
        })
    }

    fn advance(assignment: &Assignment, stage: Stage) {
        let saved = Self::load(assignment).and_then(|stored| match stored {
            Some(membership) if membership.stage != stage => Self { stage, ..membership }.save(assignment),
            Some(_) | None => Ok(()),
        });
        if let Err(error) = saved {
            tracing::warn!("{error:#}; check the disk");
        }
    }

    /// The file outlives the workload, because it is the only proof that this machine has founded the etcd.
    fn path(assignment: &Assignment) -> PathBuf {
        assignment.directory.join(format!("etcd-{:x}-{}.json", assignment.head.uid, assignment.ordinal))
    }

    fn load(assignment: &Assignment) -> Result<Option<Self>> {
        let path = Self::path(assignment);
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read
                .and_then(|bytes| Ok(Some(serde_json::from_slice(&bytes)?)))
                .with_context(|| format!("cannot read {}", path.display())),
        }
    }

    fn save(&self, assignment: &Assignment) -> Result<()> {
        let path = Self::path(assignment);
        durable::write(&path, &serde_json::to_vec(self)?, durable::PRIVATE)
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use work_placement::{Founder, Head};

    use super::*;

    /// The environment of a founder that reaches no other member, or `None` if the founder must not start.
    async fn start(assignment: &Assignment) -> Option<BTreeMap<&'static str, String>> {
        admit(assignment, &mut Repair::new(assignment)).await.ok().map(BTreeMap::from_iter)
    }

    #[tokio::test]
    async fn an_etcd_is_founded_only_once() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let founders =
            ["a", "b", "c"].map(|name| Founder { node: name.into(), name: name.into(), disk: 1 }).into();
        let assignment = Assignment {
            workload: "db-etcd".into(),
            ordinal: 0,
            head: Head { founders, ..Head::default() },
            is_exclusive: false,
            node: "a".into(),
            node_name: "a".into(),
            domain: "home.internal".into(),
            disk: 1,
            directory: directory.path().into(),
            state: tokio::sync::watch::channel(work_model::State::default()).1,
        };
        assert_eq!(
            start(&Assignment { disk: 2, ..assignment.clone() }).await,
            None,
            "a founder with a new disk must not start"
        );
        assert_eq!(
            start(&Assignment { node: "d".into(), ..assignment.clone() }).await,
            None,
            "only a founder may start a new etcd"
        );
        assert_eq!(
            start(&Assignment { ordinal: 1, ..assignment.clone() }).await,
            None,
            "a founder must not start in another founder's slot"
        );

        let runs_without_data = async || {
            let mut script = std::process::Command::new("sh");
            script
                .args(["-ec", include_str!("member.sh"), "true"])
                .envs(start(&assignment).await.context("it may start")?);
            let volume = tempfile::tempdir()?;
            script.envs(["DATA", "RUN", "ETCD_DATA_DIR"].map(|key| (key, volume.path())));
            let mut child = script.stdout(std::process::Stdio::piped()).spawn()?;
            child.wait()?;
            // This ends the script's background job, which holds the pipe.
            fs::create_dir_all(volume.path().join("member/wal"))?;
            anyhow::Ok(child.wait_with_output()?.status.success())
        };
        assert!(runs_without_data().await?);
        Membership::advance(&assignment, Stage::Answered);
        assert!(!runs_without_data().await?, "a member that has lost its volume must not run");
        Membership::advance(&assignment, Stage::Removed);
        assert_eq!(start(&assignment).await, None, "a replaced member must not start");
        Ok(())
    }

    #[test]
    fn reads_a_membership_file_of_the_oldest_version() {
        let text =
            include_str!("../../../../tests/compatibility/3b3775b/host/work/etcd-abfcaef56bdca070-1.json");
        let Membership { id, url, peers, stage } = serde_json::from_str(text).unwrap();
        assert!(
            id.is_none() && stage == Stage::Answered,
            "the member must be a founder that has already answered"
        );
        assert!(url.ends_with(".host.home.internal:2380") && peers.len() == 3 && peers.contains(&url));
    }
}
