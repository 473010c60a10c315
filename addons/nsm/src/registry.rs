//! Register and Unregister: the records of this node.
//!
//! A service with `matches` is a permanent record. All other records are leases, which end with their process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::SystemTime;

use api::WireRole;
use nsm_protocol::registry::{NetworkService, NetworkServiceEndpoint};
use nsm_protocol::{Peer, denied, inode};
use prost::Message;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Result, Status};

use crate::access::OFFER;
use crate::client::MESH;
use crate::directory::{ENDPOINTS, ETHERNET, IP, SERVICES};
use crate::endpoint::Server;
use crate::limits::{
    NAME_MAX, RECORD_TTL, REGISTRATION_LIFETIME, REGISTRATION_TIMEOUT, RETRY, USER_RECORDS_MAX,
};
use crate::manager::Manager;
use crate::message::Registration;

#[derive(Default)]
pub(crate) struct Registry {
    /// By the name of the record.
    leased: RefCell<BTreeMap<String, Leased>>,
    /// Held from the check of a record's owner until the directory shows the change.
    writing: Mutex<()>,
}

struct Leased {
    registration: Registration,
    published: Instant,
    server: Option<Rc<Server>>,
    /// Ends the lease. Replacing the entry cancels it.
    _watcher: JoinSet<()>,
}

impl Registry {
    pub(crate) fn endpoint(&self, name: &str) -> Option<(Rc<Server>, NetworkServiceEndpoint)> {
        let leased = self.leased.borrow();
        let entry = leased.get(&format!("{ENDPOINTS}{name}"))?;
        entry.server.clone().zip(entry.registration.endpoint.clone())
    }

    fn offers(&self, service: &String) -> bool {
        let leased = self.leased.borrow();
        leased
            .values()
            .flat_map(|entry| &entry.registration.endpoint)
            .any(|endpoint| endpoint.network_service_names.contains(service))
    }
}

impl Manager {
    /// Returns the service as it applies on this node.
    pub(crate) async fn register_service(
        self: &Rc<Self>,
        caller: &Peer,
        mut service: NetworkService,
    ) -> Result<NetworkService> {
        self.authorize_offer(caller, &service.name).await?;
        if !["", IP, ETHERNET].contains(&service.payload.as_str()) {
            return Err(Status::invalid_argument("the payload must be IP or ETHERNET"));
        }
        service.path_ids.clear();
        let (record, _writing) = (format!("{SERVICES}{}", service.name), self.registry.writing.lock().await);
        let mut registration =
            Registration { uid: caller.uid, service: Some(service.clone()), ..Default::default() };
        if !service.matches.is_empty() {
            self.claim(caller, &record)?;
            let applying = self.directory.borrow().services.get(&service.name).cloned().unwrap_or_default();
            let is_new = NetworkService { path_ids: vec![], ..applying.1 } != service;
            registration.version = applying.0.saturating_add(is_new.into());
            self.publish(&record, Some(&registration)).await?;
            self.registry.leased.borrow_mut().remove(&record);
            return Ok(service);
        }
        // Every endpoint registers its service, which must not change a definition or the record of another user.
        match self.own_record(&record) {
            Some(known) if known.version > 0 => return Ok(known.service.unwrap_or(service)),
            Some(known) if known.uid != caller.uid && self.registry.offers(&service.name) => {
                registration = known
            }
            Some(_) => {}
            None => self.claim(caller, &record)?,
        }
        let (manager, caller, name) = (self.clone(), caller.clone(), service.name.clone());
        let unused = async move {
            caller.exited().await;
            manager.until_unused(name).await;
        };
        self.lease(record, registration.clone(), None, unused).await?;
        Ok(registration.service.unwrap_or(service))
    }

