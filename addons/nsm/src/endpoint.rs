//! The endpoint's end of a wire: answers the client's manager, and calls the registered program.

use std::os::fd::OwnedFd;
use std::rc::Rc;

use api::{OpenWireRequest, WireRole};
use nsm_protocol::connection::monitor_connection_client::MonitorConnectionClient;
use nsm_protocol::connection::{Connection, Mechanism, MonitorScopeSelector};
use nsm_protocol::networkservice::NetworkServiceRequest;
use nsm_protocol::networkservice::network_service_client::NetworkServiceClient;
use nsm_protocol::registry::NetworkServiceEndpoint;
use nsm_protocol::{Dialled, Peer, path};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tonic::{Result, Status};

use crate::access::OFFER;
use crate::device::{self, KERNEL, new_wire};
use crate::directory::ETHERNET;
use crate::end::{End, Key, annotate, annotation, describe};
use crate::limits::{ENDPOINT_TIMEOUT, LEASE};
use crate::manager::{Manager, SEGMENT};
use crate::message::{Call, Open, Reply, State};
use crate::{plan, selection};

/// The server of a local endpoint.
pub(crate) struct Server {
    pub(crate) owner: Peer,
    pub(crate) socket_file: OwnedFd,
    /// Our connection to it, and the task that monitors it.
    pub(crate) connection: Mutex<Option<(Dialled, JoinSet<Result<()>>)>>,
}

impl Manager {
    /// Answers the manager of a node, which can reach only the wires of that node.
    pub(crate) async fn answer(self: &Rc<Self>, node: &str, call: Call) -> Result<Reply> {
        let (key, mut reply) =
            (|number| Key::Number(WireRole::Endpoint, node.into(), number), Reply::default());
        match call {
            Call::Open(open) => {
                let key = key(open.number);
                let _lock = self.ends.lock(&key).await;
                let end = self.serve(node, *open, self.ends.get(&key)).await?;
                self.commit(&end);
                reply.context = end.connection().context;
            }
            Call::Close(number) => {
                let _lock = self.ends.lock(&key(number)).await;
                if let Some(end) = self.ends.get(&key(number)) {
                    self.remove(&end, "the client's end has closed").await;
                }
            }
            Call::Renew(renewed) => reply.notices = self.renew_for(node, &renewed.numbers),
            Call::Poll(()) => reply.notices = self.leases.poll(node).await,
        }
        Ok(reply)
    }

    pub(crate) async fn close_at_endpoint(self: &Rc<Self>, end: &End) -> Result<()> {
        let mut connection = end.connection();
        let (server, _) = self.local_endpoint(&connection.network_service_endpoint_name)?;
        if connection.path.is_none() || server.owner.uid != end.state.borrow().owner.uid {
            return Ok(());
        }
        let close = async |dialled: Dialled| {
            prepare(&dialled.peer, &mut connection);
            NetworkServiceClient::new(dialled.channel).close(connection).await.map(drop)
        };
        self.with_server(&server, close).await
    }

    async fn serve(self: &Rc<Self>, node: &str, open: Open, known: Option<Rc<End>>) -> Result<Rc<End>> {
        let server = self.admit(node, &open).await?;
        let (wanted, owner) = (open.connection, (&server.owner).into());
        let context = wanted.context.unwrap_or_default();
        if open.is_refresh || known.is_some() {
            let is_same = |end: &Rc<End>| {
                let state = end.state.borrow();
                (state.owner.uid, state.peer_uid) == (server.owner.uid, open.uid)
                    && end.wire.service == wanted.network_service
                    && state.connection.network_service_endpoint_name == wanted.network_service_endpoint_name
            };
            let end = known.filter(is_same).ok_or_else(|| Status::not_found("the wire has closed"))?;
            end.confirmed.set(Instant::now());
            let mut state = State { owner, ..end.state.borrow().clone() };
            state.connection.labels = wanted.labels;
            state.connection.context = Some(plan::for_endpoint(context, state.connection.context));
            return self.ask_server(&end, &server, state).await.map(|()| end);
        }
        let wire = OpenWireRequest {
            peer_id: node.into(),
            number: open.number,
            is_ethernet: wanted.payload == ETHERNET,
            ..new_wire(WireRole::Endpoint, &wanted.network_service)
        };
        let connection = Connection {
            id: wire.id.clone(),
            context: None,
            mechanism: None,
            path: None,
            state: 0,
            ..wanted
        };
        let mut state = State { connection, owner, peer_uid: open.uid, device: vec![] };
        let end = self.ends.create(wire, state.clone())?;
        let opened = self.open_in_node(&end).await?;
        let addresses = context.ip_context.as_ref().map(|ip| ip.src_ip_addrs.join(",")).unwrap_or_default();
        let context = state.connection.context.insert(plan::for_endpoint(context, None));
        context.mtu = plan::mtu(opened.mtu, context.mtu);
        identify(&mut state, &opened.peer);
        annotate(&mut state.connection, "addresses", &addresses);
        self.keep_if(self.ask_server(&end, &server, state).await, end).await
    }

