//! A simulated internet: a core that routes between networks with public machines and routers of
//! all kinds.
//!
//! ```text
//!  machine ─ eth0 ══ lan │router│ wan ══ 11.10.0.0/16 ┐
//!  machine ─ eth0 ══ lan │router│ wan ══ 12.10.0.0/16 ┼ core: routes, and drops packets with a low TTL
//!                  machine ─ eth0 ══════ 21.10.0.0/16 ┘
//! ```
//!
//! Each public machine and each router has its own network in a different /8, so that nodes count
//! them as independent observers. The addresses look like those of real hosts, because programs
//! treat documentation and private ranges specially. No traffic leaves the namespaces.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::preconditions::{LabFolder, Namespace};
use crate::segment::{Segment, Subnet4, Subnet6};
use crate::{DEADLINE, LinkConditions, Machine, Plan, Router, Underlay, wait_until};

/// First octets of the networks: allocated ranges that are hardly announced on the real internet.
const FIRST_OCTETS: [u8; 10] = [11, 12, 21, 22, 26, 28, 29, 30, 33, 55];

/// The number of hops for which the core counts, although it is a single namespace. Real paths are
/// long, so a datagram with a low TTL that passes the sender's NATs must not reach the receiver's.
const CORE_HOPS: u8 = 4;

/// A simulated internet.
pub struct Internet {
    core: Arc<Namespace>,
    networks: AtomicU32,
    routers: Arc<AtomicU32>,
}

impl Internet {
    /// Creates an internet without machines.
    ///
    /// # Panics
    /// If not run as root, or if the kernel rejects the setup.
    #[must_use]
    pub fn new() -> Self {
        let core = Arc::new(Namespace::new(&LabFolder::new(), "-core"));
        core.forward();
        // The kernel has already decremented the TTL in this hook.
        core.nft(&format!(
            "table inet core {{
                set dead4 {{ type ipv4_addr . ipv4_addr; }}
                set dead6 {{ type ipv6_addr . ipv6_addr; }}
                chain forward {{
                    type filter hook forward priority filter; policy accept;
                    ip saddr . ip daddr @dead4 drop
                    ip6 saddr . ip6 daddr @dead6 drop
                    ip ttl < {CORE_HOPS} drop
                    ip6 hoplimit < {CORE_HOPS} drop
                }}
            }}"
        ));
        Self {
            core,
            networks: AtomicU32::new(0),
            routers: Arc::default(),
        }
    }

    /// Adds a machine with a public IPv4 address.
    #[must_use]
    pub fn public(&self, name: &str) -> Machine {
        self.public_on(name, Underlay::V4, None)
    }

    /// Adds a machine with public addresses of the given IP versions, and optionally with link
    /// conditions.
    #[must_use]
    pub fn public_on(
        &self,
        name: &str,
        underlay: Underlay,
        conditions: Option<&LinkConditions>,
    ) -> Machine {
        let network = self.network();
        Machine::new(name, &network, network.new_host(), underlay, conditions)
    }

    /// Adds public machines that can only reach their neighbours in the list.
    #[must_use]
    pub fn line<const N: usize>(&self, names: [&str; N]) -> [Machine; N] {
        let line = names.map(|name| self.public(name));
        for (i, machine) in line.iter().enumerate() {
            for far in line.iter().skip(i + 2) {
                self.cut(machine, far);
            }
        }
        line
    }

    /// Adds a router on a separate network.
    #[must_use]
    pub fn home(&self, plan: impl Into<Plan>) -> Router {
        Router::new(&self.network(), &plan.into(), &self.routers)
    }

    /// Checks that a public machine answers a new ARP request of its router.
    ///
    /// # Panics
    /// If it does not.
    pub fn must_answer_arp(&self, machine: &Machine) {
        let ip = machine.underlay4().expect("ARP needs an IPv4 address");
        self.core.ip(&format!("neighbour flush to {ip}"));

        let entry = format!("{ip} ");
        let is_complete = |line: &str| line.starts_with(&entry) && line.contains("0x2");
        wait_until("the machine answers an ARP request", DEADLINE, || {
            let table = self.core.enter(|| {
                UdpSocket::bind("0.0.0.0:0")?.send_to(b"", (ip, 9))?;
                std::fs::read_to_string("/proc/thread-self/net/arp")
            });
            table.ok()?.lines().any(is_complete).then_some(())
        });
    }

    /// Silently drops all traffic between two endpoints.
    pub fn cut(&self, one: &impl Public, other: &impl Public) {
        self.change("add", one, other);
    }

    /// Undoes [`Internet::cut`].
    pub fn mend(&self, one: &impl Public, other: &impl Public) {
        self.change("delete", one, other);
    }

    /// Reduces the MTU of all current networks without ICMP errors from the core. Packets that may
    /// be fragmented are fragmented, and all other packets above `mtu` bytes are lost.
    pub fn narrow(&self, mtu: u16) {
        let networks = 1..=self.networks.load(Ordering::Relaxed);
        self.core.ip(&networks
            .map(|n| format!("link set net{n} mtu {mtu}\n"))
            .collect::<String>());
        self.core.nft(
            "table inet silent {
                chain output {
                    type filter hook output priority filter; policy accept;
                    icmp type destination-unreachable drop
                    icmpv6 type packet-too-big drop
                }
            }",
        );
    }

    fn change(&self, verb: &str, one: &impl Public, other: &impl Public) {
        let mut lines = String::new();
        for a in one.public_addresses() {
            for b in other
                .public_addresses()
                .into_iter()
                .filter(|b| b.is_ipv4() == a.is_ipv4())
            {
                let set = if a.is_ipv4() { "dead4" } else { "dead6" };
                lines += &format!("{verb} element inet core {set} {{ {a} . {b}, {b} . {a} }}\n");
            }
        }
        self.core.nft(&lines);
    }

    fn network(&self) -> Arc<Segment> {
        let number = self.networks.fetch_add(1, Ordering::Relaxed);
        let turn = FIRST_OCTETS.len() as u32;
        let first = FIRST_OCTETS[(number % turn) as usize];
        let second = u8::try_from(10 + number / turn).expect("a lab has few networks");
        let v4 = Subnet4 {
            router: Ipv4Addr::new(first, second, 0, 1),
            bits: 16,
        };
        let number = u16::try_from(number + 1).expect("a lab has few networks");
        let v6 = Subnet6 {
            router: Ipv6Addr::new(0x2a11, number, 0, 0, 0, 0, 0, 1),
            bits: 64,
        };
        Arc::new(Segment::new(
            &self.core,
            &format!("net{number}"),
            v4,
            Some(v6),
        ))
    }
}

impl Default for Internet {
    fn default() -> Self {
        Self::new()
    }
}

/// An endpoint with addresses that the core routes to.
pub trait Public {
    /// The current addresses.
    fn public_addresses(&self) -> Vec<IpAddr>;
}

impl Public for Machine {
    fn public_addresses(&self) -> Vec<IpAddr> {
        self.underlay()
    }
}

impl Public for Router {
    fn public_addresses(&self) -> Vec<IpAddr> {
        vec![self.wan4().into()]
    }
}

impl Public for IpAddr {
    fn public_addresses(&self) -> Vec<IpAddr> {
        vec![*self]
    }
}
