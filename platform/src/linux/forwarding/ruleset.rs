//! Assembles our nftables rules, and generates those that separate the mesh from other networks.
//!
//! Linux accepts packets for any of its addresses on any interface (the weak host model of RFC 1122
//! section 3.3.4.2). Without our rules, neighbours on a local network could connect to services at
//! a mesh address.

use std::net::IpAddr;

use ipnet::IpNet;

use super::switch::Switch;
use super::{ForwardingPlan, container_dns, fence, host_dns, redirects, router, servers};
use crate::linux::nftables::{self, chain, container_interfaces};
use crate::mark::{MARK, REPLY_MARK};

/// The bit of a packet's mark with which kube-proxy requests masquerading.
const KUBE_MASQUERADE_MARK: u32 = 0x4000;

/// The rules for a plan. `off` lists the families for which forwarding was off: for them, only our
/// own traffic is forwarded, and that of containers if the family is also in `shared`.
pub(super) fn ruleset(plan: &ForwardingPlan, off: &[Switch], shared: &[Switch]) -> String {
    let mut chains = vec![arrive(plan)];
    if plan.marked_port.is_some() {
        let remember_mark = format!("meta mark {MARK:#x} ct mark set {MARK:#x}");
        chains.push(chain(
            "leaving",
            "filter hook output priority mangle",
            [remember_mark],
        ));
    }

    if !plan.confined.is_empty() {
        chains.push(confine(plan));
    }
    if !plan.nearby.is_empty() {
        chains.push(reply_directly(plan));
    }

    chains.extend(redirects::chains(plan));
    chains.extend(host_dns::chains(plan));
    chains.extend(container_dns::chains(plan));
    chains.extend(servers::chains(plan));
    chains.extend(servers::close_ports(
        &plan.fence.closed_ports,
        &plan.translations,
        &plan.own,
    ));
    chains.extend(fence::chains(&plan.fence, &plan.unaccepted));
    chains.extend(router::chains(plan, off, shared));

    nftables::table(&plan.table(), &chains) + &nftables::removal(&fence::table_name(&plan.network))
}

/// Filters and marks packets on arrival, before destination NAT: container engines redirect packets
/// for any address of this machine to containers.
fn arrive(plan: &ForwardingPlan) -> String {
    let mesh = &plan.interface;
    let outside =
        container_interfaces(&plan.bridges).map(|containers| format!("iifname != {containers} "));
    let outside = format!(
        "iifname != {{ \"lo\", \"{mesh}\" }} {}",
        outside.unwrap_or_default()
    );
    let only_from_mesh = |own: &IpAddr| format!("{outside}{} daddr {own} drop", family(*own));
    let mut rules: Vec<String> = plan.own.iter().map(only_from_mesh).collect();
    if let Some(port) = plan.marked_port {
        rules.push(format!("ct mark {MARK:#x} meta mark set {MARK:#x}"));
        rules.push(format!(
            "fib daddr type local udp dport {port} meta mark set {MARK:#x}"
        ));
    }
    chain("arriving", "filter hook prerouting priority mangle", rules)
}

/// Drops packets for the mesh and its subnets that were routed elsewhere. That happens when another
/// VPN puts its routing rules before ours, until the node has moved ours.
fn confine(plan: &ForwardingPlan) -> String {
    let mesh = &plan.interface;
    let mut rules = vec![
        format!("oifname {{ \"lo\", \"{mesh}\" }} accept"),
        format!("meta mark {{ {MARK:#x}, {REPLY_MARK:#x} }} accept"),
    ];
    for verdict in [
        &format!("{} accept", nftables::is_dns()),
        "udp dport 67 accept",
        "meta l4proto { icmp, ipv6-icmp } accept",
        "drop",
    ] {
        rules.extend(nftables::by_destination(&plan.essential, verdict));
    }
    rules.extend(nftables::by_destination(&plan.beside, "accept"));
    rules.extend(nftables::by_destination(&plan.confined, "drop"));
    chain("astray", "filter hook postrouting priority filter", rules) + &hide_mark()
}

/// Hides one bit of our mark during source NAT, or kube-proxy would give our datagrams a random
/// port. Afterwards, a tunnel that runs over the mesh needs the whole mark: it inherits it, and so
/// cannot carry the mesh in a loop.
fn hide_mark() -> String {
    let hidden = MARK & !KUBE_MASQUERADE_MARK;
    let replace = |from: u32, to: u32| [format!("meta mark {from:#x} meta mark set {to:#x}")];
    chain(
        "before_nat",
        "filter hook postrouting priority srcnat - 1",
        replace(MARK, hidden),
    ) + &chain(
        "after_nat",
        "filter hook postrouting priority srcnat + 1",
        replace(hidden, MARK),
    )
}

