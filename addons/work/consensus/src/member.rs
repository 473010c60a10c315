//! The life of one member. Three rules prevent a second etcd:
//!
//! 1. Only the founders listed in the head start a new etcd, and only with their original disk. A
//!    majority of them must take part.
//! 2. Once a member has answered, it never starts without its data. The agent stores that fact, and
//!    `member.sh` enforces it.
//! 3. Every other member is added by a quorum ([`Repair`]), with a new ID and a new data directory.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use sdk::durable;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;
use work_model::{Labels, Phase};
use work_placement::Founder;

use crate::client::{Client, Entry, Lock};
use crate::limits::{BROKEN_MS, CHECK_INTERVAL, RETRY, SILENT_MS};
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
pub(crate) async fn admit(assignment: &Assignment, repair: &mut Repair) -> Result<Labels> {
    let membership = match Membership::load(assignment)?.or_else(|| Membership::found(assignment)) {
        Some(membership) if membership.stage != Stage::Removed => membership,
        Some(_) | None => {
            let (id, peers) = repair.join(assignment).await?;
            Membership {
                id: Some(id),
                url: assignment.own_url(),
                peers,
                stage: Stage::New,
            }
        }
    };
    membership.save(assignment)?;
    let Membership {
        id,
        url,
        peers,
        stage,
    } = membership;
    let uid = format!("{:x}", assignment.head.uid);
    let name = |url: &str| {
        format!(
            "{uid}-{}",
            url.trim_start_matches("http://")
                .split('.')
                .next()
                .unwrap_or_default()
        )
    };
    let peers: Vec<_> = peers
        .iter()
        .map(|url| format!("{}={url}", name(url)))
        .collect();
    let environment = [
        ("MAY_BE_EMPTY", (stage == Stage::New).to_string()),
        ("ETCD_NAME", name(&url)),
        (
            "ETCD_DATA_DIR",
            format!("{DATA}/member-{uid}-{}", id.as_deref().unwrap_or("founder")),
        ),
        (
            "ETCD_ADVERTISE_CLIENT_URLS",
            assignment.client_url(assignment.ordinal),
        ),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", url),
        ("ETCD_INITIAL_CLUSTER", peers.join(",")),
        (
            "ETCD_INITIAL_CLUSTER_STATE",
            if id.is_none() { "new" } else { "existing" }.to_owned(),
        ),
        ("ETCD_INITIAL_CLUSTER_TOKEN", uid),
    ];
    Ok(environment
        .map(|(name, value)| (name.to_owned(), value))
        .into())
}

