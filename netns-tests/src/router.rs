//! A router between a network and the machines behind it, with the interfaces `wan` and `lan` and
//! the rules of a [`NatKind`].

use std::cell::{Cell, RefCell};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::nat_kind::IPV6_FIREWALL;
use crate::preconditions::Namespace;
use crate::segment::{Plug, Segment, Subnet4, Subnet6};
use crate::{LinkConditions, Machine, NatKind, Underlay, Wire};

/// The LAN of every home. It is always the same, so that nodes must distinguish homes behind one
/// carrier by other means.
const HOME: Subnet4 = Subnet4 {
    router: Ipv4Addr::new(192, 168, 1, 1),
    bits: 24,
};
/// The range that carriers assign to homes (RFC 6598).
const CARRIER: Subnet4 = Subnet4 {
    router: Ipv4Addr::new(100, 64, 0, 1),
    bits: 16,
};
/// Default lifetime of idle mappings in seconds. The kernel's own values for UDP are 30 and 120.
const LIFETIME_S: u32 = 300;

/// How a router treats IPv6.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Ipv6 {
    /// The router has no IPv6.
    #[default]
    Absent,
    /// Routes a separate prefix to the LAN.
    Open,
    /// Like `Open`, but admits only replies.
    Firewall,
}

/// The configuration of a new router. A [`NatKind`] can be converted to it.
#[derive(Debug, Clone)]
pub struct Plan {
    kind: NatKind,
    ipv6: Ipv6,
    wire: Option<LinkConditions>,
    lan: Subnet4,
}

impl From<NatKind> for Plan {
    fn from(kind: NatKind) -> Self {
        Self {
            kind,
            ipv6: Ipv6::Absent,
            wire: None,
            lan: HOME,
        }
    }
}

impl Plan {
    /// A router of this kind, without IPv6 and without link conditions.
    #[must_use]
    pub fn new(kind: NatKind) -> Self {
        kind.into()
    }

    /// Sets the treatment of IPv6, which is only available directly on the internet.
    #[must_use]
    pub fn ipv6(mut self, ipv6: Ipv6) -> Self {
        self.ipv6 = ipv6;
        self
    }

    /// Sets the link conditions of the WAN interface.
    #[must_use]
    pub fn wire(mut self, conditions: LinkConditions) -> Self {
        self.wire = Some(conditions);
        self
    }

    /// Uses the LAN 192.168.NUMBER.0/24.
    #[must_use]
    pub fn subnet(mut self, number: u8) -> Self {
        self.lan = Subnet4 {
            router: Ipv4Addr::new(192, 168, number, 1),
            bits: 24,
        };
        self
    }

    /// Uses a carrier's LAN, 100.64.0.0/16, instead of a home's 192.168.1.0/24.
    #[must_use]
    pub fn carrier(mut self) -> Self {
        self.lan = CARRIER;
        self
    }
}

/// A router. It continues to work while anything behind it exists, even if this value is dropped.
pub struct Router {
    kind: NatKind,
    ipv6: Ipv6,
    lifetime_s: Cell<u32>,
    plug: RefCell<Plug>,
    wire: Option<Arc<Wire>>,
    lan: Arc<Segment>,
    namespace: Arc<Namespace>,
    /// Number of routers in this lab.
    routers: Arc<AtomicU32>,
}

