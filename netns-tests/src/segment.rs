//! A network segment: machines and routers that are connected to one bridge.
//!
//! ```text
//! machine a ─ eth0 ══ cable ══ p1 ┐
//! machine b ─ eth0 ══ cable ══ p2 ┴ bridge: the addresses of the router that owns the namespace
//! ```
//!
//! The bridge has the router's name for the segment, so that `iifname "lan"` in its rules matches
//! all machines behind it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::preconditions::Namespace;
use crate::{DEADLINE, Underlay, Wire, wait_until};

/// An IPv4 subnet: the address of its router and the prefix length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Subnet4 {
    pub(crate) router: Ipv4Addr,
    pub(crate) bits: u8,
}

/// An IPv6 subnet: the address of its router and the prefix length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Subnet6 {
    pub(crate) router: Ipv6Addr,
    pub(crate) bits: u8,
}

impl Subnet4 {
    pub(crate) fn host(self, number: u32) -> Ipv4Addr {
        let mask = u32::MAX << (32 - u32::from(self.bits));
        assert!(
            number & mask == 0,
            "host {number} is beyond a /{}",
            self.bits
        );
        Ipv4Addr::from_bits(self.router.to_bits() & mask | number)
    }
}

impl Subnet6 {
    pub(crate) fn host(self, number: u32) -> Ipv6Addr {
        let mask = u128::MAX << (128 - u32::from(self.bits));
        Ipv6Addr::from_bits(self.router.to_bits() & mask | u128::from(number))
    }
}

/// A bridge with the addresses of its router.
pub(crate) struct Segment {
    pub(crate) bridge: String,
    pub(crate) v4: Subnet4,
    pub(crate) v6: Option<Subnet6>,
    /// The highest host number so far.
    hosts: AtomicU32,
    pub(crate) namespace: Arc<Namespace>,
    /// The segment that the router is connected to. It must exist as long as anything behind the
    /// router.
    _uplink: Option<Uplink>,
}

/// The next segment towards the internet, and the wire that leads to it if there are link
/// conditions.
pub(crate) type Uplink = (Arc<Segment>, Option<Arc<Wire>>);

impl Segment {
    /// Creates the bridge, or uses the existing one, and adds the router's addresses. The first
    /// host has number 2.
    pub(crate) fn new(
        namespace: &Arc<Namespace>,
        bridge: &str,
        v4: Subnet4,
        v6: Option<Subnet6>,
    ) -> Self {
        let exists = namespace.enter(|| {
            std::path::Path::new("/proc/sys/net/ipv4/conf")
                .join(bridge)
                .exists()
        });
        if !exists {
            let address = bridge_address();
            namespace.ip(&format!(
                "link add {bridge} address {address} type bridge stp_state 0 forward_delay 0 \
                 mcast_snooping 0\nlink set {bridge} up"
            ));
        }
        let mut lines = format!("addr add {}/{} dev {bridge}\n", v4.router, v4.bits);
        if let Some(v6) = v6 {
            lines += &format!("addr add {}/{} dev {bridge} nodad\n", v6.router, v6.bits);
        }
        namespace.ip(&lines);
        let bridge = bridge.to_owned();
        let namespace = Arc::clone(namespace);
        Self {
            bridge,
            v4,
            v6,
            hosts: AtomicU32::new(1),
            namespace,
            _uplink: None,
        }
    }

    /// Keeps the uplink alive.
    pub(crate) fn behind(mut self, uplink: Uplink) -> Self {
        self._uplink = Some(uplink);
        self
    }

