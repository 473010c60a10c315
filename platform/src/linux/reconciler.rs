//! The [`Host`] of Linux. Every change of the machine's addresses, routes, firewall and resolver starts here.

mod dns;
mod link;
mod upkeep;

use std::future::pending;
use std::io;
use std::path::Path;

use anyhow::Result;

use super::changes::Changes;
use super::{clock, forwarding, kill_switch, resolver};
use crate::host::{
    Host, HostError, HostState, HostStatus, Interface, Journal, KillSwitch, ResolverPlan, Routing,
    async_trait,
};
use crate::underlay::NetworkChanges;
use dns::HostDns;
use link::Link;
use upkeep::{Part, Upkeep};

/// The host's resolver configuration, whichever program manages it.
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The host that manages this machine. Changes nothing until it is given a state.
#[must_use]
pub fn system_host() -> Box<dyn Host> {
    Box::new(Reconciler { can_forward_ipv6: forwarding::has_ipv6(), ..Reconciler::default() })
}

#[derive(Default)]
struct Reconciler {
    /// The state of the last call of [`Host::apply`].
    desired: HostState,
    /// The kill switch whose nftables rules are in place.
    kill_switch: Option<KillSwitch>,
    kill_switch_problem: Option<String>,
    link: Option<Link>,
    routing_problem: Option<String>,
    dns: HostDns,
    can_forward_ipv6: bool,
    /// Notices that another program may have changed our settings. `None` before there is a link, or if the machine
    /// cannot report them.
    network_changes: Option<Changes>,
    firewall_changes: Option<Changes>,
    resolver_changes: Option<Changes>,
    /// The parts that the next repair checks.
    suspects: &'static [Part],
    upkeep: Upkeep,
}

#[async_trait]
impl Host for Reconciler {
    async fn apply(&mut self, desired: &HostState, journal: &dyn Journal) -> Result<(), HostError> {
        let before = std::mem::replace(&mut self.desired, desired.clone());
        let closed = self.apply_kill_switch().await;
        let mut is_readdressed = false;
        if let Some(interface) = desired.interface.as_ref().filter(|_| desired.interface != before.interface)
        {
            is_readdressed = self.apply_interface(interface).await.map_err(HostError::Interface)?;
        }
        let is_rerouted = is_readdressed || desired.routing != before.routing;
        if is_rerouted && let Some(routing) = &desired.routing {
            self.apply_routing(routing, journal).await;
        }
        if desired.dns != before.dns {
            let contested = self.dns.contested_plan();
            self.dns.apply(desired.dns.clone(), journal).await;
            self.follow_resolver(contested, journal).await;
        }
        closed.map_err(HostError::KillSwitch)
    }

    async fn changed(&mut self) {
        self.suspects = tokio::select! {
            Ok(()) = next(&mut self.network_changes) => &[Part::Interface, Part::Routes, Part::Forwarding],
            Ok(()) = next(&mut self.firewall_changes) => &[Part::Firewall],
            Ok(()) = next(&mut self.resolver_changes) => &[Part::Resolver],
            () = self.dns.retry_due() => self.suspects,
        };
    }

    async fn repair(&mut self, journal: &dyn Journal) {
        let contested = self.dns.contested_plan();
        for part in std::mem::take(&mut self.suspects) {
            if self.upkeep.is_paused(*part, clock::now()) {
                continue;
            }
            match self.restore(*part, journal).await {
                Ok(false) => {}
                Ok(true) => {
                    tracing::warn!("another program changed {}: restored the original state", part.name());
                    self.upkeep.record_repair(*part, clock::now());
                }
                Err(error) => tracing::error!("cannot restore {}: {error}", part.name()),
            }
        }
        self.dns.retry(journal).await;
        self.follow_resolver(contested, journal).await;
        self.dns.refresh_description();
        self.can_forward_ipv6 = forwarding::has_ipv6();
    }

    fn status(&self) -> HostStatus {
        let link = self.link.as_ref();
        let problems = [&self.dns.problem, &self.routing_problem, &self.kill_switch_problem];
        let problems = link.map(|link| &link.problem).into_iter().chain(problems).flatten().cloned();
        HostStatus {
            mtu: link.map_or(0, |link| link.mtu),
            is_ipv4_only: link.is_some_and(|link| link.is_ipv4_only),
            can_forward_ipv6: self.can_forward_ipv6,
            redirects_ports: link.is_some_and(|link| link.forwarding.has_rules()),
            confines_names: link.is_some_and(|link| link.forwarding.confines_names()),
            sends_all_queries: self.dns.sends_all_queries(),
            resolver: self.dns.description.clone(),
            problems: problems.chain(self.upkeep.problems(clock::now())).collect(),
        }
    }

    async fn undo(&mut self, is_restart: bool, journal: &dyn Journal) {
        self.desired.dns = None;
        self.dns.apply(None, journal).await;
        if let (Some(link), Some(routing)) = (&mut self.link, self.desired.routing.take()) {
            link.undo_routing(&routing, is_restart, journal).await;
        }
    }

    async fn recover(&mut self, is_restart: bool, journal: &dyn Journal) -> Vec<Result<&'static str>> {
        let names = resolver::restore(&resolver::System::default(), journal).await;
        let routes = forwarding::restore(journal, is_restart).await;
        let outcomes = [("resolver configuration", names), ("forwarding settings", routes)];
        let outcomes = outcomes.map(|(part, outcome)| outcome.map(|had_changes| had_changes.then_some(part)));
        outcomes.into_iter().filter_map(Result::transpose).collect()
    }

    async fn close_kill_switch(&mut self, plan: &KillSwitch) -> Result<()> {
        kill_switch::close_again(plan).await
    }

    async fn open_kill_switch(&mut self, name: &str) -> Result<()> {
        self.desired.kill_switch = None;
        self.kill_switch = None;
        self.kill_switch_problem = None;
        kill_switch::open(name).await
    }
}

