//! The requests behind a [`work_placement::Lock`].

use anyhow::{Context, Result, bail, ensure};
use data_encoding::BASE64;
use serde_json::{Value, json};
use work_placement::limits::LOCK_TTL_MS;

use crate::client::Client;
use crate::{Assignment, now_ms};

/// A key in etcd that belongs to at most one machine.
pub(crate) struct Lock {
    key: String,
    /// The key's value, in base64. A restarted agent recognises its lock by this value.
    owner: String,
    lease: Option<Value>,
    state: work_placement::Lock,
}

impl Lock {
    pub(crate) fn new(name: &str, assignment: &Assignment) -> Self {
        let owner = BASE64.encode(format!("{} {:x}", assignment.node, assignment.disk).as_bytes());
        Self { key: format!("/hopmesh/{name}"), owner, lease: None, state: work_placement::Lock::default() }
    }

    /// Takes or renews the lock, and returns the new fence.
    pub(crate) async fn acquire(&mut self, client: &mut Client) -> Result<u64> {
        let request = self.state.request(now_ms());
        let lease = match &self.lease {
            Some(id) => client.call("lease/keepalive", json!({ "ID": id })).await?["result"].clone(),
            None => client.call("lease/grant", json!({ "TTL": LOCK_TTL_MS / 1000 })).await?,
        };
        let ttl_s = lease["TTL"].as_str().and_then(|ttl| ttl.parse::<u32>().ok());
        self.lease = ttl_s.map(|_| lease["ID"].clone());
        let ttl_s = ttl_s.context("the lease in etcd has expired")?;
        let current = client.read(&self.key).await?;
        // A leader renews leases without a quorum, even if it has just been deposed.
        ensure!(
            current["header"]["raft_term"] == lease["header"]["raft_term"],
            "etcd has elected another leader"
        );
        let entry = &current["kvs"][0];
        if entry["lease"] != lease["ID"] {
            let is_free = entry.is_null() || entry["value"] == self.owner;
            if !is_free || !self.replace(client, entry["mod_revision"].as_str().unwrap_or("0")).await? {
                bail!("another machine has the lock");
            }
        }
        self.state.confirm(request, u64::from(ttl_s) * 1000);
        self.state.fence_ms(now_ms()).context("etcd has answered too late")
    }

    /// Writes the key unless it has changed since this revision.
    async fn replace(&self, client: &mut Client, revision: &str) -> Result<bool> {
        let key = BASE64.encode(self.key.as_bytes());
        let transaction = json!({
            "compare": [{ "key": key, "target": "MOD", "result": "EQUAL", "mod_revision": revision }],
            "success": [{ "request_put": { "key": key, "value": self.owner, "lease": self.lease } }],
        });
        Ok(client.call("kv/txn", transaction).await?["succeeded"] == true)
    }

    /// Frees the lock before its lease expires. That lease is never used again, so a late request is harmless.
    pub(crate) async fn release(&mut self, client: &mut Client) {
        self.state = work_placement::Lock::default();
        if let Some(id) = self.lease.take() {
            let _expires_otherwise = client.call("lease/revoke", json!({ "ID": id })).await;
        }
    }
}
