//! A client of etcd's JSON gateway. The gateway sends 64-bit numbers as strings, and omits those
//! that are zero.

use std::net::IpAddr;

use anyhow::{Context, Result, bail, ensure};
use data_encoding::BASE64;
use futures_util::future::select_ok;
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;
use work_placement::Founder;
use work_placement::limits::LOCK_TTL_MS;

use crate::limits::{REPLY_MAX, REQUEST_TIMEOUT};
use crate::template::CLIENT_PORT;
use crate::{Assignment, now_ms};

const SILENT: &str =
    "etcd does not answer; a majority of its members must be running and reachable";

/// A connection to one member.
pub(crate) struct Client(SendRequest<String>);

/// An entry in etcd's list of members.
#[derive(Deserialize)]
pub(crate) struct Entry {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    /// Empty until the member has started.
    #[serde(default)]
    pub(crate) name: String,
    #[serde(rename = "peerURLs")]
    pub(crate) peer_urls: [String; 1],
}

impl Client {
    /// Connects to the first member that proves to have a quorum. Its etcd must belong to the
    /// workload with this `uid`.
    pub(crate) async fn connect(addresses: &[IpAddr], uid: u64) -> Result<Self> {
        ensure!(!addresses.is_empty(), SILENT);
        let attempts = addresses.iter().map(|&address| {
            Box::pin(async move {
                let stream = TcpStream::connect((address, CLIENT_PORT)).await?;
                stream.set_nodelay(true)?;
                let (sender, connection) = handshake(TokioIo::new(stream)).await?;
                tokio::spawn(connection);
                let mut client = Self(sender);
                let prefix = format!("{uid:x}-");
                let is_ours = client
                    .members()
                    .await?
                    .iter()
                    .any(|member| member.name.starts_with(&prefix));
                ensure!(is_ours, "{address} belongs to the etcd of another workload");
                Ok(client)
            })
        });
        Ok(timeout(REQUEST_TIMEOUT, select_ok(attempts))
            .await
            .context(SILENT)?
            .context(SILENT)?
            .0)
    }

    /// The current members.
    pub(crate) async fn members(&mut self) -> Result<Vec<Entry>> {
        // etcd 3.4 answers from the member's local state. A quorum read brings that state up to
        // date first.
        self.read("/hopmesh").await?;
        Ok(Vec::deserialize(
            &self.call("cluster/member/list", json!({})).await?["members"],
        )?)
    }

    /// Reads a key through a quorum.
    pub(crate) async fn read(&mut self, key: &str) -> Result<Value> {
        self.call("kv/range", json!({ "key": BASE64.encode(key.as_bytes()) }))
            .await
    }

    /// Sends one request. A request that returns an error may still take effect.
    pub(crate) async fn call(&mut self, path: &str, body: Value) -> Result<Value> {
        let exchange = async {
            let request = hyper::Request::post(format!("/v3/{path}"))
                .header("host", "etcd")
                .body(body.to_string())?;
            self.0.ready().await?;
            let (head, body) = self.0.send_request(request).await?.into_parts();
            let body = Limited::new(body, REPLY_MAX)
                .collect()
                .await
                .map_err(anyhow::Error::from_boxed)?;
            let reply: Value = serde_json::from_slice(&body.to_bytes())?;
            if !head.status.is_success() || !reply["error"].is_null() {
                bail!("etcd has refused {path}: {}", reply["error"]);
            }
            Ok(reply)
        };
        timeout(REQUEST_TIMEOUT, exchange).await.context(SILENT)?
    }
}

/// A key in etcd that belongs to at most one machine: the requests behind a
/// [`work_placement::Lock`].
pub(crate) struct Lock {
    key: String,
    /// The key's value, in base64. A restarted agent recognises its lock by this value.
    owner: String,
    lease: Option<Value>,
    state: work_placement::Lock,
}

impl Lock {
    pub(crate) fn new(name: &str, assignment: &Assignment) -> Self {
        let Founder { node, disk, .. } = &assignment.machine;
        let owner = BASE64.encode(format!("{node} {disk:x}").as_bytes());
        Self {
            key: format!("/hopmesh/{name}"),
            owner,
            lease: None,
            state: work_placement::Lock::default(),
        }
    }

    /// Takes or renews the lock, and returns the new fence.
    pub(crate) async fn acquire(&mut self, client: &mut Client) -> Result<u64> {
        let sent_ms = now_ms();
        let lease = match &self.lease {
            Some(id) => {
                client.call("lease/keepalive", json!({ "ID": id })).await?["result"].clone()
            }
            None => {
                client
                    .call("lease/grant", json!({ "TTL": LOCK_TTL_MS / 1000 }))
                    .await?
            }
        };
        let ttl_s = lease["TTL"]
            .as_str()
            .and_then(|ttl| ttl.parse::<u32>().ok());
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
            if !is_free
                || !self
                    .replace(client, entry["mod_revision"].as_str().unwrap_or("0"))
                    .await?
            {
                bail!("another machine has the lock");
            }
        }
        self.state.confirm(sent_ms, u64::from(ttl_s) * 1000);
        self.state
            .fence_ms(now_ms())
            .context("etcd has answered too late")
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

    /// Frees the lock before its lease expires. That lease is never used again, so a late request
    /// is harmless.
    pub(crate) async fn release(&mut self, client: &mut Client) {
        self.state = work_placement::Lock::default();
        if let Some(id) = self.lease.take() {
            let _expires_otherwise = client.call("lease/revoke", json!({ "ID": id })).await;
        }
    }
}
