//! The client's end of a wire: Request and Close.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::fd::AsFd;
use std::rc::Rc;

use api::{OpenWireRequest, WireRole};
use nsm_protocol::connection::{Connection, State as ConnectionState};
use nsm_protocol::connectioncontext::{ConnectionContext, DnsConfig, DnsContext, IpContext, Route};
use tokio::time::{Instant, timeout};
use tonic::{Code, Result, Status};

use crate::access::{OFFER, WIRE};
use crate::device::{Namespace, check_size, new_wire};
use crate::directory::{ETHERNET, IP, Offer};
use crate::end::{BY_OPERATOR, End, Key, REPLACED, annotation, client_id, describe};
use crate::limits::{CALL_TIMEOUT, REGISTRATION_TIMEOUT, RETRY};
use crate::manager::Manager;
use crate::message::{Call, Open, State};
use crate::owner::Owner;
use crate::{plan, selection};

/// The service that the manager itself provides: the device becomes a guest of this node.
pub(crate) const MESH: &str = "mesh";

/// A checked request, whose path ends with our segment.
pub(crate) struct Request {
    pub(crate) owner: Owner,
    pub(crate) connection: Connection,
    pub(crate) namespace: Namespace,
}

impl Request {
    /// The state of the end with this ID, before the endpoint's answer.
    pub(crate) fn state(&self, id: &str) -> State {
        let mut connection =
            Connection { id: id.into(), state: ConnectionState::Up.into(), ..self.connection.clone() };
        if let Some(own) = connection.path.as_mut().and_then(|path| path.path_segments.last_mut()) {
            own.id = id.into();
        }
        State { connection, owner: self.owner, ..State::default() }
    }

    /// The service without `@NETWORK`.
    fn service(&self) -> &str {
        self.connection.network_service.split('@').next().unwrap_or_default()
    }

    fn excluded(&self) -> Vec<String> {
        let ip = self.connection.context.as_ref().and_then(|context| context.ip_context.as_ref());
        ip.map(|ip| ip.excluded_prefixes.clone()).unwrap_or_default()
    }
}

impl Manager {
    /// Creates or refreshes the wire with the client's ID.
    pub(crate) async fn request(self: &Rc<Self>, request: &Request) -> Result<Connection> {
        let (wanted, service) = (&request.connection, request.service());
        check_size(wanted)?;
        let key = Key::Client(client_id(wanted), request.owner.uid);
        let _lock = self.ends.lock(&key).await;
        if let Some(end) = self.ends.get(&key)
            && (wanted.state() == ConnectionState::ReselectRequested
                || end.connection().network_service != wanted.network_service)
        {
            self.remove(&end, REPLACED).await;
        }
        if wanted.network_service.split_once('@').is_some_and(|(_, network)| network != self.options.network)
        {
            return self.request_in_other_network(request, self.ends.get(&key)).await;
        }
        self.authorize_client(&self.node.id, request.owner.uid, service, wanted).await?;
        let end = match self.ends.get(&key) {
            Some(end) if self.refresh(&end, request).await.is_ok() => end,
            previous => {
                if let Some(end) = previous {
                    self.remove(&end, REPLACED).await;
                }
                request.namespace.as_ref().map_err(Clone::clone)?;
                if service == MESH { self.join_mesh(request).await? } else { self.select(request).await? }
            }
        };
        self.commit(&end);
        Ok(end.connection())
    }

    /// Closes the caller's wire with this ID. An operator may close any end by the ID of our segment.
    pub(crate) async fn close_for(
        self: &Rc<Self>,
        owner: Owner,
        id: &str,
        namespace: Namespace,
    ) -> Result<()> {
        let key = Key::Client(id.into(), owner.uid);
        // A request that the caller has abandoned may still be running.
        drop(self.ends.lock(&key).await);
        let (end, reason) = match (self.ends.get(&key), self.ends.get(&Key::Id(id.into()))) {
            (Some(end), _) => (end, "the client has closed the wire"),
            (_, Some(end)) if owner.is_operator || end.state.borrow().owner.uid == owner.uid => {
                (end, BY_OPERATOR)
            }
            (_, Some(_)) => return Err(nsm_protocol::denied()),
            (None, None) => return Ok(()),
        };
        self.close(&end, reason).await;
        let has_rules = end
            .connection()
            .context
            .and_then(|context| context.ip_context)
            .is_some_and(|ip| !ip.policies.is_empty());
        if let (true, Ok(namespace)) = (has_rules, namespace) {
            let _tables_are_empty = nsm_helper::remove_rules(&self.helper(), namespace.as_fd()).await;
        }
        Ok(())
    }

