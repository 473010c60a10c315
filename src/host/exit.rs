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

use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use minicbor::{Decode, Encode};
use node::ExitChoice;
use platform::host::{ExitScope, Host, HostState, KillSwitch};
use platform::underlay::{Bridge, Reached};
use problem::Problem;
use wire::NodeId;

use super::RequestError;
use super::routes::Bypass;
use super::split::{Learned, Split};
use crate::store::{StateDirectory, StateFile, StoreError};

/// The file is precious: the choice cannot be recovered from elsewhere, and without it, a reboot
/// would open the kill switch. The file is absent if no exit is chosen, so that damage cannot close
/// the kill switch in that case. Older versions left it empty instead.
const EXIT: StateFile = StateFile::precious("exit");

/// The user's choice.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Choice {
    /// The first exit; `None` for the fastest.
    #[n(0)]
    first: Option<NodeId>,
    /// Whether local networks may be reached directly.
    #[n(1)]
    pub allow_lan: bool,
    /// The exits that take over, in order.
    #[cbor(n(2), default)]
    fallbacks: Vec<NodeId>,
    /// The destinations that use the exit.
    #[cbor(n(3), default)]
    pub split: Split,
}

impl Choice {
    /// Uses the first of `exits` that works. Without any, uses the fastest exit.
    #[must_use]
    pub fn new(exits: &[NodeId], allow_lan: bool, split: Split) -> Self {
        Self {
            first: exits.first().copied(),
            allow_lan,
            fallbacks: exits.iter().skip(1).copied().collect(),
            split,
        }
    }

    /// The exits.
    #[must_use]
    pub fn exits(&self) -> ExitChoice {
        match self.first {
            Some(first) => ExitChoice::Ordered([&[first], &self.fallbacks[..]].concat()),
            None => ExitChoice::Fastest,
        }
    }

    /// Whether local networks bypass the exit. They always do if it has only some destinations.
    fn spares_lan(&self) -> bool {
        self.allow_lan || self.split.is_only()
    }
}

/// The choice, and the change that was made for it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Record {
    #[n(0)]
    choice: Choice,
    /// Name of the kill switch.
    #[n(1)]
    table: String,
}

/// The saved state of the kill switch.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Saved {
    Open,
    Chosen(Record),
    /// The file is damaged or cannot be read. The kill switch is closed, but the exit is unknown.
    Unreadable,
}

/// The user's choice of an exit, and the local networks that may bypass it.
pub(super) struct Exit {
    saved: Saved,
    /// The addresses of the domains in the choice.
    learned: Learned,
    /// Name of the kill switch.
    name: String,
    /// Prefixes of local networks.
    lan: Vec<IpNet>,
    /// Addresses of the default gateways.
    gateways: Vec<IpNet>,
    /// The machine's bridges.
    bridges: Vec<Bridge>,
}

impl Exit {
    /// Loads the user's choice for `network`.
    pub(super) fn load(directory: &StateDirectory, network: &str) -> Self {
        let mut exit = Self {
            saved: read(directory),
            ..Self::unreadable(network)
        };
        if let Saved::Chosen(record) = &exit.saved {
            exit.name.clone_from(&record.table);
            if !record.choice.split.domains().is_empty() {
                exit.learned = Learned::load(directory);
            }
        }
        exit
    }

    /// The exit of a network whose saved choice cannot be read.
    pub(super) fn unreadable(network: &str) -> Self {
        Self {
            saved: Saved::Unreadable,
            learned: Learned::default(),
            name: format!("hopmesh-{network}-exit"),
            lan: vec![],
            gateways: vec![],
            bridges: vec![],
        }
    }

    /// Whether traffic outside the mesh must be blocked. If there is no [`Self::choice`] then, it
    /// was lost.
    pub(super) fn is_closed(&self) -> bool {
        self.saved != Saved::Open
    }

    pub(super) fn choice(&self) -> Option<&Choice> {
        match &self.saved {
            Saved::Chosen(record) => Some(&record.choice),
            Saved::Open | Saved::Unreadable => None,
        }
    }

    /// Whether the kill switch blocks every DNS query outside the mesh.
    pub(super) fn confines_dns(&self) -> bool {
        self.is_closed() && !self.choice().is_some_and(|it| it.split.is_only())
    }

    /// Whether local networks bypass the exit.
    pub(super) fn allows_lan(&self) -> bool {
        self.choice().is_some_and(Choice::spares_lan)
    }

    fn scope(&self) -> ExitScope {
        let scope = |choice: &Choice| choice.split.scope(&self.learned);
        self.choice().map_or(ExitScope::ALL, scope)
    }

