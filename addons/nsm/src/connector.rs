//! The client's end of a vwire: asks the endpoint's manager, and configures the device from the answer.

use std::rc::Rc;

use api::{OpenWireRequest, WireRole};
use ipnet::IpNet;
use nsm_protocol::connection::Connection;
use nsm_protocol::connectioncontext::{ConnectionContext, DnsConfig, DnsContext, IpContext, Route};
use tokio::sync::watch;
use tonic::{Code, Result};

use crate::annotation::{Annotation, describe_client_end};
use crate::device::Devices;
use crate::directory::{Directory, MESH, Offer, payload};
use crate::end::{End, new_vwire};
use crate::link::Links;
use crate::message::{Call, EndState, Open};
use crate::plan;
use crate::request::Request;
use crate::table::Table;

/// Sets up the ends of clients. The caller holds the lock of the end, and commits it.
pub(crate) struct Connector {
    /// The prefixes in which no client of this machine accepts addresses or routes.
    excluded: Vec<IpNet>,
    directory: watch::Receiver<Directory>,
    table: Rc<Table>,
    devices: Rc<Devices>,
    links: Rc<Links>,
}

impl Connector {
    pub(crate) fn new(
        excluded: Vec<IpNet>,
        directory: watch::Receiver<Directory>,
        table: Rc<Table>,
        devices: Rc<Devices>,
        links: Rc<Links>,
    ) -> Self {
        Self { excluded, directory, table, devices, links }
    }

    /// Opens a vwire to an endpoint.
    pub(crate) async fn connect(&self, request: &Request, offer: &Offer) -> Result<Rc<End>> {
        let vwire = OpenWireRequest {
            peer_id: offer.node.clone(),
            number: u32::from_ne_bytes(sdk::random()) >> 1,
            is_ethernet: self.directory.borrow().is_ethernet(request.service(), &offer.node),
            ..new_vwire(WireRole::Client, request.service())
        };
        let mut state = EndState { peer_uid: offer.uid, ..request.initial_state(&vwire.id) };
        let connection = &mut state.connection;
        if Annotation::Role.get(connection).is_some()
            && connection.network_service_endpoint_name != offer.endpoint.name
        {
            // The context is the answer of another endpoint.
            connection.context = None;
        }
        connection.network_service_endpoint_name.clone_from(&offer.endpoint.name);
        let end = self.table.create(vwire, state.clone())?;
        let opened = self.devices.open(&end).await?;
        let context = state.connection.context.get_or_insert_default();
        context.mtu = plan::mtu(opened.mtu, context.mtu);
        let setup = async {
            state.connection.context = Some(self.call_endpoint(&end, request, &state.connection).await?);
            self.configure(&end, request, state, &opened.peer).await
        };
        let setup = setup.await;
        self.table.release_on_error(end, setup).await
    }

    /// Makes the client's device a guest of this node.
    pub(crate) async fn join_mesh(&self, request: &Request) -> Result<Rc<End>> {
        let mut vwire = new_vwire(WireRole::Guest, "");
        vwire.service =
            request.connection.labels.get("name").cloned().unwrap_or_else(|| format!("wire-{:.8}", vwire.id));
        if !request.owner.is_operator {
            // The policy grants access by the names of guests.
            vwire.service += &format!("-u{}", request.owner.uid);
        }
        let mut state = request.initial_state(&vwire.id);
        let end = self.table.create(vwire, state.clone())?;
        state.connection.context = Some(guest_context(self.devices.open(&end).await?));
        state.connection.network_service_endpoint_name = MESH.into();
        let setup = self.configure(&end, request, state, "").await;
        self.table.release_on_error(end, setup).await
    }

    /// A vwire keeps its endpoint even while the other manager restarts. Only an expired lease shows that it is gone.
    pub(crate) async fn refresh(&self, end: &End, request: &Request) -> Result<()> {
        let previous = end.state().clone();
        let node = Annotation::Node.get(&previous.connection).unwrap_or_default().to_owned();
        let mut state = EndState { peer_uid: previous.peer_uid, ..request.initial_state(&end.vwire.id) };
        state.connection.context = previous.connection.context;
        state.connection.network_service_endpoint_name = previous.connection.network_service_endpoint_name;
        if end.role() == WireRole::Client {
            match self.call_endpoint(end, request, &state.connection).await {
                Err(error) if error.code() == Code::Unavailable => {}
                answer => state.connection.context = Some(answer?),
            }
        }
        self.configure(end, request, state, &node).await
    }

    /// Returns the context with which the endpoint answers.
    async fn call_endpoint(
        &self,
        end: &End,
        request: &Request,
        connection: &Connection,
    ) -> Result<ConnectionContext> {
        let mut context = connection.context.clone().unwrap_or_default();
        context.ip_context.get_or_insert_default().excluded_prefixes = self.excluded_for(request);
        let mtu = context.mtu;
        let connection = Connection {
            network_service: end.vwire.service.clone(),
            network_service_endpoint_name: connection.network_service_endpoint_name.clone(),
            labels: connection.labels.clone(),
            payload: payload(end.vwire.is_ethernet).into(),
            context: Some(context),
            ..Connection::default()
        };
        let open = Open {
            number: end.vwire.number,
            uid: request.owner.uid,
            connection,
            is_refresh: self.table.contains(end),
        };
        let reply = self.links.call(&end.vwire.peer_id, Call::Open(open.into())).await?;
        let answer = reply.context.unwrap_or_default();
        Ok(ConnectionContext { mtu: plan::mtu(mtu, answer.mtu), ..answer })
    }

    async fn configure(&self, end: &End, request: &Request, mut state: EndState, node: &str) -> Result<()> {
        describe_client_end(&mut state.connection, node);
        state.connection.payload = payload(end.vwire.is_ethernet).into();
        let context = state.connection.context.get_or_insert_default();
        // NSM's client crashes without a DNS context.
        context.dns_context.get_or_insert_default();
        // That client repeats our answer in its next request, so the endpoint must not be able to edit the exclusions.
        context.ip_context.get_or_insert_default().excluded_prefixes = request.excluded_prefixes();
        let excluded = if end.role() == WireRole::Guest { vec![] } else { self.excluded_for(request) };
        let plan = plan::client(context, &excluded);
        self.devices.configure(end, state, plan, &request.namespace).await
    }

    fn excluded_for(&self, request: &Request) -> Vec<String> {
        request.excluded_prefixes().into_iter().chain(self.excluded.iter().map(ToString::to_string)).collect()
    }
}

/// The addresses, routes and name servers that the node has assigned to a guest.
fn guest_context(guest: api::Wire) -> ConnectionContext {
    let addresses = guest.addresses.iter().flat_map(|text| plan::prefix(text));
    let ip = IpContext {
        src_ip_addrs: addresses.map(|address| address.to_string()).collect(),
        src_routes: guest
            .routes
            .into_iter()
            .map(|prefix| Route { prefix, next_hop: String::new() })
            .collect(),
        ..IpContext::default()
    };
    let dns = DnsConfig { dns_server_ips: guest.dns, search_domains: vec![guest.domain] };
    ConnectionContext {
        ip_context: Some(ip),
        dns_context: Some(DnsContext { configs: vec![dns] }),
        mtu: guest.mtu,
        ..Default::default()
    }
}