    pub(crate) async fn register_endpoint(
        self: &Rc<Self>,
        caller: &Peer,
        mut endpoint: NetworkServiceEndpoint,
        latest: SystemTime,
    ) -> Result<NetworkServiceEndpoint> {
        let socket_file = inode::receive(&caller.descriptors, &endpoint.url);
        check_name(&endpoint.name)?;
        if endpoint.network_service_names.is_empty() {
            return Err(Status::invalid_argument("an endpoint must name at least one service"));
        }
        for service in &endpoint.network_service_names {
            self.authorize_offer(caller, service).await?;
        }
        let (record, _writing) =
            (format!("{ENDPOINTS}{}", endpoint.name), self.registry.writing.lock().await);
        if self.own_record(&record).is_some_and(|known| known.uid != caller.uid) {
            return Err(denied());
        }
        self.claim(caller, &record)?;
        let (now, url) = (SystemTime::now(), Some(endpoint.url.clone()));
        let (server, since) = match self.registry.endpoint(&endpoint.name) {
            Some((server, known))
                if server.owner.pid == caller.pid && inode::url(&server.socket_file).ok() == url =>
            {
                (server, known.initial_registration_time)
            }
            _ => (
                Rc::new(Server {
                    owner: caller.clone(),
                    socket_file: socket_file?,
                    connection: Mutex::default(),
                }),
                Some(now.into()),
            ),
        };
        // A renewal may repeat the time of our previous answer, which is no request for a shorter lease.
        let requested = endpoint.expiration_time.filter(|_| endpoint.initial_registration_time.is_none());
        let limits = requested.and_then(|time| time.try_into().ok()).into_iter().chain([latest]);
        let lifetime = limits
            .flat_map(|time: SystemTime| time.duration_since(now))
            .fold(REGISTRATION_LIFETIME, Ord::min);
        (endpoint.initial_registration_time, endpoint.expiration_time) =
            (since, Some((now + lifetime).into()));
        let public = NetworkServiceEndpoint {
            url: String::new(),
            expiration_time: None,
            path_ids: vec![],
            ..endpoint.clone()
        };
        let (registration, caller) =
            (Registration { uid: caller.uid, endpoint: Some(public), ..Default::default() }, caller.clone());
        self.lease(record, registration, Some(server), async move {
            timeout(lifetime, caller.exited()).await.unwrap_or(())
        })
        .await?;
        Ok(endpoint)
    }

    /// Deletes a record of this node. A service without `matches` stays while an endpoint here needs its payload.
    pub(crate) async fn unregister(self: &Rc<Self>, caller: &Peer, record: &str) -> Result<()> {
        let _writing = self.registry.writing.lock().await;
        let Some(known) = self.own_record(record) else { return Ok(()) };
        self.claim(caller, record)?;
        let Some(service) = known.service.filter(|service| self.registry.offers(&service.name)) else {
            return self.withdraw(record).await;
        };
        let unused = self.clone().until_unused(service.name.clone());
        let service = Some(NetworkService { matches: vec![], ..service });
        self.lease(record.into(), Registration { service, version: 0, ..known }, None, unused).await
    }

    /// Renews the leases, and publishes them again after a restart of the daemon, which forgets them.
    pub(crate) async fn renew_records(&self) -> ! {
        let mut changes = self.directory.subscribe();
        loop {
            let _or_due = timeout(RECORD_TTL / 6, changes.changed()).await;
            let writing = self.registry.writing.lock().await;
            let mut due = vec![];
            for (record, entry) in self.registry.leased.borrow_mut().iter_mut() {
                if entry.published.elapsed() > RECORD_TTL / 3
                    || self.directory.borrow().own.get(record) != Some(&entry.registration)
                {
                    entry.published = Instant::now();
                    due.push((record.clone(), entry.registration.clone()));
                }
            }
            for (record, registration) in due {
                if self.publish(&record, Some(&registration)).await.is_err() {
                    changes.mark_changed();
                }
            }
            drop(writing);
            sleep(RETRY).await;
        }
    }

    async fn authorize_offer(&self, caller: &Peer, service: &str) -> Result<()> {
        check_name(service)?;
        if service == MESH {
            return Err(Status::invalid_argument("the service \"mesh\" is built in: choose another name"));
        }
        let (node, uid) = (&self.node.id, caller.uid);
        self.access.require(node, uid, OFFER, service).await?;
        // An endpoint chooses its clients' routes, so a grant for a whole machine is not enough for each of its users.
        let is_trusted =
            caller.is_operator || self.access.has(node, OFFER, service, |only| only == Some(uid));
        (is_trusted || service.ends_with(&format!("-u{uid}"))).then_some(()).ok_or_else(denied)
    }

