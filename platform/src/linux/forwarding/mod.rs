//! Our nftables rules while the node is running. They drop packets for our mesh addresses that
//! arrive on other interfaces, redirect DNS queries to our server and, on a subnet router, forward
//! packets between the mesh and the subnets.
//!
//! ```text
//! start:  write the journal ──▶ create our nftables table ──▶ turn on forwarding where it was off
//! stop:   set the fence ──▶ restore forwarding ──▶ delete the table ──▶ empty the journal
//! ```
//!
//! A rule or a switch that the machine refuses disables only the feature that needs it (`refusal`).
//!
//! The journal also contains the routing table for the mesh (`netlink`). This table outlives a
//! crash, so that packets for the mesh do not leave unencrypted until the next start.
//!
//! **Must never** forward traffic that the user did not ask for. If forwarding was off, our rules
//! drop everything except our own traffic. If it was on, they only affect packets from and to the
//! mesh. Even if the process is killed at any moment, [`restore`] leaves the machine as it was
//! found.
//!
//! The exception is a container engine that starts later. It finds forwarding on and relies on it,
//! so we share the switch from then on: our rules pass its containers, and forwarding stays on at
//! the end.

mod container_dns;
mod docker;
mod fence;
mod host_dns;
mod redirects;
mod refusal;
mod router;
mod ruleset;
mod servers;
mod switch;
mod translation;
mod undo;

pub(super) use fence::{open as open_fence, save as save_fence};
pub(super) use switch::{checks_sources, has_ipv6, is_strict};
pub(super) use undo::{close_fence, restore};

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::{Error, Result, anyhow};
use ipnet::IpNet;
use problem::Problem;
use wire::record::AdvertisedRoute;

use super::nftables::{self, Baseline};
use crate::host::{
    ContainerDns, Ending, Fence, Journal, PortRedirect, ResolverPlan, ServerPort, ServiceRedirect,
};
use crate::underlay::Bridge;
use refusal::{Feature, Refusal};
use switch::Switch;
use translation::Translation;
use undo::Undo;

/// The packets that the machine accepts and forwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ForwardingPlan {
    /// Name of the network, which is part of our nftables table's name.
    pub(super) network: String,
    /// The mesh interface.
    pub(super) interface: String,
    /// Our mesh addresses. Packets for them are accepted only from the mesh.
    pub(super) own: Vec<IpAddr>,
    /// DNS addresses whose port may belong to another program.
    pub(super) port_redirects: Vec<PortRedirect>,
    /// Mesh addresses whose DNS queries are redirected, in addition to this machine's own.
    pub(super) dns_clients: Vec<IpNet>,
    /// Published ports whose proxy listens on another port.
    pub(super) service_redirects: Vec<ServiceRedirect>,
    /// The ports of published servers.
    pub(super) servers: Vec<ServerPort>,
    /// Our DNS server and its zone, if resolv.conf lists it before others.
    pub(super) resolver: Option<ResolverPlan>,
    /// The machine's bridges. Their containers may reach our mesh addresses.
    pub(super) bridges: Vec<Bridge>,
    /// The DNS server for these containers.
    pub(super) container_dns: Option<ContainerDns>,
    /// The port on which peers' datagrams arrive, if they must be marked. This is necessary if the
    /// kernel checks source addresses and the route to some of these sources otherwise leads into
    /// the mesh.
    pub(super) marked_port: Option<u16>,
    /// Whether this network has a kill switch that admits the LAN.
    pub(super) allows_lan: bool,
    /// The subnets to forward packets to.
    pub(super) served: Vec<AdvertisedRoute>,
    /// Whether subnets were left out of `served`, although peers accept their addresses from us.
    pub(super) has_refused_routes: bool,
    /// The closed ports, and the exceptions from `unaccepted`.
    pub(super) fence: Fence,
    /// The translations of the closed ports. [`Forwarding`] finds them itself.
    pub(super) translations: BTreeSet<Translation>,
    /// The subnets that are fenced off.
    pub(super) unaccepted: Vec<IpNet>,
    /// Prefixes whose packets may leave only through the mesh interface.
    pub(super) confined: Vec<IpNet>,
    /// Confined prefixes whose hosts may also connect from outside the mesh.
    pub(super) nearby: Vec<IpNet>,
    /// Exceptions from `confined`: networks that this machine reaches without the mesh.
    pub(super) beside: Vec<IpNet>,
    /// See [`crate::host::Routing::essential`].
    pub(super) essential: Vec<IpNet>,
}

