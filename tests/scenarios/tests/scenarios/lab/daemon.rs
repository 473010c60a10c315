//! Pauses, restarts, copies and moves machines, and changes their disks.

use super::{Lab, underlay};
use component::state::StateFile;
use keys::Identity;
use membership::state::Network;
use overlay::fixture;
use std::time::Duration;
use wire::datagram::Datagram;

/// The result of new writes to a disk.
pub(crate) enum Disk {
    Works,
    Fails,
    /// They wait for [`Lab::finish_writes`].
    Stalls,
}

impl Lab {
    /// Freezes a machine: it does nothing and receives nothing.
    pub(crate) fn pause(&mut self, at: usize) {
        self.world.suspend(at);
    }

    pub(crate) fn unpause(&mut self, at: usize) {
        self.world.unpause(at);
    }

    pub(crate) fn set_running(&mut self, at: usize, is_running: bool) {
        if is_running {
            self.unpause(at)
        } else {
            self.pause(at)
        }
    }

    /// Makes a machine's wall clock wrong by this many seconds, also after a restart.
    pub(crate) fn set_clock(&mut self, at: usize, ahead_s: i64) {
        self.world.set_clock(at, ahead_s);
    }

    /// Kills a machine's daemon and restarts it from its state files.
    pub(crate) fn restart(&mut self, at: usize) {
        self.restart_modified(at, |_| {});
    }

    /// Like [`Lab::restart`], with a daemon that changes what it has read.
    pub(crate) fn restart_modified(&mut self, at: usize, modify: impl FnOnce(&mut node::Params)) {
        self.world.kill(at);
        self.unpause(at);
        self.world.start_modified(at, modify);
    }

    /// Like [`Lab::restart`], with another start counter. A lower one simulates a restored backup.
    pub(crate) fn restart_as_start(&mut self, at: usize, starts: u64) {
        self[at].identity.starts = starts - 1;
        self.restart(at);
    }

    /// Restarts a machine with new keys and its other state files.
    pub(crate) fn restart_as(&mut self, at: usize, identity: Identity, network: &Network) {
        self[at].identity = identity;
        self[at].disk.files.remove(&StateFile::Invites);
        self.write_network(at, network);
        self.restart(at);
    }

    /// Replaces the membership on a machine's disk.
    pub(crate) fn write_network(&mut self, at: usize, network: &Network) {
        self[at]
            .disk
            .files
            .insert(StateFile::Network, network.encode().to_vec());
    }

    /// Copies a machine with its keys and state files, and starts the copy at another address.
    /// Returns its position.
    pub(crate) fn clone_machine(&mut self, at: usize) -> usize {
        let mut identity = self[at].identity.clone();
        identity.starts += 100;
        let name = self[at].name.clone();
        let clone = self.add(identity, name.as_str(), self.machines().len() as u8 + 100);
        self[clone].disk.files = self[at].disk.files.clone();
        self.world.start(clone);
        clone
    }

    /// Moves a machine to another address. A running machine notices that; its peers still have the
    /// old address.
    pub(crate) fn carry(&mut self, at: usize, host: usize) {
        self.world.roam(at, vec![underlay(host as u8)], true);
    }

    /// Lets machine `at` begin a session with its earlier secret, which the responder does not see in
    /// use: all control messages are lost from now on.
    pub(crate) fn begin_unused_session(&mut self, at: usize, responder: usize) {
        let (node, remote) = (self.id(responder), self.remote(responder));
        self.lose(move |flight| match Datagram::parse(&flight.bytes) {
            Some(Datagram::Control(_)) => true,
            Some(Datagram::Initiation(_)) => flight.from == remote,
            _ => false,
        });
        self.unpause(at);
        self.poll(at);
        self.command(at, |own, now| {
            fixture::peer(own.components_mut().peering, &node).retry_now(now);
        });
        self.run(Duration::from_millis(250));
    }

    pub(crate) fn set_disk(&mut self, at: usize, disk: Disk) {
        let own = &mut self[at].disk;
        (own.failure, own.is_stalled) = match disk {
            Disk::Works => (0, false),
            Disk::Fails => (1000, false),
            Disk::Stalls => (0, true),
        };
    }

    /// Finishes the writes that a machine has begun while its disk stalled.
    pub(crate) fn finish_writes(&mut self, at: usize) {
        self.world.finish_writes(at, usize::MAX);
    }
}
