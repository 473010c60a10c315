//! The [`Host`] of Linux. Every change of the machine's addresses, routes, firewall and resolver
//! starts here.

mod dns;
mod link;
mod upkeep;

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use problem::Problem;

use super::changes::Changes;
use super::nftables::Baseline;
use super::{forwarding, kill_switch, mark, resolver};
use crate::host::{
    Ending, Feature, Host, HostError, HostState, HostStatus, Interface, Journal, KillSwitch,
    ResolverPlan, Routing, async_trait,
};
use crate::underlay::NetworkChanges;
use crate::{clock, subprocess};
use dns::HostDns;
use link::Link;
use upkeep::{Part, Upkeep};

/// The host's resolver configuration, whichever program manages it.
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Why a machine that refuses marks cannot use an exit.
const NO_MARKS: &str = "this machine refuses to mark packets (SO_MARK), which exits and peers \
    inside routed subnets need: run the node in a sandbox that permits it";
/// Why a machine without the program `nft` cannot use an exit.
const NO_NFTABLES: &str = "the kill switch of an exit needs nftables: install that package";

/// The host that manages this machine. Changes nothing until it is given a state.
#[must_use]
pub fn system_host() -> Box<dyn Host> {
    Box::new(Reconciler {
        can_forward_ipv6: forwarding::has_ipv6(),
        lacks_marks: mark::is_refused(),
        ..Reconciler::default()
    })
}

#[derive(Default)]
struct Reconciler {
    /// The state of the last call of [`Host::apply`].
    desired: HostState,
    /// The kill switch whose nftables rules are in place.
    kill_switch: Option<KillSwitch>,
    kill_switch_baseline: Baseline,
    link: Option<Link>,
    dns: HostDns,
    can_forward_ipv6: bool,
    lacks_marks: bool,
    /// Why the last attempt to set a part has failed. Forwarding and DNS keep their own problems.
    failures: BTreeMap<Part, Problem>,
    /// The problems that the log already has.
    logged: Vec<Problem>,
    /// Notices that another program may have changed our settings. `None` before there is a link,
    /// or if the machine cannot report them.
    network_changes: Option<Changes>,
    firewall_changes: Option<Changes>,
    resolver_changes: Option<Changes>,
    upkeep: Upkeep,
}

#[async_trait]
impl Host for Reconciler {
    async fn apply(&mut self, desired: &HostState, journal: &dyn Journal) -> Result<(), HostError> {
        let before = std::mem::replace(&mut self.desired, desired.clone());
        let closed = self.apply_kill_switch().await;

        let mut is_readdressed = false;
        if desired.interface != before.interface
            && let Some(interface) = &desired.interface
        {
            is_readdressed = self
                .apply_interface(interface)
                .await
                .map_err(HostError::Interface)?;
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

        self.follow_problems();
        closed.map_err(HostError::KillSwitch)
    }

    async fn changed(&mut self) {
        let suspects: &[Part] = tokio::select! {
            Ok(()) = next(&mut self.network_changes) => &[Part::Interface, Part::Routes, Part::Forwarding],
            Ok(()) = next(&mut self.firewall_changes) => &[Part::Firewall],
            Ok(()) = next(&mut self.resolver_changes) => &[Part::Resolver],
            () = sleep_until(self.upkeep.deadline()) => &[],
        };
        self.upkeep.suspect(suspects, clock::now());
    }

    fn poll(&mut self) -> bool {
        // The kernel reports no change of `accept_ra` and `src_valid_mark`.
        let link = self.link.as_ref();
        let has_switches = link.is_some_and(|link| link.forwarding.has_switches());
        if has_switches {
            self.upkeep.suspect(&[Part::Forwarding], clock::now());
        }
        has_switches
    }

    async fn repair(&mut self, journal: &dyn Journal) {
        let contested = self.dns.contested_plan();
        for part in self.upkeep.take_due(clock::now()) {
            let outcome = self.restore(part, journal).await;
            self.note_outcome(part, &outcome);
            if matches!(outcome, Ok(true)) {
                self.upkeep.record_repair(part, clock::now());
            }
        }
        self.follow_resolver(contested, journal).await;
        self.dns.refresh_description();
        self.can_forward_ipv6 = forwarding::has_ipv6();
        self.follow_problems();
    }

    fn status(&self) -> HostStatus {
        let link = self.link.as_ref();
        HostStatus {
            mtu: link.map_or(0, |link| link.mtu),
            is_ipv4_only: link.is_some_and(|link| link.is_ipv4_only),
            can_forward_ipv6: self.can_forward_ipv6,
            refused_routes: link
                .map(|link| link.forwarding.refused_routes())
                .unwrap_or_default(),
            redirects_ports: link.is_some_and(|link| link.forwarding.redirects_ports()),
            closes_ports: link.is_some_and(|link| link.forwarding.closes_ports()),
            confines_names: link.is_some_and(|link| link.forwarding.confines_names()),
            sends_all_queries: self.dns.sends_all_queries(),
            has_yielded_to_tls: self.dns.has_yielded_to_tls(),
            follows_resolver_plan: self.dns.is_applied(),
            resolver: self.dns.description.clone(),
            problems: self.problems(),
        }
    }

    fn refusal(&self, feature: Feature) -> Option<&'static str> {
        match feature {
            Feature::Forwarding => None,
            Feature::KillSwitch if self.lacks_marks => Some(NO_MARKS),
            Feature::KillSwitch => (!subprocess::is_installed("nft")).then_some(NO_NFTABLES),
        }
    }