impl Router {
    /// Creates a router whose `wan` is connected to `uplink`.
    pub(crate) fn new(uplink: &Arc<Segment>, plan: &Plan, routers: &Arc<AtomicU32>) -> Self {
        let name = format!("-r{}", routers.fetch_add(1, Ordering::Relaxed) + 1);
        let namespace = Arc::new(Namespace::new(uplink.namespace.ground(), &name));
        namespace.forward();
        let number = uplink.new_host();
        let underlay = if plan.ipv6 == Ipv6::Absent {
            Underlay::V4
        } else {
            Underlay::Dual
        };
        let (plug, wire) = Plug::connect(
            &namespace,
            "wan",
            uplink,
            number,
            underlay,
            plan.wire.as_ref(),
        );
        let lan4 = if plan.kind.translates() {
            plan.lan
        } else {
            routed4(uplink, number)
        };
        let lan6 = (plan.ipv6 != Ipv6::Absent).then(|| routed6(uplink, number));
        let wire = wire.map(Arc::new);
        let lan =
            Segment::new(&namespace, "lan", lan4, lan6).behind((Arc::clone(uplink), wire.clone()));
        let router = Self {
            kind: plan.kind,
            ipv6: plan.ipv6,
            lifetime_s: Cell::new(LIFETIME_S),
            plug: RefCell::new(plug),
            wire,
            lan: Arc::new(lan),
            namespace,
            routers: Arc::clone(routers),
        };
        router.be_found();
        router.load();
        router
    }

    /// Adds a machine behind the router.
    #[must_use]
    pub fn machine(&self, name: &str) -> Machine {
        Machine::new(name, &self.lan, self.lan.new_host(), self.underlay(), None)
    }

    /// Forwards a port of `tcp` or `udp` to an address behind the router, as its owner would.
    pub fn forward_port(&self, protocol: &str, port: u16, to: Ipv4Addr) {
        self.namespace.nft(&format!(
            "add rule ip natlab pre iifname wan {protocol} dport {port} dnat to {to}"
        ));
    }

    /// Adds another router behind this one.
    #[must_use]
    pub fn home(&self, plan: impl Into<Plan>) -> Self {
        Self::new(&self.lan, &plan.into(), &self.routers)
    }

    /// The name of the router's network namespace.
    #[must_use]
    pub fn namespace_name(&self) -> &str {
        self.namespace.name()
    }

    /// The current WAN address.
    ///
    /// # Panics
    /// Never: every router has IPv4.
    #[must_use]
    pub fn wan4(&self) -> Ipv4Addr {
        self.plug.borrow().v4().expect("every router has IPv4")
    }

    /// The treatment of IPv4.
    #[must_use]
    pub fn kind(&self) -> NatKind {
        self.kind
    }

    /// The wire that applies the link conditions of the WAN interface.
    ///
    /// # Panics
    /// If there are no link conditions.
    #[must_use]
    pub fn wire(&self) -> &Wire {
        self.wire.as_deref().expect("the plan had a wire")
    }

    /// Interrupts the WAN connection without changing the carrier, so that neither end notices.
    pub fn unplug(&self) {
        self.plug.borrow().pull();
    }

    /// Restores the WAN connection.
    pub fn plug(&self) {
        self.plug.borrow().put();
    }

    /// Reduces the MTU of the WAN connection, as PPPoE does. Longer packets get an ICMP error.
    pub fn narrow(&self, mtu: u16) {
        self.namespace.ip(&format!("link set wan mtu {mtu}"));
    }

    /// Sets the lifetime of idle UDP mappings, with and without replies. Existing mappings end
    /// immediately.
    pub fn set_lifetime_s(&self, seconds: u32) {
        self.lifetime_s.set(seconds);
        for timeout in [
            "nf_conntrack_udp_timeout",
            "nf_conntrack_udp_timeout_stream",
        ] {
            self.namespace
                .set(&format!("netfilter/{timeout}"), &seconds.to_string());
        }
        self.reboot();
    }

    /// Removes all flows and mappings, like a restart.
    pub fn reboot(&self) {
        self.load();
        // conntrack prints its result to standard error even if it succeeds.
        let _said = self.namespace.run(&["conntrack", "-F"], None);
    }

    /// Replaces the WAN address, which ends all mappings.
    pub fn renumber(&self) {
        let mut plug = self.plug.borrow_mut();
        plug.number = plug.segment.new_host();
        plug.address(&self.namespace, "wan");
        drop(plug);
        self.be_found();
        self.reboot();
    }

