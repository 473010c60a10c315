//! Rejects the packets for the mesh that would leave through a router.
//!
//! A running node fences off the subnets that it does not accept. When it ends, a table of its own
//! fences off all its prefixes, until the node's rules replace that table.
//!
//! No process follows the machine into its next network, so the rules ask the kernel for each
//! packet's next hop. They pass packets for neighbours, the gateway, tunnels and name servers, and
//! replies to connections from outside the mesh.

use anyhow::Result;
use ipnet::IpNet;

use super::ruleset::family;
use super::switch::Switch;
use super::{rules_error, servers, translation};
use crate::host::{Fence, Journal, JournalFile};
use crate::linux::nftables::{self, by_destination, chain};
use crate::mark::MARK;

const JOURNAL: JournalFile = JournalFile {
    name: "fence",
    subject: "for the fence",
    remedy: "start the node, which writes it again",
};

/// On other links than Ethernet, such as PPP, even a default route has no gateway. Each destination
/// is then its own next hop, like a neighbour.
const HAS_NEIGHBOURS: &str = "meta oiftype ether";

/// Records the fence that [`close`] sets.
pub(in crate::linux) fn save(fence: &Fence, journal: &dyn Journal) -> Result<()> {
    if JOURNAL.read(journal).ok().flatten().as_ref() != Some(fence) {
        JOURNAL.write(journal, fence)?;
    }
    Ok(())
}

/// Sets the recorded fence. Returns whether there is one. `shared` lists the switches that stay on
/// for a container engine.
pub(super) async fn close(journal: &dyn Journal, shared: &[Switch]) -> Result<bool> {
    let Some(fence) = JOURNAL.read::<Fence>(journal)? else {
        return Ok(false);
    };
    let mut rules = chains(&fence, &[&fence.ranges[..], &fence.subnets].concat());
    let translations = translation::find(&fence).await;
    rules.extend(servers::close_ports(
        &fence.closed_ports,
        &translations,
        &[],
    ));
    rules.extend(forward_only_containers(shared));
    let table = nftables::table(&table_name(&fence.network), &rules);
    nftables::apply(&table).await.map_err(rules_error)?;
    Ok(true)
}

/// Removes the fence of a network and its record, which may be lost. Returns whether it was in
/// place.
pub(in crate::linux) async fn open(network: &str, journal: Option<&dyn Journal>) -> Result<bool> {
    let table = table_name(network);
    let is_closed = nftables::list(&table).await.is_some();
    if is_closed {
        let removal = nftables::removal(&table);
        nftables::apply(&removal).await.map_err(rules_error)?;
    }
    journal.map(|it| JOURNAL.clear(it)).transpose()?;
    Ok(is_closed)
}

/// The table of a stopped node. No network's name contains an underscore.
pub(super) fn table_name(network: &str) -> String {
    format!("hopmesh-{network}_fence")
}

/// The sets and chains that fence off `prefixes`.
pub(super) fn chains(fence: &Fence, prefixes: &[IpNet]) -> Vec<String> {
    if prefixes.is_empty() {
        return vec![];
    }
    let mut rules = vec![
        "meta oiftype loopback accept".to_owned(),
        "meta oifkind { \"tun\", \"wireguard\" } accept".to_owned(),
        format!("meta mark {MARK:#x} accept"),
    ];
    let mut chains = vec![];
    for (ip, kind) in [("ip", "ipv4_addr"), ("ip6", "ipv6_addr")] {
        // nft cannot compare two fields, so a set holds the next hop.
        chains.push(format!(
            "\tset {ip}_hops {{ type {kind}; size 65535; flags dynamic,timeout; timeout 1s; }}\n"
        ));
        rules.push(format!(
            "{HAS_NEIGHBOURS} update @{ip}_hops {{ rt {ip} nexthop }} {ip} daddr @{ip}_hops accept"
        ));
    }

    let is_dns = nftables::is_dns();
    let servers = Vec::from_iter(fence.name_servers.iter().copied().map(IpNet::from));
    rules.extend(by_destination(&servers, &format!("{is_dns} accept")));
    // The machine may move to a network whose name servers the node has never seen. If the gateway
    // lies in an approved subnet, they can be anywhere in that subnet.
    for subnet in &fence.subnets {
        let ip = family(subnet.addr());
        rules.push(format!(
            "{HAS_NEIGHBOURS} {ip} daddr {subnet} rt {ip} nexthop {subnet} {is_dns} accept"
        ));
    }

    let reject = "reject with icmpx admin-prohibited";
    for range in &fence.ranges {
        let ip = family(range.addr());
        rules.push(format!("ct original {ip} daddr {range} {reject}"));
    }
    rules.extend(["ct direction reply accept", reject].map(String::from));

    chains.push(nftables::regular_chain("fenced", rules));
    for hook in ["output", "forward"] {
        chains.push(chain(
            &format!("fence_{hook}"),
            &format!("filter hook {hook} priority filter"),
            by_destination(prefixes, "goto fenced"),
        ));
    }
    chains
}

/// A container engine that has found forwarding on does not restrict it, so neighbours could route
/// through this machine.
fn forward_only_containers(shared: &[Switch]) -> Option<String> {
    let families = shared.iter().filter_map(|switch| switch.family());
    let drops = Vec::from_iter(families.map(|family| format!("meta nfproto {family} drop")));
    let passes = [
        "meta iifkind \"bridge\" accept".to_owned(),
        "meta oifkind \"bridge\" accept".to_owned(),
        format!("meta mark {MARK:#x} accept"),
    ];
    let kind = "filter hook forward priority filter + 10";
    (!drops.is_empty()).then(|| chain("others", kind, passes.into_iter().chain(drops)))
}