    /// Both managers apply this check. Only a provider of the service may use the labels of a step in its chain.
    pub(crate) async fn authorize_client(
        &self,
        node: &str,
        uid: u32,
        service: &str,
        connection: &Connection,
    ) -> Result<()> {
        if selection::is_pass_through(&self.directory.borrow().service(service), &connection.labels) {
            self.access.require(node, uid, OFFER, service).await?;
        }
        self.access.require(node, uid, WIRE, service).await
    }

    /// Tries the candidates in turn, and waits briefly for more: the endpoint may have just started.
    async fn select(self: &Rc<Self>, request: &Request) -> Result<Rc<End>> {
        let (service, started, mut changes) = (request.service(), Instant::now(), self.directory.subscribe());
        let labels = selection::wanted(&changes.borrow().service(service), &request.connection.labels);
        let mut refusal = Status::not_found(format!(
            "no endpoint offers the service {service:?} for this client: see `hopmesh wire list`, or add one with `hopmesh wire offer{}`",
            crate::link::excerpt(&labels)
        ));
        let mut refused = vec![];
        while started.elapsed() < REGISTRATION_TIMEOUT {
            for offer in self.candidates(request) {
                let name = (offer.node.clone(), offer.endpoint.name.clone());
                if refused.contains(&name) || started.elapsed() > CALL_TIMEOUT {
                    continue;
                }
                match self.connect(request, &offer).await {
                    Ok(end) => return Ok(end),
                    Err(error) if matches!(error.code(), Code::NotFound | Code::Unavailable) => {
                        refusal = error
                    }
                    Err(error) => {
                        refused.push(name);
                        refusal = error;
                    }
                }
            }
            let _or_due = timeout(RETRY, changes.changed()).await;
        }
        Err(refusal)
    }

    /// Reachable machines come first, and among them the endpoint that the request names.
    fn candidates(&self, request: &Request) -> Vec<Rc<Offer>> {
        let (directory, wanted) = (self.directory.borrow(), &request.connection);
        let offers = directory.offers.get(request.service()).cloned().unwrap_or_default();
        let mut offers =
            selection::candidates(&directory.service(request.service()), &wanted.labels, offers, |offer| {
                &offer.endpoint
            });
        let (mut set, mut turns) = (DefaultHasher::new(), self.turns.borrow_mut());
        offers.iter().for_each(|offer| (&offer.node, &offer.endpoint.name).hash(&mut set));
        // A random start spreads the first wires of many machines.
        let turn = turns.entry(set.finish() as u16).or_insert_with(|| sdk::random::<1>()[0].into());
        *turn = turn.wrapping_add(1);
        selection::order(&mut offers, *turn, |offer| {
            (self.links.has_failed(&offer.node), offer.endpoint.name != wanted.network_service_endpoint_name)
        });
        offers
    }

    async fn connect(self: &Rc<Self>, request: &Request, offer: &Offer) -> Result<Rc<End>> {
        let wire = OpenWireRequest {
            peer_id: offer.node.clone(),
            number: u32::from_ne_bytes(sdk::random()) >> 1,
            is_ethernet: self.directory.borrow().payload(request.service(), &offer.node) == ETHERNET,
            ..new_wire(WireRole::Client, request.service())
        };
        let mut state = State { peer_uid: offer.uid, ..request.state(&wire.id) };
        let connection = &mut state.connection;
        if annotation(connection, "role").is_some()
            && connection.network_service_endpoint_name != offer.endpoint.name
        {
            // The context is the answer of another endpoint.
            connection.context = None;
        }
        connection.network_service_endpoint_name.clone_from(&offer.endpoint.name);
        let end = self.ends.create(wire, state.clone())?;
        let opened = self.open_in_node(&end).await?;
        let context = state.connection.context.get_or_insert_default();
        context.mtu = plan::mtu(opened.mtu, context.mtu);
        let result = async {
            state.connection.context = Some(self.ask(&end, request, &state.connection).await?);
            self.apply(&end, request, state, &opened.peer).await
        };
        let result = result.await;
        self.keep_if(result, end).await
    }

