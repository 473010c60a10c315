//! Request and Close: decides whether a client gets a new vwire, a refresh, or the manager of another network.
//!
//! For a vwire of this network, it chooses an endpoint, asks that endpoint's manager, and configures the client's device
//! from the answer.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use api::{OpenWireRequest, WireRole};
use ipnet::IpNet;
use nsm_protocol::connection::{Connection, State};
use nsm_protocol::connectioncontext::{ConnectionContext, DnsConfig, DnsContext, IpContext, Route};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::{Code, Result, Status};

use crate::annotation::{Annotation, describe_end};
use crate::device::{Namespace, check_size};
use crate::directory::{Directory, MESH, Offer, payload};
use crate::end::{CloseReason, End, Key, Owner, client_id, new_vwire};
use crate::gateway::Gateway;
use crate::limits::{CALL_TIMEOUT, REGISTRATION_TIMEOUT, RETRY};
use crate::link::Links;
use crate::message::{Call, EndState, Open, excerpt};
use crate::policy::Policy;
use crate::table::Table;
use crate::{plan, selection};

/// A checked request, whose path ends with our segment.
pub(crate) struct Request {
    pub(crate) owner: Owner,
    pub(crate) connection: Connection,
    pub(crate) namespace: Namespace,
}

impl Request {
    /// The state of the end with this ID, before the endpoint's answer.
    pub(crate) fn initial_state(&self, id: &str) -> EndState {
        let mut connection = Connection { id: id.into(), state: State::Up.into(), ..self.connection.clone() };
        if let Some(own) = connection.path.as_mut().and_then(|path| path.path_segments.last_mut()) {
            own.id = id.into();
        }
        EndState { connection, owner: self.owner, ..EndState::default() }
    }

    /// The service without `@NETWORK`.
    pub(crate) fn service(&self) -> &str {
        self.connection.network_service.split('@').next().unwrap_or_default()
    }

    pub(crate) fn excluded_prefixes(&self) -> Vec<String> {
        let ip = self.connection.context.as_ref().and_then(|context| context.ip_context.as_ref());
        ip.map(|ip| ip.excluded_prefixes.clone()).unwrap_or_default()
    }
}

/// Serves the clients of this machine.
pub(crate) struct Clients {
    /// The prefixes in which no client of this machine accepts addresses or routes.
    pub(crate) excluded: Vec<IpNet>,
    pub(crate) policy: Rc<Policy>,
    pub(crate) directory: watch::Receiver<Directory>,
    pub(crate) table: Rc<Table>,
    pub(crate) links: Rc<Links>,
    pub(crate) gateway: Gateway,
    /// The position of the round robin for each set of candidate endpoints, by a hash of the set.
    pub(crate) positions: RefCell<BTreeMap<u16, usize>>,
}

impl Clients {
    /// Creates or refreshes the vwire with the client's ID.
    pub(crate) async fn request(&self, request: &Request) -> Result<Connection> {
        let wanted = &request.connection;
        check_size(wanted)?;
        let key = Key::Client(client_id(wanted), request.owner.uid);
        let _lock = self.table.lock(&key).await;
        if let Some(end) = self.table.get(&key)
            && (wanted.state() == State::ReselectRequested
                || end.connection().network_service != wanted.network_service)
        {
            self.table.close_locked(&end, CloseReason::Replaced).await;
        }
        if self.gateway.is_in_other_network(&wanted.network_service) {
            return self.gateway.request(request, self.table.get(&key)).await;
        }
        let user = self.policy.local_user(request.owner.uid);
        self.policy.authorize_client(user, request.service(), wanted).await?;
        if let Some(end) = self.table.get(&key) {
            if self.refresh(&end, request).await.is_ok() {
                self.table.commit(&end);
                return Ok(end.connection());
            }
            self.table.close_locked(&end, CloseReason::Replaced).await;
        }
        request.namespace.as_ref().map_err(Clone::clone)?;
        let end = if request.service() == MESH {
            self.join_mesh(request).await?
        } else {
            self.try_endpoints(request).await?
        };
        self.table.commit(&end);
        Ok(end.connection())
    }

    /// Closes the caller's vwire with this ID. An operator may close any end by the ID of our segment.
    pub(crate) async fn close(&self, owner: Owner, id: &str, namespace: Namespace) -> Result<()> {
        let key = Key::Client(id.into(), owner.uid);
        // A request that the caller has abandoned may still be running.
        drop(self.table.lock(&key).await);
        let (end, reason) = match (self.table.get(&key), self.table.get(&Key::Id(id.into()))) {
            (Some(end), _) => (end, CloseReason::ByClient),
            (_, Some(end)) if owner.is_operator || end.owner().uid == owner.uid => {
                (end, CloseReason::ByOperator)
            }
            (_, Some(_)) => return Err(nsm_protocol::denied()),
            (None, None) => return Ok(()),
        };
        self.table.close(&end, reason).await;
        self.table.devices.remove_rules(&end, namespace).await;
        Ok(())
    }

