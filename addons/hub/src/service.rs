//! Starts the hub and keeps it running.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::rc::Rc;

use anyhow::{Result, anyhow, bail};
use hub_broker::Broker;
use hub_switch::Switch;
use sdk::control::Caller;
use sdk::{GrantCache, KeptPorts, Node, Notifier, Options, Peers, Socket};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;

use crate::access::Access;
use crate::clients::Clients;
use crate::lan::Lan;
use crate::limits::{LINK_PORT, LOOPBACK_LISTENERS, NODE_PATIENCE};
use crate::links::Links;
use crate::names::Names;
use crate::reports::Reports;
use crate::runner::{Engines, Runner};
use crate::settings::Settings;
use crate::{PROGRAM, commands};

/// Creates the parts of the hub, connects them and runs them.
pub(crate) struct Hub {
    pub(crate) settings: Settings,
    pub(crate) access: Rc<Access>,
    pub(crate) engines: Rc<Engines>,
    pub(crate) names: Rc<Names>,
    pub(crate) clients: Rc<Clients>,
    pub(crate) lan: Rc<Lan>,
    pub(crate) reports: Rc<Reports>,
    pub(crate) links: Rc<Links>,
}

/// Runs the hub until a signal or a failure ends it.
pub(crate) async fn run(options: &Options, settings: Settings) -> Result<()> {
    let mut opened = None;
    let service = async {
        // These sockets queue connections until the node runs, which may be much later.
        let control = Socket::bind(&options.socket(PROGRAM))?;
        let mut ports = KeptPorts::inherit(LOOPBACK_LISTENERS)?;
        let mqtt = bind_loopback(&mut ports, settings.mqtt_port, "MQTT")?;
        let websocket = bind_loopback(&mut ports, settings.websocket_port, "WEBSOCKET")?;
        drop(ports);
        Notifier::from_environment().ready("listening");
        let node = tokio::select! {
            node = Node::connect(options) => node?,
            never = explain_waiting(&control) => never,
        };
        let hub = opened.insert(Rc::new(Hub::open(options, settings, node).await?));
        hub.listen(mqtt, websocket);
        hub.serve(options, &control).await
    };
    let result = sdk::serve(service).await;
    let Some(hub) = opened else { return result };
    let (topics, channels) = tokio::join!(hub.engines.topics.stop(), hub.engines.channels.stop());
    hub.reports.flush();
    hub.links.peers().withdraw().await;
    result.and(topics).and(channels)
}

impl Hub {
    async fn open(options: &Options, settings: Settings, node: Node) -> Result<Self> {
        let directory = options.create_directory(PROGRAM)?;
        let access = Rc::new(Access {
            cache: GrantCache::new(node.clone()),
            node: node.clone(),
        });
        let reports = Rc::new(Reports::default());
        let broker = |start, now| Broker::new(start, settings.broker(), now);
        let engines = Rc::new(Engines {
            topics: Runner::open(
                &directory,
                "topics",
                access.clone(),
                reports.clone(),
                broker,
            )?,
            channels: Runner::open(
                &directory,
                "channels",
                access.clone(),
                reports.clone(),
                Switch::new,
            )?,
        });
        let names = Rc::new(Names::open(&directory, node.clone()).await?);
        let peers = Peers::new(node.clone(), PROGRAM).await?;
        let links = Rc::new(Links::new(node.clone(), peers, engines.clone()));
        let clients = Rc::new(Clients::new(
            access.clone(),
            engines.clone(),
            names.clone(),
            reports.clone(),
            &settings,
        ));
        let lan = Rc::new(Lan::open(
            &directory,
            settings.clone(),
            clients.clone(),
            reports.clone(),
        )?);
        Ok(Self {
            settings,
            access,
            engines,
            names,
            clients,
            lan,
            reports,
            links,
        })
    }

    fn listen(self: &Rc<Self>, mqtt: Vec<TcpListener>, websocket: Vec<TcpListener>) {
        let hub = self.clone();
        self.accept(mqtt, self.settings.mqtt_port, async move |stream| {
            hub.clients.accept_mqtt(stream).await
        });
        let hub = self.clone();
        let accept_websocket = async move |stream| hub.clients.accept_websocket(stream).await;
        self.accept(websocket, self.settings.websocket_port, accept_websocket);
        let links = self.links.clone();
        self.accept(vec![], LINK_PORT, async move |stream| {
            links.accept(stream).await
        });
    }

    async fn serve(self: &Rc<Self>, options: &Options, control: &Socket) -> Result<()> {
        spawn_local(self.links.clone().dial_all());
        self.lan.refresh().await;
        tracing::info!("the hub is ready");

        let Engines { topics, channels } = &*self.engines;
        let set_owners = |owners| channels.with(|switch, now| switch.handle_owners(owners, now));
        let hub = self.clone();
        let answer = async move |request, caller| commands::answer(&hub, request, caller).await;
        let hub = self.clone();
        let report = move || commands::report(&hub);
        tokio::select! {
            failure = self.names.follow(set_owners) => failure,
            failure = topics.run() => failure,
            failure = channels.run() => failure,
            failure = self.access.node.replaced() => failure,
            never = self.links.peers().announce() => never,
            never = self.links.forget_former_members(&self.access) => never,
            never = self.lan.run() => never,
            never = self.reports.run() => never,
            never = sdk::control::serve(control, answer) => never,
            never = sdk::report::serve(options, PROGRAM, report) => never,
        }
    }

    /// Serves the loopback listeners, and the same port of the mesh addresses.
    fn accept(
        &self,
        local: Vec<TcpListener>,
        port: u16,
        serve: impl AsyncFn(TcpStream) + Clone + 'static,
    ) {
        for listener in local {
            spawn_local(sdk::accept(listener, serve.clone()));
        }
        spawn_local(sdk::listen_on_mesh(self.access.node.clone(), port, serve));
    }
}

/// Answers commands while the node is not running.
async fn explain_waiting(control: &Socket) -> ! {
    tokio::time::sleep(NODE_PATIENCE).await;
    let answer = async |_: commands::Request, mut caller: Caller| {
        caller
            .reply::<()>(Err(anyhow!(
                "the hub is waiting for the node: start that with `hopmesh up`"
            )))
            .await;
    };
    sdk::control::serve(control, answer).await
}

fn bind_loopback(ports: &mut KeptPorts, port: u16, setting: &str) -> Result<Vec<TcpListener>> {
    let mut listeners = vec![];
    for address in [
        IpAddr::from(Ipv4Addr::LOCALHOST),
        Ipv6Addr::LOCALHOST.into(),
    ] {
        match ports.bind((address, port).into()) {
            Ok(listener) => listeners.push(listener),
            Err(error) if address.is_ipv6() && error.kind() != ErrorKind::AddrInUse => {}
            Err(error) => bail!(
                "cannot listen on port {port}: {error}; free the port, or set \
                 HOPMESH_HUB_{setting}_PORT (see `hopmesh hub run --help`)"
            ),
        }
    }
    Ok(listeners)
}