    /// A unique host number on this segment.
    pub(crate) fn new_host(&self) -> u32 {
        self.hosts.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn plug(&self, port: &str) {
        self.namespace
            .ip(&format!("link set {port} master {}", self.bridge));
    }

    /// Waits until a new `port` carries packets. Both ends of its cable must be up.
    ///
    /// The kernel enables the port and the bridge in the background. It drops a request for a
    /// neighbour's address that comes too early, and repeats the request only after a second.
    pub(crate) fn await_carrier(&self, port: &str) {
        for link in [port, &self.bridge] {
            wait_until(&format!("{link} has a carrier"), DEADLINE, || {
                let state = self
                    .namespace
                    .run(&["ip", "link", "show", "dev", link], None);
                (!state.contains("NO-CARRIER")).then_some(())
            });
        }
    }

    pub(crate) fn unplug(&self, port: &str) {
        self.namespace.ip(&format!("link set {port} nomaster"));
    }
}

/// A new hardware address for a bridge, such as `02:00:00:00:00:01`. It is unique in this process.
///
/// Each bridge that has both ports and an IP address needs one. Otherwise Linux gives it the lowest
/// address of its ports, which changes when a port comes or goes. Its neighbours then send to the
/// previous address for up to a minute.
#[must_use]
pub fn bridge_address() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let [a, b, c, d] = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    format!("02:00:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

/// One end of a cable in a bridge, which connects a machine or a router to the segment.
pub(crate) struct Plug {
    pub(crate) segment: Arc<Segment>,
    /// The host number on the segment.
    pub(crate) number: u32,
    pub(crate) underlay: Underlay,
    port: String,
}

impl Plug {
    /// Connects a new interface `link` in `namespace` to the segment. `wire` adds link conditions.
    pub(crate) fn connect(
        namespace: &Namespace,
        link: &str,
        segment: &Arc<Segment>,
        number: u32,
        underlay: Underlay,
        wire: Option<&crate::LinkConditions>,
    ) -> (Self, Option<Wire>) {
        let port = segment.namespace.new_port();
        let wire = match wire {
            Some(conditions) => Some(Wire::new(
                (namespace, link),
                (&segment.namespace, &port),
                conditions.clone(),
            )),
            None => {
                let far = segment.namespace.name();
                namespace.ip(&format!(
                    "link add {link} type veth peer name {port} netns {far}"
                ));
                None
            }
        };
        segment.plug(&port);
        segment.namespace.ip(&format!("link set {port} up"));
        let plug = Self {
            segment: Arc::clone(segment),
            number,
            underlay,
            port,
        };
        plug.address(namespace, link);
        segment.await_carrier(&plug.port);
        (plug, wire)
    }

    /// Replaces the addresses and default routes of `link`.
    pub(crate) fn address(&self, namespace: &Namespace, link: &str) {
        let mut lines = format!("link set {link} up\naddr flush dev {link} scope global\n");
        if let Some(address) = self.v4() {
            let Subnet4 { router, bits } = self.segment.v4;
            lines += &format!(
                "addr add {address}/{bits} dev {link}\nroute replace default via {router} dev \
                 {link}\n"
            );
        }
        if let (Some(address), Some(Subnet6 { router, bits })) = (self.v6(), self.segment.v6) {
            lines += &format!("addr add {address}/{bits} dev {link} nodad\n");
            lines += &format!("route replace default via {router} dev {link}\n");
        }
        namespace.ip(&lines);
    }

    pub(crate) fn v4(&self) -> Option<Ipv4Addr> {
        (self.underlay != Underlay::V6).then(|| self.segment.v4.host(self.number))
    }

    pub(crate) fn v6(&self) -> Option<Ipv6Addr> {
        (self.underlay != Underlay::V4).then(|| Some(self.segment.v6?.host(self.number)))?
    }

    /// The address of the segment's router, in a family that the host has.
    pub(crate) fn router(&self) -> IpAddr {
        match self.segment.v6 {
            Some(v6) if self.underlay == Underlay::V6 => v6.router.into(),
            _ => self.segment.v4.router.into(),
        }
    }

    pub(crate) fn pull(&self) {
        self.segment.unplug(&self.port);
    }

    pub(crate) fn put(&self) {
        self.segment.plug(&self.port);
    }
}
