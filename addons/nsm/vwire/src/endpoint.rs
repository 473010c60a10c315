//! Answers the manager's requests for wires. Clients may be hostile: no address or route is copied
//! from a request.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::net::IpAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ipnet::IpNet;
use nsm_protocol::connection::Connection;
use nsm_protocol::connectioncontext::{ConnectionContext, DnsConfig, DnsContext, IpContext, Route};
use nsm_protocol::networkservice::NetworkServiceRequest;
use nsm_protocol::networkservice::network_service_server::{NetworkService, NetworkServiceServer};
use nsm_protocol::{Peer, Services, path};
use sdk::durable;
use tokio::net::UnixListener;
use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Response, Status};

use crate::dns::{Resolver, is_label};
use crate::hop::Hops;
use crate::limits::{
    CALL_TIMEOUT, INTERFACE_GRACE, NAMESPACE_POLL, UNSEEN_VWIRE_TIMEOUT, VWIRES_MAX,
};
use crate::manager::{self, Map};
use crate::namespace::Namespace;
use crate::pool::{Claim, Pool};

pub(crate) struct Endpoint {
    name: String,
    namespace: Namespace,
    kind: Kind,
    /// The wires, by the manager's ID.
    vwires: RefCell<BTreeMap<String, Vwire>>,
}

pub(crate) enum Kind {
    Routed(Addressing),
    Bridge(String),
    PassThrough(Hops),
}

/// The configuration that clients receive.
pub(crate) struct Addressing {
    pub(crate) pool: Rc<RefCell<Pool>>,
    pub(crate) routes: Vec<IpNet>,
    pub(crate) resolver: Option<Resolver>,
    /// The file that stores the leases, and its lock.
    pub(crate) file: Option<(PathBuf, File)>,
}

struct Vwire {
    interface: String,
    /// The wire ends if its interface is missing at this time.
    expires: Instant,
}

impl Endpoint {
    pub(crate) fn new(name: &str, namespace: Namespace, kind: Kind) -> Rc<Self> {
        Rc::new(Self {
            name: name.into(),
            namespace,
            kind,
            vwires: RefCell::default(),
        })
    }

    pub(crate) async fn serve(self: &Rc<Self>, listener: &UnixListener) {
        let (sender, mut calls) = mpsc::channel(1);
        let services = Services::default().with(NetworkServiceServer::new(Handler(sender)));
        let mut server = std::pin::pin!(nsm_protocol::serve(listener, None, services));
        let mut checks = tokio::time::interval(NAMESPACE_POLL);
        checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = &mut server => {}
                _ = checks.tick(), if !self.vwires.borrow().is_empty() => self.expire(Instant::now()),
                Some(call) = calls.recv() => match call {
                    Call::Close(id) => self.close(&id),
                    Call::Request(manager, connection, reply) => {
                        let endpoint = self.clone();
                        let interface = self.admit(&connection.id);
                        let answer = async move { endpoint.answer(&manager, *connection, interface?).await };
                        tokio::task::spawn_local(async move { drop(reply.send(answer.await)) });
                    }
                },
            }
        }
    }

    /// Returns the name of the wire's interface.
    fn admit(&self, id: &str) -> Result<String> {
        let mut vwires = self.vwires.borrow_mut();
        let expires = Instant::now() + CALL_TIMEOUT;
        ensure!(
            vwires.len() < VWIRES_MAX || vwires.contains_key(id),
            "the service has too many clients"
        );
        let vwire = vwires.entry(id.into()).or_insert_with(|| Vwire {
            interface: format!("hw-{}", crate::new_id()),
            expires,
        });
        vwire.expires = expires;
        Ok(vwire.interface.clone())
    }

    async fn answer(
        &self,
        manager: &Peer,
        mut connection: Connection,
        interface: String,
    ) -> Result<Connection> {
        let mut parameters = Map::from([("name".into(), interface.clone())]);
        let granted = match &self.kind {
            Kind::Routed(addressing) => addressing.grant(&connection)?,
            Kind::Bridge(bridge) => {
                parameters.insert("bridge".into(), bridge.clone());
                ConnectionContext::default()
            }
            Kind::PassThrough(hops) => {
                hops.extend(&connection, &interface, &mut parameters)
                    .await?
            }
        };
        let ConnectionContext {
            extra_context, mtu, ..
        } = connection.context.take().unwrap_or_default();
        let mtu = if granted.mtu == 0 { mtu } else { granted.mtu };
        connection.context = Some(ConnectionContext {
            extra_context,
            mtu,
            ..granted
        });
        path::enter(&self.name, manager, &Default::default(), &mut connection)?;
        path::leave(&mut connection);
        connection.mechanism = Some(manager::mechanism(manager, &self.namespace, parameters)?);
        Ok(connection)
    }

    /// A killed manager sends no Close, and its wires may live on. The interface is the proof that
    /// a wire exists.
    fn expire(&self, now: Instant) {
        let interfaces = self.namespace.interfaces();
        let mut ended = vec![];
        for (id, vwire) in self.vwires.borrow_mut().iter_mut() {
            match &interfaces {
                Ok(all) if all.contains_key(&vwire.interface) => {
                    vwire.expires = now + INTERFACE_GRACE
                }
                Ok(_) if now < vwire.expires => {}
                Err(_) if now < vwire.expires + UNSEEN_VWIRE_TIMEOUT => {}
                _ => ended.push(id.clone()),
            }
        }
        ended.iter().for_each(|id| self.close(id));
        if let (Kind::PassThrough(hops), Ok(interfaces)) = (&self.kind, &interfaces) {
            hops.check(interfaces);
        }
    }

    fn close(&self, id: &str) {
        let Some(vwire) = self.vwires.borrow_mut().remove(id) else {
            return;
        };
        match &self.kind {
            Kind::Routed(addressing) => addressing.pool.borrow_mut().release(id),
            Kind::PassThrough(hops) => hops.close(&vwire.interface),
            Kind::Bridge(_) => {}
        }
    }
}

