//! Inspects the machine once, or whenever its rules, its routes or the node's traffic change.

use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until};

use super::packet::Family;
use super::ruleset::Ruleset;
use super::{Egress, Findings, Inspection, Needs, has_legacy_rules, servers};
use crate::linux::changes::Changes;
use crate::linux::mark::MARK;
use crate::linux::netlink::Netlink;
use crate::underlay::NetworkChanges;

/// Minimum time between two inspections. Programs such as fail2ban and kube-proxy change rules all
/// the time.
const PAUSE: Duration = Duration::from_secs(1);
/// After reading the rules, the next reading waits this many times as long, so that large rulesets
/// cost at most 5% of a core.
const READ_PAUSE_FACTOR: u32 = 20;

/// Inspects the machine once. Blocks the thread, which must not be in a tokio runtime.
///
/// # Errors
/// If the routes cannot be read.
pub fn inspect(needs: &Needs) -> io::Result<Findings> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let egress = runtime.block_on(egress(needs))?;
    Ok(Inspection {
        needs,
        egress: &egress,
        servers: &servers::list(needs),
        ruleset: &Ruleset::read(),
    }
    .findings())
}

/// Keeps the findings up to date in a task, because listing a large ruleset takes seconds.
#[derive(Debug)]
pub struct Watch {
    needs: watch::Sender<Needs>,
    findings: watch::Receiver<Findings>,
    polls: Arc<Notify>,
    task: JoinHandle<()>,
}

impl Watch {
    /// Starts the first inspection. Must be called in a tokio runtime.
    #[must_use]
    pub fn start(needs: Needs) -> Self {
        let (needs, needs_receiver) = watch::channel(needs);
        let (findings_sender, findings) = watch::channel(Findings::default());
        let polls = Arc::new(Notify::new());
        Self {
            needs,
            findings,
            task: tokio::spawn(run(needs_receiver, polls.clone(), findings_sender)),
            polls,
        }
    }

    /// The traffic that is checked.
    #[must_use]
    pub fn needs(&self) -> Needs {
        self.needs.borrow().clone()
    }

    /// Starts an inspection if `needs` have changed.
    pub fn set_needs(&self, needs: Needs) {
        if *self.needs.borrow() != needs {
            self.needs.send_replace(needs);
        }
    }

    /// Looks for the changes that the kernel does not report: those of iptables-legacy, of routes
    /// via a gateway, and of servers. Call it every few seconds.
    pub fn poll(&self) {
        self.polls.notify_one();
    }

    /// Waits for the result of the next inspection. Cancel-safe.
    pub async fn next(&mut self) -> Findings {
        if self.findings.changed().await.is_err() {
            return pending().await;
        }
        self.findings.borrow_and_update().clone()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    mut needs: watch::Receiver<Needs>,
    polls: Arc<Notify>,
    findings: watch::Sender<Findings>,
) {
    // Subscribe before the first reading, so that no change is missed.
    let mut rule_changes = Changes::of_firewall().ok();
    let mut route_changes = Changes::of_routing().ok();
    let Ok((mut ruleset, mut next_read)) = read().await else {
        return;
    };

    loop {
        let current = needs.borrow_and_update().clone();
        let is_router = !current.routes.is_empty();
        let listening = servers::list(&current);
        let inspected =
            inspect_again(current.clone(), listening.clone(), Arc::clone(&ruleset)).await;
        let ways = inspected.as_ref().ok().map(|(_, ways)| ways.clone());
        match inspected {
            Ok((found, _)) => drop(findings.send_replace(found)),
            Err(error) => tracing::debug!(%error, "cannot inspect the firewall"),
        }

        sleep(PAUSE).await;
        let are_rules_outdated = loop {
            tokio::select! {
                Ok(()) = next(&mut rule_changes) => break true,
                Ok(()) = next(&mut route_changes) => break false,
                Ok(()) = needs.changed() => break false,
                () = polls.notified() => {
                    let is_rerouted = is_router && egress(&current).await.ok() != ways;
                    if is_rerouted || has_legacy_rules() || servers::list(&current) != listening {
                        break false;
                    }
                }
            }
        };

        // Reading a large ruleset takes seconds, so other changes reuse the previous one.
        if are_rules_outdated || has_legacy_rules() {
            sleep_until(next_read).await;
            let Ok(again) = read().await else { return };
            (ruleset, next_read) = again;
        }
    }
}

/// Reads the rules. Also returns the earliest time to do so again.
async fn read() -> io::Result<(Arc<Ruleset>, Instant)> {
    let started = Instant::now();
    let ruleset = spawn_blocking(Ruleset::read).await?;
    Ok((
        Arc::new(ruleset),
        started + started.elapsed() * READ_PAUSE_FACTOR,
    ))
}

async fn inspect_again(
    needs: Needs,
    servers: BTreeSet<SocketAddr>,
    ruleset: Arc<Ruleset>,
) -> io::Result<(Findings, Egress)> {
    let egress = egress(&needs).await?;
    let inspect = move || {
        let inspection = Inspection {
            needs: &needs,
            egress: &egress,
            servers: &servers,
            ruleset: &ruleset,
        };
        (inspection.findings(), egress)
    };
    Ok(spawn_blocking(inspect).await?)
}

async fn next(changes: &mut Option<Changes>) -> io::Result<()> {
    match changes {
        Some(changes) => changes.next().await,
        None => pending().await,
    }
}

async fn egress(needs: &Needs) -> io::Result<Egress> {
    let netlink = Netlink::open()?;
    let links = netlink.working_links(&needs.interface)?;
    let mut egress = Egress::default();

    for family in Family::ALL {
        let mut interfaces = netlink
            .interfaces_to(family.internet_host(), MARK, &links)
            .await?;
        egress
            .underlay
            .extend(interfaces.pop_first().map(|name| (family, name)));
    }

    for &subnet in needs.routes.values() {
        let target = if subnet.prefix_len() == 0 {
            Family::of(subnet).internet_host()
        } else {
            subnet
        };
        egress
            .subnets
            .insert(subnet, netlink.interfaces_to(target, 0, &links).await?);
    }
    Ok(egress)
}
