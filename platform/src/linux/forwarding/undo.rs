//! The journal of our rules, switches and routing table, and how a node's end undoes them.

use std::path::Path;

use anyhow::Result;
use minicbor::{Decode, Encode};

use super::switch::{self, Switch};
use super::{docker, fence, rules_error};
use crate::host::{Ending, Journal, JournalFile};
use crate::linux::netlink::Netlink;
use crate::linux::nftables;

const JOURNAL: JournalFile = JournalFile {
    name: "forwarding",
    subject: "for forwarding",
    remedy: "check `nft list tables`, `ip rule` and `sysctl net.ipv4.ip_forward`",
};

/// The changes to undo.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Undo {
    /// Name of our nftables table.
    #[n(0)]
    pub(super) rules: Option<String>,
    /// The files of changed kernel switches with their original values, in the order of the
    /// changes.
    #[n(1)]
    pub(super) switches: Vec<(String, String)>,
    /// The routing table that packets for the mesh use.
    #[n(2)]
    pub(super) table: Option<u32>,
    /// Outlasts the run, because the next one must still restrict what these switches allow.
    #[n(3)]
    pub(super) shared: Option<Shared>,
    /// The interface that may have rules beside Docker's.
    #[n(4)]
    pub(super) docker: Option<String>,
}

/// The switches that we have turned on, and leave on for a container engine.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Shared {
    /// They are off again after a reboot.
    #[n(0)]
    boot_id: String,
    #[n(1)]
    pub(super) paths: Vec<String>,
}

/// Undoes the changes that a killed run made on this machine for the network of `state`, except for
/// those that `ending` keeps. Returns whether there were any. Calling it again does nothing, and
/// changes that were not undone stay in the journal.
pub(in crate::linux) async fn restore(state: &dyn Journal, ending: Ending) -> Result<bool> {
    let mut undo = Undo::load(state)?;
    let has_rules = undo.rules.is_some() || !undo.switches.is_empty();
    if !has_rules && ending == Ending::Restart {
        return Ok(false);
    }

    let is_gone = match undo.table {
        Some(table) => !Netlink::open()?.has_table(table)?,
        None => false,
    };
    match undo.end(ending, state).await {
        // A killed node leaves its routing table. If that is gone, the other changes have also
        // ended with the network namespace, as in a new container, which may have no right to try.
        // The journal stays, in case they have not.
        Err(error) if is_gone => {
            tracing::info!(%error, "cannot undo the changes of the last run, which seem to be gone");
            Ok(false)
        }
        outcome => Ok(outcome? || has_rules),
    }
}

/// Sets the fence of the last run, unless it has been opened since.
pub(in crate::linux) async fn close_fence(state: &dyn Journal) -> Result<()> {
    Undo::load(state)?.close_fence(state).await.map(drop)
}

impl Undo {
    pub(super) fn load(state: &dyn Journal) -> Result<Self> {
        let mut undo: Self = JOURNAL.read(state)?.unwrap_or_default();
        undo.shared.take_if(|shared| shared.boot_id != boot_id());
        Ok(undo)
    }

    pub(super) fn save(&self, state: &dyn Journal) -> Result<()> {
        Ok(if *self == Self::default() {
            JOURNAL.clear(state)
        } else {
            JOURNAL.write(state, self)
        }?)
    }

    /// Whether we have changed a switch.
    pub(super) fn has(&self, switch: Switch) -> bool {
        self.restores(switch) || self.is_shared(switch)
    }

    pub(super) fn restores(&self, switch: Switch) -> bool {
        self.switches.iter().any(|(path, _)| path == switch.path())
    }

    /// Leaves a switch on at the end, with the settings that belong to it.
    pub(super) fn share(&mut self, switch: Switch) {
        self.switches.retain(|(path, _)| !switch.has_file(path));
        let shared = self.shared.get_or_insert_with(|| Shared {
            boot_id: boot_id(),
            paths: vec![],
        });
        shared.paths.push(switch.path().to_owned());
    }