    async fn undo(&mut self, ending: Ending, journal: &dyn Journal) {
        self.desired.dns = None;
        self.dns.apply(None, journal).await;
        let undone = match (&mut self.link, self.desired.routing.take()) {
            (Some(link), Some(routing)) => {
                let table = routing.table_number;
                link.forwarding.revert(table, ending, journal).await
            }
            // The changes of the last run are still in place.
            _ => forwarding::restore(journal, ending).await.map(drop),
        };
        if let Err(error) = undone {
            tracing::warn!("{error}");
        }
    }

    async fn recover(
        &mut self,
        ending: Ending,
        journal: &dyn Journal,
    ) -> Vec<Result<&'static str>> {
        let names = resolver::restore(&resolver::System::default(), journal).await;
        let routes = forwarding::restore(journal, ending).await;
        let outcomes = [
            ("resolver configuration", names),
            ("forwarding settings", routes),
        ];
        let outcomes =
            outcomes.map(|(part, outcome)| outcome.map(|had_changes| had_changes.then_some(part)));
        outcomes.into_iter().filter_map(Result::transpose).collect()
    }

    async fn close_fence(&mut self, journal: &dyn Journal) -> Result<()> {
        forwarding::close_fence(journal).await
    }

    async fn open_fence(&mut self, network: &str, journal: Option<&dyn Journal>) -> Result<bool> {
        forwarding::open_fence(network, journal).await
    }

    async fn close_kill_switch(&mut self, plan: &KillSwitch) -> Result<()> {
        kill_switch::close_again(plan).await
    }

    async fn open_kill_switch(&mut self, name: &str) -> Result<()> {
        self.desired.kill_switch = None;
        self.failures.remove(&Part::Firewall);
        kill_switch::open(name, self.kill_switch.is_some()).await?;
        self.kill_switch = None;
        Ok(())
    }
}

async fn next(changes: &mut Option<Changes>) -> io::Result<()> {
    match changes {
        Some(changes) => changes.next().await,
        None => pending().await,
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => {
            tokio::time::sleep(deadline.saturating_duration_since(clock::now())).await
        }
        None => pending().await,
    }
}

