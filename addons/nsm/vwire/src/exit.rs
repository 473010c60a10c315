//! Connects the private router of `--exit` to the internet.
//!
//! ```text
//! wires ──▶ router: filter, masquerade ── veth ──▶ host: filter, masquerade ──▶ interfaces with a default route
//! ```
//!
//! The host never sees the clients' addresses, so they may overlap with its own. The destinations
//! are filtered in the router, where a reload of the host's firewall cannot remove the rules.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Result, ensure};
use ipnet::IpNet;
use platform::mark::MARK;
use serde_json::Value;

use crate::limits::UPLINK_POLL;
use crate::namespace::{Namespace, Undo};

/// The two halves of each address space. They take precedence over a client's default route,
/// regardless of their metric.
pub(crate) fn routes() -> impl Iterator<Item = IpNet> {
    ["0.0.0.0/1", "128.0.0.0/1", "::/1", "8000::/1"]
        .into_iter()
        .flat_map(str::parse)
}

/// An interface with a default route for an address family.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Uplink {
    family: &'static str,
    interface: String,
}

impl Uplink {
    /// The sysctl that forwards this family's packets from one interface.
    fn sysctl(&self, interface: &str) -> String {
        let name = if self.family == "ipv4" {
            "forwarding"
        } else {
            "force_forwarding"
        };
        format!("{}/conf/{interface}/{name}", self.family)
    }

    fn global_sysctl(&self) -> String {
        format!("{}/conf/all/forwarding", self.family)
    }
}

pub(crate) struct Exit {
    host: Namespace,
    router: Namespace,
    /// Name of both the interface and the nftables table on the host.
    name: String,
    /// The uplinks whose forwarding was off.
    turned_on: BTreeSet<Uplink>,
    /// The rules in the router and on the host.
    applied: [String; 2],
    undo: Undo,
}

impl Exit {
    pub(crate) fn start(host: Namespace, router: Namespace) -> Result<Self> {
        ensure!(
            !uplinks(&host)?.is_empty(),
            "an exit needs a default route: see `ip route`"
        );
        let [a, b, c] = sdk::random();
        let name = format!("hm-exit{a:02x}{b:02x}{c:02x}");
        let mut undo = host.enter(|| Undo::new(&[]))?;
        undo.wait_for_children()?;
        undo.push(&format!(
            "ip link delete {name}; nft delete table inet {name}"
        ))?;
        host.ip(&format!(
            "link add {name} up type veth peer name uplink netns {}",
            router.path.display()
        ))?;
        router.ip("link set uplink up")?;
        // A random pair in 169.254.1.0 to 169.254.127.255. Clouds have their own services above
        // that.
        let subnet = a % 127 + 1;
        let even = b & !1;
        let mut links = vec![(
            [even, even + 1].map(|end| format!("169.254.{subnet}.{end}")),
            "31",
        )];
        if host.has_ipv6() {
            links.push((
                [2, 3].map(|end| format!("fd68:6d65:{a:x}:{b:x}{c:02x}::{end}")),
                "127 nodad",
            ));
            // Neighbour discovery for forwarded packets needs a link-local address, and the
            // automatic one comes late.
            host.ip(&format!("address add fe80::2/64 dev {name} nodad"))?;
            router.ip("address add fe80::3/64 dev uplink nodad")?;
        }
        for ([outer, inner], length) in links {
            host.ip(&format!("address add {outer}/{length} dev {name}"))?;
            router.ip(&format!(
                "address add {inner}/{length} dev uplink\nroute add default via {outer}"
            ))?;
        }
        let mut exit = Self {
            host,
            router,
            name,
            turned_on: BTreeSet::new(),
            applied: Default::default(),
            undo,
        };
        exit.update()?;
        Ok(exit)
    }

    /// Keeps the rules in step with the host's networks. An error ends it, because outdated rules
    /// may allow too much.
    pub(crate) async fn follow(mut self) -> Result<()> {
        loop {
            tokio::time::sleep(UPLINK_POLL).await;
            self.update()?;
        }
    }

