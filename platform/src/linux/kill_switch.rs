//! The kill switch, in two layers: an nftables table, and a routing table that rejects packets.
//!
//! The kill switch still holds if a firewall flushes the first layer, or a network manager the
//! second, while no node is running to restore it. Both layers stay when the node ends for any
//! reason. Only [`open`] and a reboot remove them.

use std::io;

use anyhow::{Error, Result, anyhow};

use super::mark::MARK;
use super::netlink::Netlink;
use super::nftables::{self, Baseline};
use crate::host::{ExitScope, KillSwitch, Table};

/// Multicast and broadcast addresses of a local network, which routers do not forward.
const LAN_GROUPS: [&str; 4] = [
    "224.0.0.0/24",
    "255.255.255.255/32",
    "fe80::/10",
    "ff02::/16",
];
/// Rules for DHCP and neighbour discovery.
const ADDRESS_CONFIGURATION: [&str; 3] = [
    "udp sport 68 udp dport 67 accept",
    "udp sport 546 udp dport 547 accept",
    "icmpv6 type { nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert, \
     mld-listener-report, mld-listener-done, mld2-listener-report } accept",
];

/// Replaces the nftables rules. [`hold_routes`] adds the second layer.
pub(super) async fn set_rules(plan: &KillSwitch) -> Result<()> {
    nftables::apply(&ruleset(plan)).await.map_err(rules_error)
}

/// Sets the nftables rules again if another program has changed them. Returns whether it has.
pub(super) async fn hold_rules(plan: &KillSwitch, baseline: &mut Baseline) -> Result<bool> {
    baseline
        .hold(&plan.name, &ruleset(plan))
        .await
        .map_err(rules_error)
}

/// Sets the routes, which reject the whole scope except what bypasses the table of the `mesh`. Returns
/// whether any was missing.
pub(super) async fn hold_routes(
    plan: &KillSwitch,
    mesh: &Table,
    netlink: &Netlink,
) -> io::Result<bool> {
    netlink
        .block(routing_table(&plan.name), MARK, mesh, plan)
        .await
}

/// Restores both layers after a reboot, even if one of them fails. Keeps the exceptions of a kill
/// switch that is still in place.
pub(super) async fn close_again(plan: &KillSwitch) -> Result<()> {
    if nftables::list(&plan.name)
        .await
        .is_some_and(|rules| rules.contains("drop"))
    {
        return Ok(());
    }
    let rules = set_rules(plan).await;
    hold_routes(
        plan,
        &Table::default(),
        &Netlink::open().map_err(routes_error)?,
    )
    .await
    .map_err(routes_error)?;
    rules
}

/// Removes both layers, even if one of them fails. Unless this process `has_set_rules`, a machine
/// without nftables has none to remove. Its owner could not even install nftables behind a closed
/// kill switch.
pub(super) async fn open(name: &str, has_set_rules: bool) -> Result<()> {
    let mut rules = nftables::apply(&nftables::removal(name))
        .await
        .map_err(rules_error);
    if rules.is_err() && !has_set_rules && nftables::list(name).await.is_none() {
        rules = Ok(());
    }
    let routes = Netlink::open()
        .map_err(routes_error)?
        .undivert(routing_table(name))
        .await;
    rules.and(routes.map_err(routes_error))
}

/// The number of the routing table: "HK" and a hash of the name, because nothing else may be
/// readable. Later versions must find the same table.
fn routing_table(name: &str) -> u32 {
    let hash = name.bytes().fold(0_u16, |hash, byte| {
        hash.wrapping_mul(31).wrapping_add(byte.into())
    });
    let [high, low] = hash.to_be_bytes();
    u32::from_be_bytes([b'H', b'K', high, low])
}

/// Two chains that accept packets to this machine and its containers, into the mesh and, if
/// allowed, to local networks. This machine may also send the datagrams that carry the mesh, and
/// configure its addresses. It may also forward packets from the mesh, and across a bridge. All
/// other packets within the scope are dropped.
fn ruleset(plan: &KillSwitch) -> String {
    let mesh = plan
        .interface
        .as_ref()
        .map(|interface| format!(", \"{interface}\""))
        .unwrap_or_default();
    let to_mesh = format!("oifname {{ \"lo\"{mesh} }} accept");
    let from_mesh = plan
        .interface
        .iter()
        .map(|interface| format!("iifname \"{interface}\" accept"));

    // The node marks the datagrams that carry the mesh.
    let mut output = vec![to_mesh.clone(), format!("meta mark {MARK:#x} accept")];
    output.extend(ADDRESS_CONFIGURATION.map(String::from));
    let forward = from_mesh
        .chain([to_mesh])
        .chain(nftables::accept_bridged(&plan.bridges))
        .collect();

    let containers = nftables::container_interfaces(&plan.bridges);
    let chains = [("output", output), ("forward", forward)].map(|(hook, mut rules)| {
        rules.extend(
            containers
                .iter()
                .map(|containers| format!("oifname {containers} accept")),
        );
        rules.extend(verdicts(plan));
        nftables::chain(hook, &format!("filter hook {hook} priority filter"), rules)
    });
    nftables::table(&plan.name, &chains)
}

