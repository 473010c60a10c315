//! Gives derived names and addresses to the members that have lost their own.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use wire::{Name, NodeId};

use super::claims::Place;
use super::outcomes::Outcome;
use super::{Judge, Machine, MachineState, Reason};
use crate::Item;

impl Judge {
    /// Gives a derived name or address to each member that has lost its own.
    pub(super) fn house_displaced(&mut self) {
        // The derived places, and those that have turned out to be claimed.
        let mut taken = BTreeSet::new();
        for (id, (mut machine, lost)) in self.displaced.clone() {
            if lost.name {
                let mut names = derived_names(machine.name.clone(), id);
                let name = names.find(|name| self.take(Place::Name(name.clone()), &mut taken));
                machine.name = name.expect("there are more numbers than machines");
                machine.former_name = None;
            }
            if lost.address {
                let take = |it: &Ipv4Addr| {
                    !self.is_in_block(*it, &mut taken)
                        && self.take(Place::Addresses((*it).into()), &mut taken)
                };
                match self.scope.addresses_from(id).find(take) {
                    Some(address) => machine.ipv4 = address,
                    None => machine.state = MachineState::Displaced,
                }
            }
            self.set_outcome(id, Outcome::Whole(Box::new(machine)));
        }
    }

    /// Takes a place if it is free.
    fn take(&self, place: Place, taken: &mut BTreeSet<Place>) -> bool {
        !self.is_taken(&place, taken) && taken.insert(place)
    }

    /// Whether a place is in `taken`, or a member claims it, even one that has lost it.
    fn is_taken(&self, place: &Place, taken: &mut BTreeSet<Place>) -> bool {
        let mut claims = self.claims_to(place, self.claimants.unreleased(place));
        if !taken.contains(place) && claims.any(|(_, claim)| claim.releases.is_none()) {
            taken.insert(place.clone());
        }
        taken.contains(place)
    }

    fn is_in_block(&self, address: Ipv4Addr, taken: &mut BTreeSet<Place>) -> bool {
        let blocks = std::iter::successors(Ipv4Net::from(address).supernet(), Ipv4Net::supernet);
        blocks
            .take_while(|block| self.scope.range.contains(block))
            .any(|block| self.is_taken(&Place::Addresses(block), taken))
    }

    /// The names and addresses that displaced members still claim. A new claim would lose to them.
    pub(crate) fn lost_places(&self) -> impl Iterator<Item = (NodeId, &Name, Ipv4Addr)> {
        let displaced = self.displaced.iter();
        displaced.map(|(id, (machine, _))| (*id, &machine.name, machine.ipv4))
    }
}

/// The places that a member has lost, and needs new ones for.
#[derive(Clone, Copy, Default)]
pub(super) struct Lost {
    name: bool,
    address: bool,
}

impl Lost {
    pub(super) fn needs_replacement(self) -> bool {
        self.name || self.address
    }

    /// Takes a place from a machine. Returns the reason if people must know.
    pub(super) fn take_from(&mut self, machine: &mut Machine, place: &Place) -> Option<Reason> {
        match place {
            Place::Keys(node) => {
                let is_in_use = *node == machine.keys.node && machine.state == MachineState::Member;
                is_in_use.then(|| {
                    machine.state = MachineState::Displaced;
                    Reason::Overruled
                })
            }
            Place::Name(_) => {
                self.name = true;
                Some(Reason::NameTaken)
            }
            Place::Addresses(addresses) => {
                self.address |= *addresses == machine.ipv4.into();
                let block = Item::Prefix((*addresses).into());
                machine.items.retain(|item| *item != block);
                Some(Reason::AddressTaken)
            }
        }
    }
}

/// The name with a number from the machine's id, which no admin gives out by chance.
fn derived_names(name: Name, id: NodeId) -> impl Iterator<Item = Name> {
    const LOWEST: u32 = 10_000;
    let first = LOWEST + u32::from(u16::from_be_bytes([id.0[0], id.0[1]]));
    (first..).map(move |number| name.numbered(number))
}
