//! Register, Unregister and Find. Decides which user may write which record of this node, and keeps
//! the leased ones alive.
//!
//! A service with `matches` is a permanent record. All other records are leases, which end with
//! their process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use api::WireRole;
use nsm_protocol::registry::{
    NetworkService, NetworkServiceEndpoint, NetworkServiceEndpointQuery,
    NetworkServiceEndpointResponse, NetworkServiceQuery, NetworkServiceResponse,
};
use nsm_protocol::{Peer, denied, inode};
use prost::Message;
use sdk::Node;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Result, Status};

use crate::directory::{Directory, ENDPOINTS, ETHERNET, IP, MESH, SERVICES};
use crate::end::CloseReason;
use crate::limits::{
    NAME_MAX, RECORD_TTL, REGISTRATION_LIFETIME, REGISTRATION_TIMEOUT, RETRY, USER_RECORDS_MAX,
};
use crate::message::{Registration, Sink};
use crate::policy::Policy;
use crate::selection;
use crate::server::Server;
use crate::table::Table;

pub(crate) struct Registry {
    node: Node,
    policy: Rc<Policy>,
    directory: watch::Receiver<Directory>,
    table: Rc<Table>,
    /// The leases, by the name of their record.
    leases: RefCell<BTreeMap<String, Lease>>,
    /// A writer holds this lock from the check of a record's owner until the directory shows the
    /// change.
    writing: Mutex<()>,
}

struct Lease {
    registration: Registration,
    published: Instant,
    /// Only endpoints have a server.
    server: Option<Rc<Server>>,
    /// The task that ends the lease. Replacing the lease cancels that task.
    _watcher: JoinSet<()>,
}

impl Registry {
    pub(crate) fn new(
        node: Node,
        policy: Rc<Policy>,
        directory: watch::Receiver<Directory>,
        table: Rc<Table>,
    ) -> Self {
        Self {
            node,
            policy,
            directory,
            table,
            leases: RefCell::default(),
            writing: Mutex::default(),
        }
    }

    /// Returns the service as it applies on this node.
    pub(crate) async fn register_service(
        self: &Rc<Self>,
        caller: &Peer,
        mut service: NetworkService,
    ) -> Result<NetworkService> {
        self.authorize_offer(caller, &service.name).await?;
        if !["", IP, ETHERNET].contains(&service.payload.as_str()) {
            return Err(Status::invalid_argument(
                "the payload must be IP or ETHERNET",
            ));
        }
        service.path_ids.clear();
        let record = format!("{SERVICES}{}", service.name);
        let _writing = self.writing.lock().await;
        let mut registration = Registration {
            uid: caller.uid,
            service: Some(service.clone()),
            ..Default::default()
        };
        if !service.matches.is_empty() {
            self.authorize_write(caller, &record)?;
            registration.version = self.directory.borrow().version_for(&service);
            self.write(&record, Some(&registration)).await?;
            self.leases.borrow_mut().remove(&record);
            return Ok(service);
        }
        // Every endpoint registers its service, which must not change a definition or the record of
        // another user.
        match self.record(&record) {
            Some(known) if known.version > 0 => return Ok(known.service.unwrap_or(service)),
            Some(known) if known.uid != caller.uid && self.is_offered(&service.name) => {
                registration = known
            }
            Some(_) => {}
            None => self.authorize_write(caller, &record)?,
        }
        let caller = caller.clone();
        let unused = self.clone().until_unused(service.name.clone());
        let ended = async move {
            caller.exited().await;
            unused.await;
        };
        self.publish_until(record, registration.clone(), None, ended)
            .await?;
        Ok(registration.service.unwrap_or(service))
    }

