//! A limit that nobody can use up: when it is reached, a newcomer displaces the largest holder.
//!
//! With a fixed part for each address, a few addresses fill all parts. Here, an attacker needs as
//! many customers' addresses as there are slots.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use sdk::BlockSize;
use tokio_util::sync::CancellationToken;

/// The address block that one customer of an ISP may have.
const CUSTOMER: BlockSize = BlockSize::new(32, 48);

/// A fixed number of slots. When there are too few, groups share them equally, and so do the
/// customers within a group.
pub struct Slots {
    per_customer_max: usize,
    total_max: usize,
    table: Rc<RefCell<Table>>,
}

/// Occupies one of the [`Slots`] until it is dropped or displaced.
pub struct Slot {
    table: Rc<RefCell<Table>>,
    group: String,
    customer: IpAddr,
    number: u64,
    end: CancellationToken,
}

#[derive(Default)]
struct Table {
    groups: BTreeMap<String, Group>,
    last_number: u64,
}

#[derive(Default)]
struct Group {
    taken: usize,
    /// The slots of each customer by number, so the oldest is first.
    customers: BTreeMap<IpAddr, BTreeMap<u64, CancellationToken>>,
}

impl Slots {
    /// Allows `per_customer_max` slots for each customer in a group, and `total_max` altogether.
    #[must_use]
    pub fn new(per_customer_max: usize, total_max: usize) -> Self {
        Self {
            per_customer_max,
            total_max,
            table: Rc::default(),
        }
    }

    /// Like [`Slots::take_in`], for slots with only one group.
    #[must_use]
    pub fn take(&self, address: IpAddr, end: &CancellationToken) -> Option<Slot> {
        self.take_in("", address, end)
    }

    /// Takes a free slot, or one of a group that has at least two more than `group`, or one of a
    /// customer in `group` that has at least two more than the one with `address`.
    ///
    /// If a newcomer takes this slot later, `end` is cancelled, and the caller must close whatever
    /// the slot stands for.
    #[must_use]
    pub fn take_in(&self, group: &str, address: IpAddr, end: &CancellationToken) -> Option<Slot> {
        let customer = CUSTOMER.block_of(address);
        let is_full = self.taken() >= self.total_max;
        let mut table = self.table.borrow_mut();
        let own = table.groups.get(group);
        let own = own.and_then(|own| own.customers.get(&customer));
        let own = own.map_or(0, BTreeMap::len);
        if own >= self.per_customer_max {
            return None;
        }
        if is_full {
            table.displace(group, own)?.cancel();
        }

        table.last_number += 1;
        let number = table.last_number;
        let holders = table.groups.entry(group.into()).or_default();
        holders.taken += 1;
        let slots = holders.customers.entry(customer).or_default();
        slots.insert(number, end.clone());
        Some(Slot {
            table: self.table.clone(),
            group: group.into(),
            customer,
            number,
            end: end.clone(),
        })
    }

    /// The number of occupied slots.
    #[must_use]
    pub fn taken(&self) -> usize {
        self.table.borrow().groups.values().map(|it| it.taken).sum()
    }
}

impl Table {
    /// Frees the newest slot of the largest holder, for a customer who has `own` slots in `group`.
    fn displace(&mut self, group: &str, own: usize) -> Option<CancellationToken> {
        let in_group = self.groups.get(group).map_or(0, |group| group.taken);
        let largest = self.groups.iter().max_by_key(|(_, group)| group.taken);
        let larger = largest.filter(|(_, group)| group.taken > in_group + 1);
        let (name, holders) = larger.or_else(|| self.groups.get_key_value(group))?;
        let (customer, slots) = holders.customers.iter().max_by_key(|(_, it)| it.len())?;
        if larger.is_none() && slots.len() <= own + 1 {
            return None;
        }
        let (name, customer, number) = (name.clone(), *customer, *slots.keys().next_back()?);
        self.remove(&name, customer, number)
    }

    fn remove(&mut self, name: &str, customer: IpAddr, number: u64) -> Option<CancellationToken> {
        let group = self.groups.get_mut(name)?;
        let slots = group.customers.get_mut(&customer)?;
        let end = slots.remove(&number)?;
        if slots.is_empty() {
            group.customers.remove(&customer);
        }
        group.taken -= 1;
        if group.taken == 0 {
            self.groups.remove(name);
        }
        Some(end)
    }
}

impl Slot {
    /// The token that is cancelled when a newcomer takes this slot.
    #[must_use]
    pub fn end(&self) -> &CancellationToken {
        &self.end
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut table = self.table.borrow_mut();
        table.remove(&self.group, self.customer, self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(slots: &Slots, group: &str, host: u8) -> Vec<Slot> {
        let take = || slots.take_in(group, [192, 0, 2, host].into(), &CancellationToken::new());
        std::iter::from_fn(take).collect()
    }

    fn kept(held: &[Vec<Slot>]) -> Vec<usize> {
        let is_kept = |slot: &&Slot| !slot.end().is_cancelled();
        Vec::from_iter(held.iter().map(|it| it.iter().filter(is_kept).count()))
    }

    #[test]
    fn newcomers_displace_the_largest_holder_until_all_have_equal_parts() {
        let slots = Slots::new(5, 6);
        let take_all = |host| take_all(&slots, "", host);
        let mut held = vec![take_all(0)];
        assert_eq!(kept(&held), [5]);
        held.extend([1, 2].map(take_all));
        assert_eq!(kept(&held), [2; 3]);
        assert!(!held[0][0].end().is_cancelled(), "the oldest slot stays");

        held.extend((3..7).map(take_all));
        assert_eq!(kept(&held), [1, 1, 1, 1, 1, 1, 0]);
        held.clear();
        assert_eq!(slots.taken(), 0);
    }

    #[test]
    fn a_flood_in_one_group_leaves_another_its_part() {
        let slots = Slots::new(4, 8);
        let mut held = vec![take_all(&slots, "private", 0)];
        held.extend((1..9).map(|host| take_all(&slots, "public", host)));
        assert_eq!(kept(&held), [4, 1, 1, 1, 1, 0, 0, 0, 0]);
        assert_eq!(take_all(&slots, "third", 9).len(), 2);
    }
}
