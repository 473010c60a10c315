//! The part of the Kubernetes API that kubectl needs, on top of a [`Cluster`].
//!
//! ```text
//! api ─┬─ discovery
//!      ├─ read ◀── store ◀── view, export ◀── Cluster::state
//!      ├─ write ─▶ protobuf, patch ─▶ schema ─▶ content ─▶ Cluster::put
//!      └─ attach ◀─▶ Cluster::attach
//! ```
//!
//! All persistent state is in the manifests, so every node gives the same answers. Only resource versions are
//! local.

mod api;
mod attach;
mod content;
mod discovery;
mod export;
mod http;
mod json;
mod limits;
mod patch;
mod protobuf;
mod read;
mod resource;
mod schema;
mod store;
mod view;
mod write;

use std::rc::Rc;

use serde_json::json;
use tokio::net::TcpListener;
use work_model::Cluster;

/// Answers requests whose path starts with `secret`, for ever. `listener` must be on the loopback interface.
pub async fn serve(cluster: Rc<impl Cluster + 'static>, listener: TcpListener, secret: String) {
    let api = Rc::new(api::Api::new(cluster, secret));
    sdk::accept(listener, async move |stream| api.serve(stream).await).await;
}

/// A configuration file for kubectl. The secret is in the URL, because kubectl sends no token without TLS.
#[must_use]
pub fn kubeconfig(network: &str, port: u16, secret: &str) -> String {
    let name = json!(format!("hopmesh-{network}"));
    format!(
        "\
apiVersion: v1
kind: Config
clusters:
- name: {name}
  cluster:
    server: http://127.0.0.1:{port}/{secret}
contexts:
- name: {name}
  context:
    cluster: {name}
current-context: {name}
"
    )
}