impl Addressing {
    fn grant(&self, request: &Connection) -> Result<ConnectionContext> {
        let domain = if let Some(Resolver::Clients(domain, _)) = &self.resolver {
            Some(domain)
        } else {
            None
        };
        let ip = manager::ip_context(request);
        let name = domain.and(request.labels.get("name")).map(String::as_str);
        ensure!(
            name.is_none_or(is_label),
            "use lower-case letters, digits and hyphens in the label `name`"
        );
        let requested = ip
            .src_ip_addrs
            .iter()
            .map(String::as_str)
            .chain(manager::previous_addresses(request));
        let claim = Claim {
            vwire: &request.id,
            client: &manager::client(request),
            name,
            requested: requested
                .flat_map(str::parse)
                .map(|address: IpNet| address.addr())
                .collect(),
            excluded: ip
                .excluded_prefixes
                .iter()
                .flat_map(|text| text.parse())
                .collect(),
        };
        let lease = self.pool.borrow_mut().lease(&claim, sdk::unix_time())?;
        let texts = |addresses: &[IpAddr]| {
            addresses
                .iter()
                .map(|&one| IpNet::from(one).to_string())
                .collect::<Vec<_>>()
        };
        if texts(&lease.addresses) != ip.src_ip_addrs {
            self.store()
                .context("the service cannot store its leases")?;
        }
        let route = |prefix: &IpNet| Route {
            prefix: prefix.to_string(),
            next_hop: String::new(),
        };
        let ip_context = Some(IpContext {
            src_ip_addrs: texts(&lease.addresses),
            dst_ip_addrs: texts(&lease.gateways),
            src_routes: self.routes.iter().map(route).collect(),
            ..Default::default()
        });
        let config = |_| DnsConfig {
            dns_server_ips: vec![lease.gateways[0].to_string()],
            search_domains: Vec::from_iter(domain.cloned()),
        };
        let dns_context = Some(DnsContext {
            configs: self.resolver.iter().map(config).collect(),
        });
        Ok(ConnectionContext {
            ip_context,
            dns_context,
            ..Default::default()
        })
    }

    fn store(&self) -> Result<()> {
        let Some((path, _lock)) = &self.file else {
            return Ok(());
        };
        Ok(durable::write(
            path,
            &serde_json::to_vec(self.pool.borrow().leases())?,
            durable::PRIVATE,
        )?)
    }
}

enum Call {
    Request(Peer, Box<Connection>, oneshot::Sender<Result<Connection>>),
    Close(String),
}

/// Passes calls to the [`Endpoint`], because tonic's handlers must be `Send`.
struct Handler(mpsc::Sender<Call>);

#[tonic::async_trait]
impl NetworkService for Handler {
    async fn request(
        &self,
        request: Request<NetworkServiceRequest>,
    ) -> Result<Response<Connection>, Status> {
        let (reply, answer) = oneshot::channel();
        let manager = Peer::of(&request)?;
        let connection = request.into_inner().connection.unwrap_or_default();
        let _ended = self
            .0
            .send(Call::Request(manager, connection.into(), reply))
            .await;
        let answer = answer
            .await
            .map_err(|_| Status::unavailable("the offer has ended"))?;
        answer
            .map(Response::new)
            .map_err(|error| Status::failed_precondition(crate::error_text(&error)))
    }

    async fn close(&self, request: Request<Connection>) -> Result<Response<()>, Status> {
        let _ended = self.0.send(Call::Close(request.into_inner().id)).await;
        Ok(Response::new(()))
    }
}