    /// Returns the endpoint with its times of registration and expiry.
    pub(crate) async fn register_endpoint(
        self: &Rc<Self>,
        caller: &Peer,
        mut endpoint: NetworkServiceEndpoint,
        token_expiry: SystemTime,
    ) -> Result<NetworkServiceEndpoint> {
        let socket_file = inode::receive(&caller.descriptors, &endpoint.url);
        check_name(&endpoint.name)?;
        if endpoint.network_service_names.is_empty() {
            return Err(Status::invalid_argument(
                "an endpoint must name at least one service",
            ));
        }
        for service in &endpoint.network_service_names {
            self.authorize_offer(caller, service).await?;
        }
        let record = format!("{ENDPOINTS}{}", endpoint.name);
        let _writing = self.writing.lock().await;
        if self
            .record(&record)
            .is_some_and(|known| known.uid != caller.uid)
        {
            // The name of a permanent offer is public, and another user must not be able to occupy
            // it.
            let is_protected = self
                .endpoint(&endpoint.name)
                .is_some_and(|(server, _)| server.owner.is_operator);
            if !caller.is_operator || is_protected {
                return Err(denied());
            }
            self.withdraw(&record).await?;
        }
        self.authorize_write(caller, &record)?;
        let now = SystemTime::now();
        let (server, since) = match self.endpoint(&endpoint.name) {
            Some((server, known)) if server.is_at(caller, &endpoint.url) => {
                (server, known.initial_registration_time)
            }
            _ => (
                Rc::new(Server::new(
                    caller.clone(),
                    socket_file?,
                    self.table.clone(),
                )),
                Some(now.into()),
            ),
        };
        let lifetime = lifetime(&endpoint, token_expiry, now);
        endpoint.initial_registration_time = since;
        endpoint.expiration_time = Some((now + lifetime).into());
        let public = NetworkServiceEndpoint {
            url: String::new(),
            expiration_time: None,
            path_ids: vec![],
            ..endpoint.clone()
        };
        let registration = Registration {
            uid: caller.uid,
            endpoint: Some(public),
            ..Default::default()
        };
        let caller = caller.clone();
        let ended = async move { timeout(lifetime, caller.exited()).await.unwrap_or(()) };
        self.publish_until(record, registration, Some(server), ended)
            .await?;
        Ok(endpoint)
    }

    /// Deletes a record of this node. A service stays without `matches` while an endpoint here
    /// needs its payload.
    pub(crate) async fn unregister(self: &Rc<Self>, caller: &Peer, record: &str) -> Result<()> {
        let _writing = self.writing.lock().await;
        let Some(known) = self.record(record) else {
            return Ok(());
        };
        self.authorize_write(caller, record)?;
        let Some(service) = known
            .service
            .filter(|service| self.is_offered(&service.name))
        else {
            return self.withdraw(record).await;
        };
        let unused = self.clone().until_unused(service.name.clone());
        let service = Some(NetworkService {
            matches: vec![],
            ..service
        });
        self.publish_until(
            record.into(),
            Registration {
                service,
                version: 0,
                ..known
            },
            None,
            unused,
        )
        .await
    }

    pub(crate) async fn find_services(
        &self,
        query: NetworkServiceQuery,
        sink: &Sink<NetworkServiceResponse>,
    ) {
        let wanted = query.network_service.unwrap_or_default();
        let select = |directory: &Directory| {
            let services = directory
                .services
                .keys()
                .map(|name| directory.service(name))
                .filter(|service| {
                    (wanted.name.is_empty() || wanted.name == service.name)
                        && (wanted.payload.is_empty() || wanted.payload == service.payload)
                        && (wanted.matches.is_empty() || wanted.matches == service.matches)
                });
            services
                .map(|service| (service.name.clone(), service))
                .collect()
        };
        let reply = |service, deleted| NetworkServiceResponse {
            network_service: Some(service),
            deleted,
        };
        self.send_changes(query.watch, select, reply, sink).await;
    }

    pub(crate) async fn find_endpoints(
        &self,
        query: NetworkServiceEndpointQuery,
        sink: &Sink<NetworkServiceEndpointResponse>,
    ) {
        let wanted = query.network_service_endpoint.unwrap_or_default();
        let select = |directory: &Directory| {
            let all = directory.endpoints.iter();
            let offers =
                all.filter(|(_, offer)| selection::matches_query(&wanted, &offer.endpoint));
            offers
                .map(|(key, offer)| (key.clone(), offer.endpoint.clone()))
                .collect()
        };
        let reply = |endpoint, deleted| NetworkServiceEndpointResponse {
            network_service_endpoint: Some(endpoint),
            deleted,
        };
        self.send_changes(query.watch, select, reply, sink).await;
    }

