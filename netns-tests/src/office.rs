//! An office: a separate subnet whose gateway does not know the mesh.
//!
//! ```text
//! machine ─ eth0 ══ the lab                       printer ─ eth0 ══ office
//!         └ eth1 ══════════════════════════════════════════════════ office ── gateway, which leads nowhere
//! ```

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use crate::preconditions::Namespace;
use crate::segment::{Segment, Subnet4, Subnet6};
use crate::{Lab, Machine, Underlay};

/// A subnet with a gateway. Machines of a lab can have a second interface in it.
pub struct Office {
    segment: Arc<Segment>,
}

/// Lines of the snapshot that change by themselves and must be ignored.
const VOLATILE_LINES: [&str; 4] = ["expires", "anycast", "multicast", "fe80::"];

impl Lab {
    /// Creates an office with the IPv4 subnet `net`.0/24 and an IPv6 subnet with the same number.
    ///
    /// # Panics
    /// If the kernel rejects the setup.
    #[must_use]
    pub fn office(&self, name: &str, net: [u8; 3]) -> Office {
        let namespace = Arc::new(Namespace::new(self.ground(), name));
        let v4 = Subnet4 {
            router: Ipv4Addr::new(net[0], net[1], net[2], 1),
            bits: 24,
        };
        let v6 = Ipv6Addr::new(0xfd09, 0, 0, net[2].into(), 0, 0, 0, 1);
        let v6 = Subnet6 {
            router: v6,
            bits: 64,
        };
        Office {
            segment: Arc::new(Segment::new(&namespace, "br0", v4, Some(v6))),
        }
    }
}

impl Office {
    /// Adds a machine to the office, with the gateway as its default route.
    #[must_use]
    pub fn machine(&self, name: &str) -> Machine {
        Machine::new(
            name,
            &self.segment,
            self.segment.new_host(),
            Underlay::Dual,
            None,
        )
    }

    /// Connects a machine of the lab to the office through `eth1`, and returns its addresses there.
    ///
    /// # Panics
    /// If the office has no IPv6.
    pub fn plug(&self, machine: &Machine) -> (Ipv4Addr, Ipv6Addr) {
        let Segment {
            v4, v6, namespace, ..
        } = &*self.segment;
        let port = namespace.new_port();
        let number = self.segment.new_host();
        let v6 = v6.expect("every office has IPv6");
        let own4 = v4.host(number);
        let own6 = v6.host(number);
        machine.ip(&format!(
            "link add eth1 type veth peer name {port} netns {}\nlink set eth1 up\naddr add \
             {own4}/{} dev eth1\n\
             addr add {own6}/{} dev eth1 nodad\n",
            namespace.name(),
            v4.bits,
            v6.bits
        ));
        self.segment.plug(&port);
        namespace.ip(&format!("link set {port} up"));
        self.segment.await_carrier(&port);
        (own4, own6)
    }
}

impl Machine {
    /// Removes the fence that a stopped node leaves, and nothing else.
    ///
    /// # Panics
    /// If there is none.
    pub fn remove_fence(&self) {
        let _ = self.shell("nft delete table inet hopmesh-home_fence");
    }

    /// The host settings that a node must restore: addresses, routes, rules, nftables, and network
    /// sysctls.
    ///
    /// # Panics
    /// If a command fails.
    #[must_use]
    pub fn host_snapshot(&self) -> String {
        let commands: [&[&str]; 6] = [
            &["ip", "-o", "addr"],
            &["ip", "-4", "route", "show", "table", "all"],
            &["ip", "-6", "route", "show", "table", "all"],
            &["ip", "-4", "rule"],
            &["ip", "-6", "rule"],
            &["nft", "list", "ruleset"],
        ];
        let said = commands.map(|command| self.run(command).ok()).concat();
        let kept = said
            .lines()
            .filter(|line| !VOLATILE_LINES.iter().any(|word| line.contains(word)));
        let switches = "grep -rs . /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv4/conf \
            /proc/sys/net/ipv6/conf | grep -v stable_secret | sort";
        format!(
            "{}\n{}",
            kept.collect::<Vec<_>>().join("\n"),
            self.run(&["sh", "-c", switches]).ok()
        )
    }
}
