//! Keeps the machine's resolver pointed at our DNS server. A failure becomes a problem in `status`.

use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::host::{Journal, ResolverPlan};
use crate::linux::resolver::{Resolver, ResolverKind, System, may_be_disk};

/// The first wait after a disk may have prevented a change. Nothing reports that a disk is writable again.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(10);
/// The wait doubles up to about five minutes, because each attempt may start the privileged helper.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(320);

/// The machine's resolver, while the node uses it.
#[derive(Default)]
pub(super) struct HostDns {
    pub(super) managed: Option<(Resolver, ResolverPlan)>,
    /// Why the machine does not use our server.
    pub(super) problem: Option<String>,
    /// How the machine resolves names of the mesh. It is stored, because finding that out reads files.
    pub(super) description: Option<String>,
    retry: Option<Retry>,
}

/// The next attempt after a failure.
#[derive(Clone, Copy)]
struct Retry {
    at: Instant,
    /// The wait after that attempt.
    delay: Duration,
}

impl HostDns {
    /// Applies a plan, or restores the machine's own settings.
    pub(super) async fn apply(&mut self, plan: Option<ResolverPlan>, journal: &dyn Journal) {
        match (std::mem::take(self).managed, plan) {
            (Some((resolver, _)), Some(plan)) => self.managed = Some((resolver, plan)),
            (None, Some(plan)) => self.managed = Some((Resolver::detect(System::default()).await, plan)),
            (Some((mut resolver, _)), None) => {
                if let Err(error) = resolver.revert(journal).await {
                    tracing::warn!("{error}");
                }
            }
            (None, None) => {}
        }
        self.configure(journal).await;
        self.refresh_description();
    }

    /// Restores the settings if another program has overwritten them. Returns whether it restored them.
    pub(super) async fn hold(&mut self, journal: &dyn Journal) -> bool {
        let Some((resolver, _)) = &mut self.managed else { return false };
        // This is no repair: systemd-resolved writes its file after every change of a link, however often that is.
        resolver.order_search_domains(journal).await;
        let is_lost = resolver.is_lost();
        if is_lost || self.problem.is_some() || matches!(resolver.kind(), ResolverKind::Nothing(_)) {
            // A different program may manage the host's resolver by now.
            let found = Resolver::detect(System::default()).await;
            if found.kind() != resolver.kind() {
                *resolver = found;
            }
            self.configure(journal).await;
        }
        // NetworkManager lists no server while the machine is offline. A flapping link must not pause the repairs.
        is_lost && self.problem.is_none()
    }

    /// Waits until [`Self::retry`] would make an attempt.
    pub(super) async fn retry_due(&self) {
        match self.retry {
            Some(retry) => sleep_until(retry.at).await,
            None => pending().await,
        }
    }

    /// Repeats a failed change, if that is due.
    pub(super) async fn retry(&mut self, journal: &dyn Journal) {
        let Some(Retry { delay, .. }) = self.retry.take_if(|retry| retry.at <= Instant::now()) else {
            return;
        };
        self.configure(journal).await;
        self.retry =
            self.retry.map(|_| Retry { at: Instant::now() + delay, delay: RETRY_DELAY_MAX.min(delay * 2) });
    }

    async fn configure(&mut self, journal: &dyn Journal) {
        let Some((resolver, plan)) = &mut self.managed else { return };
        if matches!(resolver.kind(), ResolverKind::Nothing(_)) {
            return;
        }
        self.problem = None;
        self.retry = None;
        if plan.servers.is_empty() {
            self.problem =
                Some("This machine cannot resolve names of the mesh, because its resolver only queries port 53: add an address with port 53 to `dns.listen`.".to_owned());
        } else if let Err(error) = resolver.apply(plan, journal).await {
            let retry = Retry { at: Instant::now() + RETRY_DELAY_MIN, delay: RETRY_DELAY_MIN };
            self.retry = may_be_disk(&error).then_some(retry);
            self.problem = Some(format!("This machine does not resolve names of the mesh: {error}."));
        }
        if let Some(problem) = &self.problem {
            tracing::warn!("{problem}");
        }
    }

    pub(super) fn sends_all_queries(&self) -> bool {
        self.managed.as_ref().is_some_and(|(resolver, _)| resolver.sends_all_queries())
    }

    /// The plan, if programs may send their queries for our zone to other servers too.
    pub(super) fn contested_plan(&self) -> Option<ResolverPlan> {
        self.managed.as_ref().filter(|_| self.sends_all_queries()).map(|(_, plan)| plan.clone())
    }

    pub(super) fn refresh_description(&mut self) {
        self.description = self.managed.as_ref().map(|(resolver, _)| resolver.describe());
    }
}
