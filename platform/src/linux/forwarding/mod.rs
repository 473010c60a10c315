//! Our nftables rules while the node is running. They drop packets for our mesh addresses that arrive on other
//! interfaces, redirect DNS queries to our server and, on a subnet router, forward packets between the mesh and the
//! subnets.
//!
//! ```text
//! start:  write the journal ──▶ create our nftables table ──▶ turn on forwarding where it was off
//! stop:   restore forwarding ──▶ delete the table ──▶ empty the journal
//! ```
//!
//! The journal also contains the routing table for the mesh (`netlink`). This table outlives a crash, so that
//! packets for the mesh do not leave unencrypted until the next start.
//!
//! **Must never** forward traffic that the user did not ask for. If forwarding was off, our rules drop everything
//! except our own traffic. If it was on, they only affect packets from and to the mesh. Even if the process is killed
//! at any moment, [`restore`] leaves the machine as it was found.

mod error;
mod journal;
mod ruleset;
mod switch;

pub use error::ForwardingError;
pub use switch::{has_ipv6, is_strict};

use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use wire::record::AdvertisedRoute;

use crate::host::{Journal, PortRedirect};
use crate::linux::netlink::Netlink;
use crate::linux::nftables;
use journal::Undo;
use switch::Switch;

/// The packets that the machine accepts and forwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForwardingPlan {
    /// Name of the network, which is part of our nftables table's name.
    pub network: String,
    /// The mesh interface.
    pub interface: String,
    /// Our mesh addresses. Packets for them are accepted only from the mesh.
    pub own: Vec<IpAddr>,
    /// DNS addresses whose port may belong to another program.
    pub port_redirects: Vec<PortRedirect>,
    /// Mesh addresses whose DNS queries are redirected, in addition to this machine's own.
    pub askers: Vec<IpNet>,
    /// The port on which peers' datagrams arrive, if they must be marked. This is necessary if the kernel checks source
    /// addresses and the route to some of these sources otherwise leads into the mesh.
    pub marked_port: Option<u16>,
    /// The subnets to forward packets to.
    pub served: Vec<AdvertisedRoute>,
    /// Prefixes whose packets may leave only through the mesh interface.
    pub confined: Vec<IpNet>,
    /// Exceptions from `confined`: networks that this machine reaches without the mesh.
    pub beside: Vec<IpNet>,
}

/// Our changes on this machine.
#[derive(Debug, Default)]
pub struct Forwarding {
    applied: Option<ForwardingPlan>,
    undo: Undo,
}

/// The name of a network's nftables table. `hopmesh-NETWORK-exit` is a kill switch, and strangers choose the names of
/// their networks, so such a name gets a character that no network's name contains.
pub fn table_name(network: &str) -> String {
    let end = if network.ends_with("-exit") { "_" } else { "" };
    format!("hopmesh-{network}{end}")
}

impl ForwardingPlan {
    fn table(&self) -> String {
        table_name(&self.network)
    }

    /// The kernel switches that the plan needs.
    fn switches(&self) -> impl Iterator<Item = Switch> {
        let serves = |is_ipv4| self.served.iter().any(|offer| offer.prefix.addr().is_ipv4() == is_ipv4);
        Switch::ALL.into_iter().filter(move |switch| match switch {
            Switch::V4 => serves(true),
            Switch::V6 => serves(false),
            Switch::Marks => self.marked_port.is_some(),
        })
    }
}

impl Forwarding {
    /// Applies `plan`, replacing the previous one. Does nothing if both are the same.
    ///
    /// # Errors
    /// [`ForwardingError`]; no subnet is forwarded then.
    pub async fn apply(&mut self, plan: ForwardingPlan, state: &dyn Journal) -> Result<(), ForwardingError> {
        if self.applied.as_ref() == Some(&plan) {
            return Ok(());
        }
        // Restore a switch as soon as it is no longer needed, even if other subnets remain.
        if Switch::ALL.iter().any(|s| self.undo.has(*s) && plan.switches().all(|needed| needed != *s)) {
            restore_switches(&mut self.undo)?;
        }
        if let Err(error) = self.change(&plan, state).await {
            self.applied = None;
            // Changes that cannot be undone now remain in the journal. Return the first error, because it explains
            // more.
            if let Err(second) = restore_switches(&mut self.undo) {
                tracing::warn!("{second}");
            }
            let bare = ForwardingPlan { served: vec![], marked_port: None, ..plan };
            if self.change(&bare, state).await.is_ok() {
                self.applied = Some(bare);
            }
            return Err(error);
        }
        self.applied = Some(plan);
        Ok(())
    }

    /// Whether our rules are in place. They are not on a machine without nftables.
    #[must_use]
    pub fn has_rules(&self) -> bool {
        self.applied.is_some()
    }

