//! Keeps the machine's resolver pointed at our DNS server. A failure becomes a problem in `status`.

use crate::host::{Journal, ResolverPlan};
use crate::linux::resolver::{Obstacle, Resolver, ResolverKind, System};
use problem::Problem;

/// The machine's resolver, while the node uses it.
#[derive(Default)]
pub(super) struct HostDns {
    pub(super) managed: Option<(Resolver, ResolverPlan)>,
    /// Why the machine does not use our server.
    pub(super) problem: Option<Problem>,
    /// How the machine resolves names of the mesh. It is stored, because finding that out reads
    /// files.
    pub(super) description: Option<String>,
}

impl HostDns {
    /// Applies a plan, or restores the machine's own settings.
    pub(super) async fn apply(&mut self, plan: Option<ResolverPlan>, journal: &dyn Journal) {
        match (std::mem::take(self).managed, plan) {
            (Some((resolver, _)), Some(plan)) => self.managed = Some((resolver, plan)),
            (None, Some(plan)) => {
                self.managed = Some((Resolver::detect(System::default()).await, plan))
            }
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

    /// Restores the settings if another program has overwritten them. Returns whether it restored
    /// them.
    pub(super) async fn hold(&mut self, journal: &dyn Journal) -> bool {
        let Some((resolver, _)) = &mut self.managed else {
            return false;
        };

        // This is no repair: systemd-resolved writes its file after every change of a link, however
        // often that is.
        resolver.order_search_domains(journal).await;
        let is_lost = resolver.is_lost() || resolver.is_link_reset().await;
        let mut is_outdated = is_lost || self.problem.is_some();

        if is_outdated || resolver.may_change_kind() {
            // A different program may manage the host's resolver by now.
            let found = Resolver::detect(System::default()).await;
            if found.kind() != resolver.kind() {
                *resolver = found;
                is_outdated = true;
            }
        }

        if is_outdated {
            self.configure(journal).await;
        }

        // NetworkManager lists no server while the machine is offline. A flapping link must not
        // slow down the repairs.
        is_lost && self.problem.is_none()
    }

    /// Whether a later attempt may succeed although no file has changed: nothing reports that a
    /// disk is writable again, or that a service responds.
    pub(super) fn is_failing(&self) -> bool {
        let silent = ResolverKind::Nothing(Obstacle::ResolvedSilent);
        self.problem.is_some()
            || self
                .managed
                .as_ref()
                .is_some_and(|(resolver, _)| *resolver.kind() == silent)
    }

    async fn configure(&mut self, journal: &dyn Journal) {
        let Some((resolver, plan)) = &mut self.managed else {
            return;
        };
        self.problem = None;
        if matches!(resolver.kind(), ResolverKind::Nothing(_)) {
            return;
        }
        if plan.servers.is_empty() {
            self.problem = Some(Problem::DnsNotOnPort53);
        } else if let Err(error) = resolver.apply(plan, journal).await {
            self.problem = Some(Problem::ResolverNotConfigured {
                reason: error.to_string(),
            });
        }
    }

    /// Whether the machine's resolver has the plan.
    pub(super) fn is_applied(&self) -> bool {
        let kind = self.managed.as_ref().map(|(resolver, _)| resolver.kind());
        self.problem.is_none() && !matches!(kind, None | Some(ResolverKind::Nothing(_)))
    }

    pub(super) fn sends_all_queries(&self) -> bool {
        self.managed
            .as_ref()
            .is_some_and(|(resolver, _)| resolver.sends_all_queries())
    }

    pub(super) fn has_yielded_to_tls(&self) -> bool {
        self.managed
            .as_ref()
            .is_some_and(|(resolver, _)| resolver.has_yielded_to_tls())
    }

    /// The plan, if programs may send their queries for our zone to other servers too.
    pub(super) fn contested_plan(&self) -> Option<ResolverPlan> {
        let (_, plan) = self.managed.as_ref()?;
        self.sends_all_queries().then(|| plan.clone())
    }

    pub(super) fn refresh_description(&mut self) {
        self.description = self
            .managed
            .as_ref()
            .map(|(resolver, _)| resolver.describe());
    }
}
