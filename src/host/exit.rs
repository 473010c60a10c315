//! The exit that this machine uses: the user's choice, and the kill switch that it requires.
//!
//! ```text
//! exit chosen:  save it ──▶ turn on the kill switch ──▶ default routes into the mesh ──▶ DNS through the exit
//! none chosen:  restore DNS ──▶ restore routes ──▶ turn off the kill switch ──▶ delete the saved choice
//! ```
//!
//! If the saved choice cannot be read, the kill switch is closed.
//!
//! **Must never** open a kill switch that the user has closed. Neither a stop nor a crash nor
//! [`super::restore_host`] opens it.

mod record;

pub(super) use record::{Choice, exists as may_be_chosen};

use ipnet::IpNet;
use platform::host::{Host, HostState, KillSwitch};
use platform::underlay::Reached;

use super::RequestError;
use crate::store::StateDirectory;
use record::{Record, Saved};

/// The problem of a kill switch whose saved choice cannot be read.
const CHOICE_LOST: &str = "The kill switch blocks all traffic outside the mesh, because exit.state is damaged or cannot \
    be read: run `hopmesh exit use NODE`, or `hopmesh exit use none`.";

/// The user's choice of an exit, and the local networks that may bypass it.
pub(super) struct Exit {
    saved: Saved,
    /// Name of the kill switch.
    name: String,
    /// Prefixes of local networks.
    lan: Vec<IpNet>,
    /// Addresses of the default gateways.
    gateways: Vec<IpNet>,
}

impl Exit {
    /// Loads the user's choice for `network`.
    pub(super) fn load(directory: &StateDirectory, network: &str) -> Self {
        let mut exit = Self { saved: record::read(directory), ..Self::unreadable(network) };
        if let Saved::Chosen(record) = &exit.saved {
            exit.name.clone_from(&record.table);
        }
        exit
    }

    /// The exit of a network whose saved choice cannot be read.
    pub(super) fn unreadable(network: &str) -> Self {
        Self {
            saved: Saved::Unreadable,
            name: format!("hopmesh-{network}-exit"),
            lan: vec![],
            gateways: vec![],
        }
    }

    /// Whether traffic outside the mesh must be blocked. If there is no [`Self::choice`] then, it was lost.
    pub(super) fn is_closed(&self) -> bool {
        self.saved != Saved::Open
    }

    pub(super) fn choice(&self) -> Option<Choice> {
        match &self.saved {
            Saved::Chosen(record) => Some(record.choice),
            Saved::Open | Saved::Unreadable => None,
        }
    }

    pub(super) fn allows_lan(&self) -> bool {
        self.choice().is_some_and(|choice| choice.allow_lan)
    }

    /// Updates the local networks. Returns whether they have changed.
    pub(super) fn handle_networks(&mut self, reached: &Reached) -> bool {
        let lan = lan(&reached.routes);
        let is_changed = lan != self.lan || reached.gateways != self.gateways;
        self.gateways.clone_from(&reached.gateways);
        self.lan = lan;
        is_changed
    }

    /// The desired kill switch. Local networks may pass only once there is an `interface`.
    pub(super) fn kill_switch(&self, interface: Option<&str>) -> Option<KillSwitch> {
        let lan = (self.allows_lan() && interface.is_some()).then(|| self.lan.clone());
        self.is_closed().then(|| KillSwitch {
            name: self.name.clone(),
            interface: interface.map(str::to_owned),
            lan,
        })
    }

    /// The prefixes that keep their routes, or `None` if the kill switch is open. They include the gateways, although
    /// the kill switch blocks them: with `rp_filter`, Linux answers ARP requests only from addresses that it can route to.
    pub(super) fn bypass(&self) -> Option<Vec<IpNet>> {
        let lan = if self.allows_lan() { &self.lan[..] } else { &[] };
        self.is_closed().then(|| [lan, &self.gateways].concat())
    }

    /// Saves a choice, and then closes the kill switch. `state` is the rest of the desired state. After a failure, the
    /// previous choice applies.
    pub(super) async fn close(
        &mut self,
        choice: Choice,
        mut state: HostState,
        host: &mut dyn Host,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        let chosen = Saved::Chosen(Record { choice, table: self.name.clone() });
        record::write(directory, &chosen)?;
        let before = std::mem::replace(&mut self.saved, chosen);
        state.kill_switch = self.kill_switch(state.interface.as_ref().map(|interface| &*interface.name));
        let Err(error) = host.apply(&state, directory).await else { return Ok(()) };
        self.saved = before;
        if !self.is_closed() {
            // If this fails too, there were no rules.
            let _never_there = host.open_kill_switch(&self.name).await;
        }
        record::write(directory, &self.saved)?;
        Err(error.into())
    }

    /// Opens the kill switch, even if the choice is damaged or was deleted. After a failure, the choice is still saved.
    pub(super) async fn open(
        &mut self,
        host: &mut dyn Host,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        let opened = host.open_kill_switch(&self.name).await;
        // A machine that never chose an exit need not have a firewall.
        if self.is_closed() {
            opened?;
            record::write(directory, &Saved::Open)?;
        }
        self.saved = Saved::Open;
        Ok(())
    }

    pub(super) fn problem(&self) -> Option<String> {
        (self.saved == Saved::Unreadable).then(|| CHOICE_LOST.to_owned())
    }
}

/// The prefixes that belong to local networks. Any other route may lead to the internet, even if a router calls it local.
fn lan(prefixes: &[IpNet]) -> Vec<IpNet> {
    prefixes.iter().copied().filter(wire::address::is_lan_range).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_routers_local_prefixes_count_only_in_private_ranges() {
        let prefixes =
            |text: &[&str]| -> Vec<IpNet> { text.iter().map(|text| text.parse().unwrap()).collect() };
        let told = [
            "0.0.0.0/1",
            "128.0.0.0/1",
            "8.8.8.0/24",
            "192.168.1.0/24",
            "10.0.0.0/7",
            "10.1.0.0/16",
            "fd00:9::/64",
            "2a00::/16",
        ];
        assert_eq!(lan(&prefixes(&told)), prefixes(&["192.168.1.0/24", "10.1.0.0/16", "fd00:9::/64"]));
    }
}