    /// Stops forwarding and removes our rules. The machine is then as it was found, except for the routing table.
    ///
    /// # Errors
    /// [`ForwardingError`]; remaining changes are undone by [`restore`].
    pub async fn revert(&mut self, state: &dyn Journal) -> Result<(), ForwardingError> {
        self.applied = None;
        undo_forwarding(&mut self.undo).await?;
        journal::write(state, &self.undo)
    }

    /// Records our routing table in the journal, or that there is none.
    ///
    /// # Errors
    /// [`ForwardingError::Store`]; the next call tries again.
    pub fn note_table(&mut self, table: Option<u32>, state: &dyn Journal) -> Result<(), ForwardingError> {
        if self.undo.table != table {
            let before = std::mem::replace(&mut self.undo.table, table);
            journal::write(state, &self.undo).inspect_err(|_| self.undo.table = before)?;
        }
        Ok(())
    }

    /// Restores our nftables rules if another program has removed them. Returns whether this was necessary.
    ///
    /// # Errors
    /// [`ForwardingError`]; the next change of any nftables rules is an opportunity to retry.
    pub async fn hold_rules(&self) -> Result<bool, ForwardingError> {
        let Some(plan) = &self.applied else { return Ok(false) };
        nftables::reapply_if_missing(&plan.table(), &self.rules(plan)).await.map_err(ForwardingError::Nft)
    }

    /// Turns forwarding on again if another program has turned it off. Returns whether this was necessary.
    ///
    /// # Errors
    /// [`ForwardingError::Switch`].
    pub fn hold_switches(&self) -> Result<bool, ForwardingError> {
        let Some(plan) = &self.applied else { return Ok(false) };
        let mut is_off = false;
        for switch in plan.switches() {
            if !switch.is_on()? {
                switch.turn_on()?;
                is_off = true;
            }
        }
        Ok(is_off)
    }

    async fn change(&mut self, plan: &ForwardingPlan, state: &dyn Journal) -> Result<(), ForwardingError> {
        for switch in plan.switches() {
            // If we turned it on earlier, the journal already has the original value.
            if !self.undo.has(switch) && !switch.is_on()? {
                self.undo.switches.extend(switch.changes()?);
            }
        }
        let before = self.undo.rules.replace(plan.table());
        journal::write(state, &self.undo)?;
        if let Err(error) = nftables::apply(&self.rules(plan)).await {
            // Either all rules were rejected or there is no `nft`, so there is nothing to remove.
            self.undo.rules = before;
            journal::write(state, &self.undo)?;
            return Err(ForwardingError::Nft(error));
        }
        self.turned_on(plan).iter().try_for_each(|switch| switch.turn_on())
    }

    fn rules(&self, plan: &ForwardingPlan) -> String {
        ruleset::ruleset(plan, &self.turned_on(plan))
    }

    /// The switches of a plan that we turn on ourselves because they were off before.
    fn turned_on(&self, plan: &ForwardingPlan) -> Vec<Switch> {
        plan.switches().filter(|switch| self.undo.has(*switch)).collect()
    }
}

/// Undoes the changes that a killed run made on this machine for the network of `state`. Returns whether there were
/// any. Calling it again does nothing.
///
/// # Errors
/// [`ForwardingError`]; changes that were not undone stay in the journal.
pub async fn restore(state: &dyn Journal) -> Result<bool, ForwardingError> {
    let restored = restore_rules(state).await?;
    let Some(table) = journal::read(state)?.table else { return Ok(restored) };
    Netlink::open()?.undivert(table).await?;
    journal::write(state, &Undo::default())?;
    Ok(true)
}

/// Like [`restore`], but keeps the routing table: the node is about to start, and until then packets for the mesh must
/// be dropped.
///
/// # Errors
/// [`ForwardingError`]; changes that were not undone stay in the journal.
pub async fn restore_rules(state: &dyn Journal) -> Result<bool, ForwardingError> {
    let mut undo = journal::read(state)?;
    let is_clean = undo.rules.is_none() && undo.switches.is_empty();
    if !is_clean {
        undo_forwarding(&mut undo).await?;
        journal::write(state, &undo)?;
    }
    Ok(!is_clean)
}

/// Turns forwarding off before removing the rules that restrict it.
async fn undo_forwarding(undo: &mut Undo) -> Result<(), ForwardingError> {
    restore_switches(undo)?;
    if let Some(table) = &undo.rules {
        nftables::apply(&nftables::removal(table)).await.map_err(ForwardingError::Nft)?;
        undo.rules = None;
    }
    Ok(())
}

/// Restores the kernel's switches.
fn restore_switches(undo: &mut Undo) -> Result<(), ForwardingError> {
    while let Some((path, before)) = undo.switches.last() {
        switch::set(Path::new(path), before)?;
        undo.switches.pop();
    }
    Ok(())
}