async fn next(changes: &mut Option<Changes>) -> io::Result<()> {
    match changes {
        Some(changes) => changes.next().await,
        None => pending().await,
    }
}

impl Reconciler {
    async fn apply_kill_switch(&mut self) -> Result<()> {
        self.kill_switch_problem = None;
        let Some(plan) = &self.desired.kill_switch else { return Ok(()) };
        if self.kill_switch.as_ref() != Some(plan) {
            if let Err(error) = kill_switch::set_rules(plan).await {
                self.kill_switch_problem = Some(format!("The kill switch is not up to date: {error}."));
                return Err(error);
            }
            self.kill_switch = Some(plan.clone());
        }
        Ok(())
    }

    /// Returns whether the addresses have changed.
    async fn apply_interface(&mut self, interface: &Interface) -> Result<bool> {
        if let Some(link) = &mut self.link {
            return link.update(interface).await;
        }
        let link = self.link.insert(Link::label(interface).await?);
        self.resolver_changes = Changes::of_file(Path::new(RESOLV_CONF)).ok();
        self.network_changes = Some(Changes::of_routing()?);
        self.firewall_changes = Changes::of_firewall().ok();
        // The first repair restores anything that has changed before the subscription.
        self.suspects = &[Part::Interface, Part::Routes, Part::Forwarding, Part::Resolver];
        link.update(interface).await
    }

    async fn apply_routing(&mut self, routing: &Routing, journal: &dyn Journal) {
        let Some(link) = &mut self.link else { return };
        let routed = link.apply_routing(routing, self.dns.contested_plan(), journal).await;
        let blocked = self.hold_kill_switch_routes().await;
        self.routing_problem = routed.and(blocked).err().map(|error| {
            let problem = format!("Cannot configure all routes: {error}.");
            tracing::error!("{problem}");
            problem
        });
    }

    /// Updates the firewall if the plan that it must protect is no longer `before`.
    async fn follow_resolver(&mut self, before: Option<ResolverPlan>, journal: &dyn Journal) {
        if self.dns.contested_plan() != before
            && let Some(routing) = self.desired.routing.clone()
        {
            self.apply_routing(&routing, journal).await;
        }
    }

    /// Sets the routes of a closed kill switch, with the same exceptions as the table of the mesh. Returns whether any
    /// was missing.
    async fn hold_kill_switch_routes(&self) -> Result<bool> {
        let HostState { kill_switch: Some(plan), routing: Some(routing), .. } = &self.desired else {
            return Ok(false);
        };
        let Some(link) = &self.link else { return Ok(false) };
        Ok(kill_switch::hold_routes(&plan.name, &routing.table, &link.netlink).await?)
    }

    /// Restores a part if necessary, the kill switch first. Returns whether it was necessary.
    async fn restore(&mut self, part: Part, journal: &dyn Journal) -> Result<bool> {
        let kill_switch = match (part, &self.kill_switch) {
            // The routes of the mesh are restored even if this fails.
            (Part::Routes, _) => self.hold_kill_switch_routes().await,
            (Part::Firewall, Some(plan)) => Ok(kill_switch::hold_rules(plan).await?),
            _ => Ok(false),
        };
        let Some(link) = &mut self.link else { return Ok(false) };
        let mesh = match (part, &self.desired.routing) {
            (Part::Interface, _) => link.hold_addresses().await,
            (Part::Routes, Some(routing)) => link.hold_routes(routing).await,
            (Part::Routes, None) => Ok(false),
            (Part::Firewall, _) => link.forwarding.hold_rules().await,
            (Part::Forwarding, _) => link.forwarding.hold_switches(),
            (Part::Resolver, _) => Ok(self.dns.hold(journal).await),
        };
        let is_kill_switch_restored = kill_switch?;
        mesh.map(|is_restored| is_restored || is_kill_switch_restored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::{PlainJournal, Zone};
    use resolver::{Resolver, System};

    #[tokio::test]
    async fn the_status_reads_no_files_and_follows_repairs() {
        let root = tempfile::tempdir().unwrap();
        let journal = PlainJournal::open(&root.path().join("etc")).unwrap();
        let overwrite =
            || std::fs::write(root.path().join("etc/resolv.conf"), "nameserver 192.0.2.1\n").unwrap();
        overwrite();
        let system = System { root: root.path().into(), bus: "unix:path=/nonexistent".into() };
        let plan = ResolverPlan {
            interface: "hm0".into(),
            index: 7,
            servers: vec!["127.0.0.77".parse().unwrap()],
            zones: vec![Zone::new("home.internal").unwrap()],
            is_everything: false,
            search: None,
        };
        let mut host = Reconciler::default();
        host.dns.managed = Some((Resolver::detect(system).await, plan.clone()));
        host.apply(&HostState { dns: Some(plan), ..HostState::default() }, &journal).await.unwrap();
        let applied = host.status();
        assert!(applied.resolver.as_ref().unwrap().contains("home.internal"), "{applied:?}");
        overwrite();
        assert_eq!(host.status(), applied);
        host.repair(&journal).await;
        assert!(host.status().resolver.unwrap().contains("overwritten"));
    }
}
