//! Split DNS on this host: names in the mesh are resolved by our DNS server, all other names by the
//! servers used before.
//!
//! Hosts resolve names in different ways ([`ResolverKind`]). systemd-resolved and NetworkManager's
//! dnsmasq send us only queries for our zones. On a host that has just a resolv.conf, our server is
//! the first in it and forwards other names to the ones below. While an exit is in use, we receive
//! all queries. If another program manages the host's DNS, we change nothing, and `status` explains
//! why.
//!
//! **Must never** leave the host without working DNS, even if the process is killed at any moment.
//! Each change is journalled in the state directory before it is made. [`restore`] undoes the
//! changes of a killed run, and removes only what we added.

mod bus;
mod detect;
mod error;
mod file;
mod helper;
mod journal;
mod limits;
mod network_manager;
mod resolvconf;
mod resolved;
mod search;
mod system;
mod text;

pub use detect::{Obstacle, ResolverKind};
pub(super) use helper::ask_for_ssh;
pub use helper::serve;
pub(crate) use network_manager::metered_interfaces;
pub use system::System;

pub use crate::host::ResolverSettings as Settings;

use std::net::IpAddr;

use anyhow::Result;
use bus::Bus;
use helper::Request;
use journal::{JOURNAL, Undo};

use crate::host::{Journal, ResolverPlan, Zone};

/// The ports of DNS, and of DNS over TLS.
pub(super) const DNS_PORTS: [u16; 2] = [53, 853];

/// The folders in which a change of our settings shows, besides that of resolv.conf.
/// systemd-resolved writes its files again when it starts, and whenever the servers or domains of a
/// link change. Its folder may appear later.
pub(super) const FOLDERS: [&str; 3] = [
    "/run/systemd",
    "/run/systemd/resolve",
    "/etc/NetworkManager/dnsmasq.d",
];

/// The host's resolver, and the plan that was applied to it.
#[derive(Debug)]
pub struct Resolver {
    host: System,
    kind: ResolverKind,
    applied: Option<ResolverPlan>,
    /// Whether resolv.conf had our search domain after the plan was applied.
    had_search_domain: bool,
    /// See [`ResolverPlan::yields_to_tls`].
    has_yielded_to_tls: bool,
}

impl Resolver {
    /// Detects how `host` resolves names. Changes nothing.
    pub async fn detect(host: System) -> Self {
        let kind = detect::detect(&host).await;
        Self {
            host,
            kind,
            applied: None,
            had_search_domain: false,
            has_yielded_to_tls: false,
        }
    }

    /// How the host resolves names.
    #[must_use]
    pub fn kind(&self) -> &ResolverKind {
        &self.kind
    }

    /// Makes the host send us queries for the zones of `plan`, replacing an earlier plan. Does
    /// nothing if the host's DNS is managed by another program ([`ResolverKind::Nothing`]).
    ///
    /// # Errors
    /// A sentence with a solution. The host is then as it was before.
    pub async fn apply(&mut self, plan: &ResolverPlan, state: &dyn Journal) -> Result<()> {
        self.applied = None;
        if self.kind != ResolverKind::NetworkManager
            || !network_manager::is_installed(&self.host, plan)
        {
            restore(&self.host, state).await?;
        }
        if let Err(error) = self.change(plan, state).await {
            // Changes that cannot be undone now remain in the journal. Return the first error,
            // because it explains more.
            if let Err(second) = self.take_back(plan, state).await {
                tracing::warn!("{second}");
            }
            return Err(error);
        }
        self.applied = Some(plan.clone());
        self.had_search_domain = self.has_search_domain(plan);
        self.order_search_domains(state).await;
        Ok(())
    }

    /// Makes programs ask us before a local server that may be silent, if the host uses
    /// systemd-resolved. Call this after every change of resolv.conf.
    pub async fn order_search_domains(&self, state: &dyn Journal) {
        let has_short_names = self
            .applied
            .as_ref()
            .is_some_and(|plan| plan.search.is_some());
        if !has_short_names || !resolved::is_misordered(&self.host) {
            return;
        }
        let outcome = match helper::is_used(&self.host) {
            true => helper::ask(&self.host, Request::OrderSearchDomains, state).await,
            false => resolved::put_ours_first(&self.host),
        };
        if let Err(error) = outcome {
            tracing::warn!(
                "short names will not resolve while the local DNS server is silent: {error}"
            );
        }
    }

