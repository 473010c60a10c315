//! The [`Host`] of Windows and macOS: addresses, routes and the resolver. It has no kill switch,
//! and forwards nothing.
//!
//! Addresses and routes belong to the interface and disappear with it, so only the resolver needs
//! the journal.

use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use ipnet::IpNet;
use problem::{HostPart, Problem};
use route_manager::RouteManager;
use tokio::time::Instant;

use super::diversion::Diversion;
use super::resolver::{self, Resolver};
use super::snapshot::{Changes, Route, Snapshot};
use super::tun::Link;
use crate::host::{
    Ending, Feature, Host, HostError, HostState, HostStatus, Journal, KillSwitch, Table, Zone,
    async_trait,
};
use crate::underlay::{NetworkChanges, is_choosable};

/// Interval of the checks that no change of an address or a route causes: of the MTU, the resolver,
/// and failed settings.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A TUN device never looks for its gateway, so the dummy address of RFC 7600 will do.
const DUMMY_GATEWAY: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

const NO_KILL_SWITCH: &str = "Hopmesh has no kill switch for this system, so the machine cannot \
    use an exit: run the node with --userspace, whose proxy can use one";
const NO_FORWARDING: &str = "Hopmesh cannot make this system forward packets, as a subnet router \
    or an exit must: run the node with --userspace, which forwards TCP and UDP";

/// The host that manages this machine. Changes nothing until it is given a state.
#[must_use]
pub fn system_host() -> Box<dyn Host> {
    Box::new(Portable {
        desired: HostState::default(),
        resolver: resolver::open(),
        routes: BTreeSet::new(),
        is_ipv4_only: false,
        link_problem: None,
        leak_problem: None,
        dns_problem: None,
        watch: None,
    })
}

struct Portable {
    /// The state of the last call of [`Host::apply`].
    desired: HostState,
    resolver: Box<dyn Resolver>,
    /// The routes that we have added. The system gives an interface some others.
    routes: BTreeSet<IpNet>,
    is_ipv4_only: bool,
    link_problem: Option<Problem>,
    leak_problem: Option<Problem>,
    dns_problem: Option<Problem>,
    /// The machine's changes, and the time of the next check. `None` before the interface has
    /// addresses.
    watch: Option<(Changes, Instant)>,
}

#[async_trait]
impl Host for Portable {
    async fn apply(&mut self, desired: &HostState, journal: &dyn Journal) -> Result<(), HostError> {
        let before = std::mem::replace(&mut self.desired, desired.clone());
        if desired.interface != before.interface || desired.routing != before.routing {
            let outcome = self.hold_link().await;
            if self.watch.is_none()
                && desired
                    .interface
                    .as_ref()
                    .is_some_and(|it| it.addresses.is_some())
            {
                outcome.map_err(HostError::Interface)?;
                self.watch = Some((Changes::start(), Instant::now() + CHECK_INTERVAL));
            } else {
                note(&mut self.link_problem, outcome.err().map(link_problem));
            }
        }

        if desired.dns != before.dns {
            self.apply_dns(journal).await;
        }

        let Some(plan) = &desired.kill_switch else {
            return Ok(());
        };
        self.close_kill_switch(plan)
            .await
            .map_err(HostError::KillSwitch)
    }

    async fn changed(&mut self) {
        let Some((changes, next_check)) = &mut self.watch else {
            return pending().await;
        };
        tokio::select! {
            Ok(()) = changes.next() => {}
            () = tokio::time::sleep_until(*next_check) => *next_check = Instant::now() + CHECK_INTERVAL,
        }
    }

    async fn repair(&mut self, journal: &dyn Journal) {
        let outcome = self.hold_link().await;
        note(&mut self.link_problem, outcome.err().map(link_problem));
        if self.dns_problem.is_some()
            || self
                .desired
                .dns
                .as_ref()
                .is_some_and(|plan| self.resolver.is_lost(plan))
        {
            self.apply_dns(journal).await;
        }
    }

