//! The exit and its kill switch: while an exit is chosen, all traffic of this machine leaves through the mesh.
//!
//! ```text
//! exit chosen:  save it ──▶ turn on the kill switch ──▶ default routes into the mesh ──▶ DNS through the exit
//! none chosen:  restore DNS ──▶ restore routes ──▶ turn off the kill switch ──▶ delete the saved choice
//! ```
//!
//! The kill switch has two layers: an nftables table, and a routing table that rejects
//! everything. So it holds when a firewall flushes the one, or a network manager the other, while no node could restore
//! it. Both stay when the node ends for any reason, and only the user can remove them. A reboot does too, so
//! [`KillSwitch::close_again`] restores them before the network is up. If the saved choice cannot be read, the kill
//! switch is closed.
//!
//! **Must never** open a kill switch that the user has closed. Neither a stop nor a crash nor
//! [`crate::driver::restore_host`] opens it.

mod error;
mod record;
mod ruleset;

pub use error::ExitError;
pub use record::Choice;

use std::path::Path;

use ipnet::IpNet;

use crate::store::StateDirectory;
use platform::mark::MARK;
use platform::netlink::{Netlink, NetlinkError};
use platform::nftables;
use record::{Record, Saved};

/// The traffic that the kill switch lets through.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KillSwitchPlan {
    /// The mesh interface, if it exists.
    pub interface: Option<String>,
    /// Prefixes of local networks, if they may be reached directly.
    pub lan: Option<Vec<IpNet>>,
}

/// The kill switch, and the exit that it is closed for.
#[derive(Debug)]
pub struct KillSwitch {
    /// Name of our nftables table.
    table: String,
    saved: Saved,
    applied: Option<KillSwitchPlan>,
}

/// Whether an exit may have been chosen in this state directory, even if the directory cannot be opened.
#[must_use]
pub fn may_be_chosen(state_dir: &Path) -> bool {
    record::exists(state_dir)
}

impl KillSwitch {
    /// Loads the user's choice for `network`.
    #[must_use]
    pub fn load(state: &StateDirectory, network: &str) -> Self {
        let mut kill_switch = Self { saved: record::read(state), ..Self::unreadable(network) };
        if let Saved::Chosen(record) = &kill_switch.saved {
            kill_switch.table.clone_from(&record.table);
        }
        kill_switch
    }

    /// The kill switch of a network whose saved choice cannot be read.
    #[must_use]
    pub fn unreadable(network: &str) -> Self {
        Self { table: format!("hopmesh-{network}-exit"), saved: Saved::Unreadable, applied: None }
    }

    /// Whether traffic outside the mesh must be blocked. If there is no [`Self::choice`] then, it was lost.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.saved != Saved::Open
    }

    /// The exit that the user has chosen.
    #[must_use]
    pub fn choice(&self) -> Option<Choice> {
        match &self.saved {
            Saved::Chosen(record) => Some(record.choice),
            Saved::Open | Saved::Unreadable => None,
        }
    }

    /// Closes the kill switch for all traffic except that in `plan`, until it is opened again, even after restarts.
    /// Saves the choice first. [`Self::hold_routes`] adds the second layer.
    ///
    /// # Errors
    /// [`ExitError`]; the kill switch is then unchanged.
    pub async fn close(
        &mut self,
        choice: Choice,
        plan: KillSwitchPlan,
        state: &StateDirectory,
    ) -> Result<(), ExitError> {
        let chosen = Saved::Chosen(Record { choice, table: self.table.clone() });
        record::write(state, &chosen)?;
        if let Err(error) = self.apply(plan).await {
            if !self.is_closed() {
                // If this fails too, there were no rules.
                let _never_there = nftables::apply(&nftables::removal(&self.table)).await;
            }
            record::write(state, &self.saved)?;
            return Err(error);
        }
        self.saved = chosen;
        Ok(())
    }

    /// Restores a closed kill switch after a reboot, before there is a mesh interface. When the node starts, it allows
    /// the mesh interface and local networks. Keeps the exceptions of a kill switch that is still in place.
    ///
    /// # Errors
    /// [`ExitError`], after trying both layers.
    pub async fn close_again(&self) -> Result<(), ExitError> {
        if !self.is_closed() {
            return Ok(());
        }
        let rules = ruleset::ruleset(&self.table, &KillSwitchPlan { interface: None, lan: None });
        let was_missing = nftables::put_back(&self.table, &rules).await;
        if was_missing != Ok(false) {
            self.hold_routes(&Netlink::open()?, &[]).await?;
        }
        was_missing.map(drop).map_err(ExitError::Nft)
    }

    /// Updates the nftables rules of a closed kill switch.
    ///
    /// # Errors
    /// [`ExitError`].
    pub async fn update(&mut self, plan: KillSwitchPlan) -> Result<(), ExitError> {
        if self.is_closed() { self.apply(plan).await } else { Ok(()) }
    }

    async fn apply(&mut self, plan: KillSwitchPlan) -> Result<(), ExitError> {
        if self.applied.as_ref() != Some(&plan) {
            nftables::apply(&ruleset::ruleset(&self.table, &plan)).await.map_err(ExitError::Nft)?;
            self.applied = Some(plan);
        }
        Ok(())
    }

    /// Restores our nftables rules if another program has removed them. Returns whether this was necessary.
    ///
    /// # Errors
    /// [`ExitError`]; the next change of any nftables rules is an opportunity to retry.
    pub async fn hold(&self) -> Result<bool, ExitError> {
        let Some(plan) = &self.applied else { return Ok(false) };
        nftables::put_back(&self.table, &ruleset::ruleset(&self.table, plan)).await.map_err(ExitError::Nft)
    }

    /// Sets the routes of a closed kill switch, which reject everything except the prefixes in `beside`. Returns
    /// whether anything was missing.
    ///
    /// # Errors
    /// [`NetlinkError`].
    pub async fn hold_routes(&self, netlink: &Netlink, beside: &[IpNet]) -> Result<bool, NetlinkError> {
        if self.is_closed() { netlink.block(self.routing_table(), MARK, beside).await } else { Ok(false) }
    }

    /// Opens the kill switch, even if its saved choice is damaged or was deleted.
    ///
    /// # Errors
    /// [`ExitError`]; the choice is still saved then.
    pub async fn open(&mut self, state: &StateDirectory) -> Result<(), ExitError> {
        self.applied = None;
        let rules = nftables::apply(&nftables::removal(&self.table)).await.map_err(ExitError::Nft);
        let routes = Netlink::open()?.undivert(self.routing_table()).await;
        // A machine that never chose an exit need not have nftables.
        if self.is_closed() {
            rules.and(routes.map_err(ExitError::from))?;
            record::write(state, &Saved::Open)?;
        }
        self.saved = Saved::Open;
        Ok(())
    }

    /// The number of our routing table: "HK" and a hash of the name, because nothing else may be readable. Later
    /// versions must find the same table.
    fn routing_table(&self) -> u32 {
        let hash =
            self.table.bytes().fold(0_u16, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        let [high, low] = hash.to_be_bytes();
        u32::from_be_bytes([b'H', b'K', high, low])
    }
}