    /// Whether a new choice would cut off an address outside the mesh that can be reached now.
    pub(super) fn would_cut(&self, address: IpAddr, new: &Choice) -> bool {
        let is_within = |prefixes: &[IpNet]| prefixes.iter().any(|it| it.contains(&address));
        let cuts = |scope: ExitScope, spares_lan: bool| {
            scope.includes(address) && !(spares_lan && is_within(&self.lan))
        };
        let is_cut_now = self.is_closed() && cuts(self.scope(), self.allows_lan());
        !is_within(&Bridge::all_containers(&self.bridges))
            && !is_cut_now
            && cuts(new.split.scope(&Learned::default()), new.spares_lan())
    }

    /// Whether an address is in a local network.
    pub(super) fn is_on_lan(&self, address: IpAddr) -> bool {
        self.lan.iter().any(|prefix| prefix.contains(&address))
    }

    /// Notes addresses of the listed domains, and forgets old ones. Returns whether the scope has
    /// changed.
    pub(super) fn handle_addresses(
        &mut self,
        addresses: &[IpAddr],
        directory: &StateDirectory,
        unix_s: u64,
    ) -> bool {
        let mut learned = self.learned.clone();
        learned.add(addresses, unix_s);
        learned.expire(unix_s);
        let has_changed = !learned.addresses().eq(self.learned.addresses());
        self.replace_addresses(learned, directory);
        has_changed
    }

    /// Updates the local networks. Returns whether they have changed.
    pub(super) fn handle_networks(&mut self, reached: &Reached) -> bool {
        let lan = lan(&reached.routes);
        let is_changed =
            lan != self.lan || reached.gateways != self.gateways || reached.bridges != self.bridges;
        self.bridges.clone_from(&reached.bridges);
        self.gateways.clone_from(&reached.gateways);
        self.lan = lan;
        is_changed
    }

    /// The desired kill switch. Local networks may pass only once there is an `interface`.
    pub(super) fn kill_switch(&self, interface: Option<&str>) -> Option<KillSwitch> {
        let lan = (self.allows_lan() && interface.is_some()).then(|| self.lan.clone());
        let scope = self.scope();
        let is_allowed = |gateway: &IpNet| {
            !scope.includes(gateway.addr()) || lan.iter().flatten().any(|it| it.contains(gateway))
        };
        let gateways = self.gateways.iter().filter(|gateway| !is_allowed(gateway));
        let gateways = gateways.map(IpNet::addr).collect();
        self.is_closed().then(|| KillSwitch {
            name: self.name.clone(),
            interface: interface.map(str::to_owned),
            lan,
            gateways,
            bridges: self.bridges.clone(),
            scope,
        })
    }

    /// The exceptions from the exit, or `None` if the kill switch is open.
    pub(super) fn bypass(&self) -> Option<Bypass> {
        let lan = if self.allows_lan() {
            &self.lan[..]
        } else {
            &[]
        };
        self.is_closed().then(|| Bypass {
            prefixes: [lan, &self.gateways].concat(),
            allows_lan: self.allows_lan(),
            scope: self.scope(),
        })
    }

    /// Saves a choice, and then closes the kill switch. `state` is the rest of the desired state.
    /// After a failure, the previous choice applies.
    pub(super) async fn close(
        &mut self,
        choice: Choice,
        mut state: HostState,
        host: &mut dyn Host,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        let keeps_addresses = self
            .choice()
            .is_some_and(|it| choice.split.may_keep_addresses_of(&it.split));
        let chosen = Saved::Chosen(Record {
            choice,
            table: self.name.clone(),
        });
        // The addresses go first: under another list, they could mean the opposite.
        let learned = self.learned.clone();
        if !keeps_addresses {
            self.replace_addresses(Learned::default(), directory);
        }
        if let Err(error) = write(directory, &chosen) {
            self.replace_addresses(learned, directory);
            return Err(error.into());
        }

        let before = std::mem::replace(&mut self.saved, chosen);
        state.kill_switch =
            self.kill_switch(state.interface.as_ref().map(|interface| &*interface.name));
        let Err(error) = host.apply(&state, directory).await else {
            return Ok(());
        };
        self.saved = before;
        if !self.is_closed() {
            // If this fails too, there were no rules.
            let _never_there = host.open_kill_switch(&self.name).await;
        }
        let restored = write(directory, &self.saved);
        self.replace_addresses(learned, directory);
        restored?;
        Err(RequestError::Host(error.into()))
    }

    /// Opens the kill switch, even if the choice is damaged or was deleted. After a failure, the
    /// choice is still saved.
    pub(super) async fn open(
        &mut self,
        host: &mut dyn Host,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        let opened = host.open_kill_switch(&self.name).await;
        // A machine that never chose an exit need not have a firewall.
        if self.is_closed() {
            opened.map_err(RequestError::Host)?;
            write(directory, &Saved::Open)?;
        }
        self.saved = Saved::Open;
        self.replace_addresses(Learned::default(), directory);
        Ok(())
    }

