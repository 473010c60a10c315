//! Keeps ends alive in the node and at the other manager, and closes those that have lost their reason to exist.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::SystemTime;

use api::WireRole;
use nsm_protocol::path;
use prost::Message;
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Result};

use crate::access::{OFFER, WIRE};
use crate::client::MESH;
use crate::end::{End, GATEWAY, Key};
use crate::limits::{LEASE, RECORD_TTL, RENEW_BATCH, RENEW_INTERVAL, RETRY, SWEEP_INTERVAL, WIRES_MAX};
use crate::link::excerpt;
use crate::manager::Manager;
use crate::message::{Call, Notice, Numbers, State};
use crate::selection;

#[derive(Default)]
pub(crate) struct Leases {
    /// The nodes at which a task renews the wires of our clients.
    renewing: RefCell<BTreeSet<String>>,
    /// The notices that the manager of each node has not fetched yet. A renewal replaces a lost one.
    notices: RefCell<BTreeMap<String, watch::Sender<Vec<Notice>>>>,
}

impl Leases {
    /// Notifies the client's manager that an endpoint's end has closed, or else needs a refresh.
    pub(crate) fn notify(&self, end: &End, closed: Option<&str>) {
        self.queue(&end.wire.peer_id).send_modify(|notices| {
            notices.truncate(WIRES_MAX - 1);
            notices.push(Notice { number: end.wire.number, closed: closed.map(excerpt) });
        });
    }

    pub(crate) async fn poll(&self, node: &str) -> Vec<Notice> {
        let queue = self.queue(node);
        drop(timeout(RENEW_INTERVAL, queue.subscribe().wait_for(|notices| !notices.is_empty())).await);
        queue.send_replace(vec![])
    }

    fn queue(&self, node: &str) -> watch::Sender<Vec<Notice>> {
        self.notices.borrow_mut().entry(node.into()).or_default().clone()
    }
}

impl Manager {
    /// Continues with the ends that the node has kept from our previous run.
    pub(crate) async fn restore(self: &Rc<Self>) -> Result<()> {
        for wire in self.list_in_node("").await? {
            if let (Some(request), Ok(state)) = (wire.request, State::decode(&*wire.context))
                && state.connection.id == request.id
                && let Ok(end) = self.ends.create(request, state)
                && self.ends.get(&end.key).is_none()
            {
                self.commit(&end);
            }
        }
        Ok(())
    }

    /// Renews our ends in the node, and closes those that the node has closed.
    pub(crate) async fn follow_node(self: &Rc<Self>) -> ! {
        loop {
            let _restarting = self.watch_node().await;
            sleep(RETRY).await;
        }
    }

    /// Closes the ends whose token or lease has expired.
    pub(crate) async fn sweep(self: &Rc<Self>) -> ! {
        let mut links_closed = Instant::now();
        loop {
            sleep(SWEEP_INTERVAL).await;
            for end in self.ends.all() {
                let remaining = path::expiry(&end.state.borrow().connection)
                    .duration_since(SystemTime::now())
                    .unwrap_or_default();
                if remaining.is_zero() {
                    self.close_soon(end, "its token has expired");
                } else if !end.wire.peer_id.is_empty() && end.confirmed.get().elapsed() > LEASE {
                    self.close_soon(end, "the other machine does not answer");
                } else if end.wire.role() == WireRole::Endpoint && remaining < end.refreshed.get().elapsed() {
                    // The client does not see the endpoint's token, which may be shorter than its own.
                    self.request_refresh(&end);
                }
            }
            if links_closed.elapsed() > RECORD_TTL {
                self.links.close_idle();
                links_closed = Instant::now();
            }
        }
    }

    /// Closes the ends that the policy or their service no longer permits.
    pub(crate) async fn review(self: &Rc<Self>) {
        for end in self.ends.all() {
            if self.check_policy(&end).await.is_err_and(|error| error.code() == Code::PermissionDenied) {
                self.close_soon(end, "the access policy no longer permits it");
            } else if !self.is_selected(&end) {
                self.close_soon(end, "the service now selects other endpoints");
            }
        }
    }

    /// Renews the wires to a node in one call, and fetches its notices, for as long as there are any wires.
    pub(crate) fn keep_leases(self: &Rc<Self>, node: &str) {
        if !self.leases.renewing.borrow_mut().insert(node.into()) {
            return;
        }
        let (manager, node) = (self.clone(), node.to_owned());
        spawn_local(async move {
            while let ends = manager.ends.range(|number| Key::Number(WireRole::Client, node.clone(), number))
                && !ends.is_empty()
            {
                let _unreachable = manager.renew_at(&node, ends).await;
                sleep(RETRY).await;
            }
            manager.leases.renewing.borrow_mut().remove(&node);
        });
    }

