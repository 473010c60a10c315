//! The part of the Kubernetes API that kubectl, helm and k9s need, on top of a [`Cluster`].
//!
//! ```text
//! api ─┬─ discovery, unsupported
//!      ├─ read, table ◀── store ◀── view, export ◀── Cluster::state
//!      ├─ write ─▶ protobuf, patch ─▶ defaults ─▶ schema, content ─▶ admission, history ─▶ Cluster::put
//!      └─ attach, forward ◀─▶ Cluster::attach
//! pod_api ─▶ credentials, rbac ─▶ discovery, read
//! ```
//!
//! All persistent state is in the manifests, so every node gives the same answers. Only resource
//! versions are local.

mod admission;
mod api;
mod attach;
mod content;
mod credentials;
mod defaults;
mod discovery;
mod export;
mod forward;
#[doc(hidden)]
pub mod fuzz;
mod history;
mod http;
mod json;
mod limits;
mod patch;
mod pod_api;
mod protobuf;
mod rbac;
mod read;
mod report;
mod resource;
mod schema;
mod selector;
mod spdy;
mod store;
mod table;
mod unsupported;
mod view;
mod write;

use std::rc::Rc;

use serde_json::json;
use tokio::net::TcpListener;
use work_model::Cluster;

pub use crate::credentials::Credentials;
pub use crate::history::with_history;
pub use crate::pod_api::PodApi;
pub use crate::store::Store;

/// Answers requests whose path starts with `secret`, for ever. `listener` must be on the loopback
/// interface, and `store` must follow the cluster's state.
pub async fn serve(
    cluster: Rc<impl Cluster + 'static>,
    store: Rc<Store>,
    listener: TcpListener,
    secret: String,
) {
    let api = Rc::new(api::Api::new(cluster, store, secret));
    sdk::accept(listener, async move |stream| api.serve(stream).await).await;
}

/// A configuration file for kubectl. The secret is in the URL, because kubectl sends no token
/// without TLS.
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
    user: {name}
users:
- name: {name}
  user: {{}}
current-context: {name}
"
    )
}