    /// Number of UDP flows.
    #[must_use]
    pub fn flows(&self) -> usize {
        self.namespace
            .run(&["conntrack", "-L", "-p", "udp"], None)
            .lines()
            .count()
    }

    /// Whether a UDP flow from this port in the LAN to that address has been answered.
    #[must_use]
    pub fn has_answered_flow(&self, port: u16, to: Ipv4Addr) -> bool {
        let command = format!("conntrack -L -p udp --sport {port} --dst {to}");
        let words: Vec<&str> = command.split(' ').collect();
        let flows = self.namespace.run(&words, None);
        flows.lines().any(|flow| !flow.contains("[UNREPLIED]"))
    }

    /// Waits until all UDP flows and mappings have expired.
    ///
    /// # Panics
    /// If they do not expire in time.
    pub fn await_idle(&self) {
        let lifetime = Duration::from_secs(self.lifetime_s.get().into());
        let idle = || (self.flows() == 0 && !self.remembers()).then_some(());
        crate::wait_until(
            "the mappings have ended",
            lifetime * 3 + Duration::from_secs(5),
            idle,
        );
    }

    /// Whether the tables of the rules contain a mapping.
    fn remembers(&self) -> bool {
        // If the set or map is not empty, its name is followed by `elements`.
        let listed = self.namespace.run(&["nft", "list", "ruleset"], None);
        ["map fc {", "set seen {"].into_iter().any(|table| {
            listed
                .split_once(table)
                .and_then(|(_, after)| after.split_once("\n\t}"))
                .is_some_and(|(table, _)| table.contains("elements"))
        })
    }

    pub(crate) fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    pub(crate) fn lan(&self) -> &Arc<Segment> {
        &self.lan
    }

    pub(crate) fn underlay(&self) -> Underlay {
        if self.ipv6 == Ipv6::Absent {
            Underlay::V4
        } else {
            Underlay::Dual
        }
    }

    /// Adds routes to the prefixes behind this router to its uplink.
    fn be_found(&self) {
        let plug = self.plug.borrow();
        let mut lines = String::new();
        if !self.kind.translates() {
            lines += &format!(
                "route replace {}/{} via {}\n",
                self.lan.v4.host(0),
                self.lan.v4.bits,
                self.wan4()
            );
        }
        if let (Some(wan), Some(lan)) = (plug.v6(), self.lan.v6) {
            lines += &format!("route replace {}/{} via {wan}\n", lan.host(0), lan.bits);
        }
        plug.segment.namespace.ip(&lines);
    }

    /// Reloads the rules, which removes their state.
    fn load(&self) {
        let lan = format!("{}/{}", self.lan.v4.host(0), self.lan.v4.bits);
        let mut rules = format!(
            "flush ruleset\n{}",
            self.kind.rules(self.wan4(), &lan, self.lifetime_s.get())
        );
        if self.ipv6 == Ipv6::Firewall {
            rules += IPV6_FIREWALL;
        }
        self.namespace.nft(&rules);
    }
}

/// The IPv4 prefix behind router `number`: 11.10.number.0/24 in 11.10.0.0/16.
fn routed4(uplink: &Segment, number: u32) -> Subnet4 {
    assert!(
        uplink.v4.bits == 16 && number < 256,
        "a router without translation needs a network of its own"
    );
    Subnet4 {
        router: uplink.v4.host(number << 8 | 1),
        bits: 24,
    }
}

/// The IPv6 prefix behind router `number`: 2a11:1:0:number::/64 in 2a11:1::/64.
fn routed6(uplink: &Segment, number: u32) -> Subnet6 {
    let network = uplink
        .v6
        .expect("only routers of the internet itself have IPv6")
        .host(0);
    Subnet6 {
        router: Ipv6Addr::from_bits(network.to_bits() | u128::from(number) << 64 | 1),
        bits: 64,
    }
}