    fn status(&self) -> HostStatus {
        let HostState {
            kill_switch,
            interface,
            routing,
            ..
        } = &self.desired;
        let served = routing.iter().flat_map(|routing| &routing.served);
        let refused_routes: Vec<IpNet> = served.map(|route| route.prefix).collect();

        // These two come from the saved state of another mode or system.
        let saved_exit = kill_switch
            .is_some()
            .then_some(Problem::KillSwitchUnsupported);
        let saved_routes = (!refused_routes.is_empty()).then_some(Problem::ForwardingUnsupported);
        let problems = [
            self.link_problem.clone(),
            self.leak_problem.clone(),
            self.dns_problem.clone(),
            saved_exit,
            saved_routes,
        ];

        HostStatus {
            mtu: interface.as_ref().map_or(0, |interface| interface.mtu),
            is_ipv4_only: self.is_ipv4_only,
            refused_routes,
            sends_all_queries: self.resolver.sends_all_queries(),
            resolver: self.describe_resolver(),
            problems: problems.into_iter().flatten().collect(),
            ..HostStatus::default()
        }
    }

    fn refusal(&self, feature: Feature) -> Option<&'static str> {
        Some(match feature {
            Feature::Forwarding => NO_FORWARDING,
            Feature::KillSwitch => NO_KILL_SWITCH,
        })
    }

    async fn undo(&mut self, _: Ending, journal: &dyn Journal) {
        self.desired = HostState::default();
        self.apply_dns(journal).await;
    }

    async fn recover(&mut self, _: Ending, journal: &dyn Journal) -> Vec<Result<&'static str>> {
        let restored = self.resolver.restore(journal).await;
        restored
            .map(|had_changes| had_changes.then_some("resolver configuration"))
            .transpose()
            .into_iter()
            .collect()
    }

    async fn close_kill_switch(&mut self, _: &KillSwitch) -> Result<()> {
        bail!(NO_KILL_SWITCH)
    }

    async fn open_kill_switch(&mut self, _: &str) -> Result<()> {
        self.desired.kill_switch = None;
        Ok(())
    }
}

impl Portable {
    /// Makes the interface and its routes match the desired state.
    async fn hold_link(&mut self) -> Result<()> {
        let Some(interface) = &self.desired.interface else {
            return Ok(());
        };
        let Some(addresses) = &interface.addresses else {
            return Ok(());
        };

        let name = &interface.name;
        let failure = |error| anyhow!("cannot configure the interface {name}: {error}");
        let link = Link::find(name).ok_or_else(|| failure(io::ErrorKind::NotFound.into()))?;
        link.enable(interface.mtu).map_err(failure)?;

        let mut snapshot = Snapshot::read().await.map_err(failure)?;
        let own = snapshot
            .addresses
            .iter()
            .filter(|address| address.index == link.index);
        let present: Vec<IpNet> = own
            .map(|address| address.own)
            .filter(is_choosable)
            .collect();
        if BTreeSet::from_iter(&present) != BTreeSet::from_iter(addresses) {
            self.is_ipv4_only = !link.assign(addresses, &present).await.map_err(failure)?;
            // The system adds routes for the new addresses.
            snapshot = Snapshot::read().await.map_err(failure)?;
        }

        let (own, others): (Vec<Route>, _) = snapshot
            .routes
            .iter()
            .partition(|route| route.index == link.index);
        let empty = Table::default();
        let table = self
            .desired
            .routing
            .as_ref()
            .map_or(&empty, |routing| &routing.table);
        let diversion = Diversion::new(addresses, table, others);
        let mut wanted = diversion.routes();

        note(
            &mut self.leak_problem,
            leak_problem(&diversion.leaks(&wanted)),
        );
        // Drop the IPv6 routes only now, so that the check above does not report them as leaks.
        wanted.retain(|prefix| prefix.addr().is_ipv4() || !self.is_ipv4_only);
        diversion.publish(link.index);
        let present = own.iter().map(|route| route.prefix).collect();
        self.set_routes(link.index, &wanted, &present)
    }

