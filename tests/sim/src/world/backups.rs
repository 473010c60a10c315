//! Changes the files of a machine behind its daemon's back.

use super::World;
use ledger::{Ledger, StoredLedger};
use node::state::StateFile;
use std::collections::BTreeMap;

impl World {
    /// Restarts a machine with the files of a backup.
    pub fn restore(&mut self, machine: usize, files: BTreeMap<StateFile, Vec<u8>>) {
        self.kill(machine);
        self.trace.note(self.at, machine, "is restored", &[]);
        self.machines[machine].disk.restore(files);
        self.restored.insert(self.machines[machine].id());
        self.start(machine);
    }

    /// Restarts a machine with these entries in addition to its own. It offers them to its peers.
    pub fn plant(&mut self, machine: usize, ledger: &Ledger) {
        self.stop(machine);
        self.trace
            .note(self.at, machine, "gets forged entries", &[]);

        let files = &mut self.machines[machine].disk.files;
        let forged = StoredLedger::of(ledger.entries_from(0).map(|it| it.encode()));
        let file = files.entry(StateFile::Ledger).or_default();
        file.extend(forged.into_bytes());
        self.start(machine);
    }
}
