//! Keeps attached ends in systemd's file descriptor store while the daemon restarts.
//!
//! Each device is stored under the number of its port. The terms of all ends are in one file in
//! memory, which is stored too. So nothing reaches the disk, and the state ends together with the
//! devices.

use std::io;
use std::sync::Arc;

use hopmesh::engine::vwire_devices::{Attached, slot_of};
use platform::descriptor_store::{DescriptorStore, Inherited, MemoryFile};
use platform::vwire::VwireDevice;

use super::limits::{CHANGES_MAX, SAVED_LENGTH};
use super::terms::Terms;

/// The name of the file with the terms.
const STATE: &str = "wires";

/// The store starts with the first device, and does nothing without a service manager.
#[derive(Default)]
pub(super) struct Store(Option<(DescriptorStore, Arc<MemoryFile>)>);

impl Store {
    /// The ends of the previous process, with their ports. Removes all other descriptors from the
    /// store.
    pub(super) fn restore(&mut self, mut inherited: Inherited) -> Vec<(u32, Terms, VwireDevice)> {
        if !inherited.is_empty() {
            self.start(inherited.remove(STATE).map(MemoryFile::from));
        }
        let Some((store, state)) = &self.0 else {
            return vec![];
        };
        let mut ends = vec![];
        for (name, descriptor) in inherited {
            let saved = name
                .parse()
                .ok()
                .and_then(|port| Some((port, load(state, port)?)));
            match (saved, VwireDevice::adopt(descriptor)) {
                (Some((port, terms)), Ok(device)) => ends.push((port, terms, device)),
                _ => store.remove(&name),
            }
        }
        ends
    }

    /// Writes the terms of an end. This must precede [`Store::add`].
    pub(super) fn save(&mut self, port: u32, terms: &Terms) {
        if self.0.is_none() {
            self.start(None);
        }
        let Some((_, state)) = &self.0 else { return };
        if let Err(error) = state.write_all_at(&wire::cbor::encode(&(port, terms)), offset_of(port))
        {
            tracing::warn!(%error, id = terms.id, "this wire will not survive a restart");
        }
    }

    pub(super) fn add(&self, attached: &Attached) {
        if let Some((store, _)) = &self.0 {
            store.add(&attached.port.to_string(), attached.device.clone());
        }
    }

    /// Removes a device. Its terms go first, so that a crash cannot bring the end back.
    pub(super) fn remove(&self, port: u32) {
        if let Some((store, state)) = &self.0 {
            let _until_reused = state.erase(offset_of(port), SAVED_LENGTH as u64);
            store.remove(&port.to_string());
        }
    }

    /// Waits until systemd has received all changes.
    pub(super) fn close(self, is_restart: bool) {
        let Some((store, _)) = self.0 else { return };
        if !is_restart {
            store.remove(STATE);
        }
        store.close();
    }

    fn start(&mut self, state: Option<MemoryFile>) {
        match open(state) {
            Ok(opened) => self.0 = opened,
            Err(error) => tracing::warn!(%error, "wires will not survive a restart"),
        }
    }
}

fn open(state: Option<MemoryFile>) -> io::Result<Option<(DescriptorStore, Arc<MemoryFile>)>> {
    let Some(store) = DescriptorStore::open(CHANGES_MAX)? else {
        return Ok(None);
    };
    if let Some(state) = state {
        return Ok(Some((store, Arc::new(state))));
    }
    let state = Arc::new(MemoryFile::create(STATE)?);
    store.add(STATE, state.clone());
    Ok(Some((store, state)))
}

fn load(state: &MemoryFile, port: u32) -> Option<Terms> {
    let mut bytes = [0; SAVED_LENGTH];
    let length = state.read_at(&mut bytes, offset_of(port)).ok()?;
    let (saved, terms): (u32, Terms) = minicbor::decode(&bytes[..length]).ok()?;
    (saved == port).then_some(terms)
}

fn offset_of(port: u32) -> u64 {
    (slot_of(port) * SAVED_LENGTH) as u64
}