/// Marks the connections that reach this machine from a nearby subnet without the mesh, so that
/// replies bypass it too.
///
/// A connection that we open through the mesh has a mesh address as its source, so no neighbour can
/// get it marked. That does not hold in a family without a mesh address.
fn reply_directly(plan: &ForwardingPlan) -> String {
    let has_own = |subnet: &&IpNet| {
        plan.own
            .iter()
            .any(|own| family(*own) == family(subnet.addr()))
    };
    // The replies pass no kill switch, except that of this network with `--allow-lan`.
    let mark = if plan.allows_lan { MARK } else { REPLY_MARK };
    let remember = |subnet: &IpNet| {
        format!(
            "iifname != {{ \"lo\", \"{}\" }} {} saddr {subnet} fib daddr type local ct mark set \
             {mark:#x}",
            plan.interface,
            family(subnet.addr())
        )
    };

    // A peer may be nearby too. Its datagrams keep the mark that passes a kill switch.
    let restore = format!("ct mark {mark:#x} meta mark != {MARK:#x} meta mark set {mark:#x}");
    // So do the connections that the node itself has opened.
    let skip_own = format!("meta mark {MARK:#x} ct direction reply accept");
    let arriving = [skip_own]
        .into_iter()
        .chain(plan.nearby.iter().filter(has_own).map(remember))
        .chain([restore.clone()]);

    chain(
        "visitors",
        "filter hook prerouting priority mangle + 1",
        arriving,
    ) + &chain("returning", "route hook output priority mangle", [restore])
}

/// The address family, as nft names it.
pub(super) fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "ip" } else { "ip6" }
}

#[cfg(test)]
mod tests {
    use wire::record::AdvertisedRoute;

    use super::*;
    use crate::host::{Fence, PortRedirect};

    fn plan(offers: &[(&str, Option<&str>, bool)]) -> ForwardingPlan {
        let offer =
            |(prefix, behind, is_masqueraded): &(&str, Option<&str>, bool)| AdvertisedRoute {
                prefix: prefix.parse().unwrap(),
                behind: behind.map(|behind| behind.parse().unwrap()),
                is_masqueraded: *is_masqueraded,
            };
        ForwardingPlan {
            network: "home".to_owned(),
            interface: "hm-home".to_owned(),
            own: vec!["10.77.0.1".parse().unwrap(), "fd77::1".parse().unwrap()],
            port_redirects: vec![],
            dns_clients: vec![],
            service_redirects: vec![],
            servers: vec![],
            resolver: None,
            bridges: vec![],
            container_dns: None,
            marked_port: None,
            allows_lan: false,
            has_refused_routes: false,
            served: offers.iter().map(offer).collect(),
            fence: Fence::default(),
            translations: [].into(),
            unaccepted: vec![],
            confined: vec![],
            nearby: vec![],
            beside: vec![],
            essential: vec![],
        }
    }

    #[test]
    fn no_network_gets_the_table_of_a_kill_switch() {
        let plan = ForwardingPlan {
            network: "home-exit".to_owned(),
            ..plan(&[])
        };
        assert_eq!(plan.table(), "hopmesh-home-exit_");
    }

    #[test]
    fn a_masqueraded_subnet_can_only_send_replies() {
        let rules = ruleset(&plan(&[("192.168.9.0/24", None, true)]), &[Switch::V4], &[]);
        let expected = r#"table inet hopmesh-home
delete table inet hopmesh-home
table inet hopmesh-home {
	chain arriving {
		type filter hook prerouting priority mangle; policy accept;
		iifname != { "lo", "hm-home" } ip daddr 10.77.0.1 drop
		iifname != { "lo", "hm-home" } ip6 daddr fd77::1 drop
	}
	chain forward {
		type filter hook forward priority filter - 1; policy accept;
		iifname "hm-home" oifname != "hm-home" ip daddr 192.168.9.0/24 meta mark set 0x484d accept
		iifname != "hm-home" oifname "hm-home" ip saddr 192.168.9.0/24 ct state established,related meta mark set 0x484d accept
		iifname != "hm-home" oifname "hm-home" ct state related meta mark set 0x484d accept
		ct status dnat accept
		ct direction reply accept
		iifname "hm-home" drop
		oifname "hm-home" ip saddr 192.168.9.0/24 drop
	}
	chain others {
		type filter hook forward priority filter + 10; policy accept;
		meta mark != 0x484d meta nfproto ipv4 drop
	}
	chain prerouting {
		type nat hook prerouting priority dstnat; policy accept;
	}
	chain postrouting {
		type nat hook postrouting priority srcnat; policy accept;
		iifname "hm-home" oifname != "hm-home" ip daddr 192.168.9.0/24 masquerade
	}
	chain entering {
		type filter hook postrouting priority srcnat + 10; policy accept;
		oifname != "hm-home" accept
		iif 0 accept
		ct state established,related accept
		ip saddr 10.77.0.1/32 accept
		ip6 saddr fd77::1/128 accept
		drop
	}
}
table inet hopmesh-home_fence
delete table inet hopmesh-home_fence
"#;
        assert_eq!(rules, expected);
    }

