//! The rules of a subnet router or an exit.
//!
//! ```text
//! mesh ──▶ prerouting: DNAT to the real subnet ──▶ forward: members to the subnet ──▶ postrouting: SNAT ──▶ subnet
//! ```

use ipnet::IpNet;
use wire::record::AdvertisedRoute;

use super::ForwardingPlan;
use super::ruleset::family;
use super::switch::Switch;
use crate::linux::nftables::{accept_bridged, chain, container_interfaces};
use crate::mark::MARK;

/// The chains for the routes that a plan serves. [`super::ruleset::ruleset`] describes the
/// arguments.
pub(super) fn chains(plan: &ForwardingPlan, off: &[Switch], shared: &[Switch]) -> Vec<String> {
    if !plan.served.is_empty() {
        vec![
            forward(plan),
            drop_others(plan, off, shared),
            translate(plan),
            enter_mesh(plan),
        ]
    } else if plan.has_refused_routes {
        // Another program may have turned on forwarding.
        vec![enter_mesh(plan)]
    } else {
        vec![]
    }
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

    // The rules of `docker` need the mark, so this chain precedes that of iptables.
    chain("forward", "filter hook forward priority filter - 1", rules)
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
