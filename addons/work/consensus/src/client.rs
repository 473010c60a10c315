//! A client of etcd's JSON gateway. The gateway sends 64-bit numbers as strings, and omits those that are zero.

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

use crate::limits::{REPLY_MAX, REQUEST_TIMEOUT};
use crate::template::CLIENT_PORT;

const SILENT: &str = "etcd does not answer; a majority of its members must be running and reachable";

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
    /// Connects to the first member that proves to have a quorum. Its etcd must belong to the workload with this `uid`.
    pub(crate) async fn connect(addresses: &[IpAddr], uid: u64) -> Result<Self> {
        ensure!(!addresses.is_empty(), SILENT);
        let attempts = addresses.iter().map(|&address| {
            Box::pin(async move {
                let stream = TcpStream::connect((address, CLIENT_PORT)).await?;
                stream.set_nodelay(true)?;
                let (sender, connection) = handshake(TokioIo::new(stream)).await?;
                tokio::spawn(connection);
                let mut client = Self(sender);
                let is_ours = client
                    .members()
                    .await?
                    .iter()
                    .any(|member| member.name.starts_with(&format!("{uid:x}-")));
                ensure!(is_ours, "{address} belongs to the etcd of another workload");
                Ok(client)
            })
        });
        Ok(timeout(REQUEST_TIMEOUT, select_ok(attempts)).await.context(SILENT)?.context(SILENT)?.0)
    }

    /// The current members.
    pub(crate) async fn members(&mut self) -> Result<Vec<Entry>> {
        // etcd 3.4 answers from the member's local state. A quorum read brings that state up to date first.
        self.read("/hopmesh").await?;
        Ok(Vec::deserialize(&self.call("cluster/member/list", json!({})).await?["members"])?)
    }

    /// Reads a key through a quorum.
    pub(crate) async fn read(&mut self, key: &str) -> Result<Value> {
        self.call("kv/range", json!({ "key": BASE64.encode(key.as_bytes()) })).await
    }

    /// Sends one request. A request that returns an error may still take effect.
    pub(crate) async fn call(&mut self, path: &str, body: Value) -> Result<Value> {
        let exchange = async {
            let request =
                hyper::Request::post(format!("/v3/{path}")).header("host", "etcd").body(body.to_string())?;
            self.0.ready().await?;
            let (head, body) = self.0.send_request(request).await?.into_parts();
            let body = Limited::new(body, REPLY_MAX).collect().await.map_err(anyhow::Error::from_boxed)?;
            let reply: Value = serde_json::from_slice(&body.to_bytes())?;
            if !head.status.is_success() || !reply["error"].is_null() {
                bail!("etcd has refused {path}: {}", reply["error"]);
            }
            Ok(reply)
        };
        timeout(REQUEST_TIMEOUT, exchange).await.context(SILENT)?
    }
}