    #[test]
    fn a_machine_without_subnets_filters_only_packets_for_its_mesh_addresses() {
        let rules = ruleset(&plan(&[]), &[], &[]);
        assert_eq!(
            (
                rules.matches("chain").count(),
                rules.matches("drop").count()
            ),
            (1, 2),
            "{rules}"
        );
        let marked = ruleset(
            &ForwardingPlan {
                marked_port: Some(41820),
                ..plan(&[])
            },
            &[Switch::Marks],
            &[],
        );
        for line in [
            "fib daddr type local udp dport 41820 meta mark set 0x484d",
            "meta mark 0x484d ct mark set 0x484d",
        ] {
            assert!(
                marked.lines().any(|written| written.trim() == line),
                "expected {line:?} in\n{marked}"
            );
        }
    }

    #[test]
    fn only_dns_queries_of_allowed_clients_are_redirected_to_our_port() {
        let door = |asked: &str| PortRedirect {
            asked: asked.parse().unwrap(),
            port: 4053,
        };
        let port_redirects = ["10.77.0.1:53", "127.77.1.2:53"].map(door).to_vec();
        let rules = ruleset(
            &ForwardingPlan {
                port_redirects,
                dns_clients: vec!["10.77.9.0/24".parse().unwrap()],
                ..plan(&[])
            },
            &[],
            &[],
        );
        let asked: Vec<&str> = rules
            .lines()
            .filter(|line| line.contains("udp dport set"))
            .map(str::trim)
            .collect();
        assert_eq!(
            asked,
            [
                "iifname \"hm-home\" ip saddr 10.77.9.0/24 ip daddr 10.77.0.1 udp dport 53 udp \
                 dport set 4053",
                "iifname \"lo\" ip daddr 10.77.0.1 udp dport 53 udp dport set 4053",
                "iifname \"lo\" ip daddr 127.77.1.2 udp dport 53 udp dport set 4053",
            ]
        );
        assert_eq!(
            rules.matches("tcp sport 4053 tcp sport set 53").count(),
            2,
            "{rules}"
        );
    }

    #[test]
    fn an_exit_masquerades_everything_except_subnets_with_a_return_route() {
        let offers = [
            ("0.0.0.0/0", None, true),
            ("192.168.9.0/24", None, false),
            ("::/0", None, true),
        ];
        let rules = ruleset(&plan(&offers), &[], &[]);
        let place = |line: &str| {
            rules
                .find(line)
                .unwrap_or_else(|| panic!("no {line:?} in\n{rules}"))
        };
        let mesh = "iifname \"hm-home\" oifname != \"hm-home\"";
        let subnet = place(&format!("{mesh} ip daddr 192.168.9.0/24 accept"));
        assert!(subnet < place(&format!("{mesh} ip daddr 0.0.0.0/0 masquerade")));
        place(&format!("{mesh} ip6 daddr ::/0 masquerade"));
        let back = "oifname \"hm-home\" ip saddr";
        let subnet = place(&format!("{back} 192.168.9.0/24 meta mark set"));
        assert!(subnet < place(&format!("{back} 0.0.0.0/0 ct state established,related")));
    }

    #[test]
    fn a_subnet_with_another_prefix_is_translated_one_to_one_both_ways() {
        let offers = [
            ("10.50.1.0/24", Some("192.168.1.0/24"), false),
            ("fd00:9::/64", None, false),
        ];
        let rules = ruleset(&plan(&offers), &[], &[]);
        for line in [
            "iifname \"hm-home\" oifname != \"hm-home\" ip daddr 192.168.1.0/24 meta mark set \
             0x484d accept",
            "iifname != \"hm-home\" oifname \"hm-home\" ip saddr 192.168.1.0/24 meta mark set \
             0x484d accept",
            "iifname \"hm-home\" oifname != \"hm-home\" ip6 daddr fd00:9::/64 meta mark set \
             0x484d accept",
            "iifname \"hm-home\" dnat ip prefix to ip daddr map { 10.50.1.0/24 : 192.168.1.0/24 }",
            "oifname \"hm-home\" snat ip prefix to ip saddr map { 192.168.1.0/24 : 10.50.1.0/24 }",
        ] {
            assert!(
                rules.lines().any(|written| written.trim() == line),
                "expected {line:?} in\n{rules}"
            );
        }
        assert!(
            !rules.contains("masquerade") && !rules.contains("nfproto"),
            "{rules}"
        );
    }
}
