//! Generates the kill switch's nftables rules as input for `nft -f -`: a single table, replaced as a whole, so that it
//! is never partly open.

use std::fmt::Write;

use ipnet::IpNet;

use crate::host::KillSwitch;
use crate::linux::mark::MARK;
use crate::linux::nftables::removal;

/// Multicast and broadcast addresses of a local network, which routers do not forward.
const LAN_V4: [&str; 2] = ["224.0.0.0/24", "255.255.255.255"];
const LAN_V6: [&str; 2] = ["fe80::/10", "ff02::/16"];

/// The rules for a plan.
pub(super) fn ruleset(plan: &KillSwitch) -> String {
    let table = &plan.name;
    let mut text = removal(table);
    // Writing to a `String` cannot fail.
    let _ = writeln!(text, "table inet {table} {{");
    output(&mut text, plan);
    forward(&mut text, plan);
    text.push_str("}\n");
    text
}

/// Traffic of this machine that may leave: to itself, into the mesh, datagrams that carry the mesh, and DHCP and
/// neighbour discovery.
fn output(text: &mut String, plan: &KillSwitch) {
    let passes = format!(
        "\t\tmeta mark {MARK:#x} accept
\t\tudp sport 68 udp dport 67 accept
\t\tudp sport 546 udp dport 547 accept
\t\ticmpv6 type {{ nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert, mld-listener-report, mld-listener-done, mld2-listener-report }} accept
"
    );
    chain(text, plan, "output", "", &passes);
}

/// Traffic that this machine forwards for others, such as its containers, may enter and leave the mesh.
fn forward(text: &mut String, plan: &KillSwitch) {
    let out = plan.interface.iter().map(|interface| format!("\t\tiifname \"{interface}\" accept\n"));
    chain(text, plan, "forward", &out.collect::<String>(), "");
}

/// A chain on a hook. It accepts packets to this machine, into the mesh and, if allowed, to local networks, as well as
/// those that the rules in `before` and `after` accept. It drops all others.
fn chain(text: &mut String, plan: &KillSwitch, hook: &str, before: &str, after: &str) {
    let mesh = plan.interface.iter().map(|interface| format!(", \"{interface}\""));
    let _ = write!(
        text,
        "\tchain {hook} {{
\t\ttype filter hook {hook} priority filter; policy accept;
{before}\t\toifname {{ \"lo\"{} }} accept
{after}",
        mesh.collect::<String>()
    );
    lan(text, plan);
    text.push_str("\t\tcounter drop\n\t}\n");
}

/// Accepts local networks, if allowed, but not DNS: their name servers would send our queries to the internet.
fn lan(text: &mut String, plan: &KillSwitch) {
    let Some(lan) = &plan.lan else { return };
    let of = |is_ipv4: bool, more: &[&str]| {
        let prefixes = lan.iter().filter(|prefix| prefix.addr().is_ipv4() == is_ipv4).map(IpNet::to_string);
        prefixes.chain(more.iter().map(ToString::to_string)).collect::<Vec<_>>().join(", ")
    };
    let _ = write!(
        text,
        "\t\tmeta l4proto {{ tcp, udp }} th dport {{ 53, 853 }} drop
\t\tip daddr {{ {} }} accept
\t\tip6 daddr {{ {} }} accept
",
        of(true, &LAN_V4),
        of(false, &LAN_V6)
    );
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
        let rules = ruleset(&KillSwitch { interface: None, ..plan(None) });
        assert_eq!(rules.matches("oifname { \"lo\" } accept").count(), 2, "{rules}");
        assert!(!rules.contains("iifname") && !rules.contains("hm-home\""), "{rules}");
        assert_eq!(rules.matches("counter drop").count(), 2, "{rules}");
    }

    #[test]
    fn allowed_local_networks_pass_except_their_name_servers() {
        let rules = ruleset(&plan(Some(&["192.168.1.0/24", "fd09::/64"])));
        let names = rules.find("th dport { 53, 853 } drop").unwrap();
        let v4 = rules.find("ip daddr { 192.168.1.0/24, 224.0.0.0/24, 255.255.255.255 } accept").unwrap();
        let v6 = rules.find("ip6 daddr { fd09::/64, fe80::/10, ff02::/16 } accept").unwrap();
        assert!(names < v4 && v4 < v6 && v6 < rules.find("counter drop").unwrap(), "{rules}");
        assert!(ruleset(&plan(Some(&[]))).contains("ip daddr { 224.0.0.0/24, 255.255.255.255 }"));
    }
}