    /// Adds routes before it removes others, so that no packet leaves unencrypted in between. Tries
    /// all of them.
    fn set_routes(
        &mut self,
        index: u32,
        wanted: &BTreeSet<IpNet>,
        present: &BTreeSet<IpNet>,
    ) -> Result<()> {
        let mut manager = RouteManager::new()?;
        let mut outcome = Ok(());
        // macOS would delete the route of another interface for the same prefix.
        self.routes
            .retain(|prefix| present.contains(prefix) || wanted.contains(prefix));

        for prefix in wanted.difference(present) {
            match manager.add(&route(*prefix, index)) {
                Ok(()) => _ = self.routes.insert(*prefix),
                Err(error) => {
                    outcome = Err(anyhow!("Cannot route {prefix} into the mesh: {error}"))
                }
            }
        }

        for prefix in &self.routes - wanted {
            match manager.delete(&route(prefix, index)) {
                Ok(()) => _ = self.routes.remove(&prefix),
                Err(error) => {
                    outcome = Err(anyhow!("Cannot remove the route to {prefix}: {error}"))
                }
            }
        }
        outcome
    }

    async fn apply_dns(&mut self, journal: &dyn Journal) {
        let lacks_server = self
            .desired
            .dns
            .as_ref()
            .is_some_and(|plan| plan.servers.is_empty());
        let outcome = match &self.desired.dns {
            Some(plan) if !lacks_server => self.resolver.apply(plan, journal).await,
            Some(_) | None => self.resolver.restore(journal).await.map(drop),
        };

        let problem = match outcome {
            Ok(()) => lacks_server.then_some(Problem::DnsNotOnPort53),
            Err(error) => Some(Problem::ResolverNotConfigured {
                reason: error.to_string(),
            }),
        };
        note(&mut self.dns_problem, problem);
    }

    fn describe_resolver(&self) -> Option<String> {
        let plan = self.desired.dns.as_ref()?;
        let method = self.resolver.method();
        Some(if self.dns_problem.is_some() {
            "this machine does not resolve names of the mesh".to_owned()
        } else if plan.is_everything {
            format!("all names are resolved through the mesh (by {method})")
        } else {
            format!(
                "names under {} are resolved by {method}",
                plan.zones.first().map_or("no zone", Zone::as_str)
            )
        })
    }
}

/// Names only the first route, because a DHCP server chooses their number.
fn leak_problem(leaks: &BTreeSet<IpNet>) -> Option<Problem> {
    let (leaks, groups): (Vec<&IpNet>, _) = leaks.iter().partition(|prefix| is_choosable(prefix));
    match leaks.split_first() {
        Some((first, others)) => Some(Problem::RouteBypassesMesh {
            prefix: first.to_string(),
            others: others.len(),
        }),
        None => groups.first().map(|group| Problem::MulticastRouteKept {
            prefix: group.to_string(),
        }),
    }
}

fn route(prefix: IpNet, index: u32) -> route_manager::Route {
    let route = route_manager::Route::new(prefix.addr(), prefix.prefix_len()).with_if_index(index);
    // Without a gateway, Windows would reserve the last IPv4 address of the prefix for broadcasts.
    let is_ipv4_network =
        prefix.addr().is_ipv4() && prefix.prefix_len() < 32 && is_choosable(&prefix);
    if cfg!(windows) && is_ipv4_network {
        route.with_gateway(DUMMY_GATEWAY.into())
    } else {
        route
    }
}

/// Stores the problem of a part for `status`, and logs it if it is new.
fn note(stored: &mut Option<Problem>, current: Option<Problem>) {
    if current != *stored
        && let Some(new) = &current
    {
        tracing::warn!("{new}");
    }
    *stored = current;
}

fn link_problem(error: anyhow::Error) -> Problem {
    Problem::HostNotConfigured {
        part: HostPart::Interface,
        reason: error.to_string(),
    }
}
