//! Homes: routers of all kinds with machines behind them, and public machines.

use super::World;
use crate::nat::{Behaviour, Kind, Nat};
use crate::underlay::Realm;
use std::net::{IpAddr, SocketAddr};

/// The port of every node.
const PORT: u16 = 41641;
/// The last octet of the first machine of a home.
const FIRST_HOST: usize = 10;

/// A home: its router and its machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Home {
    /// The kind of its router.
    pub kind: Kind,
    /// The network segment of its machines: the internet if there is no router.
    pub realm: Realm,
    /// The numbers of its machines.
    pub machines: Vec<usize>,
}

impl World {
    /// Builds homes with the given numbers of machines, which are off. All homes behind a NAT use
    /// the same prefix 192.168.1.0/24.
    pub fn homes(&mut self, homes: &[(Kind, usize)]) -> Vec<Home> {
        homes
            .iter()
            .map(|(kind, machines)| self.add_home(*kind, (*kind).into(), *machines))
            .collect()
    }

    /// Builds a home on the internet, with a router of the given behaviour.
    ///
    /// # Panics
    /// If there are more machines behind a NAT than a /24 can hold.
    pub fn add_home(&mut self, kind: Kind, behaviour: Behaviour, machines: usize) -> Home {
        let realm = if kind == Kind::Open {
            Realm::INTERNET
        } else {
            let wan = self.new_public_address();
            self.add_router(behaviour, Realm::INTERNET, wan)
        };
        let machines = (0..machines)
            .map(|host| self.add_host(realm, host))
            .collect();
        Home {
            kind,
            realm,
            machines,
        }
    }

    /// Adds a router with the outer address `wan` to a segment, and returns the segment behind it.
    /// Two routers in a row make a double NAT.
    pub fn add_router(
        &mut self,
        behaviour: impl Into<Behaviour>,
        outer: Realm,
        wan: IpAddr,
    ) -> Realm {
        let nat = Nat::new(behaviour, wan, self.random.u64());
        self.underlay.add_router(nat, outer)
    }

    /// The router in front of a segment.
    pub fn nat_mut(&mut self, realm: Realm) -> Option<&mut Nat> {
        self.underlay.nat_mut(realm)
    }

    /// Adds a machine to a home. It is off.
    fn add_host(&mut self, realm: Realm, host: usize) -> usize {
        let translates = self
            .underlay
            .nat(realm)
            .is_some_and(|nat| nat.wan().is_some());
        let ip = if translates {
            let host = u8::try_from(FIRST_HOST + host).expect("a home has at most 245 machines");
            IpAddr::from([192, 168, 1, host])
        } else {
            self.public_address_in(realm)
        };
        let name = format!("m{}", self.machines.len())
            .parse()
            .expect("the name is a valid label");
        self.add_machine_in(realm, name, vec![SocketAddr::new(ip, PORT)])
    }

    /// An address for another machine behind a firewall: the one after its last neighbour's, in the
    /// same /24.
    fn public_address_in(&mut self, realm: Realm) -> IpAddr {
        let mut neighbours = self
            .machines
            .iter()
            .filter(|machine| machine.realm == realm && realm != Realm::INTERNET);
        match neighbours
            .next_back()
            .map(|machine| machine.addresses[0].ip())
        {
            Some(IpAddr::V4(ip)) => IpAddr::V4((u32::from(ip) + 1).into()),
            Some(IpAddr::V6(_)) | None => self.new_public_address(),
        }
    }

    /// An unused public IPv4 address, from each of the [`World::providers`] in turn: a node believes
    /// in its own public address only if observers in two networks report it. The first two are the
    /// benchmarking network (RFC 2544). Each address is in a separate /24 while there are enough of
    /// them.
    ///
    /// # Panics
    /// If a provider has assigned 2,048 addresses.
    pub fn new_public_address(&mut self) -> IpAddr {
        self.public_addresses += 1;
        let providers = u16::from(self.providers);
        let provider = (self.public_addresses % providers) as u8;
        let [round, subnet] = (self.public_addresses / providers).to_be_bytes();
        let first_host = round
            .checked_mul(32)
            .expect("the world has enough providers");
        IpAddr::from([198, 18 + provider, subnet, 1 + first_host])
    }
}
