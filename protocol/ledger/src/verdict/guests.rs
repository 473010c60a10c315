//! Judges one guest: whether an admin has removed it, and to whom it belongs.

use std::net::Ipv6Addr;

use wire::GuestKey;

use super::fields::Field;
use super::{Judge, Reason, Setback};
use crate::decision::Kind;
use crate::graph::Position;
use crate::{Decision, Device};

impl Judge {
    pub(super) fn judge_guest(&mut self, guest: (Ipv6Addr, GuestKey)) -> Vec<Setback> {
        let entries = self.index.guests.get(&guest).into_iter().flatten().copied();
        let (ownerships, removals): (Vec<_>, Vec<_>) =
            entries.partition(|entry| self.graph.kind(*entry) == Some(Kind::Own));

        let mut lost = self.judge_guest_owner(Device::Guest(guest.0, guest.1), &ownerships);
        lost.extend(self.judge_guest_removal(guest, removals));

        let setback = |(entry, reason)| self.setback(entry, None, reason);
        lost.into_iter().map(setback).collect()
    }

    fn judge_guest_owner(
        &mut self,
        guest: Device,
        entries: &[Position],
    ) -> Vec<(Position, Reason)> {
        let owner_in = |entry: &Position| match self.graph.decision(*entry) {
            Some(Decision::Own { owner, .. }) => Some((*entry, owner)),
            _ => None,
        };
        let changes: Vec<_> = entries.iter().filter_map(owner_in).collect();
        let mut owners = Field::default();
        for (entry, owner) in &changes {
            owners.push(*entry, owner.as_ref(), self.void_reason(*entry));
        }

        let ownership = self.ownership(&owners);
        let lost = self.lost_changes(&owners, Some(ownership.as_ref().map(|it| &it.user)));
        self.changes.users |= self.set_ownership(guest, ownership);
        lost
    }

    fn judge_guest_removal(
        &mut self,
        guest: (Ipv6Addr, GuestKey),
        entries: Vec<Position>,
    ) -> Vec<(Position, Reason)> {
        let (counting, void): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| self.counts(*entry));

        let latest = counting.into_iter().max_by_key(|it| self.graph.date(*it));
        let removed = match latest.and_then(|entry| self.graph.decision(entry)) {
            Some(Decision::RemoveGuest(removed)) => Some(removed),
            _ => self.index.inherited.guest(&guest).cloned(),
        };
        self.changes.guests = true;

        if let Some(removed) = removed {
            self.verdict.removed_guests.insert(guest, removed);
            return vec![];
        }
        self.verdict.removed_guests.remove(&guest);
        let with_reason = |entry| (entry, Reason::SignerNotAdmin);
        void.into_iter().map(with_reason).collect()
    }
}
