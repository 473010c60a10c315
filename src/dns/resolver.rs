//! Passes the questions of this process to the DNS server's thread, without a socket.

use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use hickory_proto::rr::Name;
use tokio::sync::{mpsc, oneshot};

use super::server::Job;
use super::{Dns, rules};

/// The addresses of a name, which may be none. `Ok(None)`: the name is for the system's resolver.
pub(crate) type Resolved = Result<Option<Vec<IpAddr>>, NoAnswer>;

/// The servers or members that know a name have not answered.
#[derive(Debug)]
pub(crate) struct NoAnswer;

/// When a name of one label is looked up in the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShortNames {
    Always,
    /// If the host's resolver would do so too.
    AsConfigured,
}

/// A request for the addresses of a name.
#[derive(Debug)]
pub(super) struct Question {
    pub(super) name: Name,
    /// `None` unless the name may be relative to the zone.
    pub(super) short_names: Option<ShortNames>,
    pub(super) reply: oneshot::Sender<Resolved>,
}

/// Asks the latest DNS server. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Resolver(Arc<ArcSwapOption<Attached>>);

#[derive(Debug)]
struct Attached {
    jobs: mpsc::Sender<Job>,
    has_short_names: bool,
}

impl Resolver {
    /// Sends all later questions to this server.
    pub(crate) fn attach(&self, dns: &Dns, has_short_names: bool) {
        self.0.store(Some(Arc::new(Attached {
            jobs: dns.jobs.clone(),
            has_short_names,
        })));
    }

    /// Resolves a host name. Has no timeout of its own.
    pub(crate) async fn resolve(&self, host: &str, short_names: ShortNames) -> Resolved {
        let server = self.0.load_full().ok_or(NoAnswer)?;
        let Some(name) = rules::parse(host).filter(|name| name.iter().len() > 0) else {
            return Ok(Some(vec![]));
        };
        let is_short =
            !host.contains('.') && (server.has_short_names || short_names == ShortNames::Always);
        let (reply, answer) = oneshot::channel();
        server
            .jobs
            .send(Job::Resolve(Question {
                name,
                short_names: is_short.then_some(short_names),
                reply,
            }))
            .await
            .map_err(|_| NoAnswer)?;
        answer.await.map_err(|_| NoAnswer)?
    }
}