    /// Tries each candidate until one accepts the vwire. Waits briefly for more candidates, because an endpoint may have
    /// just started.
    async fn try_endpoints(&self, request: &Request) -> Result<Rc<End>> {
        let service = request.service();
        let started = Instant::now();
        let mut changes = self.directory.clone();
        let definition = changes.borrow_and_update().service(service);
        let labels = selection::label_options(&definition, &request.connection.labels);
        let mut last_error = Status::not_found(format!(
            "no endpoint offers the service {service:?} for this client: see `hopmesh wire list`, or add one with `hopmesh wire offer{}`",
            excerpt(&labels)
        ));
        let mut refused = vec![];
        while started.elapsed() < REGISTRATION_TIMEOUT {
            for offer in self.candidates(request) {
                let name = (offer.node.clone(), offer.endpoint.name.clone());
                if refused.contains(&name) || started.elapsed() > CALL_TIMEOUT {
                    continue;
                }
                last_error = match self.connect(request, &offer).await {
                    Ok(end) => return Ok(end),
                    Err(error) => error,
                };
                if !matches!(last_error.code(), Code::NotFound | Code::Unavailable) {
                    refused.push(name);
                }
            }
            let _changed_or_due = timeout(RETRY, changes.changed()).await;
        }
        Err(last_error)
    }

    /// Endpoints on reachable machines come first, and among them the endpoint that the request names.
    fn candidates(&self, request: &Request) -> Vec<Rc<Offer>> {
        let directory = self.directory.borrow();
        let wanted = &request.connection;
        let service = directory.service(request.service());
        let offers = directory.offers.get(request.service()).cloned().unwrap_or_default();
        let mut offers = selection::candidates(&service, &wanted.labels, offers, |offer| &offer.endpoint);
        let position = self.advance(&offers);
        let rank = |offer: &Rc<Offer>| {
            let is_named = offer.endpoint.name == wanted.network_service_endpoint_name;
            (self.links.transport.has_failed(&offer.node), !is_named)
        };
        selection::order(&mut offers, position, rank);
        offers
    }

    /// The next position of the round robin for these candidates.
    fn advance(&self, offers: &[Rc<Offer>]) -> usize {
        let mut hasher = DefaultHasher::new();
        offers.iter().for_each(|offer| (&offer.node, &offer.endpoint.name).hash(&mut hasher));
        let mut positions = self.positions.borrow_mut();
        // A random start spreads the first vwires of many machines.
        let position =
            positions.entry(hasher.finish() as u16).or_insert_with(|| sdk::random::<1>()[0].into());
        *position = position.wrapping_add(1);
        *position
    }

    /// Opens a vwire to an endpoint. The caller holds the lock of the end, and commits it.
    async fn connect(&self, request: &Request, offer: &Offer) -> Result<Rc<End>> {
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
        let opened = self.table.devices.open(&end).await?;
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
    async fn join_mesh(&self, request: &Request) -> Result<Rc<End>> {
        let mut vwire = new_vwire(WireRole::Guest, "");
        vwire.service =
            request.connection.labels.get("name").cloned().unwrap_or_else(|| format!("wire-{:.8}", vwire.id));
        if !request.owner.is_operator {
            // The policy grants access by the names of guests.
            vwire.service += &format!("-u{}", request.owner.uid);
        }
        let mut state = request.initial_state(&vwire.id);
        let end = self.table.create(vwire, state.clone())?;
        state.connection.context = Some(guest_context(self.table.devices.open(&end).await?));
        state.connection.network_service_endpoint_name = MESH.into();
        let setup = self.configure(&end, request, state, "").await;
        self.table.release_on_error(end, setup).await
    }

    /// A vwire keeps its endpoint even while the other manager restarts. Only an expired lease shows that it is gone.
    async fn refresh(&self, end: &End, request: &Request) -> Result<()> {
        let previous = end.state.borrow().clone();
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
        describe_end(&mut state.connection, "client", node);
        state.connection.payload = payload(end.vwire.is_ethernet).into();
        let context = state.connection.context.get_or_insert_default();
        // NSM's client crashes without a DNS context.
        context.dns_context.get_or_insert_default();
        // That client repeats our answer in its next request, so the endpoint must not be able to edit the exclusions.
        context.ip_context.get_or_insert_default().excluded_prefixes = request.excluded_prefixes();
        let excluded = if end.role() == WireRole::Guest { vec![] } else { self.excluded_for(request) };
        let plan = plan::client(context, &excluded);
        self.table.devices.configure(end, state, plan, &request.namespace).await
    }

    fn excluded_for(&self, request: &Request) -> Vec<String> {
        request.excluded_prefixes().into_iter().chain(self.excluded.iter().map(ToString::to_string)).collect()
    }
}

/// The addresses, routes and name servers that the node has assigned to a guest.
fn guest_context(guest: api::Wire) -> ConnectionContext {
    let addresses = guest.addresses.iter().flat_map(|text| plan::prefix(text));
    let route = |prefix| Route { prefix, next_hop: String::new() };
    let ip = IpContext {
        src_ip_addrs: addresses.map(|address| address.to_string()).collect(),
        src_routes: guest.routes.into_iter().map(route).collect(),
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
