//! Generates our nftables rules.
//!
//! Linux accepts packets for any of its addresses on any interface (the weak host model of RFC 1122
//! section 3.3.4.2). Without our rules, neighbours on a local network could connect to services at
//! a mesh address.
//!
//! ```text
//! mesh ──▶ prerouting: DNAT to the real subnet ──▶ forward: members to the subnet ──▶ postrouting: SNAT ──▶ subnet
//! ```

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use wire::record::AdvertisedRoute;
use wire::service::Protocol;

use super::switch::Switch;
use super::{ForwardingPlan, container_dns, servers};
use crate::host::{PortRedirect, ResolverPlan, ServiceRedirect};
use crate::linux::mark::MARK;
use crate::linux::nftables::{self, accept_bridged, chain, container_interfaces};
use crate::mark::REPLY_MARK;

/// The local ports that have just sent a query to our DNS server. If the set is full, musl's copies
/// pass.
const ASKERS: &str = "\tset askers { type inet_service; size 65535; flags dynamic,timeout; \
    timeout 1s; gc-interval 10s; }\n";
/// Offset of a DNS query's name from the UDP header, in bytes (RFC 1035 section 4.1).
const NAME_OFFSET: usize = 20;
/// The most bytes before the zone in a name that the rules recognise. This covers every short name,
/// and keeps all offsets below 256, the limit of older kernels.
const PREFIX_LENGTH_MAX: usize = 76;
/// The most bytes that nft compares in one expression.
const MATCH_LENGTH_MAX: usize = 16;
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

    if !plan.port_redirects.is_empty() {
        chains.push(redirect_dns(plan));
    }
    if !plan.service_redirects.is_empty() {
        chains.push(redirect_services(&plan.service_redirects));
    }
    if let Some(resolver) = &plan.resolver {
        let refusals = plan.port_redirects.iter().filter_map(redirect_refusal);
        let rules = refusals.chain(confine_names(resolver));
        chains.extend([
            ASKERS.to_owned(),
            chain("names", "filter hook output priority raw", rules),
        ]);
    }
    chains.extend(container_dns::chains(plan));
    chains.extend(servers::chains(plan));

    if !plan.served.is_empty() {
        chains.extend([
            forward(plan),
            drop_others(plan, off, shared),
            translate(plan),
            enter_mesh(plan),
        ]);
    } else if plan.has_refused_routes {
        // Another program may have turned on forwarding.
        chains.push(enter_mesh(plan));
    }

    nftables::table(&plan.table(), &chains)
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
    for (prefixes, verdict) in [(&plan.beside, "accept"), (&plan.confined, "drop")] {
        // The elements of a set must not overlap.
        for set in IpNet::aggregate(prefixes).chunk_by(|a, b| family(a.addr()) == family(b.addr()))
        {
            let elements: Vec<String> = set.iter().map(IpNet::to_string).collect();
            rules.push(format!(
                "{} daddr {{ {} }} {verdict}",
                family(set[0].addr()),
                elements.join(", ")
            ));
        }
    }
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
    // The replies pass the kill switch of this network, but not that of another.
    let mark = if plan.has_exit { MARK } else { REPLY_MARK };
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
    let arriving = plan
        .nearby
        .iter()
        .filter(has_own)
        .map(remember)
        .chain([restore.clone()]);

    chain(
        "visitors",
        "filter hook prerouting priority mangle + 1",
        arriving,
    ) + &chain("returning", "route hook output priority mangle", [restore])
}

