//! Turns the context of a connection into the configuration of a device. Pure functions.
//!
//! The other end may be hostile. A client never chooses anything that is configured at the
//! endpoint. An endpoint chooses the addresses and routes of the client's device, except within the
//! client's excluded prefixes. The name of a device, its bridge and its namespace come only from
//! the program at that end.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::{Context, Result, ensure};
use ipnet::IpNet;
use nsm_helper::{Plan, Route, Rule};
use nsm_protocol::connectioncontext::{self as context, ConnectionContext, IpContext, PolicyRoute};

use crate::limits::{HOST_ROUTE_LENGTH_MIN, MTU_MIN};

/// The context for a request to an endpoint: its previous answer, and the parts that a client may
/// choose. Stock endpoints return addresses and routes of the request unchecked, so those are not
/// among them.
pub(crate) fn for_endpoint(
    client: ConnectionContext,
    previous: Option<ConnectionContext>,
) -> ConnectionContext {
    let wanted = client.ip_context.unwrap_or_default();
    let mut context = previous.unwrap_or_else(|| ConnectionContext {
        ip_context: Some(IpContext {
            src_ip_required: wanted.src_ip_required,
            dst_ip_required: wanted.dst_ip_required,
            src_routes: wanted.src_routes,
            policies: wanted.policies,
            extra_prefix_request: wanted.extra_prefix_request,
            ..Default::default()
        }),
        ethernet_context: client
            .ethernet_context
            .map(|ethernet| context::EthernetContext {
                src_mac: ethernet.src_mac,
                ..Default::default()
            }),
        extra_context: client.extra_context,
        mtu: client.mtu,
        dns_context: None,
    });
    context.ip_context.get_or_insert_default().excluded_prefixes = wanted.excluded_prefixes;
    context
}

/// The lower of the path's MTU and a requested one, for which 0 means any.
pub(crate) fn mtu(path: u32, requested: u32) -> u32 {
    if requested == 0 {
        path
    } else {
        requested.max(MTU_MIN).min(path)
    }
}

/// The client's device. `excluded` must come from the client's request, not from the endpoint's
/// answer.
pub(crate) fn client(context: &ConnectionContext, excluded: &[String]) -> Result<Plan> {
    let ip = context.ip_context.clone().unwrap_or_default();
    let excluded = prefixes(excluded)?;
    let own = addresses(&ip.src_ip_addrs)?;
    let peers = addresses(&ip.dst_ip_addrs)?;
    for address in &own {
        let is_excluded = excluded
            .iter()
            .any(|prefix| prefix.contains(&address.addr()));
        ensure!(
            !is_excluded,
            "the address {address} is in an excluded prefix"
        );
    }
    let mac = context
        .ethernet_context
        .as_ref()
        .map(|ethernet| ethernet.src_mac.as_str());
    let mut plan = device(context, own, &peers, &ip.src_routes, mac)?;
    // An advertisement could add addresses and routes in an excluded prefix.
    plan.ignores_advertisements = !excluded.is_empty();
    // A shorter route stays whole: its parts would take precedence over other routes of the
    // namespace.
    plan.routes
        .retain(|route| !excluded.iter().any(|prefix| prefix.contains(&route.prefix)));
    for policy in &ip.policies {
        let rule = rule(policy, &peers)?;
        // A rule precedes the main table, so it must select only packets from this vwire's
        // addresses.
        let sources = plan.addresses.iter().map(IpNet::addr);
        for source in sources.filter(|source| policy.from.is_empty() || rule.from.contains(source))
        {
            let routes = rule
                .routes
                .iter()
                .filter(|route| route.prefix.addr().is_ipv4() == source.is_ipv4());
            plan.rules.push(Rule {
                from: source.into(),
                routes: routes.cloned().collect(),
                ..rule
            });
        }
    }
    Ok(plan)
}

/// The endpoint's device.
pub(crate) fn endpoint(context: &ConnectionContext) -> Result<Plan> {
    let ip = context.ip_context.clone().unwrap_or_default();
    let mac = context
        .ethernet_context
        .as_ref()
        .map(|ethernet| ethernet.dst_mac.as_str());
    let plan = device(
        context,
        addresses(&ip.dst_ip_addrs)?,
        &addresses(&ip.src_ip_addrs)?,
        &ip.dst_routes,
        mac,
    )?;
    Ok(Plan {
        ignores_advertisements: true,
        ..plan
    })
}

