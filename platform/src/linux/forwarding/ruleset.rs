//! Generates our nftables rules as input for `nft -f -`: a single table, always replaced as a whole.
//!
//! Linux accepts packets for any of its addresses on any interface (the weak host model of RFC 1122 section 3.3.4.2).
//! Without our rules, neighbours on a local network could connect to services at a mesh address.
//!
//! ```text
//! mesh ──▶ prerouting: DNAT to the real subnet ──▶ forward: members to the subnet ──▶ postrouting: SNAT ──▶ subnet
//! ```

use std::collections::BTreeSet;
use std::fmt::Write;

use ipnet::IpNet;
use wire::record::AdvertisedRoute;

use super::ForwardingPlan;
use super::switch::Switch;
use crate::host::PortRedirect;
use crate::linux::mark::MARK;
use crate::linux::nftables::removal;

/// The rules for a plan. `off` lists the families for which forwarding was off: for them, only our own traffic is
/// forwarded.
pub(super) fn ruleset(plan: &ForwardingPlan, off: &[Switch]) -> String {
    let table = plan.table();
    let mut text = removal(&table);
    // Writing to a `String` cannot fail.
    let _ = writeln!(text, "table inet {table} {{");
    arrive(&mut text, plan);
    confine(&mut text, plan);
    answer_names(&mut text, plan);
    if !plan.served.is_empty() {
        forward(&mut text, plan, off);
        translate(&mut text, plan);
    }
    text.push_str("}\n");
    text
}

/// Filters and marks packets on arrival, before destination NAT: container engines redirect packets for any address of
/// this machine to containers.
fn arrive(text: &mut String, plan: &ForwardingPlan) {
    text.push_str("\tchain arriving {\n\t\ttype filter hook prerouting priority mangle; policy accept;\n");
    for address in &plan.own {
        let word = family_word(&IpNet::from(*address));
        let mesh = &plan.interface;
        let _ = writeln!(text, "\t\tiifname != {{ \"lo\", \"{mesh}\" }} {word} daddr {address} drop");
    }
    let Some(port) = plan.marked_port else { return text.push_str("\t}\n") };
    let _ = write!(
        text,
        "\t\tct mark {MARK:#x} meta mark set {MARK:#x}
\t\tfib daddr type local udp dport {port} meta mark set {MARK:#x}
\t}}
\tchain leaving {{
\t\ttype filter hook output priority mangle; policy accept;
\t\tmeta mark {MARK:#x} ct mark set {MARK:#x}
\t}}
"
    );
}

/// Drops packets for the mesh and its subnets that were routed elsewhere. That happens when another VPN puts its
/// routing rules before ours, until the node has moved ours.
fn confine(text: &mut String, plan: &ForwardingPlan) {
    if plan.confined.is_empty() {
        return;
    }
    text.push_str("\tchain astray {\n\t\ttype filter hook postrouting priority filter; policy accept;\n");
    let _ = writeln!(text, "\t\toifname {{ \"lo\", \"{}\" }} accept", plan.interface);
    let _ = writeln!(text, "\t\tmeta mark {MARK:#x} accept");
    for (prefixes, verdict) in [(&plan.beside, "accept"), (&plan.confined, "drop")] {
        // The elements of a set must not overlap.
        for family in IpNet::aggregate(prefixes).chunk_by(|a, b| family_word(a) == family_word(b)) {
            let elements: Vec<String> = family.iter().map(IpNet::to_string).collect();
            let word = family_word(&family[0]);
            let _ = writeln!(text, "\t\t{word} daddr {{ {} }} {verdict}", elements.join(", "));
        }
    }
    text.push_str("\t}\n");
}

