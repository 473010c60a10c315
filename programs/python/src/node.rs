//! Starting a node, and its calls. Structures cross the boundary as tuples and dictionaries.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hopmesh::{Identity, Instance};
use pyo3::prelude::*;
use tokio::sync::Mutex;

use crate::fork::OfProcess;
use crate::operation::{Operation, exception, runtime};
use crate::socket::{Listener, Stream, UdpSocket};

#[pyclass(frozen, module = "hopmesh._native")]
pub(crate) struct Builder(hopmesh::Builder);

#[pymethods]
impl Builder {
    #[new]
    fn new(state_dir: Option<PathBuf>, name: Option<String>, settings: String) -> Self {
        let builder = hopmesh::Node::builder().settings(settings);
        let builder = state_dir
            .into_iter()
            .fold(builder, hopmesh::Builder::state_dir);
        Self(name.into_iter().fold(builder, hopmesh::Builder::name))
    }

    fn join(&self, invite: String) -> Operation {
        let builder = self.0.clone();
        Operation::new(async { builder.join(invite).await.map(Node::new) })
    }

    fn create(&self, network: String, is_open: bool, is_temporary: bool) -> Operation {
        let mut builder = self.0.clone();
        if is_temporary {
            builder = builder.temporary();
        }
        Operation::new(async move {
            let node = if is_open {
                builder.create_open(&network).await
            } else {
                builder.create(&network).await
            };
            node.map(Node::new)
        })
    }

    fn start(&self) -> Operation {
        let builder = self.0.clone();
        Operation::new(async { builder.start().await.map(Node::new) })
    }
}

#[pyclass(frozen, module = "hopmesh._native")]
pub(crate) struct Node(Option<OfProcess<hopmesh::Node>>);

impl Node {
    fn new(node: hopmesh::Node) -> Self {
        Self(Some(OfProcess::new(node)))
    }

    fn node(&self) -> hopmesh::Node {
        self.0
            .as_deref()
            .cloned()
            .expect("only `drop` takes the node")
    }
}

/// Stopping can take seconds, during which Python's other threads must run.
impl Drop for Node {
    fn drop(&mut self) {
        let node = self.0.take();
        Python::attach(|py| py.detach(|| drop(node)));
    }
}

#[pymethods]
impl Node {
    fn addresses(&self) -> Vec<String> {
        self.node()
            .addresses()
            .iter()
            .map(IpAddr::to_string)
            .collect()
    }

    fn identity(&self) -> Operation {
        let node = self.node();
        Operation::new(async move { node.identity().await.map(identity) })
    }

    fn whois(&self, address: &str) -> Operation {
        let node = self.node();
        let address = parse_ip(address);
        Operation::new(async move { node.whois(address?).await.map(identity) })
    }

    fn resolve(&self, address: String) -> Operation {
        let node = self.node();
        Operation::new(async move {
            Ok(node
                .resolve(address)
                .await?
                .into_iter()
                .map(pair)
                .collect::<Vec<_>>())
        })
    }

    fn connect(&self, address: String) -> Operation {
        let node = self.node();
        Operation::new(async move { node.connect(address).await.map(Stream::new) })
    }

    fn publish(&self, service: Service, port: u16) -> Operation {
        let node = self.node();
        Operation::new(async move { node.publish(service.build(), port).await.map(Listener::new) })
    }

    fn publish_udp(&self, service: Service, port: u16) -> Operation {
        let node = self.node();
        Operation::new(async move {
            node.publish_udp(service.build(), port)
                .await
                .map(UdpSocket::new)
        })
    }

    fn bind_udp(&self, port: u16) -> Operation {
        let node = self.node();
        Operation::new(async move { node.bind_udp(port).await.map(UdpSocket::new) })
    }

    fn watch(&self, service: String) -> Operation {
        let node = self.node();
        Operation::new(async move {
            let watch = Mutex::new(node.watch(&service).await?);
            Ok(Watch(OfProcess::new(Arc::new(watch))))
        })
    }

    fn invite(&self, terms: InviteTerms) -> Operation {
        let node = self.node();
        Operation::new(async move { node.invite(terms.build()).await })
    }

