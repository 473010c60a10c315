//! Creates the parts of the manager, connects them and runs them. The picture in `lib.rs` shows
//! their order.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;

use anyhow::Result;
use api::WireRole;
use ipnet::IpNet;
use nsm_protocol::Authority;
use sdk::{Node, Notifier, Options, Peers, Records, Socket};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_local;
use tokio::time::Instant;

use crate::PROGRAM;
use crate::client::Clients;
use crate::device::Devices;
use crate::directory::Directory;
use crate::end::{End, GATEWAY};
use crate::endpoint::Endpoints;
use crate::gateway::Gateway;
use crate::grpc::{self, Handlers};
use crate::lease::{self, PeerLeases};
use crate::limits::LINK_PORT;
use crate::link::Links;
use crate::message::Call;
use crate::policy::Policy;
use crate::registry::Registry;
use crate::report::report;
use crate::search::RoundRobin;
use crate::table::{Output, Table};

/// No part refers to this struct. Each receives only the parts that it uses.
struct Manager {
    node_id: String,
    directory: watch::Sender<Directory>,
    policy: Rc<Policy>,
    table: Rc<Table>,
    endpoints: Rc<Endpoints>,
    links: Rc<Links>,
    peer_leases: Rc<PeerLeases>,
    handlers: Rc<Handlers>,
}

/// Runs the manager until it fails. Vwires and records stay for the time of their leases, so a
/// restart keeps them.
pub(crate) async fn run(options: Options, excluded: Vec<IpNet>) -> Result<()> {
    let socket = Socket::bind(&options.socket(PROGRAM))?;
    let workloads = Socket::bind(&workload_socket(&options))?;
    socket.accept_descriptors();
    workloads.accept_descriptors();
    // The sockets queue connections until the node runs, which may be much later.
    Notifier::from_environment().ready("listening");
    let node = Node::connect(&options).await?;
    let status = node
        .client()?
        .diagnosis()
        .status(api::StatusRequest::default())
        .await?
        .into_inner();
    let node_name = status.node.unwrap_or_default().name;
    let authority = Authority::open(
        &options.create_directory(PROGRAM)?,
        &options.network,
        &node_name,
    )?;
    let policy_changes = node.changes();
    let records = node.records(&format!("{PROGRAM}/")).await?;
    let peers = Peers::new(node.clone(), PROGRAM).await?;
    let (output_sender, outputs) = mpsc::unbounded_channel();
    let manager = Rc::new(Manager::new(
        node.clone(),
        peers,
        options.clone(),
        excluded,
        output_sender,
    ));
    spawn_local(manager.clone().handle_outputs(outputs));
    manager.read_directory(&records).await;
    lease::restore(&manager.table).await?;
    let links = manager.links.clone();
    spawn_local(sdk::listen_on_mesh(
        node.clone(),
        LINK_PORT,
        async move |socket| links.accept(socket).await,
    ));
    tracing::info!("the manager is ready");
    let own = manager.clone();
    let report = move || report(&own.table, &own.directory.borrow(), &own.handlers);
    tokio::select! {
        failure = node.replaced() => failure,
        failure = manager.follow_network(policy_changes, records) => failure,
        never = manager.links.run() => never,
        never = lease::keep_in_node(&manager.table) => never,
        never = lease::close_expired(&manager.table) => never,
        never = manager.handlers.registry.run() => never,
        never = grpc::serve(manager.handlers.clone(), &socket, authority.clone()) => never,
        never = sdk::report::serve(&options, PROGRAM, report) => never,
        never = nsm_protocol::serve_workloads(&workloads.listener, authority) => never,
    }
}

pub(crate) fn workload_socket(options: &Options) -> PathBuf {
    options.socket(PROGRAM).with_extension("spiffe.sock")
}

impl Manager {
    fn new(
        node: Node,
        peers: Peers,
        options: Options,
        excluded: Vec<IpNet>,
        outputs: mpsc::UnboundedSender<Output>,
    ) -> Self {
        let directory = watch::Sender::<Directory>::default();
        let policy = Rc::new(Policy::new(node.clone(), directory.subscribe()));
        let devices = Devices {
            node: node.clone(),
            helper: nsm_helper::socket(options.state_dir.as_deref()),
        };
        let table = Rc::new(Table::new(devices, outputs));
        let registry = Rc::new(Registry::new(
            node.clone(),
            policy.clone(),
            directory.subscribe(),
            table.clone(),
        ));
        let endpoints = Rc::new(Endpoints {
            policy: policy.clone(),
            directory: directory.subscribe(),
            registry: registry.clone(),
            table: table.clone(),
            started: Instant::now(),
        });
        let links = Rc::new(Links::new(node.id.clone(), peers, endpoints.clone()));
        let peer_leases = Rc::new(PeerLeases::new(table.clone(), links.clone()));

        let clients = Clients {
            excluded,
            policy: policy.clone(),
            directory: directory.subscribe(),
            table: table.clone(),
            links: links.clone(),
            gateway: Gateway {
                options,
                table: table.clone(),
            },
            turns: RefCell::new(RoundRobin::new(u16::from_ne_bytes(sdk::random()))),
        };
        let handlers = Rc::new(Handlers {
            clients,
            registry,
            failed_requests: 0.into(),
        });
        Self {
            node_id: node.id,
            directory,
            policy,
            table,
            endpoints,
            links,
            peer_leases,
            handlers,
        }
    }

    async fn handle_outputs(self: Rc<Self>, mut outputs: mpsc::UnboundedReceiver<Output>) {
        while let Some(output) = outputs.recv().await {
            match output {
                Output::Renew(node) => self.peer_leases.start(node),
                Output::CloseOnward { end, done } => {
                    let manager = self.clone();
                    spawn_local(async move {
                        let _expires = manager.close_onward(&end).await;
                        drop(done);
                    });
                }
            }
        }
    }

    async fn close_onward(&self, end: &End) -> tonic::Result<()> {
        match end.role() {
            WireRole::Client => self
                .links
                .call(&end.vwire.peer_id, Call::Close(end.vwire.number))
                .await
                .map(drop),
            WireRole::Endpoint => self.endpoints.close_onward(end).await,
            WireRole::Guest => Ok(()),
            GATEWAY => self.handlers.clients.gateway.close_onward(end).await,
        }
    }

    /// Applies changes of the policy and of the records, also to existing vwires.
    async fn follow_network(
        &self,
        mut policy_changes: watch::Receiver<u64>,
        mut records: watch::Receiver<Records>,
    ) -> Result<()> {
        loop {
            for end in self.table.all() {
                if let Some(reason) = self.policy.violation(&end).await {
                    self.table.spawn_close(end, reason);
                }
            }
            tokio::select! {
                Ok(()) = policy_changes.changed() => {}
                changed = records.changed() => changed?,
            }
            self.read_directory(&records).await;
        }
    }

    async fn read_directory(&self, records: &watch::Receiver<Records>) {
        let records = records.borrow().clone();
        self.directory
            .send_replace(Directory::new(records, &self.node_id, &self.policy).await);
    }
}