/// Redirects DNS queries to the port of our server. Many machines run another DNS server that occupies port 53 at every
/// address. The port is rewritten between the sockets and all other rules, so that firewalls and connection tracking
/// see port 53.
fn answer_names(text: &mut String, plan: &ForwardingPlan) {
    if plan.port_redirects.is_empty() {
        return;
    }
    text.push_str("\tchain asked {\n\t\ttype filter hook input priority security + 10; policy accept;\n");
    skip_other_ports(text, "dport", plan.port_redirects.iter().map(|redirect| redirect.asked.port()));
    for PortRedirect { asked, port } in &plan.port_redirects {
        let word = family_word(&IpNet::from(asked.ip()));
        let ip = asked.ip();
        let asked_port = asked.port();
        let askers =
            plan.askers.iter().filter(|asker| asker.addr().is_ipv4() == ip.is_ipv4() && !ip.is_loopback());
        let from_mesh = askers.map(|asker| format!("iifname \"{}\" {word} saddr {asker}", plan.interface));
        for from in from_mesh.chain(["iifname \"lo\"".to_owned()]) {
            for transport in ["udp", "tcp"] {
                let _ = writeln!(
                    text,
                    "\t\t{from} {word} daddr {ip} {transport} dport {asked_port} {transport} dport set {port}"
                );
            }
        }
    }
    text.push_str("\t}\n\tchain answered {\n\t\ttype filter hook output priority raw; policy accept;\n");
    skip_other_ports(text, "sport", plan.port_redirects.iter().map(|redirect| redirect.port));
    for PortRedirect { asked, port } in &plan.port_redirects {
        let word = family_word(&IpNet::from(asked.ip()));
        let ip = asked.ip();
        let asked_port = asked.port();
        for transport in ["udp", "tcp"] {
            let _ = writeln!(
                text,
                "\t\t{word} saddr {ip} {transport} sport {port} {transport} sport set {asked_port}"
            );
        }
    }
    text.push_str("\t}\n");
}

/// Every packet of the machine passes these chains, so the first rule ends them for all that cannot be DNS.
fn skip_other_ports(text: &mut String, field: &str, ports: impl Iterator<Item = u16>) {
    let ports: BTreeSet<u16> = ports.collect();
    let others: Vec<String> = ports.iter().map(|port| format!("th {field} != {port}")).collect();
    let _ = writeln!(text, "\t\t{} accept", others.join(" "));
}

/// Accepts and marks our forwarded packets. The mark prevents the rules of another network on this machine from
/// dropping them.
fn forward(text: &mut String, plan: &ForwardingPlan, off: &[Switch]) {
    let mesh = &plan.interface;
    let accept = format!("meta mark set {MARK:#x} accept");
    text.push_str("\tchain forward {\n\t\ttype filter hook forward priority filter; policy accept;\n");
    for offer in subnets(plan).chain(exits(plan)) {
        let word = family_word(&offer.prefix);
        let subnet = offer.subnet();
        let _ = writeln!(text, "\t\tiifname \"{mesh}\" oifname != \"{mesh}\" {word} daddr {subnet} {accept}");
        // Without masquerading, the subnet has a route to the mesh and may open connections. Its replies may also take
        // another router than the requests did.
        let begun = if offer.is_masqueraded { "ct state established,related " } else { "" };
        let _ = writeln!(
            text,
            "\t\tiifname != \"{mesh}\" oifname \"{mesh}\" {word} saddr {subnet} {begun}{accept}"
        );
    }
    // ICMP errors from routers on the path to a subnet.
    let _ = writeln!(text, "\t\tiifname != \"{mesh}\" oifname \"{mesh}\" ct state related {accept}");
    let _ = writeln!(text, "\t\tiifname \"{mesh}\" drop\n\t\toifname \"{mesh}\" drop\n\t}}");
    text.push_str("\tchain others {\n\t\ttype filter hook forward priority filter + 10; policy accept;\n");
    for family in off.iter().filter_map(|switch| switch.family()) {
        let _ = writeln!(text, "\t\tmeta mark != {MARK:#x} meta nfproto {family} drop");
    }
    text.push_str("\t}\n");
}