    /// Restores the host's settings.
    ///
    /// # Errors
    /// Remaining changes are undone by [`restore`], or disappear with the link.
    pub async fn revert(&mut self, state: &dyn Journal) -> Result<()> {
        match self.applied.take() {
            Some(plan) => self.take_back(&plan, state).await,
            None => restore(&self.host, state).await.map(drop),
        }
    }

    /// Whether the host's files still name our server. A DHCP client, for example, may have
    /// rewritten resolv.conf. In that case, [`Resolver::apply`] adds our server again.
    #[must_use]
    pub fn is_in_effect(&self) -> bool {
        let Some(plan) = &self.applied else {
            return false;
        };
        match self.kind {
            ResolverKind::Resolved | ResolverKind::NetworkManager => true,
            ResolverKind::Resolvconf => plan
                .mesh_server()
                .is_some_and(|ours| self.host.servers().contains(&ours)),
            ResolverKind::File => file::is_in_effect(&self.host, plan),
            ResolverKind::Nothing(_) => false,
        }
    }

    /// Whether the applied settings have been overwritten since.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        let Some(plan) = &self.applied else {
            return false;
        };
        match self.kind {
            ResolverKind::NetworkManager => {
                let lacks_lines =
                    network_manager::needs_lines(plan) && !file::is_in_effect(&self.host, plan);
                !network_manager::is_installed(&self.host, plan)
                    || (lacks_lines && file::has_room(&self.host, plan))
            }
            ResolverKind::Resolvconf if self.had_search_domain && !self.has_search_domain(plan) => {
                true
            }
            ResolverKind::Resolvconf
            | ResolverKind::Resolved
            | ResolverKind::File
            | ResolverKind::Nothing(_) => !self.is_in_effect(),
        }
    }

    /// Whether systemd-resolved has lost settings of our link, or does not respond.
    pub async fn is_link_reset(&self) -> bool {
        let (ResolverKind::Resolved, Some(plan)) = (&self.kind, &self.applied) else {
            return false;
        };
        let Ok(bus) = Bus::connect(&self.host).await else {
            return true;
        };
        !resolved::has_settings(&bus, plan).await.unwrap_or(false)
    }

    /// Whether the host may need another kind of settings although ours are intact.
    pub(super) fn may_change_kind(&self) -> bool {
        matches!(self.kind, ResolverKind::Resolved | ResolverKind::Nothing(_))
            || detect::lists_stub(&self.host)
    }

    fn has_search_domain(&self, plan: &ResolverPlan) -> bool {
        plan.search
            .as_ref()
            .is_none_or(|domain| self.host.search_list().contains(&domain.to_string()))
    }

    /// Whether the host sends us its queries for all names, because resolv.conf lists our server
    /// first.
    #[must_use]
    pub fn sends_all_queries(&self) -> bool {
        match self.kind {
            ResolverKind::Resolvconf | ResolverKind::File => true,
            ResolverKind::NetworkManager => self
                .applied
                .as_ref()
                .is_some_and(network_manager::needs_lines),
            ResolverKind::Resolved | ResolverKind::Nothing(_) => false,
        }
    }

    /// Whether the host keeps the names outside our zones, although the plan asks for them.
    #[must_use]
    pub fn has_yielded_to_tls(&self) -> bool {
        self.has_yielded_to_tls
    }

    /// For `status`: how mesh names are resolved on this host, or what to do if they are not.
    #[must_use]
    pub fn describe(&self) -> String {
        let by = match &self.kind {
            ResolverKind::Nothing(obstacle) => {
                return format!("this machine does not resolve names of the mesh: {obstacle}");
            }
            ResolverKind::Resolved => "systemd-resolved",
            ResolverKind::NetworkManager => "NetworkManager's dnsmasq",
            ResolverKind::Resolvconf => "resolvconf, which sends all queries to hopmesh first",
            ResolverKind::File => "/etc/resolv.conf, which sends all queries to hopmesh first",
        };

        match &self.applied {
            Some(_) if !self.is_in_effect() => {
                format!(
                    "this machine does not resolve names of the mesh: /etc/resolv.conf was \
                     overwritten ({by})"
                )
            }
            Some(plan) if plan.is_everything && !self.has_yielded_to_tls => {
                format!("all names are resolved through the mesh (by {by})")
            }
            Some(plan) => {
                let zone = plan.zones.first().map_or("no zone", Zone::as_str);
                // systemd-resolved may be used without resolv.conf.
                if self.kind != ResolverKind::Resolved && !self.has_search_domain(plan) {
                    return format!(
                        "names under {zone} are resolved by {by}; short names are not, because \
                         /etc/resolv.conf lacks our search domain"
                    );
                }
                format!("names under {zone} are resolved by {by}")
            }
            None => format!("this machine does not resolve names of the mesh yet ({by})"),
        }
    }

    async fn change(&mut self, plan: &ResolverPlan, state: &dyn Journal) -> Result<()> {
        match self.kind {
            ResolverKind::NetworkManager | ResolverKind::Resolvconf | ResolverKind::File
                if helper::is_used(&self.host) =>
            {
                let interface = plan.interface.clone();
                JOURNAL.write(state, &Undo::ByHelper { interface })?;
                helper::ask(&self.host, Request::Apply(plan.clone()), state).await
            }
            ResolverKind::Resolved => {
                let bus = Bus::connect(&self.host).await?;
                self.has_yielded_to_tls = resolved::apply(&bus, plan).await?;
                Ok(())
            }
            ResolverKind::NetworkManager => network_manager::apply(&self.host, plan, state).await,
            ResolverKind::Resolvconf => resolvconf::apply(&self.host, plan, state).await,
            ResolverKind::File => file::apply(&self.host, plan, state),
            ResolverKind::Nothing(_) => Ok(()),
        }
    }

    async fn take_back(&self, plan: &ResolverPlan, state: &dyn Journal) -> Result<()> {
        if self.kind == ResolverKind::Resolved {
            resolved::revert(&Bus::connect(&self.host).await?, plan).await?;
        }
        restore(&self.host, state).await.map(drop)
    }
}

