//! Commands that wait for a result of the Node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use overlay::Zone;
use wire::Name;

use super::diagnosis::WaitingPing;
use super::enrol::Joined;
use super::guests::NewGuest;
use super::lookup::PendingLookup;
use super::renaming::Renaming;
use super::rotation::PendingRotation;

/// The commands that wait, each in the module that answers it.
#[derive(Default)]
pub(super) struct Pending {
    /// Pings by their ticket.
    pings: BTreeMap<u64, WaitingPing>,
    /// The request for new keys that an admin has not answered yet.
    rotation: Option<PendingRotation>,
    /// The command that waits for this machine's new name.
    renaming: Option<Renaming>,
    /// Requests that wait for the lookup of a service name.
    lookups: Vec<(Name, PendingLookup)>,
    /// Results of lookups that have not been passed on to `lookups` yet.
    found: Vec<(Name, Option<Arc<Zone>>)>,
    /// Commands that wait for a new guest's address.
    guests: Vec<NewGuest>,
}

impl Pending {
    pub(super) fn add_ping(&mut self, ticket: u64, ping: WaitingPing) {
        self.pings.insert(ticket, ping);
    }

    pub(super) fn take_ping(&mut self, ticket: u64) -> Option<WaitingPing> {
        self.pings.remove(&ticket)
    }

    pub(super) fn is_rotating(&self) -> bool {
        self.rotation.is_some()
    }

    pub(super) fn start_rotation(&mut self, rotation: PendingRotation) {
        self.rotation = Some(rotation);
    }

    /// Waits for the admin's answer, or forever if no new keys were requested.
    pub(super) async fn rotation_answer(&mut self) -> anyhow::Result<Joined> {
        match &mut self.rotation {
            Some(rotation) => rotation.answer().await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn take_rotation(&mut self) -> Option<PendingRotation> {
        self.rotation.take()
    }

    /// Returns the earlier command that this one replaces.
    pub(super) fn start_renaming(&mut self, renaming: Renaming) -> Option<Renaming> {
        self.renaming.replace(renaming)
    }

    pub(super) fn take_renaming(&mut self) -> Option<Renaming> {
        self.renaming.take()
    }

    pub(super) fn lookup_count(&self) -> usize {
        self.lookups.len()
    }

    pub(super) fn add_lookup(&mut self, name: Name, lookup: PendingLookup) {
        self.lookups.push((name, lookup));
    }

    /// Queues the result of a lookup: `None` if no node has answered.
    pub(super) fn finish_lookup(&mut self, name: Name, zone: Option<Arc<Zone>>) {
        self.found.push((name, zone));
    }

    pub(super) fn take_lookup_result(&mut self) -> Option<(Name, Option<Arc<Zone>>)> {
        self.found.pop()
    }

    /// Takes the requests that wait for `name`.
    pub(super) fn take_lookups(&mut self, name: &Name) -> Vec<PendingLookup> {
        self.lookups.extract_if(.., |(wanted, _)| wanted == name).map(|(_, lookup)| lookup).collect()
    }

    pub(super) fn add_guest(&mut self, guest: NewGuest) {
        self.guests.push(guest);
    }

    pub(super) fn take_guests(&mut self) -> Vec<NewGuest> {
        std::mem::take(&mut self.guests)
    }

    pub(super) fn guests_deadline(&self) -> Option<Instant> {
        self.guests.iter().map(NewGuest::deadline).min()
    }
}
