//! Publishes the records of this node, and keeps the leased ones alive.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use api::WireRole;
use nsm_protocol::registry::NetworkServiceEndpoint;
use prost::Message;
use sdk::Node;
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Result};

use crate::directory::{Directory, ENDPOINTS};
use crate::end::CloseReason;
use crate::limits::{RECORD_TTL, REGISTRATION_TIMEOUT, RETRY};
use crate::message::Registration;
use crate::server::Server;
use crate::table::Table;

pub(crate) struct Publisher {
    node: Node,
    directory: watch::Receiver<Directory>,
    table: Rc<Table>,
    /// The leases, by the name of their record.
    leases: RefCell<BTreeMap<String, Lease>>,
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

impl Publisher {
    pub(crate) fn new(node: Node, directory: watch::Receiver<Directory>, table: Rc<Table>) -> Self {
        Self { node, directory, table, leases: RefCell::default(), writing: Mutex::default() }
    }

    /// The local endpoint with this name.
    pub(crate) fn endpoint(&self, name: &str) -> Option<(Rc<Server>, NetworkServiceEndpoint)> {
        let leases = self.leases.borrow();
        let lease = leases.get(&format!("{ENDPOINTS}{name}"))?;
        lease.server.clone().zip(lease.registration.endpoint.clone())
    }

    /// Whether a local endpoint offers the service.
    pub(crate) fn is_offered(&self, service: &String) -> bool {
        let leases = self.leases.borrow();
        let mut endpoints = leases.values().flat_map(|lease| &lease.registration.endpoint);
        endpoints.any(|endpoint| endpoint.network_service_names.contains(service))
    }

    /// Returns when no local endpoint offers the service.
    pub(crate) async fn until_unused(self: Rc<Self>, service: String) {
        drop(self.directory.clone().wait_for(|_| !self.is_offered(&service)).await);
    }

    /// The value of this node's record with this name.
    pub(crate) fn record(&self, name: &str) -> Option<Registration> {
        let leased = self.leases.borrow().get(name).map(|lease| lease.registration.clone());
        leased.or_else(|| self.directory.borrow().own.get(name).cloned())
    }

    /// A writer holds this lock from the check of a record's owner until the directory shows the change.
    pub(crate) async fn lock(&self) -> MutexGuard<'_, ()> {
        self.writing.lock().await
    }

    /// Publishes a record that stays until it is withdrawn.
    pub(crate) async fn publish_permanently(&self, record: &str, registration: &Registration) -> Result<()> {
        self.write(record, Some(registration)).await?;
        self.leases.borrow_mut().remove(record);
        Ok(())
    }

    /// Keeps a record published until `ended` completes. A renewal without changes does not need the daemon.
    pub(crate) async fn publish_until(
        self: &Rc<Self>,
        record: String,
        registration: Registration,
        server: Option<Rc<Server>>,
        ended: impl Future<Output = ()> + 'static,
    ) -> Result<()> {
        let unchanged = |lease: &Lease| (lease.registration == registration).then_some(lease.published);
        let published = self.leases.borrow().get(&record).and_then(unchanged);
        if published.is_none() {
            self.write(&record, Some(&registration)).await?;
        }
        let publisher = self.clone();
        let name = record.clone();
        let mut watcher = JoinSet::new();
        watcher.spawn_local(async move {
            ended.await;
            let _writing = publisher.lock().await;
            let _expires = publisher.withdraw(&name).await;
        });
        let published = published.unwrap_or_else(Instant::now);
        self.leases.borrow_mut().insert(record, Lease { registration, published, server, _watcher: watcher });
        Ok(())
    }

    /// Deletes a record. If it is that of an endpoint, its vwires close.
    pub(crate) async fn withdraw(&self, record: &str) -> Result<()> {
        // Dropping the lease cancels its watcher, which may be this task.
        let _lease = self.leases.borrow_mut().remove(record);
        let name = record.strip_prefix(ENDPOINTS);
        for end in self.table.all().into_iter().filter(|end| end.role() == WireRole::Endpoint) {
            if name == Some(&end.state.borrow().connection.network_service_endpoint_name) {
                self.table.spawn_close(end, CloseReason::Unregistered);
            }
        }
        self.write(record, None).await
    }

    /// Renews the leases, and publishes them again after a restart of the daemon, which forgets them.
    pub(crate) async fn run(&self) -> ! {
        let mut changes = self.directory.clone();
        changes.mark_unchanged();
        loop {
            let _changed_or_due = timeout(RECORD_TTL / 6, changes.changed()).await;
            let writing = self.lock().await;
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
            records.put(api::PutRecordRequest { name, value: registration.encode_to_vec(), ttl_s }).await?;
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