/// Our changes on this machine.
#[derive(Debug, Default)]
pub(super) struct Forwarding {
    wanted: Option<ForwardingPlan>,
    /// The part of `wanted` whose rules are in place.
    applied: Option<ForwardingPlan>,
    baseline: Baseline,
    undo: Undo,
    /// The names of the bridges that existed before we turned on forwarding, and therefore do not
    /// need it.
    earlier_bridges: Vec<String>,
    /// Why no rules could be set.
    failure: Option<String>,
    refused_rules: Vec<Refusal>,
    /// The switches of `applied` that are off, with the reason.
    refused_switches: BTreeMap<Switch, String>,
}

/// The name of a network's nftables table. `hopmesh-NETWORK-exit` is a kill switch, and strangers
/// choose the names of their networks, so such a name gets a character that no network's name
/// contains.
pub(super) fn table_name(network: &str) -> String {
    let end = if network.ends_with("-exit") { "_" } else { "" };
    format!("hopmesh-{network}{end}")
}

impl ForwardingPlan {
    fn table(&self) -> String {
        table_name(&self.network)
    }

    /// The kernel switches that the plan needs.
    fn switches(&self) -> impl Iterator<Item = Switch> {
        let serves = |is_ipv4| {
            self.served
                .iter()
                .any(|offer| offer.prefix.addr().is_ipv4() == is_ipv4)
        };
        Switch::ALL.into_iter().filter(move |switch| match switch {
            Switch::V4 => serves(true),
            Switch::V6 => serves(false),
            Switch::Marks => self.marked_port.is_some(),
        })
    }
}

impl Forwarding {
    /// Applies as much of `plan` as the machine accepts, replacing the previous one. Does nothing
    /// if both are the same.
    pub(super) async fn apply(&mut self, plan: ForwardingPlan, state: &dyn Journal) {
        if self.wanted.as_ref() != Some(&plan) {
            self.wanted = Some(plan);
            self.enforce(state).await;
        }
    }

    /// Applies the last plan, or tries again where the machine has refused it.
    pub(super) async fn enforce(&mut self, state: &dyn Journal) {
        let Some(mut wanted) = self.wanted.clone() else {
            return;
        };
        wanted.translations = translation::find(&wanted.fence).await;
        self.failure = self
            .change_where_accepted(&wanted, state)
            .await
            .err()
            .map(|error| error.to_string());
        if self.failure.is_some() {
            self.applied = None;
            self.refused_switches.clear();
            self.undo.close_docker().await;
            // Changes that cannot be undone now remain in the journal.
            if let Err(error) = self.undo.restore_switches() {
                tracing::warn!("{error}");
            }
        }
    }

    /// One problem for each part of the plan that is not in effect.
    pub(super) fn problems(&self) -> Vec<Problem> {
        if let Some(failure) = &self.failure {
            return vec![Problem::NftablesFailed {
                reason: failure.to_string(),
            }];
        }

        let switches =
            self.refused_switches
                .iter()
                .map(|(switch, why)| Problem::KernelSettingRefused {
                    loss: switch.loss(),
                    reason: why.to_string(),
                });
        switches
            .chain(self.refused_rules.iter().map(Refusal::problem))
            .collect()
    }

    /// The prefixes of the plan to which the machine does not forward.
    pub(super) fn refused_routes(&self) -> Vec<IpNet> {
        let is_forwarded = |offer: &AdvertisedRoute| {
            let switch = if offer.prefix.addr().is_ipv4() {
                Switch::V4
            } else {
                Switch::V6
            };
            self.applied
                .as_ref()
                .is_some_and(|plan| plan.served.contains(offer))
                && !self.refused_switches.contains_key(&switch)
        };
        let offers = self.wanted.iter().flat_map(|plan| &plan.served);
        offers
            .filter(|offer| !is_forwarded(offer))
            .map(|offer| offer.prefix)
            .collect()
    }