impl Reconciler {
    async fn apply_kill_switch(&mut self) -> Result<()> {
        if self.desired.kill_switch.is_none() {
            return Ok(());
        }
        if self.kill_switch != self.desired.kill_switch {
            let outcome = self.hold_kill_switch_rules().await;
            self.note_outcome(Part::Firewall, &outcome);
            outcome?;
        }
        // A saved choice bypasses `refusal`. Without marks, the kill switch also blocks the mesh.
        ensure!(!self.lacks_marks, NO_MARKS);
        Ok(())
    }

    /// Sets the rules of the desired kill switch. Returns whether another program had changed them.
    async fn hold_kill_switch_rules(&mut self) -> Result<bool> {
        let Some(plan) = self
            .desired
            .kill_switch
            .as_ref()
            .or(self.kill_switch.as_ref())
        else {
            return Ok(false);
        };
        if self.kill_switch.as_ref() == Some(plan) {
            return kill_switch::hold_rules(plan, &mut self.kill_switch_baseline).await;
        }
        kill_switch::set_rules(plan).await?;
        self.kill_switch = Some(plan.clone());
        self.kill_switch_baseline = Baseline::default();
        Ok(false)
    }

    /// Returns whether the addresses have changed.
    async fn apply_interface(&mut self, interface: &Interface) -> Result<bool> {
        if let Some(link) = &mut self.link {
            return link.update(interface).await;
        }
        let link = self.link.insert(Link::label(interface).await?);
        self.resolver_changes = Changes::of_files(Path::new(RESOLV_CONF), &resolver::FOLDERS).ok();
        self.network_changes = Some(Changes::of_routing()?);
        self.firewall_changes = Changes::of_firewall().ok();
        // The first repair restores anything that has changed before the subscription.
        self.upkeep.suspect(
            &[
                Part::Interface,
                Part::Routes,
                Part::Forwarding,
                Part::Resolver,
            ],
            clock::now(),
        );
        link.update(interface).await
    }

    async fn apply_routing(&mut self, routing: &Routing, journal: &dyn Journal) {
        let Some(link) = &mut self.link else { return };
        let routed = link
            .apply_routing(routing, self.dns.contested_plan(), journal)
            .await;
        let blocked = self.hold_kill_switch_routes().await;
        self.note_outcome(Part::Routes, &routed.and(blocked));
    }

    /// Updates the firewall if the plan that it must protect is no longer `before`.
    async fn follow_resolver(&mut self, before: Option<ResolverPlan>, journal: &dyn Journal) {
        if self.dns.contested_plan() != before
            && let Some(routing) = self.desired.routing.clone()
        {
            self.apply_routing(&routing, journal).await;
        }
    }

    /// Sets the routes of a closed kill switch, with the same exceptions as the table of the mesh.
    /// Returns whether any was missing.
    async fn hold_kill_switch_routes(&self) -> Result<bool> {
        let HostState {
            kill_switch: Some(plan),
            routing: Some(routing),
            ..
        } = &self.desired
        else {
            return Ok(false);
        };
        let Some(link) = &self.link else {
            return Ok(false);
        };
        Ok(kill_switch::hold_routes(plan, &routing.table, &link.netlink).await?)
    }

    /// Restores a part if necessary, the kill switch first. Returns whether it was necessary.
    async fn restore(&mut self, part: Part, journal: &dyn Journal) -> Result<bool> {
        // The settings of the mesh are restored even if this fails.
        let kill_switch = match part {
            Part::Routes => self.hold_kill_switch_routes().await,
            Part::Firewall => self.hold_kill_switch_rules().await,
            Part::Interface | Part::Refused | Part::Forwarding | Part::Resolver => Ok(false),
        };

        let Some(link) = &mut self.link else {
            return kill_switch;
        };
        let mesh = match (part, &self.desired.routing) {
            (Part::Interface, _) => link.hold_addresses().await,
            (Part::Resolver, _) => {
                let is_restored = self.dns.hold(journal).await;
                // A failed attempt changes files too, and must not cause the next one.
                if self.dns.problem.is_some()
                    && let Some(changes) = &self.resolver_changes
                {
                    changes.discard();
                }
                Ok(is_restored)
            }
            (_, None) => Ok(false),
            (Part::Routes, Some(routing)) => {
                let noted = link.forwarding.note_table(routing.table_number, journal);
                noted.and(link.hold_routes(routing).await)
            }
            (Part::Firewall, Some(_)) => Ok(link.forwarding.hold_rules(journal).await),
            (Part::Refused, Some(_)) => {
                link.forwarding.enforce(journal).await;
                Ok(false)
            }
            (Part::Forwarding, Some(routing)) => {
                // The plan depends on the reverse-path filter, which `sysctl --system` may have
                // turned on.
                link.apply_forwarding(routing, self.dns.contested_plan(), journal)
                    .await;
                Ok(link.forwarding.hold_switches())
            }
        };
        Ok(kill_switch? | mesh?)
    }