/// Undoes the changes that a killed run made on `host` for the network of `state`. Returns whether
/// there were any. Calling it again does nothing.
///
/// # Errors
/// Changes that were not undone stay in the journal.
pub async fn restore(host: &System, state: &dyn Journal) -> Result<bool> {
    let Some(undo) = JOURNAL.read::<Undo>(state)? else {
        return Ok(false);
    };

    match undo {
        // The journal may be from a run as root, whose changes only the helper can undo.
        undo if helper::is_used(host) => {
            helper::ask(
                host,
                Request::Restore {
                    interface: undo.interface().to_owned(),
                },
                state,
            )
            .await?;
        }
        Undo::Lines(lines) => file::undo(host, &lines)?,
        Undo::Dnsmasq { interface } => network_manager::undo(host, &interface).await?,
        Undo::ByHelper { interface } => {
            helper::ask(host, Request::Restore { interface }, state).await?
        }
        Undo::Record { name } => resolvconf::undo(host, &name).await?,
    }

    JOURNAL.clear(state)?;
    Ok(true)
}

/// Reads this machine's current settings.
#[must_use]
pub fn settings() -> Settings {
    let host = System::default();
    Settings {
        servers: host.socket_addresses(),
        behind_stub: host.servers_behind_stub(),
        search: host.search_list(),
    }
}

impl ResolverPlan {
    /// The first loopback address. Queries to it fail immediately when our server is not running.
    fn loopback_server(&self) -> Option<IpAddr> {
        self.servers.iter().copied().find(IpAddr::is_loopback)
    }

    /// The first address that is not a loopback address.
    fn mesh_server(&self) -> Option<IpAddr> {
        self.servers
            .iter()
            .copied()
            .find(|server| !server.is_loopback())
    }
}
