//! Writes state files to the disks of the machines, which may be slow or fail.

use super::{ScheduledEvent, World};
use crate::machine::Write;
use node::state::{Network, StateFile};
use std::time::Duration;

impl World {
    pub(super) fn write(&mut self, machine: usize, write: Write) {
        if write.file == StateFile::Network {
            self.keep_secret(machine, &write.bytes);
        }
        let writer = &mut self.machines[machine];
        let incarnation = writer.incarnation;
        writer.disk.pending.push_back(write);
        // Writes finish in the order in which they began, even if the delay has changed since.
        let others_wait = writer.disk.pending.len() > 1;
        match writer.disk.slowness {
            _ if writer.disk.is_stalled => {}
            None if !others_wait => self.finish_write(machine),
            slowness => {
                let after = slowness.unwrap_or(Duration::from_millis(1));
                self.plan(
                    after,
                    ScheduledEvent::Written {
                        machine,
                        incarnation,
                    },
                );
            }
        }
    }

    /// Adds new network secrets to those that must not appear on the wire.
    fn keep_secret(&mut self, machine: usize, bytes: &[u8]) {
        if let Ok(network) = Network::decode(bytes, &self.machines[machine].identity) {
            network
                .secrets
                .all()
                .for_each(|secret| self.secrets.add("a network secret", secret.bytes()));
        }
    }

    /// Finishes the oldest write, successfully or not.
    pub(super) fn finish_write(&mut self, machine: usize) {
        let now = self.now();
        let writer = &mut self.machines[machine];
        let Some(write) = writer.disk.pending.pop_front() else {
            return;
        };
        let went_well = !self.random.per_mille(writer.disk.failure) && writer.disk.write(&write);
        let what = if went_well {
            "writes "
        } else {
            "cannot write "
        };
        self.trace.note(
            self.at,
            machine,
            &format!("{what}{}", write.file.name()),
            &write.bytes,
        );
        writer.disk.went_well.insert(write.file, went_well);
        if let Some(up) = writer.up() {
            up.node.handle_persisted(write.ticket, went_well, now);
        }
        if went_well {
            let written = (write.file, write.offset, write.bytes.len());
            self.record(machine, |it| it.writes.push(written));
        }
    }

    /// Finishes up to `count` of the writes that have begun.
    pub fn finish_writes(&mut self, machine: usize, count: usize) {
        for _ in 0..count.min(self.machines[machine].disk.pending.len()) {
            self.finish_write(machine);
            self.drive(machine);
        }
    }

    /// Finishes all writes, as a daemon does before it replies to a command. Returns whether the
    /// last write of `file` succeeded.
    pub(super) fn flush(&mut self, machine: usize, file: StateFile) -> bool {
        self.machines[machine].disk.went_well.remove(&file);
        self.drive(machine);
        while !self.machines[machine].disk.pending.is_empty() {
            self.finish_write(machine);
            self.drive(machine);
        }
        self.machines[machine]
            .disk
            .went_well
            .get(&file)
            .copied()
            .unwrap_or(true)
    }
}
