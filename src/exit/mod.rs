//! The exit and its kill switch: while an exit is chosen, all traffic of this machine leaves through the mesh.
//!
//! ```text
//! exit chosen:  save it ──▶ turn on the kill switch ──▶ default routes into the mesh ──▶ DNS through the exit
//! none chosen:  restore DNS ──▶ restore routes ──▶ turn off the kill switch ──▶ delete the saved choice
//! ```
//!
//! The kill switch is a separate nftables table. It stays when the node ends for any reason, and only the user can open
//! it. Nothing leaks while the exit is unreachable, while the node starts, or after it was killed. A reboot removes the
//! rules; [`close_again`] restores them before the network is up. If another program removes them, [`KillSwitch::hold`]
//! restores them as soon as the change is noticed.
//!
//! **Must never** open a kill switch that the user has closed. Neither a stop nor a crash nor
//! [`crate::daemon::restore_host`] opens it.

mod error;
mod record;
mod ruleset;

pub use error::ExitError;
pub use record::Choice;

use ipnet::IpNet;

use crate::io::nftables;
use crate::store::StateDirectory;
use record::Record;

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
    record: Option<Record>,
    applied: Option<KillSwitchPlan>,
}

impl KillSwitch {
    /// Loads the user's choice for `network`.
    ///
    /// # Errors
    /// [`ExitError`] if the choice cannot be read.
    pub fn load(state: &StateDirectory, network: &str) -> Result<Self, ExitError> {
        let record = record::read(state)?;
        let table = record.as_ref().map(|record| record.table.clone());
        let table = table.unwrap_or_else(|| format!("hopmesh-{network}-exit"));
        Ok(Self { table, record, applied: None })
    }

    /// The exit that the user has chosen.
    #[must_use]
    pub fn choice(&self) -> Option<Choice> {
        self.record.as_ref().map(|record| record.choice)
    }

    /// Closes the kill switch for all traffic except that in `plan`, until it is opened again, even after restarts.
    /// Saves the choice first.
    ///
    /// # Errors
    /// [`ExitError`]; the kill switch and the choice are then unchanged.
    pub async fn close(
        &mut self,
        choice: Choice,
        plan: KillSwitchPlan,
        state: &StateDirectory,
    ) -> Result<(), ExitError> {
        let before = self.record.clone();
        let record = Record { choice, table: self.table.clone() };
        // At a start, the choice is saved already, and the disk may be full.
        if before.as_ref() != Some(&record) {
            record::write(state, Some(&record))?;
        }
        self.record = Some(record);
        let closed = self.apply(plan).await;
        if closed.is_err() {
            if before.is_none() {
                self.take_back().await;
            }
            record::write(state, before.as_ref())?;
            self.record = before;
        }
        closed
    }

    /// Removes rules after a failed attempt to close the kill switch. If this fails too, there were none.
    async fn take_back(&self) {
        let Some(Record { table, .. }) = &self.record else { return };
        let _never_there = nftables::apply(&nftables::removal(table)).await;
    }

    /// Updates the rules after a change of the local networks.
    ///
    /// # Errors
    /// [`ExitError`].
    pub async fn update(&mut self, plan: KillSwitchPlan) -> Result<(), ExitError> {
        match self.record {
            Some(_) => self.apply(plan).await,
            None => Ok(()),
        }
    }

    async fn apply(&mut self, plan: KillSwitchPlan) -> Result<(), ExitError> {
        if self.applied.as_ref() != Some(&plan) {
            nftables::apply(&ruleset::ruleset(&self.table, &plan)).await.map_err(ExitError::Nft)?;
            self.applied = Some(plan);
        }
        Ok(())
    }

    /// Restores our rules if another program has removed them. Returns whether this was necessary.
    ///
    /// # Errors
    /// [`ExitError`]; the next change of any nftables rules is an opportunity to retry.
    pub async fn hold(&self) -> Result<bool, ExitError> {
        let Some(plan) = &self.applied else { return Ok(false) };
        nftables::put_back(&self.table, &ruleset::ruleset(&self.table, plan)).await.map_err(ExitError::Nft)
    }

    /// Opens the kill switch.
    ///
    /// # Errors
    /// [`ExitError`]; the choice is still saved then.
    pub async fn open(&mut self, state: &StateDirectory) -> Result<(), ExitError> {
        self.applied = None;
        if let Some(record) = &self.record {
            undo(record, state).await?;
        }
        self.record = None;
        Ok(())
    }
}

/// Restores a closed kill switch after a reboot, before there is a mesh interface. Returns whether it was closed. When
/// the node starts, it allows the mesh interface and local networks.
///
/// # Errors
/// [`ExitError`].
pub async fn close_again(state: &StateDirectory) -> Result<bool, ExitError> {
    let Some(record) = record::read(state)? else { return Ok(false) };
    let plan = KillSwitchPlan { interface: None, lan: None };
    nftables::apply(&ruleset::ruleset(&record.table, &plan)).await.map_err(ExitError::Nft)?;
    Ok(true)
}

/// Opens the kill switch of a network whose node is not running. Returns whether it was closed.
///
/// # Errors
/// [`ExitError`].
pub async fn open(state: &StateDirectory) -> Result<bool, ExitError> {
    let Some(record) = record::read(state)? else { return Ok(false) };
    undo(&record, state).await?;
    Ok(true)
}

async fn undo(record: &Record, state: &StateDirectory) -> Result<(), ExitError> {
    nftables::apply(&nftables::removal(&record.table)).await.map_err(ExitError::Nft)?;
    record::write(state, None)
}