    /// Renews the wires of a node's clients. Waiting notices come first, because they have the true reasons.
    pub(crate) fn renew_for(&self, node: &str, numbers: &[u32]) -> Vec<Notice> {
        let mut notices = self.leases.queue(node).send_replace(vec![]);
        for &number in numbers {
            match self.ends.get(&Key::Number(WireRole::Endpoint, node.into(), number)) {
                Some(end) => end.confirmed.set(Instant::now()),
                None => notices.push(Notice { number, closed: Some("the endpoint's end has closed".into()) }),
            }
        }
        notices
    }

    async fn renew_at(self: &Rc<Self>, node: &str, ends: Vec<Rc<End>>) -> Result<()> {
        let (numbers, started) = (ends.iter().map(|end| end.wire.number).collect(), Instant::now());
        self.handle_notices(node, self.call(node, Call::Renew(Numbers { numbers })).await?.notices);
        ends.into_iter().for_each(|end| end.confirmed.set(Instant::now()));
        while started.elapsed() < RENEW_INTERVAL {
            // A hostile manager may answer at once.
            let pause = sleep(RETRY);
            self.handle_notices(node, self.call(node, Call::Poll(())).await?.notices);
            pause.await;
        }
        Ok(())
    }

    fn handle_notices(self: &Rc<Self>, node: &str, notices: Vec<Notice>) {
        let mut seen = BTreeSet::new();
        for Notice { number, closed } in
            notices.into_iter().filter(|one| seen.insert((one.number, one.closed.is_some())))
        {
            match (self.ends.get(&Key::Number(WireRole::Client, node.into(), number)), closed) {
                (Some(end), Some(reason)) => self.close_soon(end, &excerpt(&reason)),
                (Some(end), None) => self.request_refresh(&end),
                (None, _) => {}
            }
        }
    }

    async fn watch_node(self: &Rc<Self>) -> Result<()> {
        let mut changes = self.node.client()?.wires().watch(api::WatchWiresRequest {}).await?.into_inner();
        let watch = async {
            while let Some(change) = changes.message().await? {
                if let (Some(reason), Some(wire)) = (change.closed, change.wire.and_then(|wire| wire.request))
                {
                    spawn_local(self.clone().close_if_unknown(wire.id, reason));
                }
            }
            Ok(())
        };
        let renew = async {
            loop {
                let ends = self.ends.all().into_iter().filter(|end| end.wire.role() != GATEWAY);
                for id in self.renew_in_node(ends.map(|end| end.wire.id.clone()).collect()).await? {
                    spawn_local(self.clone().close_if_unknown(id, "the node has lost the device".into()));
                }
                sleep(RENEW_INTERVAL).await;
            }
        };
        tokio::select! {
            ended = watch => ended,
            failure = renew => failure,
        }
    }

    /// Asks again under the lock, because a refresh that replaces the device closes the end and opens it again.
    async fn close_if_unknown(self: Rc<Self>, id: String, reason: String) {
        let Some(end) = self.ends.get(&Key::Id(id.clone())) else { return };
        let _lock = self.ends.lock(&end.key).await;
        if self.renew_in_node(vec![id]).await.is_ok_and(|unknown| !unknown.is_empty()) {
            self.remove(&end, &reason).await;
        }
    }

    /// Returns the IDs that the node does not know.
    async fn renew_in_node(&self, ids: Vec<String>) -> Result<Vec<String>> {
        let mut unknown = vec![];
        for ids in ids.chunks(RENEW_BATCH) {
            unknown.extend(
                self.node
                    .client()?
                    .wires()
                    .renew(api::RenewWiresRequest { ids: ids.into() })
                    .await?
                    .into_inner()
                    .unknown,
            );
        }
        Ok(unknown)
    }

    async fn check_policy(&self, end: &End) -> Result<()> {
        let (State { connection, owner, peer_uid, .. }, service) =
            (end.state.borrow().clone(), &end.wire.service);
        let (here, there) = ((&self.node.id, owner.uid), (&end.wire.peer_id, peer_uid));
        let (client, endpoint) = match end.wire.role() {
            WireRole::Client => (here, there),
            WireRole::Endpoint => (there, here),
            WireRole::Guest => return self.access.require(here.0, here.1, WIRE, MESH).await,
            GATEWAY => return Ok(()),
        };
        self.authorize_client(client.0, client.1, service, &connection).await?;
        self.access.require(endpoint.0, endpoint.1, OFFER, service).await
    }

    /// A missing record proves nothing: a daemon that has restarted lacks it for a moment.
    fn is_selected(&self, end: &End) -> bool {
        let (directory, connection, service) =
            (self.directory.borrow(), &end.state.borrow().connection, &end.wire.service);
        let node = if end.wire.role() == WireRole::Endpoint { &self.node.id } else { &end.wire.peer_id };
        directory.endpoints.get(&(connection.network_service_endpoint_name.clone(), node.clone())).is_none_or(
            |offer| {
                offer.endpoint.network_service_names.contains(service)
                    && selection::permits(&directory.service(service), &connection.labels, &offer.endpoint)
            },
        )
    }
}
