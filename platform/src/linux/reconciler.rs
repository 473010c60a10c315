//! The [`Host`] of Linux. Every change of the machine's addresses, routes, firewall and resolver starts here.

mod dns;
mod link;
mod notices;
mod upkeep;

use std::error::Error;

use super::forwarding::{self, ForwardingError};
use super::kill_switch::{self, KillSwitchError};
use super::netlink::NetlinkError;
use super::{clock, resolver};
use crate::host::{
    BoxFuture, Host, HostError, HostState, HostStatus, Interface, Journal, KillSwitch, Routing,
};
use dns::HostDns;
use link::Link;
use notices::Notices;
use upkeep::{Part, Upkeep};

/// The host that manages this machine. Changes nothing until it is given a state.
#[must_use]
pub fn system_host() -> Box<dyn Host> {
    Box::<Reconciler>::default()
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
    notices: Option<Notices>,
    /// The parts that the next repair checks.
    suspects: &'static [Part],
    upkeep: Upkeep,
}

impl Host for Reconciler {
    fn apply<'a>(
        &'a mut self,
        desired: &'a HostState,
        journal: &'a dyn Journal,
    ) -> BoxFuture<'a, Result<(), HostError>> {
        Box::pin(async move {
            let before = std::mem::replace(&mut self.desired, desired.clone());
            let closed = self.apply_kill_switch().await;
            let mut is_readdressed = false;
            if let Some(interface) =
                desired.interface.as_ref().filter(|_| desired.interface != before.interface)
            {
                is_readdressed = self
                    .apply_interface(interface)
                    .await
                    .map_err(|error| HostError::Interface(error.into()))?;
            }
            if let Some(routing) =
                desired.routing.as_ref().filter(|_| is_readdressed || desired.routing != before.routing)
            {
                self.apply_routing(routing, journal).await;
            }
            if desired.dns != before.dns {
                self.dns.apply(desired.dns.clone(), journal).await;
            }
            closed.map_err(|error| HostError::KillSwitch(error.into()))
        })
    }

    fn changed(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let Some(notices) = &mut self.notices else { return std::future::pending().await };
            tokio::select! {
                parts = notices.next() => self.suspects = parts,
                () = self.dns.retry_due() => {}
            }
        })
    }

    fn repair<'a>(&'a mut self, journal: &'a dyn Journal) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for part in std::mem::take(&mut self.suspects) {
                if !self.upkeep.is_kept(*part, clock::now()) {
                    continue;
                }
                match self.restore(*part, journal).await {
                    Ok(false) => {}
                    Ok(true) => {
                        tracing::warn!(
                            "another program changed {}: restored the original state",
                            part.name()
                        );
                        self.upkeep.record_repair(*part, clock::now());
                    }
                    Err(error) => tracing::error!("cannot restore {}: {error}", part.name()),
                }
            }
            self.dns.retry(journal).await;
        })
    }

    fn status(&self) -> HostStatus {
        let link = self.link.as_ref();
        let problems = [
            link.and_then(Link::problem),
            self.dns.problem(),
            self.routing_problem.as_deref(),
            self.kill_switch_problem.as_deref(),
        ];
        let problems = problems.into_iter().flatten().map(str::to_owned);
        HostStatus {
            mtu: link.map_or(0, Link::mtu),
            is_ipv4_only: link.is_some_and(Link::is_ipv4_only),
            can_forward_ipv6: forwarding::has_ipv6(),
            redirects_ports: link.is_some_and(|link| link.forwarding().has_rules()),
            sends_all_queries: self.dns.sends_all_queries(),
            resolver: self.dns.describe(),
            problems: problems.chain(self.upkeep.problems(clock::now())).collect(),
        }
    }

    fn undo<'a>(&'a mut self, is_restart: bool, journal: &'a dyn Journal) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.desired.dns = None;
            self.dns.apply(None, journal).await;
            if let (Some(link), Some(routing)) = (&mut self.link, self.desired.routing.take()) {
                link.undo_routing(&routing, is_restart, journal).await;
            }
        })
    }

    fn recover<'a>(
        &'a mut self,
        is_restart: bool,
        journal: &'a dyn Journal,
    ) -> BoxFuture<'a, Vec<Result<&'static str, HostError>>> {
        Box::pin(async move {
            let names = resolver::restore(&resolver::System::default(), journal).await;
            let routes = match is_restart {
                true => forwarding::restore_rules(journal).await,
                false => forwarding::restore(journal).await,
            };
            let outcomes = [
                ("resolver configuration", names.map_err(Into::into)),
                ("forwarding settings", routes.map_err(Into::into)),
            ];
            let outcomes = outcomes.map(|(part, outcome)| {
                outcome.map(|had_changes| had_changes.then_some(part)).map_err(HostError::Recovery)
            });
            outcomes.into_iter().filter_map(Result::transpose).collect()
        })
    }

    fn close_kill_switch<'a>(&'a mut self, plan: &'a KillSwitch) -> BoxFuture<'a, Result<(), HostError>> {
        Box::pin(async move {
            kill_switch::close_again(plan).await.map_err(|error| HostError::KillSwitch(error.into()))
        })
    }

    fn open_kill_switch<'a>(&'a mut self, name: &'a str) -> BoxFuture<'a, Result<(), HostError>> {
        self.desired.kill_switch = None;
        self.kill_switch = None;
        self.kill_switch_problem = None;
        Box::pin(
            async move { kill_switch::open(name).await.map_err(|error| HostError::KillSwitch(error.into())) },
        )
    }
}

