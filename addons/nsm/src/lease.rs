//! Keeps ends alive in the node and at the other manager, and closes those whose lease or token has
//! expired.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::SystemTime;

use api::WireRole;
use nsm_protocol::path;
use prost::Message;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use tonic::Result;

use crate::end::{CloseReason, End, GATEWAY, Key};
use crate::limits::{RENEW_INTERVAL, RETRY, SWEEP_INTERVAL};
use crate::link::Links;
use crate::message::{Call, EndState, Notice, Numbers};
use crate::table::Table;

/// Adopts the ends that the node has kept from the manager's previous run.
pub(crate) async fn restore(table: &Rc<Table>) -> Result<()> {
    for vwire in table.devices.list("").await? {
        if let Some(request) = vwire.request
            && let Ok(state) = EndState::decode(&*vwire.context)
            && state.connection.id == request.id
            && let Ok(end) = table.create(request, state)
            && table.get(&end.key).is_none()
        {
            table.commit(&end);
        }
    }
    Ok(())
}

/// Renews the leases of all ends in our own node, and closes the ends that the node has closed.
pub(crate) async fn keep_in_node(table: &Rc<Table>) -> ! {
    loop {
        let _restarting = follow_daemon(table).await;
        sleep(RETRY).await;
    }
}

/// Returns when the daemon stops.
async fn follow_daemon(table: &Rc<Table>) -> Result<()> {
    let mut changes = table
        .devices
        .node
        .client()?
        .wires()
        .watch(api::WatchWiresRequest {})
        .await?
        .into_inner();
    let watch = async {
        while let Some(change) = changes.message().await? {
            if let Some(reason) = change.closed
                && let Some(vwire) = change.wire.and_then(|vwire| vwire.request)
            {
                spawn_local(close_if_unknown(
                    table.clone(),
                    vwire.id,
                    CloseReason::Reported(reason),
                ));
            }
        }
        Ok(())
    };
    let renew = async {
        loop {
            let ends = table.all().into_iter().filter(|end| end.role() != GATEWAY);
            for id in table
                .devices
                .renew(ends.map(|end| end.vwire.id.clone()).collect())
                .await?
            {
                spawn_local(close_if_unknown(table.clone(), id, CloseReason::DeviceLost));
            }
            sleep(RENEW_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = watch => ended,
        failure = renew => failure,
    }
}

/// Asks the node again under the lock, because a refresh that replaces the device closes the end
/// and opens it again.
async fn close_if_unknown(table: Rc<Table>, id: String, reason: CloseReason) {
    let Some(end) = table.get(&Key::Id(id.clone())) else {
        return;
    };
    let _lock = table.lock(&end.key).await;
    if table
        .devices
        .renew(vec![id])
        .await
        .is_ok_and(|unknown| !unknown.is_empty())
    {
        table.close_locked(&end, reason).await;
    }
}

/// The leases of our clients' vwires at the managers of their endpoints.
pub(crate) struct PeerLeases {
    table: Rc<Table>,
    links: Rc<Links>,
    /// The nodes for which a task runs.
    renewing: RefCell<BTreeSet<String>>,
}

impl PeerLeases {
    pub(crate) fn new(table: Rc<Table>, links: Rc<Links>) -> Self {
        Self {
            table,
            links,
            renewing: RefCell::default(),
        }
    }

    /// Renews all vwires to a node in one call, and fetches its notices, for as long as there are
    /// any vwires.
    pub(crate) fn start(self: &Rc<Self>, node: String) {
        if !self.renewing.borrow_mut().insert(node.clone()) {
            return;
        }
        let leases = self.clone();
        spawn_local(async move {
            while let ends = leases.table.clients_of(&node)
                && !ends.is_empty()
            {
                let _unreachable = leases.renew(&node, ends).await;
                sleep(RETRY).await;
            }
            leases.renewing.borrow_mut().remove(&node);
        });
    }

    /// Renews the leases once, and polls for notices until the next renewal is due.
    async fn renew(&self, node: &str, ends: Vec<Rc<End>>) -> Result<()> {
        let numbers = ends.iter().map(|end| end.vwire.number).collect();
        let started = Instant::now();
        self.handle_notices(
            node,
            self.links
                .call(node, Call::Renew(Numbers { numbers }))
                .await?
                .notices,
        );
        ends.into_iter().for_each(|end| end.confirm());
        while started.elapsed() < RENEW_INTERVAL {
            // A hostile manager may answer at once.
            let pause = sleep(RETRY);
            self.handle_notices(node, self.links.call(node, Call::Poll(())).await?.notices);
            pause.await;
        }
        Ok(())
    }

    fn handle_notices(&self, node: &str, notices: Vec<Notice>) {
        let mut seen = BTreeSet::new();
        for Notice { number, closed } in notices {
            if seen.insert((number, closed.is_some()))
                && let Some(end) =
                    self.table
                        .get(&Key::Number(WireRole::Client, node.into(), number))
            {
                match closed {
                    Some(reason) => self.table.spawn_close(end, CloseReason::untrusted(&reason)),
                    None => self.table.request_refresh(&end),
                }
            }
        }
    }
}

/// Closes the ends whose token or lease has expired.
pub(crate) async fn close_expired(table: &Rc<Table>) -> ! {
    loop {
        sleep(SWEEP_INTERVAL).await;
        for end in table.all() {
            let expiry = path::expiry(&end.state.borrow().connection);
            let remaining = expiry.duration_since(SystemTime::now()).unwrap_or_default();
            if remaining.is_zero() {
                table.spawn_close(end, CloseReason::TokenExpired);
            } else if end.is_lease_expired() {
                table.spawn_close(end, CloseReason::LeaseExpired);
            } else if end.role() == WireRole::Endpoint && remaining < end.since_refresh() {
                // The client does not see the endpoint's token, which may be shorter than its own.
                table.request_refresh(&end);
            }
        }
    }
}