    /// Whether the machine redirects ports. It does not without nftables.
    pub(super) fn redirects_ports(&self) -> bool {
        self.provides(Feature::Redirects)
    }

    /// The same for closing ports.
    pub(super) fn closes_ports(&self) -> bool {
        self.provides(Feature::ClosedPorts)
    }

    fn provides(&self, feature: Feature) -> bool {
        self.applied.is_some() && self.refused_rules.iter().all(|it| it.feature != feature)
    }

    /// Whether the plan needs any of the kernel's switches.
    pub(super) fn has_switches(&self) -> bool {
        self.applied
            .as_ref()
            .is_some_and(|plan| plan.switches().next().is_some())
    }

    /// Whether our rules keep musl's queries for mesh names from other servers.
    pub(super) fn confines_names(&self) -> bool {
        self.applied
            .as_ref()
            .is_some_and(|plan| plan.resolver.is_some())
    }

    /// Undoes our changes, except for those that `ending` keeps. After a failure, [`restore`] undoes
    /// the remaining ones. The journal may lack our routing `table`.
    pub(super) async fn revert(
        &mut self,
        table: u32,
        ending: Ending,
        state: &dyn Journal,
    ) -> Result<()> {
        self.wanted = None;
        self.applied = None;
        self.undo.table = Some(table);
        self.undo.end(ending, state).await.map(drop)
    }

    /// Records our routing table in the journal. After a failure, the next call tries again.
    pub(super) fn note_table(&mut self, table: u32, state: &dyn Journal) -> Result<()> {
        if self.undo == Undo::default() {
            self.undo.shared = Undo::load(state).ok().and_then(|earlier| earlier.shared);
        }
        if self.undo.table != Some(table) {
            let before = self.undo.table.replace(table);
            self.undo
                .save(state)
                .inspect_err(|_| self.undo.table = before)?;
        }
        Ok(())
    }

    /// Restores our nftables rules if another program has changed them. Returns whether this was
    /// necessary.
    pub(super) async fn hold_rules(&mut self, state: &dyn Journal) -> bool {
        if let Some(plan) = &self.applied
            && translation::find(&plan.fence).await != plan.translations
        {
            self.enforce(state).await;
        }

        let Some(plan) = &self.applied else {
            return false;
        };
        let rules = self.rules(plan);
        if let Ok(is_restored) = self.baseline.hold(&plan.table(), &rules).await {
            self.undo.open_docker().await;
            return is_restored;
        }
        self.applied = None;
        self.enforce(state).await;
        self.applied.is_some()
    }

    /// Turns on the switches of the plan that are off. Returns whether there were any.
    pub(super) fn hold_switches(&mut self) -> bool {
        let Some(plan) = &self.applied else {
            return false;
        };
        let mut is_restored = false;
        for switch in plan.switches() {
            // A refused switch is not in the journal, so only `change` may try it again.
            if self.refused_switches.contains_key(&switch) && !switch.is_on().unwrap_or(false) {
                continue;
            }
            self.refused_switches.remove(&switch);
            match switch.hold(&plan.interface, self.undo.has(switch)) {
                Ok(is_changed) => is_restored |= is_changed,
                Err(error) => drop(self.refused_switches.insert(switch, error.to_string())),
            }
        }
        is_restored
    }

