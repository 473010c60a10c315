//! Starts the owner's agent and keeps it running.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::rc::Rc;
use std::time::Instant;

use anyhow::{Context, Result};
use clap::builder::BoolishValueParser;
use sdk::{Node, Notifier, Options, Socket};
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::limits::{HTTPS_PORT, NODE_RESTART, PORT, RECORD_TTL, REGISTER_INTERVAL};
use crate::link::Link;
use crate::location::{Location, is_in_mesh, public_ips};
use crate::message::RendezvousId;
use crate::network::{Bootstrap, Network};
use crate::registration::{self, Registrations};
use crate::report::report;
use crate::shares::{Share, Shared, Shares};
use crate::web::{self, Web};
use crate::{PROGRAM, commands, directory, gateway, reception, rendezvous};

/// The options of `share run`. The service reads them from the environment.
#[derive(Debug, clap::Args)]
pub(crate) struct Settings {
    /// UDP port for visitors [default: 7890, or any port if that is in use]
    #[arg(long, env = "HOPMESH_SHARE_PORT", value_name = "PORT")]
    port: Option<u16>,
    /// Address at which the internet reaches that port, if no interface has it
    #[arg(long, env = "HOPMESH_SHARE_PUBLIC_ADDRESS", value_name = "IP")]
    public_address: Option<IpAddr>,
    /// TCP port for browsers; it is open only after `hopmesh share certificate`
    #[arg(long, env = "HOPMESH_SHARE_HTTPS_PORT", value_name = "PORT", default_value_t = HTTPS_PORT)]
    pub(crate) https_port: u16,
    /// Do not introduce or relay the visitors of other members
    #[arg(long, env = "HOPMESH_SHARE_NO_GATEWAY", value_parser = BoolishValueParser::new())]
    pub(crate) no_gateway: bool,
    /// Do not use the DHT; visitors then need a member with a public address
    #[arg(long, env = "HOPMESH_SHARE_NO_DHT", value_parser = BoolishValueParser::new())]
    pub(crate) no_dht: bool,
    #[command(flatten)]
    pub(crate) bootstrap: Bootstrap,
}

impl Settings {
    /// Whether the node's `[dht]` settings apply. The agent's own take precedence.
    pub(crate) fn follows_node(&self) -> bool {
        !self.no_dht && self.bootstrap.is_default()
    }
}

/// The parts that all tasks share.
pub(crate) struct Agent {
    pub(crate) settings: Settings,
    pub(crate) directory: PathBuf,
    pub(crate) node: Node,
    pub(crate) network: Rc<Network>,
    pub(crate) shares: Shares,
    pub(crate) registrations: Registrations,
    pub(crate) web: Web,
}

/// Runs the agent until a signal or a failure ends it.
pub(crate) async fn run(options: &Options, settings: Settings) -> Result<()> {
    let mut started = None;
    let mut must_restart = false;
    let result = sdk::serve(async {
        let socket = Socket::bind(&options.socket(PROGRAM))?;
        let agent = &*started.insert(Rc::new(Agent::open(options, settings).await?));
        for shared in agent.shares.all() {
            spawn_local(maintain(agent.clone(), shared));
        }
        tracing::info!(
            "the agent is ready on udp/{}",
            agent.network.socket.local.port()
        );
        // These three parts get their own tasks, because each message wakes them and would
        // otherwise poll all other parts too.
        let gateway = spawn_local(gateway::run(agent.clone()));
        let registration = spawn_local(registration::run(agent.clone()));
        spawn_local(rendezvous::run(agent.clone()));
        let own = agent.clone();
        let answer = async move |request, caller| commands::answer(&own, request, caller).await;
        let reporter = agent.clone();
        tokio::select! {
            failure = reception::run(agent) => failure,
            failure = gateway => failure?,
            failure = web::run(agent) => failure,
            failure = registration => failure?,
            failure = agent.node.replaced() => failure,
            () = agent.dht_replaced(), if agent.settings.follows_node() => {
                must_restart = true;
                Ok(())
            }
            never = agent.shares.keep_saved() => never,
            never = sdk::control::serve(&socket, answer) => never,
            never = sdk::report::serve(options, PROGRAM, move || report(&reporter)) => never,
        }
    })
    .await;
    let Some(agent) = started else { return result };
    agent.network.close().await;
    result.and(agent.shares.save())?;
    if must_restart { restart() } else { Ok(()) }
}

/// Replaces this process with a new agent, because there may be no service manager to start one.
fn restart() -> Result<()> {
    tracing::info!("the node's `[dht] bootstrap` has changed: starting again");
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let mut command = Command::new(std::env::current_exe()?);
    Err(command.arg0(name).args(arguments).exec())
        .context("cannot restart: start this program again")
}

/// The task of one share, from its creation or the agent's start until its removal.
pub(crate) async fn maintain(agent: Rc<Agent>, shared: Rc<Shared>) {
    spawn_local(web::owner::serve(agent.clone(), shared.clone()));
    tokio::select! {
        () = agent.shares.retire(&shared) => {}
        () = directory::advertise(&agent, &shared), if agent.uses_dht(&shared.share) => {}
        never = rendezvous::publish(&agent, &shared), if agent.uses_dht(&shared.share) => never,
    }
}

