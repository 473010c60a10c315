//! Starts the manager and keeps it running.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::Result;
use ipnet::IpNet;
use nsm_protocol::{Authority, Dialled};
use sdk::{Node, Notifier, Options, Peers, Records, Socket};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::Instant;
use tonic::Status;

use crate::access::Access;
use crate::directory::Directory;
use crate::end::Ends;
use crate::lease::Leases;
use crate::limits::LINK_PORT;
use crate::link::Links;
use crate::monitor::Monitors;
use crate::registry::Registry;
use crate::{PROGRAM, grpc};

/// The name of our segment in a path.
pub(crate) const SEGMENT: &str = "hopmesh-nsm";

/// The parts that all tasks share.
pub(crate) struct Manager {
    pub(crate) options: Options,
    pub(crate) excluded: Vec<IpNet>,
    pub(crate) started: Instant,
    pub(crate) node: Node,
    pub(crate) access: Access,
    pub(crate) directory: watch::Sender<Directory>,
    pub(crate) registry: Registry,
    pub(crate) ends: Ends,
    pub(crate) leases: Leases,
    pub(crate) links: Links,
    pub(crate) monitors: Monitors,
    /// The position of the round robin for each set of candidates, by a hash of the set.
    pub(crate) turns: RefCell<BTreeMap<u16, usize>>,
}

/// Runs the manager until it fails. Wires and records stay for the time of their leases, so a restart keeps them.
pub(crate) async fn run(options: Options, excluded: Vec<IpNet>) -> Result<()> {
    let (socket, workloads) =
        (Socket::bind(&options.socket(PROGRAM))?, Socket::bind(&workload_socket(&options))?);
    // The sockets queue connections until the node runs, which may be much later.
    Notifier::from_environment().ready("listening");
    let node = Node::connect(&options).await?;
    let status = node.client()?.diagnosis().status(api::StatusRequest::default()).await?.into_inner();
    let authority = Authority::open(
        &options.create_directory(PROGRAM)?,
        &options.network,
        &status.node.unwrap_or_default().name,
    )?;
    let (policy, records) = (node.changes(), node.records(&format!("{PROGRAM}/")).await?);
    let manager = Rc::new(Manager {
        access: Access::new(node.clone()),
        links: Links::new(Peers::new(node.clone(), PROGRAM).await?),
        directory: watch::Sender::default(),
        registry: Registry::default(),
        ends: Ends::new(),
        leases: Leases::default(),
        monitors: Monitors::default(),
        turns: RefCell::default(),
        started: Instant::now(),
        node: node.clone(),
        options,
        excluded,
    });
    manager.read_directory(&records).await;
    manager.restore().await?;
    let shared = manager.clone();
    spawn_local(sdk::listen_on_mesh(node.clone(), LINK_PORT, async move |stream| {
        if let Err(error) = shared.accept(stream).await {
            tracing::debug!("a link has ended: {error:#}");
        }
    }));
    tracing::info!("the manager is ready");
    tokio::select! {
        failure = node.replaced() => failure,
        failure = manager.follow_network(policy, records) => failure,
        never = manager.links.peers.announce() => never,
        never = manager.follow_node() => never,
        never = manager.sweep() => never,
        never = manager.renew_records() => never,
        never = grpc::serve(&manager, &socket, authority.clone()) => never,
        never = nsm_protocol::serve_workloads(&workloads.listener, authority) => never,
    }
}

pub(crate) fn workload_socket(options: &Options) -> PathBuf {
    options.socket(PROGRAM).with_extension("spiffe.sock")
}

/// Connects to the manager of a network.
pub(crate) async fn dial(socket: &Path, network: &str) -> Result<Dialled, Status> {
    nsm_protocol::dial(socket).await.map_err(|error| {
        Status::unavailable(format!(
            "cannot reach the manager of the network {network}: {error}; start it with `systemctl enable --now hopmesh-nsm@{network}`"
        ))
    })
}

impl Manager {
    /// Applies changes of the policy and of the records, also to existing wires.
    async fn follow_network(
        self: &Rc<Self>,
        mut policy: watch::Receiver<u64>,
        mut records: watch::Receiver<Records>,
    ) -> Result<()> {
        loop {
            self.review().await;
            tokio::select! {
                Ok(()) = policy.changed() => self.access.reload().await,
                changed = records.changed() => changed?,
            }
            self.read_directory(&records).await;
        }
    }

    async fn read_directory(&self, records: &watch::Receiver<Records>) {
        let records = records.borrow().clone();
        self.directory.send_replace(Directory::new(records, &self.node.id, &self.access).await);
    }
}