/// The last rules of a chain, which decide by the destination.
fn verdicts(plan: &KillSwitch) -> Vec<String> {
    let mut rules = vec![];
    let lan = plan.lan.iter().flat_map(|lan| {
        let groups = LAN_GROUPS.iter().filter_map(|group| group.parse().ok());
        nftables::by_destination(
            &lan.iter().copied().chain(groups).collect::<Vec<_>>(),
            "accept",
        )
    });

    match &plan.scope {
        ExitScope::Only(prefixes) => {
            rules.extend(lan);
            rules.extend(nftables::by_destination(prefixes, "counter drop"));
        }
        ExitScope::Except(prefixes) => {
            // A name server among the exceptions would send all our queries to the internet.
            if plan.lan.is_some() || !prefixes.is_empty() {
                rules.push("meta l4proto { tcp, udp } th dport { 53, 853 } drop".to_owned());
            }
            rules.extend(lan);
            rules.extend(nftables::by_destination(prefixes, "accept"));
            rules.push("counter drop".to_owned());
        }
    }
    rules
}

fn rules_error(reason: String) -> Error {
    anyhow!(
        "cannot set the rules that block traffic outside the exit: {reason}; they need nftables \
         (`apt install nftables`)"
    )
}

fn routes_error(error: io::Error) -> Error {
    anyhow!("cannot change the routes that block traffic outside the exit: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "hopmesh-home-exit";

    fn plan(lan: Option<&[&str]>) -> KillSwitch {
        KillSwitch {
            name: TABLE.to_owned(),
            interface: Some("hm-home".to_owned()),
            lan: lan.map(|lan| lan.iter().map(|prefix| prefix.parse().unwrap()).collect()),
            gateways: vec![],
            bridges: vec![],
            scope: ExitScope::ALL,
        }
    }

    #[test]
    fn only_mesh_traffic_and_address_configuration_pass() {
        let expected = r#"table inet hopmesh-home-exit
delete table inet hopmesh-home-exit
table inet hopmesh-home-exit {
	chain output {
		type filter hook output priority filter; policy accept;
		oifname { "lo", "hm-home" } accept
		meta mark 0x484d accept
		udp sport 68 udp dport 67 accept
		udp sport 546 udp dport 547 accept
		icmpv6 type { nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert, mld-listener-report, mld-listener-done, mld2-listener-report } accept
		counter drop
	}
	chain forward {
		type filter hook forward priority filter; policy accept;
		iifname "hm-home" accept
		oifname { "lo", "hm-home" } accept
		counter drop
	}
}
"#;
        assert_eq!(ruleset(&plan(None)), expected);
    }

    #[test]
    fn no_rule_accepts_the_interface_before_it_exists() {
        let rules = ruleset(&KillSwitch {
            interface: None,
            ..plan(None)
        });
        assert_eq!(
            rules.matches("oifname { \"lo\" } accept").count(),
            2,
            "{rules}"
        );
        assert!(
            !rules.contains("iifname") && !rules.contains("hm-home\""),
            "{rules}"
        );
        assert_eq!(rules.matches("counter drop").count(), 2, "{rules}");
    }

    #[test]
    fn a_split_tunnel_drops_only_its_destinations_or_all_others() {
        let prefixes = ["203.0.113.0/24", "203.0.113.7/32", "2001:db8::/32"];
        let prefixes: Vec<_> = prefixes.iter().map(|it| it.parse().unwrap()).collect();
        let of = |scope| {
            verdicts(&KillSwitch {
                scope,
                ..plan(None)
            })
        };
        assert_eq!(
            of(ExitScope::Only(prefixes.clone())),
            [
                "ip daddr { 203.0.113.0/24 } counter drop",
                "ip6 daddr { 2001:db8::/32 } counter drop"
            ]
        );
        assert_eq!(
            of(ExitScope::Except(prefixes)),
            [
                "meta l4proto { tcp, udp } th dport { 53, 853 } drop",
                "ip daddr { 203.0.113.0/24 } accept",
                "ip6 daddr { 2001:db8::/32 } accept",
                "counter drop"
            ]
        );
    }

    #[test]
    fn allowed_local_networks_pass_except_their_name_servers() {
        let rules = ruleset(&plan(Some(&["192.168.1.0/24", "fd09::/64"])));
        let names = rules.find("th dport { 53, 853 } drop").unwrap();
        let v4 = rules
            .find("ip daddr { 192.168.1.0/24, 224.0.0.0/24, 255.255.255.255/32 } accept")
            .unwrap();
        let v6 = rules
            .find("ip6 daddr { fd09::/64, fe80::/10, ff02::/16 } accept")
            .unwrap();
        assert!(
            names < v4 && v4 < v6 && v6 < rules.find("counter drop").unwrap(),
            "{rules}"
        );
        assert!(
            ruleset(&plan(Some(&[]))).contains("ip daddr { 224.0.0.0/24, 255.255.255.255/32 }")
        );
    }
}
