//! Starts the hub and keeps it running.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::rc::Rc;

use anyhow::{Result, bail};
use hub_broker::Broker;
use hub_switch::Switch;
use sdk::{Node, Notifier, Options, Peers, Socket};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;

use crate::access::Access;
use crate::clients::Clients;
use crate::commands::Commands;
use crate::limits::LINK_PORT;
use crate::links::Links;
use crate::names::Names;
use crate::runner::{Engines, Runner};
use crate::{PROGRAM, origin};

/// The options of `hub run`. The service reads them from the environment.
#[derive(Debug, clap::Args)]
pub(crate) struct Settings {
    /// Port for MQTT clients, on loopback and on the mesh addresses
    #[arg(long, env = "HOPMESH_HUB_MQTT_PORT", value_name = "PORT", default_value_t = 1883, value_parser = clap::value_parser!(u16).range(1..))]
    mqtt_port: u16,
    /// Port for webmesh, and for MQTT over WebSocket
    #[arg(long, env = "HOPMESH_HUB_WEBSOCKET_PORT", value_name = "PORT", default_value_t = 8083, value_parser = clap::value_parser!(u16).range(1..))]
    websocket_port: u16,
    /// Origin of web pages that may connect, besides those from localhost
    #[arg(long = "origin", env = "HOPMESH_HUB_ORIGINS", value_name = "URL", value_delimiter = ',', value_parser = origin::parse)]
    origins: Vec<String>,
}

/// Creates the parts of the hub, connects them and runs them.
struct Hub {
    node: Node,
    engines: Rc<Engines>,
    names: Rc<Names>,
    clients: Rc<Clients>,
    links: Rc<Links>,
    commands: Rc<Commands>,
}

/// The sockets that are bound before the node runs. They queue connections until then, which may be much later.
struct Sockets {
    control: Socket,
    mqtt: Vec<TcpListener>,
    websocket: Vec<TcpListener>,
}

/// Runs the hub until a signal or a failure ends it.
pub(crate) async fn run(options: &Options, settings: Settings) -> Result<()> {
    let mut opened = None;
    let service = async {
        let sockets = Sockets {
            control: Socket::bind(&options.socket(PROGRAM))?,
            mqtt: bind_loopback(settings.mqtt_port, "MQTT")?,
            websocket: bind_loopback(settings.websocket_port, "WEBSOCKET")?,
        };
        Notifier::from_environment().ready("listening");
        opened.insert(Hub::open(options, &settings).await?).serve(sockets, &settings).await
    };
    let result = sdk::serve(service).await;
    if let Some(hub) = opened {
        hub.links.peers().withdraw().await;
    }
    result
}

impl Hub {
    async fn open(options: &Options, settings: &Settings) -> Result<Self> {
        let directory = options.create_directory(PROGRAM)?;
        let node = Node::connect(options).await?;
        let access = Rc::new(Access::new(node.clone()));
        let engines = Rc::new(Engines {
            topics: Runner::open(&directory.join("topics"), &node.id, access.clone(), Broker::new)?,
            channels: Runner::open(&directory.join("channels"), &node.id, access.clone(), Switch::new)?,
        });
        let names = Rc::new(Names::open(&directory.join("names"), node.clone()).await?);
        let peers = Peers::new(node.clone(), PROGRAM).await?;
        let links = Rc::new(Links::new(node.id.clone(), peers, engines.clone()));
        let origins = settings.origins.clone();
        let clients = Rc::new(Clients::new(access.clone(), engines.clone(), names.clone(), origins));
        let commands = Rc::new(Commands {
            mqtt_port: settings.mqtt_port,
            websocket_port: settings.websocket_port,
            node: node.clone(),
            access,
            engines: engines.clone(),
            names: names.clone(),
            clients: clients.clone(),
            links: links.clone(),
        });
        Ok(Self { node, engines, names, clients, links, commands })
    }

    async fn serve(&self, sockets: Sockets, settings: &Settings) -> Result<()> {
        let clients = self.clients.clone();
        self.listen(sockets.mqtt, settings.mqtt_port, async move |stream| clients.accept_mqtt(stream).await);
        let clients = self.clients.clone();
        let accept_websocket = async move |stream| clients.accept_websocket(stream).await;
        self.listen(sockets.websocket, settings.websocket_port, accept_websocket);
        let links = self.links.clone();
        self.listen(vec![], LINK_PORT, async move |stream| links.accept(stream).await);
        spawn_local(self.links.clone().dial_all());
        tracing::info!("the hub is ready");

        let Engines { topics, channels } = &*self.engines;
        let set_owners = |owners| channels.with(|switch, now| switch.handle_owners(owners, now));
        let commands = self.commands.clone();
        let answer = async move |request, caller| commands.answer(request, caller).await;
        tokio::select! {
            failure = self.names.follow(set_owners) => failure,
            failure = topics.run() => failure,
            failure = channels.run() => failure,
            failure = self.node.replaced() => failure,
            never = self.links.peers().announce() => never,
            never = sdk::control::serve(&sockets.control, answer) => never,
        }
    }

    /// Serves the loopback listeners, and the same port of the mesh addresses.
    fn listen(
        &self,
        loopback: Vec<TcpListener>,
        port: u16,
        serve: impl AsyncFn(TcpStream) + Clone + 'static,
    ) {
        for listener in loopback {
            spawn_local(sdk::accept(listener, serve.clone()));
        }
        spawn_local(sdk::listen_on_mesh(self.node.clone(), port, serve));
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