/// Whether the device would capture the node's own packets if it were in the node's namespace. The
/// kernel adds a route to the subnet of each address.
pub(crate) fn would_capture_node(plan: &Plan) -> bool {
    let routes = plan.routes.iter().map(|route| &route.prefix);
    routes
        .chain(&plan.addresses)
        .any(|prefix| prefix.prefix_len() < HOST_ROUTE_LENGTH_MIN)
}

fn device(
    context: &ConnectionContext,
    addresses: Vec<IpNet>,
    peers: &[IpNet],
    routes: &[context::Route],
    own_mac: Option<&str>,
) -> Result<Plan> {
    let off_link = peers
        .iter()
        .filter(|peer| !addresses.iter().any(|own| own.contains(&peer.addr())));
    let to_peers = off_link.map(|peer| {
        Ok(Route {
            prefix: peer.addr().into(),
            via: None,
        })
    });
    let neighbours = context.ip_context.iter().flat_map(|ip| &ip.ip_neighbors);
    Ok(Plan {
        mtu: context.mtu.try_into()?,
        mac: own_mac
            .filter(|text| !text.is_empty())
            .map(mac)
            .transpose()?,
        routes: to_peers
            .chain(routes.iter().map(|wanted| route(wanted, peers)))
            .collect::<Result<_>>()?,
        neighbours: neighbours
            .map(|neighbour| {
                Ok((
                    prefix(&neighbour.ip)?.addr(),
                    mac(&neighbour.hardware_address)?,
                ))
            })
            .collect::<Result<_>>()?,
        addresses,
        ..Plan::default()
    })
}

fn route(route: &context::Route, peers: &[IpNet]) -> Result<Route> {
    let next_hop = (!route.next_hop.is_empty())
        .then(|| prefix(&route.next_hop))
        .transpose()?;
    Ok(route_to(
        prefix(&route.prefix)?.trunc(),
        next_hop.iter().chain(peers),
    ))
}

fn route_to<'a>(prefix: IpNet, hops: impl Iterator<Item = &'a IpNet>) -> Route {
    let via = hops
        .map(IpNet::addr)
        .find(|hop| hop.is_ipv4() == prefix.addr().is_ipv4());
    Route {
        prefix,
        via: via.filter(|via| IpNet::from(*via) != prefix),
    }
}

fn rule(policy: &PolicyRoute, peers: &[IpNet]) -> Result<Rule> {
    let mut routes = policy
        .routes
        .iter()
        .map(|wanted| route(wanted, peers))
        .collect::<Result<Vec<_>>>()?;
    if routes.is_empty() {
        let families = [
            IpAddr::from(Ipv4Addr::UNSPECIFIED),
            Ipv6Addr::UNSPECIFIED.into(),
        ];
        routes.extend(families.map(|any| route_to(IpNet::new_assert(any, 0), peers.iter())));
    }
    let protocol = (!policy.proto.is_empty())
        .then(|| policy.proto.parse())
        .transpose();
    Ok(Rule {
        from: if policy.from.is_empty() {
            IpNet::default()
        } else {
            prefix(&policy.from)?
        },
        protocol: protocol.context("a protocol must be a number")?,
        source_ports: ports(&policy.src_port)?,
        destination_ports: ports(&policy.dst_port)?,
        routes,
    })
}

fn ports(text: &str) -> Result<Option<(u16, u16)>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first.parse().ok().zip(last.parse().ok());
    ensure!(
        range.is_some() || text.is_empty(),
        "{text:?} is not a range of ports"
    );
    Ok(range)
}

fn addresses(texts: &[String]) -> Result<Vec<IpNet>> {
    let addresses = prefixes(texts)?;
    for address in addresses.iter().map(IpNet::addr) {
        let is_special =
            address.is_loopback() || address.is_multicast() || address.is_unspecified();
        ensure!(!is_special, "a wire cannot have the address {address}");
    }
    Ok(addresses)
}

fn prefixes(texts: &[String]) -> Result<Vec<IpNet>> {
    texts.iter().map(|text| prefix(text)).collect()
}

/// Parses a prefix, or an address as the prefix that contains only it.
pub(crate) fn prefix(text: &str) -> Result<IpNet> {
    let prefix = text
        .parse()
        .or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    prefix
        .ok()
        .with_context(|| format!("{text:?} is not an address or a prefix"))
}

