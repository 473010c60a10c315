//! The endpoint's end of a vwire: answers the client's manager, and calls the registered program.

use std::rc::Rc;

use api::{OpenWireRequest, WireRole};
use nsm_protocol::connection::Connection;
use nsm_protocol::path;
use nsm_protocol::registry::NetworkServiceEndpoint;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Result, Status};

use crate::annotation::{Annotation, describe_endpoint_end};
use crate::directory::{Directory, ETHERNET, payload};
use crate::end::{CloseReason, End, Key, new_vwire};
use crate::limits::LEASE;
use crate::message::{Call, EndState, Notice, Open, Reply};
use crate::policy::{Policy, User};
use crate::registry::Registry;
use crate::server::Server;
use crate::table::Table;
use crate::{device, plan, selection};

/// Serves the calls for the endpoints of this machine.
pub(crate) struct Endpoints {
    pub(crate) policy: Rc<Policy>,
    pub(crate) directory: watch::Receiver<Directory>,
    pub(crate) registry: Rc<Registry>,
    pub(crate) table: Rc<Table>,
    pub(crate) started: Instant,
}

impl Endpoints {
    /// Answers the manager of a node, which can reach only the vwires of that node.
    pub(crate) async fn answer(&self, node: &str, call: Call) -> Result<Reply> {
        let mut reply = Reply::default();
        match call {
            Call::Open(open) => {
                let key = key(node, open.number);
                let _lock = self.table.lock(&key).await;
                let known = self.table.get(&key);
                let server = self.admit(node, &open).await?;
                let end = if open.is_refresh || known.is_some() {
                    self.refresh(known, *open, &server).await?
                } else {
                    self.open(node, *open, &server).await?
                };
                self.table.commit(&end);
                reply.context = end.connection().context;
            }
            Call::Close(number) => {
                let key = key(node, number);
                let _lock = self.table.lock(&key).await;
                if let Some(end) = self.table.get(&key) {
                    self.table
                        .close_locked(&end, CloseReason::ClientEndClosed)
                        .await;
                }
            }
            Call::Renew(renewed) => reply.notices = self.renew(node, &renewed.numbers),
            Call::Poll(()) => reply.notices = self.table.notices.poll(node).await,
        }
        Ok(reply)
    }

    /// Sends Close to the program that has accepted an end, if it still runs.
    pub(crate) async fn close_onward(&self, end: &End) -> Result<()> {
        let connection = end.connection();
        let (server, _) = self.registered(&connection.network_service_endpoint_name)?;
        if connection.path.is_none() || server.owner.uid != end.owner().uid {
            return Ok(());
        }
        server.close(connection).await
    }

    /// Repeats the checks of the client's manager, which may be hostile or have older records.
    async fn admit(&self, node: &str, open: &Open) -> Result<Rc<Server>> {
        let wanted = &open.connection;
        let service = &wanted.network_service;
        device::check_size(wanted)?;
        self.policy
            .authorize_client(
                User {
                    node,
                    uid: open.uid,
                },
                service,
                wanted,
            )
            .await?;
        let (server, endpoint) = self.registered(&wanted.network_service_endpoint_name)?;
        let provider = self.policy.local_user(server.owner.uid);
        self.policy.authorize_endpoint(provider, service).await?;
        let directory = self.directory.borrow();
        let definition = directory.service(service);
        if !open.is_refresh && selection::is_pass_through(&definition, &wanted.labels) {
            let offers = directory.offers.get(service).into_iter().flatten();
            let mut own = offers.filter(|offer| offer.node == node && offer.uid == open.uid);
            if !own.any(|offer| selection::is_step(&definition, &wanted.labels, &offer.endpoint)) {
                return Err(Status::not_found(
                    "only a hop of the service may use these labels: omit them",
                ));
            }
        }
        let is_selected = endpoint.network_service_names.contains(service)
            && selection::permits(&definition, &wanted.labels, &endpoint)
            && (open.is_refresh
                || wanted.payload == payload(directory.is_ethernet(service, provider.node)));
        is_selected.then_some(server).ok_or_else(|| {
            Status::not_found(format!("the service {service} has changed: try again"))
        })
    }