impl Reconciler {
    async fn apply_kill_switch(&mut self) -> Result<(), KillSwitchError> {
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
    async fn apply_interface(&mut self, interface: &Interface) -> Result<bool, NetlinkError> {
        if let Some(link) = &mut self.link {
            return link.update(interface).await;
        }
        let link = self.link.insert(Link::label(interface).await?);
        self.notices = Some(Notices::subscribe()?);
        // The first repair restores anything that has changed before the subscription.
        self.suspects = &[Part::Interface, Part::Routes, Part::Forwarding, Part::Resolver];
        link.update(interface).await
    }

    async fn apply_routing(&mut self, routing: &Routing, journal: &dyn Journal) {
        let Some(link) = &mut self.link else { return };
        let routed = link.apply_routing(routing, journal).await;
        let blocked = self.hold_kill_switch_routes().await;
        let outcome = routed.and(blocked.map(drop).map_err(ForwardingError::from));
        self.routing_problem = outcome.err().map(|error| {
            let problem = format!("Cannot configure all routes: {error}.");
            tracing::error!("{problem}");
            problem
        });
    }

    /// Sets the routes of a closed kill switch, with the same exceptions as the table of the mesh. Returns whether any
    /// was missing.
    async fn hold_kill_switch_routes(&self) -> Result<bool, NetlinkError> {
        let (Some(plan), Some(routing), Some(link)) =
            (&self.desired.kill_switch, &self.desired.routing, &self.link)
        else {
            return Ok(false);
        };
        kill_switch::hold_routes(&plan.name, &routing.table.beside, link.netlink()).await
    }

    /// Restores a part if necessary, the kill switch first. Returns whether it was necessary.
    async fn restore(
        &mut self,
        part: Part,
        journal: &dyn Journal,
    ) -> Result<bool, Box<dyn Error + Send + Sync>> {
        let kill_switch = match (part, &self.kill_switch) {
            // The routes of the mesh are restored even if this fails.
            (Part::Routes, _) => self.hold_kill_switch_routes().await,
            (Part::Firewall, Some(plan)) => Ok(kill_switch::hold_rules(plan).await?),
            _ => Ok(false),
        };
        let Some(link) = &mut self.link else { return Ok(false) };
        let mesh = match (part, &self.desired.routing) {
            (Part::Interface, _) => link.hold_addresses().await.map_err(Box::from),
            (Part::Routes, Some(routing)) => link.hold_routes(routing).await.map_err(Box::from),
            (Part::Routes, None) => Ok(false),
            (Part::Firewall, _) => link.forwarding().hold_rules().await.map_err(Box::from),
            (Part::Forwarding, _) => link.forwarding().hold_switches().map_err(Box::from),
            (Part::Resolver, _) => Ok(self.dns.hold(journal).await),
        };
        let is_kill_switch_restored = kill_switch?;
        mesh.map(|is_restored| is_restored || is_kill_switch_restored)
    }
}
