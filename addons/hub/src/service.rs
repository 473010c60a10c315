//! Starts the hub and keeps it running.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::rc::Rc;

use anyhow::{Result, bail};
use hub_broker::Broker;
use hub_switch::Switch;
use sdk::{Node, Notifier, Options, Peers, Quota, Socket};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;

use crate::access::Access;
use crate::clients::{self, Refusal};
use crate::limits::{CLIENT_CONNECTIONS_MAX, LINK_PORT};
use crate::links::{self, Links};
use crate::names::Names;
use crate::runner::Runner;
use crate::{PROGRAM, commands, origin};

/// The options of `hub run`. The service reads them from the environment.
#[derive(Debug, clap::Args)]
pub(crate) struct Settings {
    /// Port for MQTT clients, on loopback and on the mesh addresses
    #[arg(long, env = "HOPMESH_HUB_MQTT_PORT", value_name = "PORT", default_value_t = 1883, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) mqtt_port: u16,
    /// Port for webmesh, and for MQTT over WebSocket
    #[arg(long, env = "HOPMESH_HUB_WEBSOCKET_PORT", value_name = "PORT", default_value_t = 8083, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) websocket_port: u16,
    /// Origin of web pages that may connect, besides those from localhost
    #[arg(long = "origin", env = "HOPMESH_HUB_ORIGINS", value_name = "URL", value_delimiter = ',', value_parser = origin::parse)]
    pub(crate) origins: Vec<String>,
}

/// The parts that all tasks share.
pub(crate) struct Hub {
    pub(crate) settings: Settings,
    pub(crate) node: Node,
    pub(crate) access: Rc<Access>,
    pub(crate) topics: Runner<Broker>,
    pub(crate) channels: Runner<Switch>,
    pub(crate) names: Names,
    pub(crate) links: Links,
    pub(crate) clients: Quota<String>,
    pub(crate) refused: RefCell<BTreeMap<Refusal, u64>>,
}

/// Runs the hub until a signal or a failure ends it.
pub(crate) async fn run(options: &Options, settings: Settings) -> Result<()> {
    let started = OnceCell::new();
    let result = sdk::serve(async {
        let socket = Socket::bind(&options.socket(PROGRAM))?;
        let (mqtt, websocket) = (bind_loopback(settings.mqtt_port, "MQTT")?, bind_loopback(settings.websocket_port, "WEBSOCKET")?);
        // The sockets queue connections until the node runs, which may be much later.
        Notifier::from_environment().ready("listening");
        let hub = Hub::open(options, settings).await?;
        let hub = started.get_or_init(|| Rc::new(hub));
        listen(hub, mqtt, hub.settings.mqtt_port, async |hub, stream| clients::accept_mqtt(hub, stream).await);
        listen(hub, websocket, hub.settings.websocket_port, async |hub, stream| clients::accept_websocket(hub, stream).await);
        listen(hub, vec![], LINK_PORT, links::accept);
        spawn_local(links::dial_all(hub.clone()));
        tracing::info!("the hub is ready");
        let shared = hub.clone();
        tokio::select! {
            failure = hub.names.follow(|owners| hub.channels.with(|switch, now| switch.handle_owners(owners, now))) => failure,
            failure = hub.topics.run() => failure,
            failure = hub.channels.run() => failure,
            failure = hub.node.replaced() => failure,
            never = hub.links.peers.announce() => never,
            never = sdk::control::serve(&socket, async move |request, caller| commands::answer(&shared, request, caller).await) => never,
        }
    })
    .await;
    if let Some(hub) = started.get() {
        hub.links.peers.withdraw().await;
    }
    result
}

impl Hub {
    async fn open(options: &Options, settings: Settings) -> Result<Self> {
        let directory = options.create_directory(PROGRAM)?;
        let node = Node::connect(options).await?;
        let access = Rc::new(Access::new(node.clone()));
        Ok(Self {
            topics: Runner::open(&directory.join("topics"), &node.id, access.clone(), Broker::new)?,
            channels: Runner::open(&directory.join("channels"), &node.id, access.clone(), Switch::new)?,
            names: Names::open(&directory.join("names"), node.clone()).await?,
            links: Links::new(Peers::new(node.clone(), PROGRAM).await?),
            clients: Quota::new(CLIENT_CONNECTIONS_MAX),
            refused: RefCell::default(),
            settings,
            node,
            access,
        })
    }

    pub(crate) fn count(&self, refusal: Refusal) {
        *self.refused.borrow_mut().entry(refusal).or_default() += 1;
    }
}

fn bind_loopback(port: u16, setting: &str) -> Result<Vec<TcpListener>> {
    let mut listeners = vec![];
    for address in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
        match sdk::bind((address, port).into()) {
            Ok(listener) => listeners.push(listener),
            Err(error) if address.is_ipv6() && error.kind() != ErrorKind::AddrInUse => {}
            Err(error) => bail!(
                "cannot listen on port {port}: {error}; free the port, or set HOPMESH_HUB_{setting}_PORT (see `hopmesh hub run --help`)"
            ),
        }
    }
    Ok(listeners)
}

/// Serves the loopback listeners, and the same port of the mesh addresses.
fn listen(
    hub: &Rc<Hub>,
    loopback: Vec<TcpListener>,
    port: u16,
    serve: impl AsyncFn(&Rc<Hub>, TcpStream) + Copy + 'static,
) {
    let shared = hub.clone();
    let serve = async move |stream| serve(&shared, stream).await;
    for listener in loopback {
        spawn_local(sdk::accept(listener, serve.clone()));
    }
    spawn_local(sdk::listen_on_mesh(hub.node.clone(), port, serve));
}