/// Redirects DNS queries to the port of our server. Many machines run another DNS server that
/// occupies port 53 at every address. The port is rewritten between the sockets and all other
/// rules, so that firewalls and connection tracking see port 53.
fn redirect_dns(plan: &ForwardingPlan) -> String {
    let redirects = &plan.port_redirects;
    let mut queries = vec![skip_other_ports(
        "dport",
        redirects.iter().map(|it| it.asked.port()),
    )];
    let mut replies = vec![skip_other_ports(
        "sport",
        redirects.iter().map(|it| it.port),
    )];

    for PortRedirect { asked, port } in redirects {
        let own = asked.ip();
        let ip = family(own);
        let asked = asked.port();

        // Only this machine may query a loopback address. Other addresses also serve the permitted
        // clients in the mesh, and containers.
        let clients = plan
            .dns_clients
            .iter()
            .filter(|it| family(it.addr()) == ip && !own.is_loopback());
        let from_mesh =
            clients.map(|client| format!("iifname \"{}\" {ip} saddr {client}", plan.interface));
        let containers = if own.is_loopback() {
            None
        } else {
            container_interfaces(&plan.bridges)
        };
        let from_containers = containers.map(|containers| format!("iifname {containers}"));
        for from in from_mesh
            .chain(from_containers)
            .chain(["iifname \"lo\"".to_owned()])
        {
            let query =
                |l4| format!("{from} {ip} daddr {own} {l4} dport {asked} {l4} dport set {port}");
            queries.extend(["udp", "tcp"].map(query));
        }

        let reply = |l4| format!("{ip} saddr {own} {l4} sport {port} {l4} sport set {asked}");
        replies.extend(["udp", "tcp"].map(reply));
    }

    chain("asked", "filter hook input priority security + 10", queries)
        + &chain("answered", "filter hook output priority raw", replies)
}

/// Redirects published ports to our proxies, in the same way as [`redirect_dns`] and after it.
/// Packets that are sent to a proxy's own port are dropped, because the access policy and firewalls
/// know only the published one.
fn redirect_services(redirects: &[ServiceRedirect]) -> String {
    let ports = redirects
        .iter()
        .flat_map(|it| [it.published.port(), it.port]);
    let mut requests = vec![skip_other_ports("dport", ports)];
    let mut replies = vec![skip_other_ports(
        "sport",
        redirects.iter().map(|it| it.port),
    )];

    for ServiceRedirect {
        protocol,
        published,
        port,
    } in redirects
    {
        let own = published.ip();
        let ip = family(own);
        let published = published.port();
        let l4 = match protocol {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        };

        // `accept` ends the chain, or the next rule would drop the redirected packet.
        requests.push(format!(
            "{ip} daddr {own} {l4} dport {published} {l4} dport set {port} accept"
        ));
        requests.push(format!("{ip} daddr {own} {l4} dport {port} drop"));
        replies.push(format!(
            "{ip} saddr {own} {l4} sport {port} {l4} sport set {published} accept"
        ));
    }

    chain(
        "requests",
        "filter hook input priority security + 11",
        requests,
    ) + &chain("replies", "filter hook output priority raw", replies)
}

/// Restores the asked port in the ICMP error that a query causes after the node has been killed.
/// Otherwise, the client's socket would miss the error, and glibc would wait 5 s before it tries
/// the next server. The error quotes the port at byte
/// 30. Its unused bytes 4 and 5 take the difference, which keeps the checksum valid (RFC 792).
fn redirect_refusal(&PortRedirect { asked, port }: &PortRedirect) -> Option<String> {
    let own = Some(asked.ip()).filter(|own| own.is_ipv4() && own.is_loopback())?;
    let asked = asked.port();
    let difference = port.checked_sub(asked)?;
    Some(format!(
        "icmp type destination-unreachable ip saddr {own} @th,240,16 {port} @th,240,16 set \
         {asked} @th,32,16 set {difference}"
    ))
}

/// Drops musl's copies of a query for a name in our zone. musl sends each query from one socket to
/// all servers, ours first, and takes the first response, so their NXDOMAIN would overtake our
/// answer. Other programs use a socket for each server, and are not affected.
///
/// Dropping the copies of all queries would need far fewer rules, but would leave musl without DNS
/// after the node has been killed.
fn confine_names(resolver: &ResolverPlan) -> Vec<String> {
    let Some(name) = resolver.zones.first() else {
        return vec![];
    };
    let mut rules = vec![
        "th dport != 53 accept".to_owned(),
        "meta l4proto != udp accept".to_owned(),
    ];
    for server in &resolver.servers {
        rules.push(format!(
            "{} daddr {server} update @askers {{ udp sport }} accept",
            family(*server)
        ));
    }
    rules.push("udp sport != @askers accept".to_owned());
    rules.extend(
        zone_matches(name.as_str())
            .iter()
            .map(|name| format!("{name} drop")),
    );
    rules
}