fn translate(text: &mut String, plan: &ForwardingPlan) {
    let mesh = &plan.interface;
    let mapped: Vec<(&AdvertisedRoute, IpNet)> =
        plan.served.iter().filter_map(|offer| Some((offer, offer.behind?))).collect();
    text.push_str("\tchain prerouting {\n\t\ttype nat hook prerouting priority dstnat; policy accept;\n");
    for (AdvertisedRoute { prefix, .. }, behind) in &mapped {
        let word = family_word(prefix);
        let _ = writeln!(
            text,
            "\t\tiifname \"{mesh}\" dnat {word} prefix to {word} daddr map {{ {prefix} : {behind} }}"
        );
    }
    text.push_str(
        "\t}\n\tchain postrouting {\n\t\ttype nat hook postrouting priority srcnat; policy accept;\n",
    );
    for offer in subnets(plan).chain(exits(plan)) {
        let word = family_word(&offer.prefix);
        let subnet = offer.subnet();
        let verdict = match offer.is_masqueraded {
            true => "masquerade",
            // Exempt it from the masquerading of an exit, whose prefix may contain it.
            false if exits(plan).next().is_some() => "accept",
            false => continue,
        };
        let _ =
            writeln!(text, "\t\tiifname \"{mesh}\" oifname != \"{mesh}\" {word} daddr {subnet} {verdict}");
    }
    for (AdvertisedRoute { prefix, .. }, behind) in &mapped {
        let word = family_word(prefix);
        let _ = writeln!(
            text,
            "\t\toifname \"{mesh}\" snat {word} prefix to {word} saddr map {{ {behind} : {prefix} }}"
        );
    }
    text.push_str("\t}\n");
}

fn subnets(plan: &ForwardingPlan) -> impl Iterator<Item = &AdvertisedRoute> {
    plan.served.iter().filter(|offer| !offer.is_exit())
}

/// Exit routes. Their rules come last because they match every address. The fast path has already checked which packets
/// are for the internet.
fn exits(plan: &ForwardingPlan) -> impl Iterator<Item = &AdvertisedRoute> {
    plan.served.iter().filter(|offer| offer.is_exit())
}