    /// Sends the differences between the caller's view and the directory, so a slow caller needs no
    /// queue.
    async fn send_changes<K: Ord, T: Clone + PartialEq, R>(
        &self,
        is_watch: bool,
        select: impl Fn(&Directory) -> BTreeMap<K, T>,
        reply: impl Fn(T, bool) -> R,
        sink: &Sink<R>,
    ) {
        let mut directory = self.directory.clone();
        let mut sent = BTreeMap::<K, T>::new();
        loop {
            let current = select(&directory.borrow_and_update());
            let deleted = sent.iter().filter(|(key, _)| !current.contains_key(key));
            for (key, item) in deleted.chain(
                current
                    .iter()
                    .filter(|(key, item)| sent.get(key) != Some(item)),
            ) {
                let _caller_left = sink
                    .send(Ok(reply(item.clone(), !current.contains_key(key))))
                    .await;
            }
            sent = current;
            tokio::select! {
                () = sink.closed(), if is_watch => return,
                Ok(()) = directory.changed(), if is_watch => {}
                else => return,
            }
        }
    }

    async fn authorize_offer(&self, caller: &Peer, service: &str) -> Result<()> {
        check_name(service)?;
        if service == MESH {
            return Err(Status::invalid_argument(
                "the service \"mesh\" is built in: choose another name",
            ));
        }
        self.policy.authorize_registration(caller, service).await
    }

    /// An operator may write any record. Other users may write a limited number of their own.
    fn authorize_write(&self, caller: &Peer, record: &str) -> Result<()> {
        let count = self
            .directory
            .borrow()
            .own
            .values()
            .filter(|known| known.uid == caller.uid)
            .count();
        match self.record(record) {
            _ if caller.is_operator => Ok(()),
            Some(known) if known.uid != caller.uid => Err(denied()),
            None if count >= USER_RECORDS_MAX => Err(Status::resource_exhausted(
                "this user has too many services and endpoints: unregister some",
            )),
            _ => Ok(()),
        }
    }

    /// The local endpoint with this name.
    pub(crate) fn endpoint(&self, name: &str) -> Option<(Rc<Server>, NetworkServiceEndpoint)> {
        let leases = self.leases.borrow();
        let lease = leases.get(&format!("{ENDPOINTS}{name}"))?;
        lease
            .server
            .clone()
            .zip(lease.registration.endpoint.clone())
    }

    /// Whether a local endpoint offers the service.
    fn is_offered(&self, service: &String) -> bool {
        let leases = self.leases.borrow();
        let mut endpoints = leases
            .values()
            .flat_map(|lease| &lease.registration.endpoint);
        endpoints.any(|endpoint| endpoint.network_service_names.contains(service))
    }

    /// Returns when no local endpoint offers the service.
    async fn until_unused(self: Rc<Self>, service: String) {
        drop(
            self.directory
                .clone()
                .wait_for(|_| !self.is_offered(&service))
                .await,
        );
    }

    /// The value of this node's record with this name.
    fn record(&self, name: &str) -> Option<Registration> {
        let leased = self
            .leases
            .borrow()
            .get(name)
            .map(|lease| lease.registration.clone());
        leased.or_else(|| self.directory.borrow().own.get(name).cloned())
    }

    /// Keeps a record published until `ended` completes. A renewal without changes does not need
    /// the daemon.
    async fn publish_until(
        self: &Rc<Self>,
        record: String,
        registration: Registration,
        server: Option<Rc<Server>>,
        ended: impl Future<Output = ()> + 'static,
    ) -> Result<()> {
        let unchanged =
            |lease: &Lease| (lease.registration == registration).then_some(lease.published);
        let published = self.leases.borrow().get(&record).and_then(unchanged);
        if published.is_none() {
            self.write(&record, Some(&registration)).await?;
        }
        let registry = self.clone();
        let name = record.clone();
        let mut watcher = JoinSet::new();
        watcher.spawn_local(async move {
            ended.await;
            let _writing = registry.writing.lock().await;
            let _expires = registry.withdraw(&name).await;
        });
        let published = published.unwrap_or_else(Instant::now);
        self.leases.borrow_mut().insert(
            record,
            Lease {
                registration,
                published,
                server,
                _watcher: watcher,
            },
        );
        Ok(())
    }

