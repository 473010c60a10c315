//! HTTPS: accepts TLS connections for the services that share a port, and selects the service by
//! the name that the client requests (SNI). `names` has their certificates, `exchange` forwards the
//! requests to the `application`, and `caller` says who sent them.
//!
//! The packet filter opens the whole port, so the access policy is asked again here, for the name.

mod application;
mod caller;
mod exchange;
mod files;
mod names;
pub(super) mod redirect;
mod windows;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use node::ServicePolicy;
use platform::sync::lock;
use policy::Filter;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;
use wire::Name;

use super::connection_limit::{ConnectionLimit, Permit};
use super::limits::{HANDSHAKE_TIMEOUT, REQUEST_TIMEOUT};
use super::listening::Bound;
use super::socket::{Flow, Incoming, TcpListener};
use super::{Common, ProxyError, Upstream};
use application::Application;
use exchange::Exchange;
use names::Certified;

pub use exchange::prepare_for_fuzzer;
pub(crate) use files::CertificateFiles;
pub(crate) use names::Names;
pub(super) use names::Origin;

/// The port that a URL need not name.
const HTTPS_PORT: u16 = 443;

/// The HTTPS services of a node.
#[derive(Debug)]
pub(super) struct Sites {
    /// By port and name.
    sites: Mutex<BTreeMap<(u16, Name), Site>>,
    names: Mutex<Names>,
    /// Connections that have not named a service yet.
    handshakes: ConnectionLimit,
    /// The access policy; `None` if everything is allowed.
    policy: watch::Sender<Option<ServicePolicy>>,
    common: Arc<Common>,
}

#[derive(Debug, Clone)]
struct Site {
    name: Name,
    application: Arc<Application>,
    /// Closes when the service is withdrawn.
    open: watch::Receiver<()>,
}

/// A service's entry in [`Sites`]. Dropping it removes the entry, and ends the service's
/// connections.
#[derive(Debug)]
pub(super) struct Registration {
    pub(super) sites: Arc<Sites>,
    key: (u16, Name),
    _open: watch::Sender<()>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.sites.sites).remove(&self.key);
    }
}

impl Sites {
    pub(super) fn new(common: Arc<Common>) -> Self {
        let handshakes = ConnectionLimit::of_service(&common.limits.connections);
        Self {
            sites: Mutex::default(),
            names: Mutex::default(),
            handshakes,
            policy: watch::Sender::new(None),
            common,
        }
    }

    /// Directs the connections for a name on a port to `upstream`.
    pub(super) fn register(
        self: &Arc<Self>,
        port: u16,
        name: &Name,
        upstream: Arc<Upstream>,
    ) -> Result<Registration, ProxyError> {
        let key = (port, name.clone());
        let (sender, open) = watch::channel(());
        match lock(&self.sites).entry(key.clone()) {
            Entry::Occupied(_) => return Err(ProxyError::OtherVersion(name.clone(), port)),
            Entry::Vacant(entry) => entry.insert(Site {
                name: name.clone(),
                application: Arc::new(Application::new(upstream)),
                open,
            }),
        };
        Ok(Registration {
            sites: self.clone(),
            key,
            _open: sender,
        })
    }

    /// Replaces all certificates. Open connections continue.
    pub(super) fn set_names(&self, names: Names) {
        *lock(&self.names) = names;
    }

    /// Replaces the access policy. The connections that it forbids end.
    pub(super) fn set_policy(&self, policy: Option<ServicePolicy>) {
        let identity = |it: &ServicePolicy| (Arc::as_ptr(&it.filter), it.is_complete);
        if self.policy.borrow().as_ref().map(identity) != policy.as_ref().map(identity) {
            self.policy.send_replace(policy);
        }
    }

    /// The origin of the usual name of a service. `None` if it has no certificate.
    pub(super) fn origin(&self, service: &Name) -> Option<Origin> {
        Some(lock(&self.names).find(service.as_str())?.origin)
    }

    /// A name of a service that has a certificate from a file, but no CNAME.
    pub(super) fn namesake(&self, service: &Name) -> Option<String> {
        lock(&self.names).namesake(service)
    }

    /// The URL for a full name or a short one, without a path.
    pub(super) fn url(&self, name: &str) -> Option<String> {
        let Certified {
            domain, service, ..
        } = lock(&self.names).find(name)?.clone();
        let sites = lock(&self.sites);
        let (port, _) = sites.keys().find(|(_, name)| *name == service)?;
        Some(match *port {
            HTTPS_PORT => format!("https://{domain}"),
            port => format!("https://{domain}:{port}"),
        })
    }

    /// The site for the name that a client requests. No certificate is valid for a short name, but
    /// with the one for the full name, the client can tell its user what is wrong.
    fn find(&self, port: u16, requested: &str) -> Option<(Site, Certified)> {
        let certified = lock(&self.names).find(requested)?.clone();
        let key = (port, certified.service.clone());
        Some((lock(&self.sites).get(&key)?.clone(), certified))
    }

