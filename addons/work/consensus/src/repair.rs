//! Replaces the member of one slot through a quorum: first remove, then add, so that the quorum never depends on the newcomer.
//!
//! Only a successor removes a member, so an etcd never shrinks merely because members are silent. A lock orders the changes, and etcd
//! itself refuses an addition until all its members are connected.

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use serde_json::json;
use work_model::Phase;

use crate::client::{Client, Entry};
use crate::limits::SILENT_MS;
use crate::lock::Lock;
use crate::{Assignment, now_ms};

/// The state between the attempts of one machine.
pub(crate) struct Repair {
    lock: Lock,
    /// The ID of the predecessor, and the time since which it has been silent while a quorum has answered.
    silent: Option<(String, u64)>,
}

impl Repair {
    pub(crate) fn new(assignment: &Assignment) -> Self {
        Self { lock: Lock::new("members", assignment), silent: None }
    }

    /// Adds this machine. Returns its member ID and the peer URLs of all members.
    pub(crate) async fn join(&mut self, assignment: &Assignment) -> Result<(String, Vec<String>)> {
        let url = assignment.own_url();
        ensure!(!is_leaving(assignment, &url), "its machine hands the slot over");
        let mut client = self.vacate(assignment).await?;
        let add = async |client: &mut Client, members: Vec<Entry>| {
            ensure!(predecessor(assignment, &members).is_none(), "another machine has joined first");
            let added = client.call("cluster/member/add", json!({ "peerURLs": [url] })).await?;
            let id: u64 =
                added["member"]["ID"].as_str().context("etcd has returned no member ID")?.parse()?;
            tracing::info!("added {url} to its etcd");
            Ok((
                id.to_string(),
                members.into_iter().flat_map(|member| member.peer_urls).chain([url.clone()]).collect(),
            ))
        };
        self.change(&mut client, add).await
    }

    /// Removes the member of this slot, if it is silent or asks for a successor.
    pub(crate) async fn vacate(&mut self, assignment: &Assignment) -> Result<Client> {
        let silent = self.silent.take();
        let mut client = assignment.connect(|pod| pod.ordinal != assignment.ordinal).await?;
        let members = client.members().await?;
        let Some(old @ Entry { id, peer_urls: [url], .. }) = predecessor(assignment, &members) else {
            return Ok(client);
        };
        let is_healthy = probe(assignment, old).await.is_ok();
        if is_healthy {
            ensure!(is_leaving(assignment, url), "{url} is a healthy member");
        } else {
            let (_, since_ms) = self
                .silent
                .insert(silent.filter(|silent| silent.0 == *id).unwrap_or_else(|| (id.clone(), now_ms())));
            ensure!(now_ms() >= *since_ms + SILENT_MS, "{url} may still return");
        }
        let size = assignment.head.founders.len();
        let remove = async |client: &mut Client, members: Vec<Entry>| {
            let remaining_min = if is_healthy { size - 1 } else { size / 2 + 1 };
            ensure!(members.len() > remaining_min, "another member is being replaced");
            if is_healthy {
                try_join_all(members.iter().map(|member| probe(assignment, member)))
                    .await
                    .context("another member is not healthy")?;
            }
            client.call("cluster/member/remove", json!({ "ID": id })).await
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
        member.peer_urls[0].starts_with(&format!("http://{}-{}.", assignment.workload, assignment.ordinal))
    })
}

async fn probe(assignment: &Assignment, member: &Entry) -> Result<Client> {
    assignment.connect(|pod| assignment.is_at(pod, &member.peer_urls[0])).await
}

fn is_leaving(assignment: &Assignment, url: &str) -> bool {
    assignment
        .state
        .borrow()
        .replicas
        .iter()
        .any(|pod| pod.phase == Phase::Stopping && assignment.is_at(pod, url))
}