    /// Deletes a record. If it is that of an endpoint, its vwires close.
    async fn withdraw(&self, record: &str) -> Result<()> {
        // Dropping the lease cancels its watcher, which may be this task.
        let _lease = self.leases.borrow_mut().remove(record);
        let name = record.strip_prefix(ENDPOINTS);
        for end in self
            .table
            .all()
            .into_iter()
            .filter(|end| end.role() == WireRole::Endpoint)
        {
            if name == Some(&end.state.borrow().connection.network_service_endpoint_name) {
                self.table.spawn_close(end, CloseReason::Unregistered);
            }
        }
        self.write(record, None).await
    }

    /// Renews the leases, and publishes them again after a restart of the daemon, which forgets
    /// them.
    pub(crate) async fn run(&self) -> ! {
        let mut changes = self.directory.clone();
        changes.mark_unchanged();
        loop {
            let _changed_or_due = timeout(RECORD_TTL / 6, changes.changed()).await;
            let writing = self.writing.lock().await;
            for (record, registration) in self.take_due() {
                if self.write(&record, Some(&registration)).await.is_err() {
                    changes.mark_changed();
                }
            }
            drop(writing);
            sleep(RETRY).await;
        }
    }

    /// Returns the leases that are old or missing in the directory, and marks them as published.
    fn take_due(&self) -> Vec<(String, Registration)> {
        let mut due = vec![];
        for (record, lease) in self.leases.borrow_mut().iter_mut() {
            if lease.published.elapsed() > RECORD_TTL / 3
                || self.directory.borrow().own.get(record) != Some(&lease.registration)
            {
                lease.published = Instant::now();
                due.push((record.clone(), lease.registration.clone()));
            }
        }
        due
    }

    /// Puts or deletes a record, and waits until the directory shows that.
    async fn write(&self, record: &str, registration: Option<&Registration>) -> Result<()> {
        let mut records = self.node.client()?.records();
        let name = record.to_owned();
        if let Some(registration) = registration {
            let ttl_s = (registration.version == 0).then_some(RECORD_TTL.as_secs() as u32);
            records
                .put(api::PutRecordRequest {
                    name,
                    value: registration.encode_to_vec(),
                    ttl_s,
                })
                .await?;
        } else if let Err(error) = records.delete(api::DeleteRecordRequest { name }).await
            && error.code() != Code::NotFound
        {
            return Err(error);
        }
        let mut directory = self.directory.clone();
        let shown = directory.wait_for(|directory| directory.own.get(record) == registration);
        drop(timeout(REGISTRATION_TIMEOUT, shown).await);
        Ok(())
    }
}

/// The shortest of our own maximum, the time that the endpoint requests, and the rest of its token.
fn lifetime(
    endpoint: &NetworkServiceEndpoint,
    token_expiry: SystemTime,
    now: SystemTime,
) -> Duration {
    // A renewal may repeat the expiry from our previous answer, which is not a request for a
    // shorter lease.
    let requested = endpoint
        .expiration_time
        .filter(|_| endpoint.initial_registration_time.is_none());
    let limits = requested
        .and_then(|time| time.try_into().ok())
        .into_iter()
        .chain([token_expiry]);
    limits
        .flat_map(|time: SystemTime| time.duration_since(now))
        .fold(REGISTRATION_LIFETIME, Ord::min)
}

fn check_name(name: &str) -> Result<()> {
    let is_valid = (1..=NAME_MAX).contains(&name.len())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b'@');
    is_valid.then_some(()).ok_or_else(|| {
        Status::invalid_argument(format!(
            "a name has 1 to {NAME_MAX} ASCII characters, without spaces and @"
        ))
    })
}
