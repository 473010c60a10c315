//! Register, Unregister and Find. Decides which user may write which record of this node.
//!
//! A service with `matches` is a permanent record. All other records are leases, which end with their process.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use nsm_protocol::registry::{
    NetworkService, NetworkServiceEndpoint, NetworkServiceEndpointQuery, NetworkServiceEndpointResponse,
    NetworkServiceQuery, NetworkServiceResponse,
};
use nsm_protocol::{Peer, denied, inode};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Result, Status};

use crate::directory::{Directory, ENDPOINTS, ETHERNET, IP, MESH, SERVICES};
use crate::limits::{NAME_MAX, REGISTRATION_LIFETIME, USER_RECORDS_MAX};
use crate::message::{Registration, Sink};
use crate::policy::Policy;
use crate::publisher::Publisher;
use crate::selection;
use crate::server::Server;
use crate::table::Table;

pub(crate) struct Registry {
    pub(crate) policy: Rc<Policy>,
    pub(crate) directory: watch::Receiver<Directory>,
    pub(crate) publisher: Rc<Publisher>,
    /// For the events of new servers.
    pub(crate) table: Rc<Table>,
}

impl Registry {
    /// Returns the service as it applies on this node.
    pub(crate) async fn register_service(
        &self,
        caller: &Peer,
        mut service: NetworkService,
    ) -> Result<NetworkService> {
        self.authorize_offer(caller, &service.name).await?;
        if !["", IP, ETHERNET].contains(&service.payload.as_str()) {
            return Err(Status::invalid_argument("the payload must be IP or ETHERNET"));
        }
        service.path_ids.clear();
        let record = format!("{SERVICES}{}", service.name);
        let _writing = self.publisher.lock().await;
        let mut registration =
            Registration { uid: caller.uid, service: Some(service.clone()), ..Default::default() };
        if !service.matches.is_empty() {
            self.authorize_write(caller, &record)?;
            let (version, current) =
                self.directory.borrow().services.get(&service.name).cloned().unwrap_or_default();
            let is_new = NetworkService { path_ids: vec![], ..current } != service;
            registration.version = version.saturating_add(is_new.into());
            self.publisher.publish_permanently(&record, &registration).await?;
            return Ok(service);
        }
        // Every endpoint registers its service, which must not change a definition or the record of another user.
        match self.publisher.record(&record) {
            Some(known) if known.version > 0 => return Ok(known.service.unwrap_or(service)),
            Some(known) if known.uid != caller.uid && self.publisher.is_offered(&service.name) => {
                registration = known
            }
            Some(_) => {}
            None => self.authorize_write(caller, &record)?,
        }
        let caller = caller.clone();
        let unused = self.publisher.clone().until_unused(service.name.clone());
        let ended = async move {
            caller.exited().await;
            unused.await;
        };
        self.publisher.publish_until(record, registration.clone(), None, ended).await?;
        Ok(registration.service.unwrap_or(service))
    }