/// The address family of a prefix, as nft names it.
fn family_word(prefix: &IpNet) -> &'static str {
    if prefix.addr().is_ipv4() { "ip" } else { "ip6" }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(offers: &[(&str, Option<&str>, bool)]) -> ForwardingPlan {
        let offer = |(prefix, behind, is_masqueraded): &(&str, Option<&str>, bool)| AdvertisedRoute {
            prefix: prefix.parse().unwrap(),
            behind: behind.map(|behind| behind.parse().unwrap()),
            is_masqueraded: *is_masqueraded,
        };
        ForwardingPlan {
            network: "home".to_owned(),
            interface: "hm-home".to_owned(),
            own: vec!["10.77.0.1".parse().unwrap(), "fd77::1".parse().unwrap()],
            port_redirects: vec![],
            askers: vec![],
            marked_port: None,
            served: offers.iter().map(offer).collect(),
            confined: vec![],
            beside: vec![],
        }
    }

    #[test]
    fn no_network_gets_the_table_of_a_kill_switch() {
        let plan = ForwardingPlan { network: "home-exit".to_owned(), ..plan(&[]) };
        assert_eq!(plan.table(), "hopmesh-home-exit_");
    }

    #[test]
    fn a_masqueraded_subnet_can_only_send_replies() {
        let rules = ruleset(&plan(&[("192.168.9.0/24", None, true)]), &[Switch::V4]);
        let expected = r#"table inet hopmesh-home
delete table inet hopmesh-home
table inet hopmesh-home {
	chain arriving {
		type filter hook prerouting priority mangle; policy accept;
		iifname != { "lo", "hm-home" } ip daddr 10.77.0.1 drop
		iifname != { "lo", "hm-home" } ip6 daddr fd77::1 drop
	}
	chain forward {
		type filter hook forward priority filter; policy accept;
		iifname "hm-home" oifname != "hm-home" ip daddr 192.168.9.0/24 meta mark set 0x484d accept
		iifname != "hm-home" oifname "hm-home" ip saddr 192.168.9.0/24 ct state established,related meta mark set 0x484d accept
		iifname != "hm-home" oifname "hm-home" ct state related meta mark set 0x484d accept
		iifname "hm-home" drop
		oifname "hm-home" drop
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
}
"#;
        assert_eq!(rules, expected);
    }

    #[test]
    fn a_machine_without_subnets_filters_only_packets_for_its_mesh_addresses() {
        let rules = ruleset(&plan(&[]), &[]);
        assert_eq!((rules.matches("chain").count(), rules.matches("drop").count()), (1, 2), "{rules}");
        let marked = ruleset(&ForwardingPlan { marked_port: Some(41820), ..plan(&[]) }, &[Switch::Marks]);
        for line in [
            "fib daddr type local udp dport 41820 meta mark set 0x484d",
            "meta mark 0x484d ct mark set 0x484d",
        ] {
            assert!(marked.lines().any(|written| written.trim() == line), "expected {line:?} in\n{marked}");
        }
    }

    #[test]
    fn only_dns_queries_of_allowed_clients_are_redirected_to_our_port() {
        let door = |asked: &str| PortRedirect { asked: asked.parse().unwrap(), port: 4053 };
        let port_redirects = ["10.77.0.1:53", "127.77.1.2:53"].map(door).to_vec();
        let rules = ruleset(
            &ForwardingPlan { port_redirects, askers: vec!["10.77.9.0/24".parse().unwrap()], ..plan(&[]) },
            &[],
        );
        let asked: Vec<&str> =
            rules.lines().filter(|line| line.contains("udp dport set")).map(str::trim).collect();
        assert_eq!(
            asked,
            [
                "iifname \"hm-home\" ip saddr 10.77.9.0/24 ip daddr 10.77.0.1 udp dport 53 udp dport set 4053",
                "iifname \"lo\" ip daddr 10.77.0.1 udp dport 53 udp dport set 4053",
                "iifname \"lo\" ip daddr 127.77.1.2 udp dport 53 udp dport set 4053",
            ]
        );
        assert_eq!(rules.matches("tcp sport 4053 tcp sport set 53").count(), 2, "{rules}");
    }

    #[test]
    fn an_exit_masquerades_everything_except_subnets_with_a_return_route() {
        let offers = [("0.0.0.0/0", None, true), ("192.168.9.0/24", None, false), ("::/0", None, true)];
        let rules = ruleset(&plan(&offers), &[]);
        let place = |line: &str| rules.find(line).unwrap_or_else(|| panic!("no {line:?} in\n{rules}"));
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
        let offers = [("10.50.1.0/24", Some("192.168.1.0/24"), false), ("fd00:9::/64", None, false)];
        let rules = ruleset(&plan(&offers), &[]);
        for line in [
            "iifname \"hm-home\" oifname != \"hm-home\" ip daddr 192.168.1.0/24 meta mark set 0x484d accept",
            "iifname != \"hm-home\" oifname \"hm-home\" ip saddr 192.168.1.0/24 meta mark set 0x484d accept",
            "iifname \"hm-home\" oifname != \"hm-home\" ip6 daddr fd00:9::/64 meta mark set 0x484d accept",
            "iifname \"hm-home\" dnat ip prefix to ip daddr map { 10.50.1.0/24 : 192.168.1.0/24 }",
            "oifname \"hm-home\" snat ip prefix to ip saddr map { 192.168.1.0/24 : 10.50.1.0/24 }",
        ] {
            assert!(rules.lines().any(|written| written.trim() == line), "expected {line:?} in\n{rules}");
        }
        assert!(!rules.contains("masquerade") && !rules.contains("nfproto"), "{rules}");
    }
}