    /// Checks that the caller may write a record.
    fn claim(&self, caller: &Peer, record: &str) -> Result<()> {
        let count = self.directory.borrow().own.values().filter(|known| known.uid == caller.uid).count();
        match self.own_record(record) {
            _ if caller.is_operator => Ok(()),
            Some(known) if known.uid != caller.uid => Err(denied()),
            None if count >= USER_RECORDS_MAX => Err(Status::resource_exhausted(
                "this user has too many services and endpoints: unregister some",
            )),
            _ => Ok(()),
        }
    }

    fn own_record(&self, record: &str) -> Option<Registration> {
        let leased = self.registry.leased.borrow().get(record).map(|entry| entry.registration.clone());
        leased.or_else(|| self.directory.borrow().own.get(record).cloned())
    }

    async fn until_unused(self: Rc<Self>, service: String) {
        drop(self.directory.subscribe().wait_for(|_| !self.registry.offers(&service)).await);
    }

    /// Keeps a record published until `ended` completes. A renewal without changes does not need the daemon.
    async fn lease(
        self: &Rc<Self>,
        record: String,
        registration: Registration,
        server: Option<Rc<Server>>,
        ended: impl Future<Output = ()> + 'static,
    ) -> Result<()> {
        let published = self
            .registry
            .leased
            .borrow()
            .get(&record)
            .filter(|entry| entry.registration == registration)
            .map(|entry| entry.published);
        if published.is_none() {
            self.publish(&record, Some(&registration)).await?;
        }
        let (manager, name, mut watcher) = (self.clone(), record.clone(), JoinSet::new());
        watcher.spawn_local(async move {
            ended.await;
            let _writing = manager.registry.writing.lock().await;
            let _expires = manager.withdraw(&name).await;
        });
        let entry = Leased {
            registration,
            published: published.unwrap_or_else(Instant::now),
            server,
            _watcher: watcher,
        };
        self.registry.leased.borrow_mut().insert(record, entry);
        Ok(())
    }

    async fn withdraw(self: &Rc<Self>, record: &str) -> Result<()> {
        // Dropping the entry cancels its watcher, which may be this task.
        let _entry = self.registry.leased.borrow_mut().remove(record);
        for end in self.ends.all().into_iter().filter(|end| end.wire.role() == WireRole::Endpoint) {
            if record.strip_prefix(ENDPOINTS)
                == Some(&end.state.borrow().connection.network_service_endpoint_name)
            {
                self.close_soon(end, "the endpoint is no longer registered");
            }
        }
        self.publish(record, None).await
    }

    /// Puts or deletes a record, and waits until the directory shows that.
    async fn publish(&self, record: &str, registration: Option<&Registration>) -> Result<()> {
        let (mut records, name) = (self.node.client()?.records(), record.to_owned());
        if let Some(registration) = registration {
            let ttl_s = (registration.version == 0).then_some(RECORD_TTL.as_secs() as u32);
            records.put(api::PutRecordRequest { name, value: registration.encode_to_vec(), ttl_s }).await?;
        } else if let Err(error) = records.delete(api::DeleteRecordRequest { name }).await
            && error.code() != Code::NotFound
        {
            return Err(error);
        }
        let mut changes = self.directory.subscribe();
        drop(
            timeout(
                REGISTRATION_TIMEOUT,
                changes.wait_for(|directory| directory.own.get(record) == registration),
            )
            .await,
        );
        Ok(())
    }
}

fn check_name(name: &str) -> Result<()> {
    let is_valid = (1..=NAME_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'@');
    is_valid.then_some(()).ok_or_else(|| {
        Status::invalid_argument(format!("a name has 1 to {NAME_MAX} ASCII characters, without spaces and @"))
    })
}