    /// A permit for a connection that has not named a service yet.
    fn admit(&self, flow: Flow) -> Option<Permit> {
        let connections = &self.common.connections;
        let permit = self.handshakes.take_within(connections, flow.source.ip());
        lock(&self.common.counters).refused += u64::from(permit.is_none());
        permit
    }
}

/// Accepts connections on one socket, forever. Dropping the future closes them.
pub(super) async fn serve(listener: Bound<TcpListener>, sites: Arc<Sites>) {
    let serving = listener.socket.serve_all(|flow, client, tasks| {
        let Some(permit) = sites.admit(flow) else {
            return;
        };
        let sites = sites.clone();
        tasks.spawn(async move {
            if let Err(error) = serve_connection(flow, client, permit, &sites).await {
                tracing::debug!(?flow, %error, "an HTTPS connection failed");
            }
        });
    });
    serving.await;
}

async fn serve_connection(
    flow: Flow,
    client: Incoming,
    handshake: Permit,
    sites: &Sites,
) -> io::Result<()> {
    let port = flow.destination.port();
    let stream = client.accept()?.into_inner();
    let start = timeout(
        HANDSHAKE_TIMEOUT,
        LazyConfigAcceptor::new(Acceptor::default(), stream),
    )
    .await??;

    let requested = start
        .client_hello()
        .server_name()
        .unwrap_or_default()
        .to_ascii_lowercase();
    let (mut site, certified) = sites
        .find(port, &requested)
        .ok_or(io::ErrorKind::NotFound)?;
    drop(handshake);

    let upstream = &site.application.upstream;
    let Some(_permit) = upstream.permit(flow.source.ip()) else {
        upstream.count(|counters| counters.refused += 1);
        return Err(io::ErrorKind::QuotaExceeded.into());
    };

    let serving = async {
        let accepting = start.into_stream(certified.settings);
        let stream = timeout(HANDSHAKE_TIMEOUT, accepting).await??;
        let exchange = Exchange::new(site.application.clone(), certified.domain, flow);
        exchange.run(stream).await.map_err(io::Error::other)
    };
    let allows =
        |filter: &Filter| filter.allows_service(flow.source.ip(), flow.destination, &site.name);
    tokio::select! {
        biased;
        _withdrawn = site.open.changed() => Ok(()),
        outcome = while_allowed(sites.policy.subscribe(), allows, serving) => {
            outcome.unwrap_or_else(|| {
                upstream.count(|counters| counters.refused += 1);
                Err(io::ErrorKind::PermissionDenied.into())
            })
        }
    }
}

/// Runs `serving` only while the policy allows it. Like a packet, it waits for missing answers of
/// Rego documents. Returns `None` if it is forbidden, or if they do not arrive in time.
async fn while_allowed<T>(
    mut policy: watch::Receiver<Option<ServicePolicy>>,
    allows: impl Fn(&Filter) -> bool,
    serving: impl Future<Output = T>,
) -> Option<T> {
    let mut serving = pin!(serving);
    let mut paused_since = None;
    loop {
        let is_allowed = match &*policy.borrow_and_update() {
            Some(policy) if allows(&policy.filter) => true,
            Some(policy) if policy.is_complete => return None,
            Some(_) => false,
            None => true,
        };
        paused_since = (!is_allowed).then(|| paused_since.unwrap_or_else(Instant::now));
        let deadline = paused_since.unwrap_or_else(Instant::now) + REQUEST_TIMEOUT;

        tokio::select! {
            // A forbidden client must not get a single step further.
            biased;
            changed = policy.changed() => changed.ok()?,
            outcome = &mut serving, if is_allowed => return Some(outcome),
            () = sleep_until(deadline), if !is_allowed => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use policy::{FlowTable, Inventory, Table};

    use super::*;

    #[tokio::test]
    async fn a_connection_pauses_until_the_policy_is_complete() {
        let table = Table::compile(Arc::default(), Inventory::default(), &[]);
        let flows = Arc::new(FlowTable::new([1, 2]));
        let filter = Arc::new(Filter::new(table.into(), None, flows, [1; 6]));
        let denying = |is_complete| {
            let filter = filter.clone();
            Some(ServicePolicy {
                filter,
                is_complete,
            })
        };
        let mut context = Context::from_waker(Waker::noop());
        for (next, outcome) in [(None, Some(())), (denying(true), None)] {
            let (sender, policy) = watch::channel(denying(false));
            let mut connection = pin!(while_allowed(policy, |_| false, async {}));
            assert_eq!(connection.as_mut().poll(&mut context), Poll::Pending);
            sender.send_replace(next);
            assert_eq!(connection.poll(&mut context), Poll::Ready(outcome));
        }
    }
}
