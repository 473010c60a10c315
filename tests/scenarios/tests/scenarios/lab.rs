//! The setting of this crate's tests: a scripted [`World`] with one LAN, on which the machines have
//! the addresses `192.0.2.N:7000` and fixed keys.
//!
//! The methods here shorten what many tests do, and panic if a machine is not in the expected state.

mod daemon;
mod datagrams;
mod dht;
mod enrolment;
mod entries;
mod legacy;
mod packets;

pub(crate) use daemon::Disk;
pub(crate) use dht::{Store, enter_dht, entered, tell};
pub(crate) use entries::admission;
pub(crate) use legacy::fact;
pub(crate) use packets::packet;
pub(crate) use sim::{Flight, GROUP, UNIX_S, any_member};

use component::PeerState;
use fastpath::Tables;
use keys::Identity;
use membership::state::Network;
use nat::Remote;
use node::{DropReason, Node, PeerView, View};
use sim::nat::Kind;
use sim::{Machine, Realm, World};
use std::net::{IpAddr, SocketAddr};
use std::ops::{Index, IndexMut};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::NodeId;

/// The delay of each datagram, unless a test sets another.
pub(crate) const LATENCY: Duration = Duration::from_millis(10);

pub(crate) struct Lab {
    pub(crate) world: World,
    /// The number of machines that have begun to enrol. It decides the next one's keys and address.
    pub(crate) applicants: u8,
    /// The setting for machines that are added from now on.
    pub(crate) full_replication_max: usize,
    lan: Realm,
}

fn underlay(host: u8) -> SocketAddr {
    ([192, 0, 2, host], 7000).into()
}

impl Index<usize> for Lab {
    type Output = Machine;

    fn index(&self, at: usize) -> &Machine {
        &self.machines()[at]
    }
}

impl IndexMut<usize> for Lab {
    fn index_mut(&mut self, at: usize) -> &mut Machine {
        self.world.machine_mut(at)
    }
}

impl Lab {
    /// A lab with the founder `a` of the network `home`, 10.7.0.0/24.
    pub(crate) fn new() -> Self {
        Self::in_range("10.7.0.0/24")
    }

    /// The same with another range.
    pub(crate) fn in_range(range: &str) -> Self {
        let mut world = World::scripted(1);
        let mut lab = Self {
            lan: world
                .add_home(Kind::Firewall, Kind::Firewall.into(), 0)
                .realm,
            world,
            applicants: 0,
            full_replication_max: registry::limits::FULL_REPLICATION_MAX,
        };
        lab.set_latency(LATENCY);

        let founder = lab.add(Identity::generate([1; 32]), "a", 1);
        lab.world.found(founder, range);
        lab
    }

    /// A lab with the founder and members of these names, all connected to each other.
    pub(crate) fn with(names: &[&str]) -> Self {
        let mut lab = Self::new();
        names.iter().for_each(|name| {
            lab.enrol(name);
        });
        lab.run(Duration::from_secs(3));
        for i in 0..lab.machines().len() {
            for j in (0..lab.machines().len()).filter(|j| *j != i) {
                assert!(lab.connected(i, j), "{i} must be connected to {j}");
            }
        }
        lab
    }

    /// A lab whose founder, admin `b`, and member `c` are connected.
    pub(crate) fn with_two_admins() -> Self {
        let mut lab = Self::new();
        lab.enrol_admin("b");
        lab.enrol("c");
        lab.run(Duration::from_secs(5));
        assert!(lab.connected(0, 1) && lab.connected(1, 2) && lab.connected(0, 2));
        lab
    }

    /// Adds a machine that is off, and returns its position.
    fn add(&mut self, identity: Identity, name: &str, host: u8) -> usize {
        let name = name.parse().unwrap();
        let at = self
            .world
            .add_machine_as(identity, self.lan, name, vec![underlay(host)]);
        self[at].full_replication_max = self.full_replication_max;
        at
    }

    /// Advances virtual time, and runs all events that become due.
    pub(crate) fn run(&mut self, duration: Duration) {
        self.world.run_for(duration).unwrap();
    }

    pub(crate) fn now(&self) -> Instant {
        self.world.now()
    }

    /// The true wall clock, in seconds since 1970.
    pub(crate) fn unix_s(&self) -> u64 {
        UNIX_S + self.world.at().as_secs()
    }

    pub(crate) fn machines(&self) -> &[Machine] {
        self.world.machines()
    }

    /// Runs a command on a node.
    pub(crate) fn command<R>(
        &mut self,
        at: usize,
        wish: impl FnOnce(&mut Node, Instant) -> R,
    ) -> R {
        self.world
            .with_node(at, wish)
            .expect("the machine must have a node")
    }

    /// Carries out the outputs that a node has by now.
    pub(crate) fn poll(&mut self, at: usize) {
        self.command(at, |_, _| ());
    }

    pub(crate) fn node(&self, at: usize) -> &Node {
        self[at].node().expect("the machine must have a node")
    }

    pub(crate) fn node_mut(&mut self, at: usize) -> &mut Node {
        self[at].node_mut().expect("the machine must have a node")
    }

    /// The nodes of all machines.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        (0..self.machines().len()).map(|at| self.node(at))
    }

    pub(crate) fn tables(&self, at: usize) -> &Arc<Tables> {
        self[at].tables().expect("the machine must have a node")
    }

    /// A machine's membership, as it is on its disk.
    pub(crate) fn network(&self, at: usize) -> Network {
        self[at].network().expect("the machine must be enrolled")
    }

    pub(crate) fn remote(&self, at: usize) -> Remote {
        Remote::udp(self[at].addresses[0])
    }

    /// The addresses of all machines.
    pub(crate) fn remotes(&self) -> Vec<Remote> {
        Vec::from_iter((0..self.machines().len()).map(|at| self.remote(at)))
    }

    pub(crate) fn view(&self, at: usize) -> View {
        self.node(at).status(self.now())
    }

    /// The problems of a machine, in words.
    pub(crate) fn problems(&self, at: usize) -> Vec<String> {
        self.view(at)
            .problems
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    pub(crate) fn id(&self, at: usize) -> NodeId {
        self[at].id()
    }

    /// How machine `at` sees machine `other`.
    pub(crate) fn peer(&self, at: usize, other: usize) -> Option<PeerView> {
        let id = self.id(other);
        self.view(at).peers.into_iter().find(|peer| peer.node == id)
    }

    pub(crate) fn connected(&self, at: usize, other: usize) -> bool {
        self.peer(at, other)
            .is_some_and(|peer| peer.state == PeerState::Connected)
    }

    /// IPv4 and IPv6 mesh address.
    pub(crate) fn mesh(&self, at: usize) -> [IpAddr; 2] {
        let claims = self.view(at).own;
        [IpAddr::V4(claims.ipv4.addr()), IpAddr::V6(claims.ipv6())]
    }

    pub(crate) fn drops(&self, at: usize, reason: DropReason) -> u64 {
        self.node(at).drops().of(reason)
    }
}