    fn link(&self) -> Operation {
        let node = self.node();
        Operation::new(async move { node.link().await })
    }

    fn revoke(&self, member: String) -> Operation {
        let node = self.node();
        Operation::new(async move { node.revoke(&member).await })
    }

    fn shutdown(&self) -> Operation {
        let node = self.node();
        Operation::new(async move { node.shutdown().await })
    }

    fn leave(&self) -> Operation {
        let node = self.node();
        Operation::new(async move { node.leave().await })
    }

    fn stopped(&self) -> Operation {
        let node = self.node();
        Operation::new(async move { node.stopped().await })
    }

    /// For the exit of the interpreter, when no event loop runs.
    fn shutdown_blocking(&self, py: Python<'_>) -> PyResult<()> {
        let runtime = runtime()?;
        py.detach(|| runtime.block_on(self.node().shutdown()))
            .map_err(exception)
    }
}

#[pyclass(frozen, module = "hopmesh._native")]
pub(crate) struct Watch(OfProcess<Arc<Mutex<hopmesh::Watch>>>);

#[pymethods]
impl Watch {
    fn next(&self) -> Operation {
        let watch = self.0.clone();
        let fields =
            |Instance {
                 node,
                 id,
                 address,
                 version,
                 labels,
                 is_local,
                 ..
             }: Instance| { (node, id, pair(address), version, labels, is_local) };
        Operation::new(async move {
            Ok(watch
                .lock()
                .await
                .next()
                .await?
                .into_iter()
                .map(fields)
                .collect::<Vec<_>>())
        })
    }
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct Service {
    name: String,
    shared: bool,
    version: Option<String>,
    labels: BTreeMap<String, String>,
}

impl Service {
    fn build(self) -> hopmesh::Service {
        let service = self
            .version
            .into_iter()
            .fold(hopmesh::Service::new(self.name), hopmesh::Service::version);
        let service = self
            .labels
            .into_iter()
            .fold(service, |service, (key, value)| service.label(key, value));
        if self.shared {
            service.shared()
        } else {
            service
        }
    }
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct InviteTerms {
    expires_in: f64,
    uses: Option<u32>,
    ephemeral: bool,
    admin: bool,
    name: Option<String>,
    tags: Vec<String>,
    services: Vec<String>,
}

impl InviteTerms {
    fn build(self) -> hopmesh::InviteTerms {
        // The library rejects a life of zero.
        let life = Duration::try_from_secs_f64(self.expires_in).unwrap_or_default();
        let terms = hopmesh::InviteTerms::new().expires_in(life).reusable();
        let terms = self
            .uses
            .into_iter()
            .fold(terms, hopmesh::InviteTerms::uses);
        let terms = self
            .name
            .into_iter()
            .fold(terms, hopmesh::InviteTerms::name);
        let terms = self.tags.into_iter().fold(terms, hopmesh::InviteTerms::tag);
        let terms = self
            .services
            .into_iter()
            .fold(terms, hopmesh::InviteTerms::service);
        let terms = if self.ephemeral {
            terms.ephemeral()
        } else {
            terms
        };
        if self.admin { terms.admin() } else { terms }
    }
}

/// The fields of Python's `Identity`, in its order.
pub(crate) type IdentityFields = (
    String,
    String,
    Vec<String>,
    bool,
    bool,
    Option<String>,
    Vec<String>,
);

pub(crate) fn identity(identity: Identity) -> IdentityFields {
    (
        identity.name,
        identity.id,
        identity.tags,
        identity.is_guest,
        identity.is_public,
        identity.user,
        identity.groups,
    )
}

/// An address as Python's `socket` has it.
pub(crate) fn pair(address: SocketAddr) -> (String, u16) {
    (address.ip().to_string(), address.port())
}

pub(crate) fn parse_ip(text: &str) -> hopmesh::Result<IpAddr> {
    text.parse().map_err(|_| {
        hopmesh::Error::InvalidInput(format!("{text:?} is not an IP address: resolve it first"))
    })
}