fn mac(text: &str) -> Result<[u8; 6]> {
    let bytes: Option<Vec<_>> = text
        .split(':')
        .map(|byte| u8::from_str_radix(byte, 16).ok())
        .collect();
    bytes
        .and_then(|bytes| bytes.try_into().ok())
        .with_context(|| format!("{text:?} is not a MAC address"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> ConnectionContext {
        let to = |prefix: &str| {
            vec![context::Route {
                prefix: prefix.into(),
                next_hop: String::new(),
            }]
        };
        let ip = IpContext {
            src_ip_addrs: vec!["10.0.0.1/32".into()],
            dst_ip_addrs: vec!["10.0.0.0/32".into()],
            src_routes: to("192.168.1.0/25"),
            dst_routes: to("172.16.0.0/12"),
            ip_neighbors: vec![context::IpNeighbor {
                ip: "10.0.0.9".into(),
                hardware_address: "02:00:00:00:00:09".into(),
            }],
            policies: vec![PolicyRoute {
                proto: "6".into(),
                dst_port: "80-81".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let src_mac = "02:00:00:00:00:01".into();
        let dst_mac = "02:00:00:00:00:02".into();
        let ethernet_context = Some(context::EthernetContext {
            src_mac,
            dst_mac,
            vlan_tag: 0,
        });
        ConnectionContext {
            ip_context: Some(ip),
            ethernet_context,
            mtu: 1300,
            ..Default::default()
        }
    }

    fn show(routes: &[Route]) -> Vec<String> {
        routes
            .iter()
            .map(|route| format!("{} {:?}", route.prefix, route.via))
            .collect()
    }

    #[test]
    fn each_end_gets_its_own_routes_and_mac_address() {
        let near = client(&example(), &[]).unwrap();
        let far = endpoint(&example()).unwrap();
        assert_eq!(
            show(&near.routes),
            ["10.0.0.0/32 None", "192.168.1.0/25 Some(10.0.0.0)"]
        );
        assert_eq!(
            show(&far.routes),
            ["10.0.0.1/32 None", "172.16.0.0/12 Some(10.0.0.1)"]
        );
        assert_eq!(
            (
                near.mac.unwrap()[5],
                far.mac.unwrap()[5],
                near.neighbours[0].1[5]
            ),
            (1, 2, 9)
        );
        assert_eq!(
            [0, 1, 1280, 9000].map(|requested| mtu(1400, requested)),
            [1400, 1280, 1280, 1400]
        );
    }

    #[test]
    fn the_subnet_of_an_address_counts_as_a_route() {
        let mut plan = client(&example(), &[]).unwrap();
        assert!(!would_capture_node(&plan));
        plan.addresses.push(prefix("10.0.0.1/1").unwrap());
        assert!(would_capture_node(&plan));
    }

    #[test]
    fn a_client_cannot_configure_the_endpoints_device() {
        let empty = Plan {
            ignores_advertisements: true,
            ..Plan::default()
        };
        assert_eq!(
            endpoint(&for_endpoint(example(), None)).unwrap(),
            Plan {
                mtu: 1300,
                ..empty.clone()
            }
        );
        assert_eq!(
            endpoint(&for_endpoint(example(), Some(Default::default()))).unwrap(),
            empty
        );
    }

    #[test]
    fn an_endpoint_cannot_take_excluded_prefixes_or_other_sources() {
        assert!(
            client(&example(), &["10.0.0.0/8".into()]).is_err()
                && addresses(&["127.0.0.53".into()]).is_err()
        );
        let plan = client(&example(), &["192.168.1.0/24".into()]).unwrap();
        assert_eq!(show(&plan.routes), ["10.0.0.0/32 None"]);
        assert_eq!(
            client(&example(), &["192.168.1.0/25".into()]).unwrap(),
            plan
        );
        let [rule] = &plan.rules[..] else {
            panic!("{plan:?}")
        };
        assert_eq!(
            (rule.from, rule.protocol, rule.destination_ports),
            (plan.addresses[0], Some(6), Some((80, 81)))
        );
        assert_eq!(show(&rule.routes), ["0.0.0.0/0 Some(10.0.0.0)"]);
    }
}