    pub(super) fn is_shared(&self, switch: Switch) -> bool {
        self.shared
            .iter()
            .flat_map(|shared| &shared.paths)
            .any(|path| path == switch.path())
    }

    /// Undoes the changes, except for those that `ending` keeps. Returns whether that has removed a
    /// routing table.
    pub(super) async fn end(&mut self, ending: Ending, state: &dyn Journal) -> Result<bool> {
        let keeps_table = ending != Ending::Release && {
            let is_fenced = self.close_fence(state).await.unwrap_or_else(|error| {
                tracing::warn!("{error}");
                false
            });
            ending == Ending::Restart || !is_fenced
        };

        let reverted = self.revert_forwarding(state).await;
        let table = self.table.filter(|_| !keeps_table);
        if let Some(table) = table {
            Netlink::open()?.undivert(table).await?;
            self.table = None;
            self.save(state)?;
        }
        reverted?;
        Ok(table.is_some())
    }

    async fn close_fence(&self, state: &dyn Journal) -> Result<bool> {
        let shared = Switch::ALL.into_iter().filter(|it| self.is_shared(*it));
        fence::close(state, &Vec::from_iter(shared)).await
    }

    /// Turns forwarding off before removing the rules that restrict it.
    async fn revert_forwarding(&mut self, state: &dyn Journal) -> Result<()> {
        self.restore_switches()?;
        self.close_docker().await;
        if let Some(table) = &self.rules {
            nftables::apply(&nftables::removal(table))
                .await
                .map_err(rules_error)?;
            self.rules = None;
        }
        self.save(state)
    }

    pub(super) async fn open_docker(&self) {
        if let Some(interface) = &self.docker {
            docker::open(interface).await;
        }
    }

    pub(super) async fn close_docker(&mut self) {
        if let Some(interface) = self.docker.take() {
            docker::close(&interface).await;
        }
    }

    pub(super) fn restore_switches(&mut self) -> Result<()> {
        while let Some((path, before)) = self.switches.last() {
            switch::set(Path::new(path), before)?;
            self.switches.pop();
        }
        Ok(())
    }
}

/// A text that changes with each boot (random(4)).
fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::PlainJournal;

    #[test]
    fn the_journal_is_readable_until_it_is_undone() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        let state = PlainJournal::open(&path).unwrap();
        Undo::default().save(&state).unwrap();
        assert!(!path.join("forwarding.state").exists());
        assert_eq!(Undo::load(&state).unwrap(), Undo::default());
        let undo = Undo {
            rules: Some("hopmesh-home".to_owned()),
            switches: vec![("/proc/sys/net/ipv4/ip_forward".to_owned(), "0".to_owned())],
            table: Some(7),
            docker: Some("hm-home".to_owned()),
            shared: Some(Shared {
                boot_id: boot_id(),
                paths: vec![Switch::V6.path().to_owned()],
            }),
        };
        undo.save(&state).unwrap();
        assert_eq!(Undo::load(&state).unwrap(), undo);
        let shared = Some(Shared {
            boot_id: "earlier".to_owned(),
            paths: vec![],
        });
        Undo { shared, ..undo }.save(&state).unwrap();
        assert_eq!(Undo::load(&state).unwrap().shared, None);
        Undo::default().save(&state).unwrap();
        assert_eq!(Undo::load(&state).unwrap(), Undo::default());
    }

    #[test]
    fn a_damaged_journal_is_reported_once() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        let state = PlainJournal::open(&path).unwrap();
        for damage in [b"HOPMESH1".as_slice(), b"\0\0\0\0"] {
            Undo {
                table: Some(1),
                ..Undo::default()
            }
            .save(&state)
            .unwrap();
            std::fs::write(path.join("forwarding.state"), damage).unwrap();
            let error = Undo::load(&state).unwrap_err();
            assert!(
                error.to_string().contains("forwarding.state.corrupt-"),
                "{error}"
            );
            assert_eq!(Undo::load(&state).unwrap(), Undo::default());
        }
    }
}