    /// A wire keeps its endpoint, even while the other manager restarts. The lease decides whether that one is gone.
    async fn refresh(self: &Rc<Self>, end: &End, request: &Request) -> Result<()> {
        let previous = end.state.borrow().clone();
        let node = annotation(&previous.connection, "node").unwrap_or_default().to_owned();
        let mut state = State { peer_uid: previous.peer_uid, ..request.state(&end.wire.id) };
        state.connection.context = previous.connection.context;
        state.connection.network_service_endpoint_name = previous.connection.network_service_endpoint_name;
        if end.wire.role() == WireRole::Client {
            match self.ask(end, request, &state.connection).await {
                Err(error) if error.code() == Code::Unavailable => {}
                answer => state.connection.context = Some(answer?),
            }
        }
        self.apply(end, request, state, &node).await
    }

    /// Returns the context with which the endpoint answers.
    async fn ask(
        self: &Rc<Self>,
        end: &End,
        request: &Request,
        connection: &Connection,
    ) -> Result<ConnectionContext> {
        let (mut context, wire) = (connection.context.clone().unwrap_or_default(), &end.wire);
        context.ip_context.get_or_insert_default().excluded_prefixes = self.excluded_for(request);
        let mtu = context.mtu;
        let connection = Connection {
            network_service: wire.service.clone(),
            network_service_endpoint_name: connection.network_service_endpoint_name.clone(),
            labels: connection.labels.clone(),
            payload: payload(end),
            context: Some(context),
            ..Connection::default()
        };
        let open = Open {
            number: wire.number,
            uid: request.owner.uid,
            connection,
            is_refresh: self.ends.contains(end),
        };
        let answer = self.call(&wire.peer_id, Call::Open(open.into())).await?.context.unwrap_or_default();
        Ok(ConnectionContext { mtu: plan::mtu(mtu, answer.mtu), ..answer })
    }

    async fn apply(&self, end: &End, request: &Request, mut state: State, node: &str) -> Result<()> {
        describe(&mut state.connection, "client", node);
        state.connection.payload = payload(end);
        let context = state.connection.context.get_or_insert_default();
        // NSM's client crashes without a DNS context. It repeats our answer, so the endpoint must not edit the exclusions.
        context.dns_context.get_or_insert_default();
        context.ip_context.get_or_insert_default().excluded_prefixes = request.excluded();
        let excluded = if end.wire.role() == WireRole::Guest { vec![] } else { self.excluded_for(request) };
        let plan = plan::client(context, &excluded);
        self.configure(end, state, plan, &request.namespace).await
    }

    fn excluded_for(&self, request: &Request) -> Vec<String> {
        request.excluded().into_iter().chain(self.excluded.iter().map(ToString::to_string)).collect()
    }

    async fn join_mesh(self: &Rc<Self>, request: &Request) -> Result<Rc<End>> {
        let mut wire = new_wire(WireRole::Guest, "");
        wire.service =
            request.connection.labels.get("name").cloned().unwrap_or_else(|| format!("wire-{:.8}", wire.id));
        if !request.owner.is_operator {
            // The policy grants access by the names of guests.
            wire.service += &format!("-u{}", request.owner.uid);
        }
        let mut state = request.state(&wire.id);
        let end = self.ends.create(wire, state.clone())?;
        let guest = self.open_in_node(&end).await?;
        let ip = IpContext {
            src_ip_addrs: guest
                .addresses
                .iter()
                .flat_map(|text| plan::prefix(text))
                .map(|host| host.to_string())
                .collect(),
            src_routes: guest
                .routes
                .into_iter()
                .map(|prefix| Route { prefix, next_hop: String::new() })
                .collect(),
            ..IpContext::default()
        };
        let dns = DnsContext {
            configs: vec![DnsConfig { dns_server_ips: guest.dns, search_domains: vec![guest.domain] }],
        };
        state.connection.context = Some(ConnectionContext {
            ip_context: Some(ip),
            dns_context: Some(dns),
            mtu: guest.mtu,
            ..Default::default()
        });
        state.connection.network_service_endpoint_name = MESH.into();
        self.keep_if(self.apply(&end, request, state, "").await, end).await
    }

    /// Releases a new end unless it has been set up.
    pub(crate) async fn keep_if(self: &Rc<Self>, result: Result<()>, end: Rc<End>) -> Result<Rc<End>> {
        if result.is_err() {
            self.release(&end).await;
        }
        result.map(|()| end)
    }
}

fn payload(end: &End) -> String {
    if end.wire.is_ethernet { ETHERNET } else { IP }.into()
}