/// Conditions of which one holds if a DNS query over UDP is for a name in a zone. nft can only
/// compare bytes at a fixed offset, so each position of the zone in a name has its own.
pub(super) fn zone_matches(name: &str) -> Vec<String> {
    let mut zone = vec![];
    for label in name.split('.').chain([""]) {
        zone.push(format!("{:02x}", label.len()));
        zone.extend(label.bytes().map(|byte| format!("{byte:02x}")));
    }
    let mut conditions = vec![];
    for start in NAME_OFFSET..=NAME_OFFSET + PREFIX_LENGTH_MAX {
        let parts = (start..)
            .step_by(MATCH_LENGTH_MAX)
            .zip(zone.chunks(MATCH_LENGTH_MAX));
        let matches: Vec<String> = parts
            .map(|(at, bytes)| format!("@th,{},{} 0x{}", at * 8, bytes.len() * 8, bytes.concat()))
            .collect();
        conditions.push(matches.join(" "));
    }
    conditions
}

/// Every packet of the machine passes the chains that redirect, so the first rule ends them for all
/// other ports.
fn skip_other_ports(field: &str, ports: impl Iterator<Item = u16>) -> String {
    let ports: BTreeSet<u16> = ports.collect();
    let others: Vec<String> = ports
        .iter()
        .map(|port| format!("th {field} != {port}"))
        .collect();
    format!("{} accept", others.join(" "))
}

/// Accepts and marks our forwarded packets. The mark prevents the rules of another network on this
/// machine from dropping them. Other packets from the mesh pass only if another program has asked
/// for them. [`enter_mesh`] decides about those to the mesh.
fn forward(plan: &ForwardingPlan) -> String {
    let mesh = &plan.interface;
    let accept = format!("meta mark set {MARK:#x} accept");
    let mut rules = vec![];
    for offer in subnets(plan).chain(exits(plan)) {
        let subnet = offer.subnet();
        let ip = family(offer.prefix.addr());
        rules.push(format!(
            "iifname \"{mesh}\" oifname != \"{mesh}\" {ip} daddr {subnet} {accept}"
        ));
        // Without masquerading, the subnet has a route to the mesh and may open connections. Its
        // replies may also take another router than the requests did.
        let state = if offer.is_masqueraded {
            "ct state established,related "
        } else {
            ""
        };
        rules.push(format!(
            "iifname != \"{mesh}\" oifname \"{mesh}\" {ip} saddr {subnet} {state}{accept}"
        ));
    }

    // ICMP errors from routers on the path to a subnet.
    rules.push(format!(
        "iifname != \"{mesh}\" oifname \"{mesh}\" ct state related {accept}"
    ));
    // Requests to a published port of a container, and replies to a container.
    rules.extend(["ct status dnat accept", "ct direction reply accept"].map(String::from));
    rules.push(format!("iifname \"{mesh}\" drop"));

    // A masqueraded subnet opens no connections, even if a rule that was meant for the internet
    // gives it our address.
    rules.extend(
        container_interfaces(&plan.bridges)
            .map(|containers| format!("iifname {containers} accept")),
    );
    let closed = subnets(plan)
        .filter(|offer| offer.is_masqueraded)
        .map(AdvertisedRoute::subnet);
    rules.extend(closed.map(|subnet| {
        format!(
            "oifname \"{mesh}\" {} saddr {subnet} drop",
            family(subnet.addr())
        )
    }));

    chain("forward", "filter hook forward priority filter", rules)
}

