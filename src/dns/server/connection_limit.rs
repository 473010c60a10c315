//! Limits how many connections or queries are active, per source and in total.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

/// A limit for one kind of resource.
#[derive(Debug)]
pub(super) struct ConnectionLimit {
    taken: RefCell<BTreeMap<IpAddr, usize>>,
    all_max: usize,
    per_source_max: usize,
}

/// A permit for one connection or query. Dropping it releases the permit.
#[derive(Debug)]
pub(super) struct Permit {
    permits: Rc<ConnectionLimit>,
    source: IpAddr,
}

impl ConnectionLimit {
    pub(super) fn new(all_max: usize, per_source_max: usize) -> Rc<Self> {
        Rc::new(Self { taken: RefCell::default(), all_max, per_source_max })
    }

    /// Takes a permit for `source`, or returns `None` if a limit is reached.
    pub(super) fn take(self: &Rc<Self>, source: IpAddr) -> Option<Permit> {
        let mut taken = self.taken.borrow_mut();
        let of_source = taken.get(&source).copied().unwrap_or(0);
        let all: usize = taken.values().sum();
        if of_source >= self.per_source_max || all >= self.all_max {
            return None;
        }
        taken.insert(source, of_source + 1);
        Some(Permit { permits: self.clone(), source })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.permits.taken.borrow_mut();
        if let Some(count) = taken.get_mut(&self.source) {
            *count -= 1;
            if *count == 0 {
                taken.remove(&self.source);
            }
        }
    }
}