    fn note_outcome<T>(&mut self, part: Part, outcome: &Result<T>) {
        match outcome {
            Ok(_) => self.failures.remove(&part),
            Err(error) => self.failures.insert(
                part,
                Problem::HostNotConfigured {
                    part: part.of_host(),
                    reason: error.to_string(),
                },
            ),
        };
    }

    /// Logs new problems, and schedules the checks that no notification would cause.
    fn follow_problems(&mut self) {
        let problems = self.problems();
        for problem in problems
            .iter()
            .filter(|problem| !self.logged.contains(problem))
        {
            tracing::warn!("{problem}");
        }
        self.logged = problems;

        let forwarding = self.link.as_ref().map(|link| &link.forwarding);
        for part in Part::ALL {
            let is_polled = match part {
                Part::Interface | Part::Routes | Part::Firewall => {
                    self.failures.contains_key(&part)
                }
                Part::Refused => {
                    forwarding.is_some_and(|forwarding| !forwarding.problems().is_empty())
                }
                // See `Host::poll`.
                Part::Forwarding => false,
                // The machine may have run out of inotify instances.
                Part::Resolver => self.dns.is_failing() || self.resolver_changes.is_none(),
            };
            self.upkeep.set_polled(part, is_polled, clock::now());
        }
    }

    fn problems(&self) -> Vec<Problem> {
        let mut problems: Vec<Problem> = self
            .failures
            .values()
            .chain(&self.dns.problem)
            .cloned()
            .collect();
        if let Some(link) = &self.link {
            problems.extend(link.problem.clone());
            problems.extend(link.forwarding.problems());
        }

        if self.lacks_marks
            && self
                .desired
                .routing
                .as_ref()
                .is_some_and(|it| it.underlay_port.is_some())
        {
            problems.push(Problem::MarksRefused);
        }
        problems.extend(self.upkeep.problems(clock::now()));
        problems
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
        let overwrite = || {
            std::fs::write(
                root.path().join("etc/resolv.conf"),
                "nameserver 192.0.2.1\n",
            )
            .unwrap()
        };
        overwrite();
        let system = System {
            root: root.path().into(),
            bus: "unix:path=/nonexistent".into(),
        };
        let plan = ResolverPlan {
            interface: "hm0".into(),
            index: 7,
            servers: vec!["127.0.0.77".parse().unwrap()],
            zones: vec![Zone::new("home.internal").unwrap()],
            is_everything: false,
            yields_to_tls: false,
            search: None,
        };
        let mut host = Reconciler::default();
        host.dns.managed = Some((Resolver::detect(system).await, plan.clone()));
        host.apply(
            &HostState {
                dns: Some(plan),
                ..HostState::default()
            },
            &journal,
        )
        .await
        .unwrap();
        let applied = host.status();
        assert!(
            applied.resolver.as_ref().unwrap().contains("home.internal"),
            "{applied:?}"
        );
        overwrite();
        assert_eq!(host.status(), applied);
        host.repair(&journal).await;
        assert!(host.status().resolver.unwrap().contains("overwritten"));
    }
}