    /// Forwarding is turned on only after the rules that restrict it exist.
    fn update(&mut self) -> Result<()> {
        let host = &self.host;
        let name = &self.name;
        let uplinks = uplinks(&self.host)?;
        let needs_sysctl = |uplink: &&Uplink| host.sysctl(&uplink.global_sysctl()) != Some(true);
        let mut sysctls = vec![];
        for uplink in uplinks.iter().filter(needs_sysctl) {
            let all = uplink.global_sysctl();
            let sysctl = uplink.sysctl(&uplink.interface);
            if host.sysctl(&sysctl) == Some(false) && self.turned_on.insert(uplink.clone()) {
                self.undo.push(&format!(
                    "cd /proc/sys/net; grep -q 1 {all} || echo 0 > {sysctl}"
                ))?;
            }
            sysctls.extend([sysctl, uplink.sysctl(name)]);
        }
        let turned_on = self.turned_on.iter().filter(needs_sysctl);
        let rules = [
            router_rules(local_prefixes(host)?),
            host_rules(name, &uplinks, turned_on),
        ];
        if rules != self.applied || host.nft(&format!("list table inet {name}")).is_err() {
            self.router.nft(&rules[0])?;
            host.nft(&rules[1])?;
            self.applied = rules;
        }
        let mut off = sysctls
            .iter()
            .filter(|sysctl| host.sysctl(sysctl) == Some(false));
        off.try_for_each(|sysctl| host.turn_on(sysctl))
    }
}

/// Reads only the main table, where the mesh never has a default route.
fn uplinks(host: &Namespace) -> Result<BTreeSet<Uplink>> {
    let mut uplinks = BTreeSet::new();
    for (flag, family) in [("-4", "ipv4"), ("-6", "ipv6")] {
        let routes = String::from_utf8(host.run("ip", &[flag, "route", "show", "default"], "")?)?;
        let names = routes
            .split(" dev ")
            .skip(1)
            .filter_map(|rest| rest.split_whitespace().next());
        uplinks.extend(
            names
                .filter(|name| crate::is_plain(name))
                .map(|name| Uplink {
                    family,
                    interface: name.into(),
                }),
        );
    }
    Ok(uplinks)
}

/// The subnets of the host's interfaces, and the destinations of its routes without a gateway.
fn local_prefixes(host: &Namespace) -> Result<Vec<IpNet>> {
    // With DHCPv6, an address has the prefix length 128 although its LAN is a /64.
    let subnet = |info: &Value| {
        IpNet::new(
            info["local"].as_str()?.parse().ok()?,
            info["prefixlen"].as_u64()?.min(64) as u8,
        )
        .ok()
    };
    let on_link = |route: &Value| {
        let is_direct = ["gateway", "via", "nexthops"]
            .iter()
            .all(|key| route[key].is_null());
        let text = route["dst"].as_str().filter(|_| is_direct)?;
        text.parse()
            .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
            .ok()
    };
    let links = host.list(&["address"])?;
    let routes = host.list(&["route", "show", "table", "all"])?;
    let subnets = links
        .iter()
        .filter_map(|link| link["addr_info"].as_array())
        .flatten()
        .filter_map(subnet);
    let main = routes.iter().filter(|route| route["table"].is_null());
    Ok(subnets.chain(main.filter_map(on_link)).collect())
}

fn router_rules(mut closed: Vec<IpNet>) -> String {
    closed.extend(sdk::NOT_INTERNET);
    let rule = |prefix: IpNet| {
        let family = if prefix.addr().is_ipv4() { "ip" } else { "ip6" };
        format!("{family} daddr {prefix} reject with icmpx admin-prohibited\n")
    };
    let closed: String = IpNet::aggregate(&closed).into_iter().map(rule).collect();
    format!(
        "table inet exit; delete table inet exit; table inet exit {{
            chain forward {{
                type filter hook forward priority filter; policy drop
                iifname uplink ct state established,related accept
                {closed}
                iifname != uplink oifname uplink ct state new,established,related accept
            }}
            chain translate {{ type nat hook postrouting priority srcnat; oifname uplink masquerade; }}
        }}"
    )
}

/// Where Hopmesh has turned forwarding on, only packets with the daemon's mark are forwarded.
fn host_rules<'a>(
    name: &str,
    uplinks: &BTreeSet<Uplink>,
    turned_on: impl Iterator<Item = &'a Uplink>,
) -> String {
    let mut forward = String::new();
    let mut others = String::new();
    for Uplink { family, interface } in uplinks {
        forward += &format!(
            "iifname {name} oifname \"{interface}\" meta nfproto {family} meta mark set {MARK} \
             accept\n"
        );
    }
    for Uplink { family, interface } in turned_on {
        others +=
            &format!("iifname \"{interface}\" meta nfproto {family} meta mark != {MARK} drop\n");
    }
    format!(
        "table inet {name}; delete table inet {name}; table inet {name} {{
            chain input {{
                type filter hook input priority filter
                icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
                iifname {name} drop
            }}
            chain forward {{
                type filter hook forward priority filter
                {forward}
                oifname {name} ct state established,related meta mark set {MARK} accept
                iifname {name} drop
                oifname {name} drop
            }}
            chain others {{
                type filter hook forward priority filter + 10
                {others}
            }}
            chain translate {{ type nat hook postrouting priority srcnat; iifname {name} masquerade; }}
        }}"
    )
}