    fn replace_addresses(&mut self, learned: Learned, directory: &StateDirectory) {
        if learned != self.learned {
            learned.save(directory);
            self.learned = learned;
        }
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        (self.saved == Saved::Unreadable).then_some(Problem::ExitChoiceLost)
    }
}

/// Whether the state directory has a choice, intact or not. This needs neither its lock nor a
/// working disk for writes.
pub(super) fn may_be_chosen(state_dir: &Path) -> bool {
    EXIT.exists_in(state_dir)
        && EXIT
            .peek(state_dir)
            .is_none_or(|content| !content.is_empty())
}

fn read(state: &StateDirectory) -> Saved {
    match state.read(EXIT) {
        Ok(None) => Saved::Open,
        Ok(Some(bytes)) if bytes.is_empty() => {
            let _retried_at_the_next_start = state.remove(EXIT);
            Saved::Open
        }
        Ok(Some(bytes)) => minicbor::decode(&bytes).map_or(Saved::Unreadable, Saved::Chosen),
        Err(_) => Saved::Unreadable,
    }
}

fn write(state: &StateDirectory, saved: &Saved) -> Result<(), StoreError> {
    match saved {
        // The owner may need the internet to repair the disk. A reboot before that closes the kill
        // switch again.
        Saved::Open => state
            .remove(EXIT)
            .or_else(|error| state.defer(EXIT, &[]).map_err(|_| error))?,
        Saved::Chosen(record) => {
            state.write(
                EXIT,
                &minicbor::to_vec(record).expect("writing to memory does not fail"),
            )?;
        }
        // Any file keeps the kill switch closed.
        Saved::Unreadable => {}
    }
    Ok(())
}

/// The prefixes that belong to local networks. Any other route may lead to the internet, even if a
/// router calls it local.
fn lan(prefixes: &[IpNet]) -> Vec<IpNet> {
    prefixes
        .iter()
        .copied()
        .filter(wire::address::is_lan_range)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_routers_local_prefixes_count_only_in_private_ranges() {
        let prefixes = |text: &[&str]| -> Vec<IpNet> {
            text.iter().map(|text| text.parse().unwrap()).collect()
        };
        let offered = [
            "0.0.0.0/1",
            "128.0.0.0/1",
            "8.8.8.0/24",
            "192.168.1.0/24",
            "10.0.0.0/7",
            "10.1.0.0/16",
            "fd00:9::/64",
            "2a00::/16",
        ];
        assert_eq!(
            lan(&prefixes(&offered)),
            prefixes(&["192.168.1.0/24", "10.1.0.0/16", "fd00:9::/64"])
        );
    }

    #[test]
    fn the_choice_of_version_0_2_is_readable() {
        let node = NodeId([7; 32]);
        let old = minicbor::to_vec((node, true)).unwrap();
        let choice: Choice = minicbor::decode(&old).unwrap();
        assert_eq!(choice, Choice::new(&[node], true, Split::default()));
    }

    #[test]
    fn no_damage_turns_a_choice_into_an_open_kill_switch() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        let state = StateDirectory::open(&path).unwrap();
        assert_eq!(read(&state), Saved::Open);
        let choice = Choice::new(&[NodeId([7; 32])], true, Split::default());
        let chosen = Saved::Chosen(Record {
            choice,
            table: "hopmesh-home-exit".to_owned(),
        });
        write(&state, &chosen).unwrap();
        assert_eq!(read(&state), chosen);
        let file = EXIT.path_in(&path);
        let intact = std::fs::read(&file).unwrap();
        for length in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[length] ^= 1;
            for damaged in [&intact[..length], &flipped] {
                std::fs::write(&file, damaged).unwrap();
                std::fs::write(path.join("exit.state.mirror"), damaged).unwrap();
                assert_eq!(read(&state), Saved::Unreadable, "{damaged:?}");
                assert!(may_be_chosen(&path), "{damaged:?}");
            }
        }
        state.write(EXIT, b"nonsense").unwrap();
        assert_eq!(read(&state), Saved::Unreadable);
        write(&state, &Saved::Open).unwrap();
        assert!(!may_be_chosen(&path));
        state.write(EXIT, b"").unwrap();
        assert!(
            !may_be_chosen(&path),
            "a directory that cannot be opened must not close the kill switch"
        );
        assert_eq!(
            read(&state),
            Saved::Open,
            "the format of older versions must be readable"
        );
        assert!(!file.exists());
    }
}