/// Drops the packets that would not be forwarded if we had not turned on forwarding.
fn drop_others(plan: &ForwardingPlan, off: &[Switch], shared: &[Switch]) -> String {
    let mut rules: Vec<String> = accept_bridged(&plan.bridges).collect();
    if let Some(containers) = container_interfaces(&plan.bridges) {
        for family in shared.iter().filter_map(|switch| switch.family()) {
            let accept = |side| format!("meta nfproto {family} {side} {containers} accept");
            rules.extend(["iifname", "oifname"].map(accept));
        }
    }
    let were_off = off.iter().filter_map(|switch| switch.family());
    rules.extend(
        were_off.map(|family| format!("meta mark != {MARK:#x} meta nfproto {family} drop")),
    );
    chain("others", "filter hook forward priority filter + 10", rules)
}

/// Keeps other machines from opening connections into the mesh with the source addresses that a
/// router may use. It follows source NAT: packets that another program has given our address, such
/// as those of containers, could enter the mesh before we became a router.
fn enter_mesh(plan: &ForwardingPlan) -> String {
    let mut rules = vec![
        format!("oifname != \"{}\" accept", plan.interface),
        // This machine's own packets have no input interface.
        "iif 0 accept".to_owned(),
    ];
    // A router whose routes were all refused may have no connection tracking.
    if !plan.served.is_empty() {
        rules.push("ct state established,related accept".to_owned());
    }

    let routed = plan
        .served
        .iter()
        .filter(|offer| !offer.is_masqueraded)
        .map(|offer| offer.prefix);
    let sources = plan.own.iter().copied().map(IpNet::from).chain(routed);
    rules.extend(sources.map(|source| format!("{} saddr {source} accept", family(source.addr()))));
    rules.push("drop".to_owned());

    chain(
        "entering",
        "filter hook postrouting priority srcnat + 10",
        rules,
    )
}

fn translate(plan: &ForwardingPlan) -> String {
    let mesh = &plan.interface;
    let mut dnat = vec![];
    let mut snat = vec![];

    // The replies of containers return through this machine anyway, so they can see the member's
    // address.
    let containers = container_interfaces(&plan.bridges);
    let not_to_containers = containers
        .map(|names| format!("oifname != {names} "))
        .unwrap_or_default();
    for offer in subnets(plan).chain(exits(plan)) {
        let subnet = offer.subnet();
        let ip = family(offer.prefix.addr());
        let verdict = match offer.is_masqueraded {
            true => "masquerade",
            // Exempt it from the masquerading of an exit, whose prefix may contain it.
            false if exits(plan).next().is_some() => "accept",
            false => continue,
        };
        let exception = if offer.is_exit() {
            &*not_to_containers
        } else {
            ""
        };
        snat.push(format!(
            "iifname \"{mesh}\" oifname != \"{mesh}\" {exception}{ip} daddr {subnet} {verdict}"
        ));
    }

    for (prefix, behind) in plan
        .served
        .iter()
        .filter_map(|offer| Some((offer.prefix, offer.behind?)))
    {
        let ip = family(prefix.addr());
        dnat.push(format!(
            "iifname \"{mesh}\" dnat {ip} prefix to {ip} daddr map {{ {prefix} : {behind} }}"
        ));
        snat.push(format!(
            "oifname \"{mesh}\" snat {ip} prefix to {ip} saddr map {{ {behind} : {prefix} }}"
        ));
    }

    // A kernel without NAT rejects even empty chains.
    if dnat.is_empty() && snat.is_empty() {
        return String::new();
    }
    chain("prerouting", "nat hook prerouting priority dstnat", dnat)
        + &chain("postrouting", "nat hook postrouting priority srcnat", snat)
}

fn subnets(plan: &ForwardingPlan) -> impl Iterator<Item = &AdvertisedRoute> {
    plan.served.iter().filter(|offer| !offer.is_exit())
}

/// Exit routes. Their rules come last because they match every address. The fast path has already
/// checked which packets are for the internet.
fn exits(plan: &ForwardingPlan) -> impl Iterator<Item = &AdvertisedRoute> {
    plan.served.iter().filter(|offer| offer.is_exit())
}

/// The address family, as nft names it.
pub(super) fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "ip" } else { "ip6" }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            has_exit: false,
            has_refused_routes: false,
            served: offers.iter().map(offer).collect(),
            confined: vec![],
            nearby: vec![],
            beside: vec![],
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
		type filter hook forward priority filter; policy accept;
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
