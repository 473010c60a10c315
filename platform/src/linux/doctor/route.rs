//! Checks that packets for the mesh are routed to its interface, through our routing table and its
//! rule.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::outcome::Outcome;
use crate::subprocess;

/// Maximum number of prefixes that are tried, because each one runs a program.
const PROBES_MAX: usize = 16;

/// A route in the output of `ip -j route`, reduced to the fields that we need.
#[derive(Debug, Deserialize)]
struct Route {
    dst: String,
    dev: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    /// `None` for the main table.
    table: Option<String>,
}

/// A rule in the output of `ip -j rule`.
#[derive(Debug, Deserialize)]
struct Rule {
    #[serde(skip)]
    is_ipv6: bool,
    table: Option<String>,
}

/// Checks that the network's ranges (`ours`) are routed to `interface`, and that no other route or
/// rule conflicts.
#[must_use]
pub fn check_routes(ours: &[IpNet], interface: &str) -> Outcome {
    let mut routes = Vec::new();
    let mut rules = Vec::new();
    for family in ["-4", "-6"] {
        let read = |words: &[&str]| subprocess::run("ip", &[&["-j", family], words].concat());
        let part = read(&["route", "show", "table", "all"]).and_then(|text| parse(&text));
        match part.and_then(|part| Ok((part, parse::<Rule>(&read(&["rule", "show"])?)?))) {
            Ok((some_routes, some_rules)) => {
                routes.extend(some_routes);
                rules.extend(some_rules.into_iter().map(|rule| Rule {
                    is_ipv6: family == "-6",
                    ..rule
                }));
            }
            Err(why) => return Outcome::skipped(format!("cannot read the routes: {why}")),
        }
    }

    let tables = judge(&routes, &rules, ours, interface);
    if matches!(tables, Outcome::Failed { .. }) {
        return tables;
    }
    probes(&routes, interface)
        .find_map(|address| diverted(address, interface))
        .unwrap_or(tables)
}

/// The interface of the default route, if there is one.
#[must_use]
pub fn default_interface() -> Option<String> {
    ["-4", "-6"].into_iter().find_map(|family| {
        let text = subprocess::run("ip", &["-j", family, "route", "show", "default"]).ok()?;
        let routes: serde_json::Value = serde_json::from_str(&text).ok()?;
        Some(routes.get(0)?.get("dev")?.as_str()?.to_owned())
    })
}

/// One address from each prefix that is routed to the mesh, unless a longer prefix of our table
/// contains it.
fn probes<'a>(routes: &'a [Route], interface: &'a str) -> impl Iterator<Item = IpAddr> + 'a {
    let is_ours = move |route: &&Route| {
        route.kind.is_none()
            && route.table.as_deref() != Some("local")
            && route.dev.as_deref() == Some(interface)
    };
    let probe = move |route: &Route| {
        let prefix = destination(&route.dst)?;
        let address = prefix.hosts().next_back()?;
        let others = routes.iter().filter(|other| other.table == route.table);
        let mut others = others.filter_map(|other| destination(&other.dst));
        let is_shadowed = others
            .any(|other| other.contains(&address) && other.prefix_len() > prefix.prefix_len());
        (!is_shadowed).then_some(address)
    };
    routes
        .iter()
        .filter(is_ours)
        .filter_map(probe)
        .take(PROBES_MAX)
}