impl Agent {
    async fn open(options: &Options, settings: Settings) -> Result<Self> {
        let directory = options.create_directory(PROGRAM)?;
        let mut shares = Shares::open(directory.join("shares"))?;
        let network = match Network::new(settings.port.unwrap_or(PORT), &settings.bootstrap) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && settings.port.is_none() => {
                Network::new(0, &settings.bootstrap)
            }
            network => network,
        };
        let network =
            network.context("cannot open the UDP port; choose another with HOPMESH_SHARE_PORT")?;
        // The control socket queues commands until the node runs, which may be much later.
        Notifier::from_environment().ready("listening");
        let node = Node::connect(options).await?;
        shares.bind_to_node(&node.id);
        if settings.follows_node()
            && let Some(hosts) = bootstrap_of(&node).await
        {
            network.dht.hosts.replace(hosts);
        }
        let web = Web::new(&node).await?;
        Ok(Self {
            settings,
            directory,
            node,
            network,
            shares,
            web,
            registrations: Registrations::default(),
        })
    }

    /// Returns when the node has come back with other bootstrap nodes. Our client must then forget
    /// the nodes of the previous DHT, so the agent starts again.
    async fn dht_replaced(&self) {
        let mut changes = self.node.changes();
        loop {
            let hosts = bootstrap_of(&self.node).await;
            if hosts.is_some_and(|hosts| hosts != *self.network.dht.hosts.borrow()) {
                return;
            }
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Whether the node is down. The agent then neither admits visitors nor relays traffic.
    pub(crate) fn is_paused(&self) -> bool {
        !self.node.is_running()
    }

    /// Returns when the node has been down for longer than a restart takes.
    pub(crate) async fn node_is_down(&self) {
        loop {
            self.node.await_running(false).await;
            if timeout(NODE_RESTART, self.node.await_running(true))
                .await
                .is_err()
            {
                return;
            }
        }
    }

    pub(crate) fn uses_dht(&self, share: &Share) -> bool {
        !self.settings.no_dht && !share.no_dht
    }

    /// Whether the member with this node ID is an admin; `None` if the node does not know.
    pub(crate) async fn is_admin(&self, id: &str) -> Option<bool> {
        let member = self.node.member(id).await.ok()?;
        Some(member.roles.iter().any(|role| role == "admin"))
    }

    /// A link with the current location. All links of a share are equivalent.
    pub(crate) fn link(&self, share: &Share) -> Link {
        let nodes = self
            .network
            .dht
            .with(|client| client.nodes())
            .into_iter()
            .map(Into::into)
            .collect();
        Link::sign(
            share,
            &Location {
                nodes,
                ..self.location(share.rendezvous.id())
            },
        )
    }

    /// The current location, without DHT nodes.
    pub(crate) fn location(&self, id: RendezvousId) -> Location {
        let direct = self.public_addresses();
        let by_dht = self
            .network
            .dht
            .with(|client| client.reflexive())
            .map(SocketAddr::from);
        let reflexive = by_dht
            .filter(|address| !is_in_mesh(address.ip()))
            .or(self.registrations.reflexive());
        Location {
            port: self.network.socket.local.port(),
            reflexive: reflexive
                .into_iter()
                .filter(|address| !direct.contains(address))
                .collect(),
            gateways: self.registrations.gateways(id),
            nodes: vec![],
            direct,
        }
    }

    /// The socket's public addresses, IPv4 first. A firewall may still block them.
    pub(crate) fn public_addresses(&self) -> Vec<SocketAddr> {
        let ips = self
            .settings
            .public_address
            .map_or_else(public_ips, |ip| vec![ip]);
        ips.into_iter()
            .map(|ip| (ip, self.network.socket.local.port()).into())
            .collect()
    }

    /// Keeps this node's application record `name` equal to `value`. An empty value means no
    /// record.
    pub(crate) async fn announce(&self, name: &str, value: impl Fn() -> Vec<u8>) -> Result<()> {
        let records = self.node.records(name).await?;
        let own = (name.to_owned(), self.node.id.clone());
        let mut renew_at = Instant::now();
        let mut changes = self.shares.changes();
        loop {
            let name = name.to_owned();
            let value = value();
            let differs = records
                .borrow()
                .get(&own)
                .map_or(&[][..], |record| &record.value)
                != value;
            if let Ok(client) = self.node.client() {
                if value.is_empty() && differs {
                    let _retried = client
                        .records()
                        .delete(api::DeleteRecordRequest { name })
                        .await;
                } else if !value.is_empty() && (differs || Instant::now() >= renew_at) {
                    let request = api::PutRecordRequest {
                        name,
                        value,
                        ttl_s: Some(RECORD_TTL.as_secs() as u32),
                    };
                    if client.records().put(request).await.is_ok() {
                        renew_at = Instant::now() + RECORD_TTL / 2;
                    }
                }
            }
            let _due = timeout(REGISTER_INTERVAL, changes.changed()).await;
        }
    }
}

/// The DHT nodes that the node contacts first; `None` if it does not answer.
async fn bootstrap_of(node: &Node) -> Option<Vec<String>> {
    let client = node.client().ok()?;
    let reply = client.diagnosis().netcheck(api::NetcheckRequest {}).await;
    let hosts = reply.ok()?.into_inner().dht?.bootstrap;
    Some(if hosts.is_empty() {
        dht::ROUTERS.map(String::from).into()
    } else {
        hosts
    })
}
