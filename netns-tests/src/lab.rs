//! The simple lab: a switch with two subnets and a router between them, in a separate namespace.
//!
//! Machines start in the first subnet, 192.0.2.0/24 and 2001:db8::/64. [`Machine::roam`] moves a
//! machine to the second, 198.51.100.0/24 and 2001:db8:1::/64. There is no filter and no NAT; for
//! those, see [`crate::Internet`].

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::Machine;
use crate::preconditions::{LabFolder, Namespace};
use crate::segment::{Segment, Subnet4, Subnet6};

/// The IP versions of a machine's underlay addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Underlay {
    /// IPv4 and IPv6.
    Dual,
    /// Only IPv4.
    V4,
    /// Only IPv6.
    V6,
}

/// A simple lab.
pub struct Lab {
    subnets: [Arc<Segment>; 2],
    machines: AtomicU32,
}

impl Lab {
    /// Creates a lab without machines.
    ///
    /// # Panics
    /// If not run as root, or if the kernel rejects the setup.
    #[must_use]
    pub fn new() -> Self {
        let switch = Arc::new(Namespace::new(&LabFolder::new(), "switch"));
        switch.forward();
        let subnet = |net: [u8; 3], third| {
            let v4 = Subnet4 {
                router: Ipv4Addr::new(net[0], net[1], net[2], 254),
                bits: 24,
            };
            let v6 = Subnet6 {
                router: Ipv6Addr::new(0x2001, 0xdb8, third, 0, 0, 0, 0, 0xfe),
                bits: 64,
            };
            Arc::new(Segment::new(&switch, "br0", v4, Some(v6)))
        };
        Self {
            subnets: [subnet([192, 0, 2], 0), subnet([198, 51, 100], 1)],
            machines: AtomicU32::new(0),
        }
    }

    /// Adds a machine with IPv4 and IPv6.
    #[must_use]
    pub fn machine(&self, name: &str) -> Machine {
        self.machine_on(name, Underlay::Dual)
    }

    /// Adds a machine with the given IP versions.
    #[must_use]
    pub fn machine_on(&self, name: &str, underlay: Underlay) -> Machine {
        let [here, there] = &self.subnets;
        Machine::new(name, here, self.number(), underlay, None).roaming_to(Arc::clone(there))
    }

    /// Adds two IPv4 machines that are connected by one cable, for measurements: there is nothing
    /// else on the path, and all measurements use the same IP version.
    #[must_use]
    pub fn crossover(&self, names: [&str; 2]) -> [Machine; 2] {
        Machine::crossover(names, &self.subnets[0], || self.number())
    }

    /// Like [`Lab::crossover`], with link conditions. [`Machine::on_wire`] of the first machine
    /// changes them.
    #[must_use]
    pub fn wired(&self, names: [&str; 2], conditions: &crate::LinkConditions) -> [Machine; 2] {
        let pair = self.crossover(names);
        Machine::rewire(&pair, conditions);
        pair
    }

    pub(crate) fn ground(&self) -> &Arc<LabFolder> {
        self.subnets[0].namespace.ground()
    }

    fn number(&self) -> u32 {
        self.machines.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl Default for Lab {
    fn default() -> Self {
        Self::new()
    }
}