/// Asks the kernel for the route to an address. Our table has no effect if an earlier rule selects
/// another one.
fn diverted(address: IpAddr, interface: &str) -> Option<Outcome> {
    let answer = subprocess::run("ip", &["-j", "route", "get", &address.to_string()])
        .and_then(|text| parse(&text));
    let route: Option<Route> = answer.ok().and_then(|mut routes| routes.pop());
    let dev = route
        .and_then(|route| route.dev)
        .unwrap_or_else(|| "nowhere".to_owned());
    (dev != interface && dev != "lo").then(|| {
        Outcome::failed(
            format!(
                "{address} is routed to {dev} instead of {interface}, because a rule of \
                another program comes first"
            ),
            "find that rule with `ip rule`, and remove it or give it a priority above 30001",
        )
    })
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, String> {
    // Without routes, the output of `ip` is empty.
    if text.trim().is_empty() {
        return Ok(vec![]);
    }
    serde_json::from_str(text).map_err(|error| format!("cannot parse the output of ip: {error}"))
}

fn judge(routes: &[Route], rules: &[Rule], ours: &[IpNet], interface: &str) -> Outcome {
    let mut found = Vec::new();
    for prefix in ours {
        // If this machine is attached to a network with the same addresses, the daemon reports that
        // and adds a `throw` route, which leaves these addresses to other tables.
        let leads = |route: &&Route| {
            let is_way =
                route.dev.as_deref() == Some(interface) || route.kind.as_deref() == Some("throw");
            is_way && destination(&route.dst).is_some_and(|to| to.contains(prefix))
        };
        let is_ipv6 = prefix.addr().is_ipv6();
        let looks_there = |table: &String| {
            rules
                .iter()
                .any(|rule| rule.is_ipv6 == is_ipv6 && rule.table.as_ref() == Some(table))
        };

        let restart = "restart the daemon, which sets it, and stop other programs from removing it";
        match routes.iter().find(leads).map(|route| &route.table) {
            None => found.push(Outcome::failed(
                format!("there is no route for {prefix} to {interface}"),
                restart,
            )),
            Some(Some(table)) if !looks_there(table) => found.push(Outcome::failed(
                format!("no rule selects table {table}, which contains the route for {prefix}"),
                restart,
            )),
            Some(_) => {}
        }

        found.extend(
            routes
                .iter()
                .filter_map(|route| clash(route, *prefix, interface)),
        );
    }

    Outcome::worst(found, || {
        let ours = ours
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(" and ");
        Outcome::ok(format!(
            "{ours} are routed to {interface}, and no other route conflicts"
        ))
    })
}

fn clash(route: &Route, prefix: IpNet, interface: &str) -> Option<Outcome> {
    let to = destination(&route.dst)?;
    let dev = route.dev.as_deref().unwrap_or("nowhere");
    let is_local = matches!(
        route.kind.as_deref(),
        Some("local" | "broadcast" | "multicast" | "anycast")
    );
    // `unreachable` and `throw` routes belong to our own table, where the routes into the interface
    // take precedence.
    if matches!(route.kind.as_deref(), Some("unreachable" | "throw"))
        || dev == interface
        || to.prefix_len() == 0
        || (is_local && dev == "lo")
    {
        return None;
    }

    // Our own table takes precedence, so no mesh packet leaves unencrypted. Hotels and VPNs claim
    // wider networks, and use little of them.
    prefix.contains(&to).then(|| {
        Outcome::warning(
            format!("{to} is routed to {dev}, although it belongs to the network's range {prefix}"),
            "if a machine there has the address of a member, give the member another one with \
             `hopmesh assign`",
        )
    })
}

/// Parses a prefix, or a single address as a prefix.
fn destination(text: &str) -> Option<IpNet> {
    text.parse()
        .ok()
        .or_else(|| text.parse().ok().map(|address: IpAddr| address.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: &str = r#"[{"dst":"default","gateway":"192.168.1.1","dev":"eth0","flags":[]},
        {"dst":"10.77.0.0/16","dev":"hm-home","scope":"link","prefsrc":"10.77.0.1","flags":[]},
        {"dst":"192.168.1.0/24","dev":"eth0","protocol":"kernel","flags":[]},
        {"type":"local","dst":"10.77.0.1","dev":"hm-home","table":"local","flags":[]},
        {"type":"broadcast","dst":"10.77.255.255","dev":"hm-home","table":"local","flags":[]}"#;

    fn judged(more: &str) -> Outcome {
        let routes = parse(&format!("{HEALTHY}{more}]")).unwrap();
        judge(&routes, &[], &["10.77.0.0/16".parse().unwrap()], "hm-home")
    }

    #[test]
    fn a_route_in_the_networks_range_is_named() {
        assert_eq!(judged("").word(), "ok");
        for dst in ["10.77.0.0/16", "10.77.4.0/24", "10.77.0.9"] {
            let outcome = judged(&format!(r#",{{"dst":"{dst}","dev":"wlan0","flags":[]}}"#));
            assert_eq!(outcome.word(), "warning", "{dst}");
            assert!(
                outcome.reason().contains(dst) && outcome.reason().contains("wlan0"),
                "{outcome:?}"
            );
        }
        let wide = judged(r#",{"dst":"10.0.0.0/8","dev":"tun0","flags":[]}"#);
        assert_eq!(wide.word(), "ok", "{wide:?}");
        assert_eq!(
            judged(r#",{"dst":"10.78.0.0/16","dev":"tun0","flags":[]}"#).word(),
            "ok"
        );
    }

    #[test]
    fn a_missing_route_is_reported() {
        let outcome = judge(
            &parse("").unwrap(),
            &[],
            &["fd12::/48".parse().unwrap()],
            "hm-home",
        );
        assert!(
            outcome.word() == "failed" && outcome.reason().contains("fd12::/48"),
            "{outcome:?}"
        );
        assert!(parse::<Route>("no JSON").is_err());
    }

    #[test]
    fn a_missing_rule_is_reported() {
        let routes = r#"[{"dst":"10.77.0.0/16","dev":"hm-home","table":"1212","scope":"link","flags":[]},
            {"type":"unreachable","dst":"10.77.0.0/16","table":"1212","metric":4294967295,"flags":[]}]"#;
        let judged = |rules: &str| {
            let routes = parse(routes).unwrap();
            let rules = parse(rules).unwrap();
            judge(
                &routes,
                &rules,
                &["10.77.0.0/16".parse().unwrap()],
                "hm-home",
            )
        };
        let ours = r#"{"priority":30000,"not":null,"src":"all","fwmark":"0x484d","table":"1212"}"#;
        assert_eq!(judged(&format!("[{ours}]")).word(), "ok");
        let missed = judged(r#"[{"priority":32766,"src":"all","table":"main"}]"#);
        assert!(
            missed.word() == "failed" && missed.reason().contains("1212"),
            "{missed:?}"
        );
    }
}
