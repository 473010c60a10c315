//! The part of the [`crate::host::Host`] that each system writes itself: its `resolver::open()`
//! returns a [`Resolver`].

use anyhow::Result;
use async_trait::async_trait;

use crate::host::{Journal, ResolverPlan};

/// Makes the system send queries to our DNS server. The text of an error says what to do.
///
/// **Must never** make a change that outlives the process before it is in the journal.
#[async_trait]
pub(crate) trait Resolver: Send + Sync {
    /// Replaces the settings of an earlier call. `plan` has at least one server.
    async fn apply(&mut self, plan: &ResolverPlan, journal: &dyn Journal) -> Result<()>;

    /// Undoes the changes of this run, or of a killed one. Returns whether there were any.
    async fn restore(&mut self, journal: &dyn Journal) -> Result<bool>;

    /// Whether another program has changed the settings since `plan` was applied. It is called
    /// every few seconds.
    fn is_lost(&self, plan: &ResolverPlan) -> bool;

    /// Completes "names are resolved by" in `status`.
    fn method(&self) -> &'static str;

    /// Whether the system sends us all queries, because it cannot choose a server by zone.
    fn sends_all_queries(&self) -> bool {
        false
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) use crate::system::resolver::open;
#[cfg(target_os = "linux")]
pub(super) use linux::open;

#[cfg(target_os = "linux")]
mod linux {
    use super::{Journal, Resolver, ResolverPlan, Result, async_trait};
    use crate::resolver::{self, ResolverKind, System};

    /// Linux's own resolver, once it is detected.
    struct Detected(Option<resolver::Resolver>);

    pub(in crate::portable) fn open() -> Box<dyn Resolver> {
        Box::new(Detected(None))
    }

    #[async_trait]
    impl Resolver for Detected {
        async fn apply(&mut self, plan: &ResolverPlan, journal: &dyn Journal) -> Result<()> {
            let resolver = self
                .0
                .insert(resolver::Resolver::detect(System::default()).await);
            if let ResolverKind::Nothing(obstacle) = resolver.kind() {
                anyhow::bail!("{obstacle}");
            }
            resolver.apply(plan, journal).await
        }

        async fn restore(&mut self, journal: &dyn Journal) -> Result<bool> {
            match self.0.take() {
                Some(mut resolver) => resolver.revert(journal).await.map(|()| true),
                None => resolver::restore(&System::default(), journal).await,
            }
        }

        fn is_lost(&self, _: &ResolverPlan) -> bool {
            self.0.as_ref().is_some_and(resolver::Resolver::is_lost)
        }

        fn method(&self) -> &'static str {
            "the system's resolver"
        }

        fn sends_all_queries(&self) -> bool {
            self.0
                .as_ref()
                .is_some_and(resolver::Resolver::sends_all_queries)
        }
    }
}