    async fn change_where_accepted(
        &mut self,
        wanted: &ForwardingPlan,
        state: &dyn Journal,
    ) -> Result<()> {
        let expects_success = self.failure.is_none() && self.refused_rules.is_empty();
        if expects_success && self.change(wanted, state).await.is_ok() {
            return Ok(());
        }

        let mut refusals = refusal::find(wanted).await.map_err(rules_error)?;
        // The node withdraws refused redirects. If that ended the refusal, it would request them
        // again.
        if refusals
            .iter()
            .all(|refusal| refusal.feature != Feature::Redirects)
        {
            let earlier = self
                .refused_rules
                .iter()
                .find(|refusal| refusal.feature == Feature::Redirects);
            refusals.extend(earlier.cloned());
        }
        self.refused_rules = refusals;

        let accepted = refusal::without(
            wanted,
            self.refused_rules.iter().map(|refusal| refusal.feature),
        );
        self.change(&accepted, state).await
    }

    /// Sets all rules of `plan` or none, and then those of its switches that the machine permits.
    async fn change(&mut self, plan: &ForwardingPlan, state: &dyn Journal) -> Result<()> {
        if self.applied.as_ref() == Some(plan)
            && !self
                .refused_switches
                .keys()
                .any(|switch| switch.can_turn_on())
        {
            return Ok(());
        }

        // Restore a switch as soon as it is no longer needed, even if other subnets remain.
        if Switch::ALL
            .iter()
            .any(|s| self.undo.restores(*s) && plan.switches().all(|needed| needed != *s))
        {
            self.undo.restore_switches()?;
            self.applied = None;
        }

        if !docker::may_block(plan) {
            self.undo.close_docker().await;
        }

        self.share_switches(&plan.bridges);
        let before = self.undo.clone();
        for switch in plan.switches() {
            // If we turned it on earlier, the journal already has the original value.
            if !self.undo.has(switch) && switch.can_turn_on() {
                self.undo.switches.extend(switch.changes()?);
            }
        }

        self.undo.rules = Some(plan.table());
        self.undo.docker = docker::may_block(plan).then(|| plan.interface.clone());
        self.undo.save(state)?;
        if let Err(error) = nftables::apply(&self.rules(plan)).await {
            // Either all rules were rejected or there is no `nft`, so there is nothing to remove.
            self.undo = before;
            self.undo.save(state)?;
            return Err(rules_error(error));
        }

        self.applied = Some(plan.clone());
        self.baseline = Baseline::default();
        self.refused_switches.clear();
        self.hold_switches();
        self.undo.open_docker().await;
        Ok(())
    }

    /// Shares our switches with the container networks that have appeared since we turned them on.
    fn share_switches(&mut self, bridges: &[Bridge]) {
        // No engine relies on a switch that somebody has turned off.
        if let Some(shared) = &mut self.undo.shared {
            shared.paths.retain(|path| {
                !Switch::ALL
                    .iter()
                    .any(|it| it.path() == path && it.can_turn_on())
            });
        }
        self.undo.shared.take_if(|shared| shared.paths.is_empty());
        if !self.undo.has(Switch::V4) && !self.undo.has(Switch::V6) {
            self.earlier_bridges = bridges.iter().map(|bridge| bridge.name.clone()).collect();
        }
        let later = bridges
            .iter()
            .filter(|bridge| !self.earlier_bridges.contains(&bridge.name));
        let prefixes: Vec<&IpNet> = later.flat_map(|bridge| &bridge.containers).collect();
        for switch in Switch::ALL {
            if self.undo.restores(switch) && prefixes.iter().any(|prefix| switch.forwards(prefix)) {
                self.undo.share(switch);
            }
        }
    }

    fn rules(&self, plan: &ForwardingPlan) -> String {
        let shared: Vec<Switch> = plan
            .switches()
            .filter(|switch| self.undo.is_shared(*switch))
            .collect();
        ruleset::ruleset(plan, &self.turned_on(plan), &shared)
    }

    /// The switches of a plan that we turn on ourselves because they were off before.
    fn turned_on(&self, plan: &ForwardingPlan) -> Vec<Switch> {
        plan.switches()
            .filter(|switch| self.undo.has(*switch))
            .collect()
    }
}

fn rules_error(reason: String) -> Error {
    anyhow!(
        "cannot set nftables rules: {reason}; install nftables (`apt install nftables`). Until \
         then, neighbours on local networks can reach services at this machine's mesh addresses, \
         and nothing is forwarded"
    )
}