    /// Returns the endpoint with its times of registration and expiry.
    pub(crate) async fn register_endpoint(
        &self,
        caller: &Peer,
        mut endpoint: NetworkServiceEndpoint,
        token_expiry: SystemTime,
    ) -> Result<NetworkServiceEndpoint> {
        let socket_file = inode::receive(&caller.descriptors, &endpoint.url);
        check_name(&endpoint.name)?;
        if endpoint.network_service_names.is_empty() {
            return Err(Status::invalid_argument("an endpoint must name at least one service"));
        }
        for service in &endpoint.network_service_names {
            self.authorize_offer(caller, service).await?;
        }
        let record = format!("{ENDPOINTS}{}", endpoint.name);
        let _writing = self.publisher.lock().await;
        if self.publisher.record(&record).is_some_and(|known| known.uid != caller.uid) {
            return Err(denied());
        }
        self.authorize_write(caller, &record)?;
        let now = SystemTime::now();
        let (server, since) = match self.publisher.endpoint(&endpoint.name) {
            Some((server, known)) if server.is_at(caller, &endpoint.url) => {
                (server, known.initial_registration_time)
            }
            _ => (Rc::new(Server::new(caller.clone(), socket_file?, self.table.clone())), Some(now.into())),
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
        let registration = Registration { uid: caller.uid, endpoint: Some(public), ..Default::default() };
        let caller = caller.clone();
        let ended = async move { timeout(lifetime, caller.exited()).await.unwrap_or(()) };
        self.publisher.publish_until(record, registration, Some(server), ended).await?;
        Ok(endpoint)
    }

    /// Deletes a record of this node. A service stays without `matches` while an endpoint here needs its payload.
    pub(crate) async fn unregister(&self, caller: &Peer, record: &str) -> Result<()> {
        let _writing = self.publisher.lock().await;
        let Some(known) = self.publisher.record(record) else { return Ok(()) };
        self.authorize_write(caller, record)?;
        let Some(service) = known.service.filter(|service| self.publisher.is_offered(&service.name)) else {
            return self.publisher.withdraw(record).await;
        };
        let unused = self.publisher.clone().until_unused(service.name.clone());
        let service = Some(NetworkService { matches: vec![], ..service });
        self.publisher
            .publish_until(record.into(), Registration { service, version: 0, ..known }, None, unused)
            .await
    }

    pub(crate) async fn find_services(
        &self,
        query: NetworkServiceQuery,
        sink: &Sink<NetworkServiceResponse>,
    ) {
        let wanted = query.network_service.unwrap_or_default();
        let select = |directory: &Directory| {
            let services = directory.services.keys().map(|name| directory.service(name)).filter(|service| {
                (wanted.name.is_empty() || wanted.name == service.name)
                    && (wanted.payload.is_empty() || wanted.payload == service.payload)
                    && (wanted.matches.is_empty() || wanted.matches == service.matches)
            });
            services.map(|service| (service.name.clone(), service)).collect()
        };
        let reply = |service, deleted| NetworkServiceResponse { network_service: Some(service), deleted };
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
            let offers = all.filter(|(_, offer)| selection::matches_query(&wanted, &offer.endpoint));
            offers.map(|(key, offer)| (key.clone(), offer.endpoint.clone())).collect()
        };
        let reply = |endpoint, deleted| NetworkServiceEndpointResponse {
            network_service_endpoint: Some(endpoint),
            deleted,
        };
        self.send_changes(query.watch, select, reply, sink).await;
    }

    /// Sends the differences between the caller's view and the directory, so a slow caller needs no queue.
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
            for (key, item) in deleted.chain(current.iter().filter(|(key, item)| sent.get(key) != Some(item)))
            {
                let _caller_left = sink.send(Ok(reply(item.clone(), !current.contains_key(key)))).await;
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
            return Err(Status::invalid_argument("the service \"mesh\" is built in: choose another name"));
        }
        self.policy.authorize_registration(caller, service).await
    }

    /// An operator may write any record. Other users may write a limited number of their own.
    fn authorize_write(&self, caller: &Peer, record: &str) -> Result<()> {
        let count = self.directory.borrow().own.values().filter(|known| known.uid == caller.uid).count();
        match self.publisher.record(record) {
            _ if caller.is_operator => Ok(()),
            Some(known) if known.uid != caller.uid => Err(denied()),
            None if count >= USER_RECORDS_MAX => Err(Status::resource_exhausted(
                "this user has too many services and endpoints: unregister some",
            )),
            _ => Ok(()),
        }
    }
}

/// The shortest of our own maximum, the time that the endpoint requests, and the rest of its token.
fn lifetime(endpoint: &NetworkServiceEndpoint, token_expiry: SystemTime, now: SystemTime) -> Duration {
    // A renewal may repeat the expiry from our previous answer, which is not a request for a shorter lease.
    let requested = endpoint.expiration_time.filter(|_| endpoint.initial_registration_time.is_none());
    let limits = requested.and_then(|time| time.try_into().ok()).into_iter().chain([token_expiry]);
    limits.flat_map(|time: SystemTime| time.duration_since(now)).fold(REGISTRATION_LIFETIME, Ord::min)
}

fn check_name(name: &str) -> Result<()> {
    let is_valid = (1..=NAME_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'@');
    is_valid.then_some(()).ok_or_else(|| {
        Status::invalid_argument(format!("a name has 1 to {NAME_MAX} ASCII characters, without spaces and @"))
    })
}