    async fn open(&self, node: &str, open: Open, server: &Server) -> Result<Rc<End>> {
        let mut wanted = open.connection;
        let context = wanted.context.take().unwrap_or_default();
        let vwire = OpenWireRequest {
            peer_id: node.into(),
            number: open.number,
            is_ethernet: wanted.payload == ETHERNET,
            ..new_vwire(path::new_id(), WireRole::Endpoint, &wanted.network_service)
        };
        let connection = Connection {
            id: vwire.id.clone(),
            mechanism: None,
            path: None,
            state: 0,
            ..wanted
        };
        let mut state = EndState {
            connection,
            owner: (&server.owner).into(),
            peer_uid: open.uid,
            device: vec![],
        };
        let end = self.table.create(vwire, state.clone())?;
        let opened = self.table.devices.open(&end).await?;
        let addresses = context
            .ip_context
            .as_ref()
            .map(|ip| ip.src_ip_addrs.join(","))
            .unwrap_or_default();
        let context = state
            .connection
            .context
            .insert(plan::for_endpoint(context, None));
        context.mtu = plan::mtu(opened.mtu, context.mtu);
        describe_endpoint_end(&mut state.connection, &opened.peer, open.uid);
        Annotation::Addresses.set(&mut state.connection, &addresses);
        if let Err(error) = self.request_and_configure(&end, server, state).await {
            self.table.release(&end).await;
            return Err(error);
        }
        Ok(end)
    }

    async fn refresh(
        &self,
        known: Option<Rc<End>>,
        open: Open,
        server: &Server,
    ) -> Result<Rc<End>> {
        let wanted = open.connection;
        let is_same = |end: &Rc<End>| {
            let state = end.state.borrow();
            state.owner.uid == server.owner.uid
                && state.peer_uid == open.uid
                && end.vwire.service == wanted.network_service
                && state.connection.network_service_endpoint_name
                    == wanted.network_service_endpoint_name
        };
        let end = known
            .filter(is_same)
            .ok_or_else(|| Status::not_found("the wire has closed"))?;
        end.confirm();
        let mut state = EndState {
            owner: (&server.owner).into(),
            ..end.state.borrow().clone()
        };
        state.connection.labels = wanted.labels;
        let context = wanted.context.unwrap_or_default();
        state.connection.context = Some(plan::for_endpoint(context, state.connection.context));
        self.request_and_configure(&end, server, state)
            .await
            .map(|()| end)
    }

    /// Renews the vwires of a node's clients. Queued notices come first, because they have the
    /// specific reasons.
    fn renew(&self, node: &str, numbers: &[u32]) -> Vec<Notice> {
        let mut notices = self.table.notices.take(node);
        for &number in numbers {
            match self.table.get(&key(node, number)) {
                Some(end) => end.confirm(),
                None => notices.push(Notice {
                    number,
                    closed: Some(CloseReason::EndpointEndClosed.text().into()),
                }),
            }
        }
        notices
    }

    /// Sends a request to the endpoint, and configures its device from the answer.
    async fn request_and_configure(
        &self,
        end: &End,
        server: &Server,
        mut state: EndState,
    ) -> Result<()> {
        let (answer, peer) = server.request(&mut state.connection).await?;
        let received = device::receive(&peer.descriptors, &answer.mechanism);
        path::verify(&peer, &answer)?;
        let node = Annotation::Node
            .get(&state.connection)
            .unwrap_or_default()
            .to_owned();
        let mut context = answer.context.unwrap_or_default();
        context.mtu = plan::mtu(
            state.connection.context.unwrap_or_default().mtu,
            context.mtu,
        );
        let plan = plan::endpoint(&context);
        state.connection.context = Some(context);
        state.connection.mechanism = answer.mechanism;
        state.connection.path = answer.path.or(state.connection.path);
        describe_endpoint_end(&mut state.connection, &node, state.peer_uid);
        // The endpoint now has state for this connection. If the next steps fail, Close must name
        // that connection.
        end.state
            .borrow_mut()
            .connection
            .clone_from(&state.connection);
        let (_, namespace) = received?;
        self.table
            .devices
            .configure(end, state, plan, &namespace)
            .await
    }

    fn registered(&self, name: &str) -> Result<(Rc<Server>, NetworkServiceEndpoint)> {
        self.registry.endpoint(name).ok_or_else(|| {
            let message = format!("the endpoint {name} is not running: start it again");
            // After a restart of the manager, an endpoint keeps its vwires while it registers
            // again.
            if self.started.elapsed() < LEASE {
                Status::unavailable(message)
            } else {
                Status::not_found(message)
            }
        })
    }
}

fn key(node: &str, number: u32) -> Key {
    Key::Number(WireRole::Endpoint, node.into(), number)
}