    /// Repeats the checks of the client's manager, which may be hostile or have older records.
    async fn admit(&self, node: &str, open: &Open) -> Result<Rc<Server>> {
        let (wanted, service) = (&open.connection, &open.connection.network_service);
        device::check_size(wanted)?;
        self.authorize_client(node, open.uid, service, wanted).await?;
        let (server, endpoint) = self.local_endpoint(&wanted.network_service_endpoint_name)?;
        self.access.require(&self.node.id, server.owner.uid, OFFER, service).await?;
        let directory = self.directory.borrow();
        let definition = directory.service(service);
        if !open.is_refresh && selection::is_pass_through(&definition, &wanted.labels) {
            let offers = directory.offers.get(service).into_iter().flatten();
            let mut own = offers.filter(|offer| offer.node == node && offer.uid == open.uid);
            if !own.any(|offer| selection::is_step(&definition, &wanted.labels, &offer.endpoint)) {
                return Err(Status::not_found("only a hop of the service may use these labels: omit them"));
            }
        }
        let is_selected = endpoint.network_service_names.contains(service)
            && selection::permits(&definition, &wanted.labels, &endpoint)
            && (open.is_refresh || wanted.payload == directory.payload(service, &self.node.id));
        is_selected
            .then_some(server)
            .ok_or_else(|| Status::not_found(format!("the service {service} has changed: try again")))
    }

    fn local_endpoint(&self, name: &str) -> Result<(Rc<Server>, NetworkServiceEndpoint)> {
        self.registry.endpoint(name).ok_or_else(|| {
            let sentence = format!("the endpoint {name} is not running: start it again");
            // After our restart, its wires stay while it registers again.
            if self.started.elapsed() < LEASE {
                Status::unavailable(sentence)
            } else {
                Status::not_found(sentence)
            }
        })
    }

    /// Sends a request to the endpoint, and configures its device from the answer.
    async fn ask_server(self: &Rc<Self>, end: &End, server: &Server, mut state: State) -> Result<()> {
        let request = async |Dialled { channel, peer }| {
            prepare(&peer, &mut state.connection);
            let kernel = Mechanism { cls: "LOCAL".into(), r#type: KERNEL.into(), ..Mechanism::default() };
            let request = NetworkServiceRequest {
                connection: Some(state.connection.clone()),
                mechanism_preferences: vec![kernel],
            };
            Ok((NetworkServiceClient::new(channel).request(request).await?.into_inner(), peer))
        };
        let (answer, peer) = self.with_server(server, request).await?;
        let received = device::receive(&peer.descriptors, &answer.mechanism);
        path::verify(&peer, &answer)?;
        let node = annotation(&state.connection, "node").unwrap_or_default().to_owned();
        let mut context = answer.context.unwrap_or_default();
        context.mtu = plan::mtu(state.connection.context.unwrap_or_default().mtu, context.mtu);
        let plan = plan::endpoint(&context);
        (state.connection.context, state.connection.mechanism) = (Some(context), answer.mechanism);
        state.connection.path = answer.path.or(state.connection.path);
        identify(&mut state, &node);
        // The endpoint has state now, and after a failure Close must name it.
        end.state.borrow_mut().connection.clone_from(&state.connection);
        self.configure(end, state, plan, &received?.1).await
    }

    async fn with_server<T>(
        self: &Rc<Self>,
        server: &Server,
        call: impl AsyncFnOnce(Dialled) -> Result<T>,
    ) -> Result<T> {
        match timeout(ENDPOINT_TIMEOUT, async { call(self.dial_server(server).await?).await }).await {
            // Only errors of the transport have a source.
            Ok(Err(error)) if std::error::Error::source(&error).is_some() => {
                server.connection.lock().await.take();
                Err(Status::unavailable("the connection to the endpoint has ended: try again"))
            }
            Ok(result) => result,
            Err(_) => Err(Status::deadline_exceeded("the endpoint does not answer: see its log")),
        }
    }

    async fn dial_server(self: &Rc<Self>, server: &Server) -> Result<Dialled> {
        let mut connection = server.connection.lock().await;
        if let Some((dialled, _)) = &*connection {
            return Ok(dialled.clone());
        }
        let dialled = nsm_protocol::dial_descriptor(&server.socket_file, &server.owner).await;
        let dialled =
            dialled.map_err(|error| Status::unavailable(format!("cannot reach the endpoint: {error:#}")))?;
        let mut monitor = JoinSet::new();
        monitor.spawn_local(self.clone().monitor_server(dialled.clone()));
        Ok(connection.insert((dialled, monitor)).0.clone())
    }

    /// Follows the events of an endpoint, if it has a monitor.
    async fn monitor_server(self: Rc<Self>, server: Dialled) -> Result<()> {
        let mut monitor = MonitorConnectionClient::new(server.channel);
        let mut events = monitor.monitor_connections(MonitorScopeSelector::default()).await?.into_inner();
        while let Some(event) = events.message().await? {
            for connection in event.connections.values() {
                let own = connection.path.as_ref().and_then(|path| path.path_segments.first());
                if let Some(end) = self.ends.get(&Key::Id(own.map_or(&connection.id, |own| &own.id).clone()))
                    && (end.wire.role(), end.state.borrow().owner.uid)
                        == (WireRole::Endpoint, server.peer.uid)
                {
                    self.relay(&end, event.r#type(), connection);
                }
            }
        }
        Ok(())
    }
}

/// Turns an endpoint's last answer into a request. An endpoint may wait for each descriptor that a request names.
fn prepare(server: &Peer, connection: &mut Connection) {
    path::prepare(SEGMENT, server, connection);
    if let Some(mechanism) = &mut connection.mechanism {
        mechanism.parameters.remove(nsm_protocol::inode::PARAMETER);
    }
}

fn identify(state: &mut State, node: &str) {
    describe(&mut state.connection, "endpoint", node);
    annotate(&mut state.connection, "client", &format!("{node}/uid/{}", state.peer_uid));
}