/// Returns when a quorum no longer lists the member. Removes the member if it stays silent while
/// the others have a quorum.
pub(crate) async fn supervise(assignment: &Assignment) -> String {
    let url = assignment.own_url();
    let mut repair = Repair::new(assignment);
    let mut silent_since_ms = now_ms();
    loop {
        if assignment
            .connect(|pod| assignment.is_at(pod, &url))
            .await
            .is_ok()
        {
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
        let Founder { node, disk, .. } = &assignment.machine;
        let own = founders
            .get(assignment.ordinal as usize)
            .filter(|own| own.node == *node && own.disk == *disk)?;
        let url = |(ordinal, founder): (u32, &Founder)| assignment.peer_url(ordinal, &founder.name);
        let peers = (0..).zip(founders).map(url).collect();
        Some(Self {
            id: None,
            url: url((assignment.ordinal, own)),
            peers,
            stage: Stage::New,
        })
    }

    fn advance(assignment: &Assignment, stage: Stage) {
        let saved = Self::load(assignment).and_then(|stored| match stored {
            Some(membership) if membership.stage != stage => Self {
                stage,
                ..membership
            }
            .save(assignment),
            Some(_) | None => Ok(()),
        });
        if let Err(error) = saved {
            tracing::warn!("{error:#}; check the disk");
        }
    }

    /// The file outlives the workload, because it is the only proof that this machine has founded
    /// the etcd.
    fn path(assignment: &Assignment) -> PathBuf {
        assignment.directory.join(format!(
            "etcd-{:x}-{}.json",
            assignment.head.uid, assignment.ordinal
        ))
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

/// Replaces the member of one slot through a quorum: first remove, then add, so that the quorum
/// never depends on the newcomer.
///
/// Only a successor removes a member, so an etcd never shrinks merely because members are silent. A
/// lock orders the changes, and etcd itself refuses an addition until all its members are
/// connected.
pub(crate) struct Repair {
    lock: Lock,
    /// The ID of the predecessor, and the time since which it has been silent while a quorum has
    /// answered.
    silent: Option<(String, u64)>,
}

impl Repair {
    pub(crate) fn new(assignment: &Assignment) -> Self {
        Self {
            lock: Lock::new("members", assignment),
            silent: None,
        }
    }

    /// Adds this machine. Returns its member ID and the peer URLs of all members.
    pub(crate) async fn join(&mut self, assignment: &Assignment) -> Result<(String, Vec<String>)> {
        let url = assignment.own_url();
        ensure!(
            !is_leaving(assignment, &url),
            "its machine hands the slot over"
        );
        let mut client = self.vacate(assignment).await?;
        let add = async |client: &mut Client, members: Vec<Entry>| {
            ensure!(
                predecessor(assignment, &members).is_none(),
                "another machine has joined first"
            );
            let added = client
                .call("cluster/member/add", json!({ "peerURLs": [url] }))
                .await?;
            let id: u64 = added["member"]["ID"]
                .as_str()
                .context("etcd has returned no member ID")?
                .parse()?;
            tracing::info!("added {url} to its etcd");
            let others = members.into_iter().flat_map(|member| member.peer_urls);
            Ok((id.to_string(), others.chain([url.clone()]).collect()))
        };
        self.change(&mut client, add).await
    }

    /// Removes the member of this slot, if it is silent or asks for a successor.
    pub(crate) async fn vacate(&mut self, assignment: &Assignment) -> Result<Client> {
        let silent = self.silent.take();
        let mut client = assignment
            .connect(|pod| pod.ordinal != assignment.ordinal)
            .await?;
        let members = client.members().await?;
        let Some(
            old @ Entry {
                id,
                peer_urls: [url],
                ..
            },
        ) = predecessor(assignment, &members)
        else {
            return Ok(client);
        };
        let is_healthy = probe(assignment, old).await.is_ok();
        if is_healthy {
            ensure!(is_leaving(assignment, url), "{url} is a healthy member");
        } else {
            let (_, since_ms) = self.silent.insert(
                silent
                    .filter(|silent| silent.0 == *id)
                    .unwrap_or_else(|| (id.clone(), now_ms())),
            );
            ensure!(now_ms() >= *since_ms + SILENT_MS, "{url} may still return");
        }
        let size = assignment.head.founders.len();
        let remove = async |client: &mut Client, members: Vec<Entry>| {
            let remaining_min = if is_healthy { size - 1 } else { size / 2 + 1 };
            ensure!(
                members.len() > remaining_min,
                "another member is being replaced"
            );
            if is_healthy {
                try_join_all(members.iter().map(|member| probe(assignment, member)))
                    .await
                    .context("another member is not healthy")?;
            }
            client
                .call("cluster/member/remove", json!({ "ID": id }))
                .await
        };
        self.change(&mut client, remove).await?;
        tracing::info!("removed {url} from its etcd");
        Ok(client)
    }

    /// Makes one membership change under a lock that excludes other machines.
    async fn change<T>(
        &mut self,
        client: &mut Client,
        change: impl AsyncFnOnce(&mut Client, Vec<Entry>) -> Result<T>,
    ) -> Result<T> {
        self.lock.acquire(client).await?;
        let members = client.members().await?;
        let result = change(client, members).await;
        self.lock.release(client).await;
        result
    }
}

fn predecessor<'a>(assignment: &Assignment, members: &'a [Entry]) -> Option<&'a Entry> {
    members.iter().find(|member| {
        member.peer_urls[0].starts_with(&format!(
            "http://{}-{}.",
            assignment.workload, assignment.ordinal
        ))
    })
}

async fn probe(assignment: &Assignment, member: &Entry) -> Result<Client> {
    assignment
        .connect(|pod| assignment.is_at(pod, &member.peer_urls[0]))
        .await
}

fn is_leaving(assignment: &Assignment, url: &str) -> bool {
    let state = assignment.state.borrow();
    state
        .replicas
        .iter()
        .any(|pod| pod.phase == Phase::Stopping && assignment.is_at(pod, url))
}

#[cfg(test)]
mod tests {
    use work_placement::Head;

    use super::*;

    /// The environment of a founder that reaches no other member, or `None` if the founder must not
    /// start.
    async fn start(assignment: &Assignment) -> Option<Labels> {
        admit(assignment, &mut Repair::new(assignment)).await.ok()
    }

    #[tokio::test]
    async fn an_etcd_is_founded_only_once() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let founders = ["a", "b", "c"]
            .map(|name| Founder {
                node: name.into(),
                name: name.into(),
                disk: 1,
            })
            .into();
        let machine = |node: &str, disk| Founder {
            node: node.into(),
            name: "a".into(),
            disk,
        };
        let assignment = Assignment {
            workload: "db-etcd".into(),
            ordinal: 0,
            head: Head {
                founders,
                ..Head::default()
            },
            is_exclusive: false,
            machine: machine("a", 1),
            domain: "home.internal".into(),
            directory: directory.path().into(),
            state: tokio::sync::watch::channel(work_model::State::default()).1,
        };
        assert_eq!(
            start(&Assignment {
                machine: machine("a", 2),
                ..assignment.clone()
            })
            .await,
            None,
            "a founder with a new disk must not start"
        );
        assert_eq!(
            start(&Assignment {
                machine: machine("d", 1),
                ..assignment.clone()
            })
            .await,
            None,
            "only a founder may start a new etcd"
        );
        assert_eq!(
            start(&Assignment {
                ordinal: 1,
                ..assignment.clone()
            })
            .await,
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
        assert!(
            !runs_without_data().await?,
            "a member that has lost its volume must not run"
        );
        Membership::advance(&assignment, Stage::Removed);
        assert_eq!(
            start(&assignment).await,
            None,
            "a replaced member must not start"
        );
        Ok(())
    }

    #[test]
    fn reads_a_membership_file_of_the_oldest_version() {
        let text = include_str!(
            "../../../../tests/compatibility/3b3775b/host/work/etcd-abfcaef56bdca070-1.json"
        );
        let Membership {
            id,
            url,
            peers,
            stage,
        } = serde_json::from_str(text).unwrap();
        assert!(
            id.is_none() && stage == Stage::Answered,
            "the member must be a founder that has already answered"
        );
        assert!(
            url.ends_with(".host.home.internal:2380") && peers.len() == 3 && peers.contains(&url)
        );
    }
}
