//! The routes and rules of a device.
//!
//! Rules outlive their device. The number of a rule's table contains the index of the device, so that old rules can be
//! found without any state.

use std::net::IpAddr;

use anyhow::{Context, Result, ensure};
use futures_util::TryStreamExt;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::RouteScope;
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RulePortRange};
use rtnetlink::{Handle, IpVersion, RouteMessageBuilder};

use crate::{Plan, Route, Rule};

const MAIN_TABLE: u32 = 254;
/// The first number of our tables: far above the numbers that people and other programs choose.
const FIRST_TABLE: u32 = 0x6800_0000;
const RULES_MAX: u32 = 64;
/// The lowest metric of our routes. It exceeds those of the kernel and of DHCP clients, so an equal route
/// that the namespace already has stays in use.
const FIRST_METRIC: u32 = 2000;
/// The priority of our rules: shortly before the main table.
const PRIORITY: u32 = 32_668;

pub(crate) async fn add(netlink: &Handle, device: u32, plan: &Plan) -> Result<()> {
    ensure!(plan.rules.len() <= RULES_MAX as usize, "a wire may have {RULES_MAX} routing policies");
    remove_rules(netlink).await?;
    add_routes(netlink, device, plan, MAIN_TABLE, &plan.routes).await?;
    for (position, rule) in (0..).zip(&plan.rules) {
        let table = device.checked_mul(RULES_MAX).and_then(|first| first.checked_add(FIRST_TABLE + position));
        let table = table.context("the index of the interface is too high for routing policies")?;
        add_routes(netlink, device, plan, table, &rule.routes).await?;
        add_rule(netlink, table, rule).await.with_context(|| format!("rule from {}", rule.from))?;
    }
    Ok(())
}

/// Removes our rules for devices that no longer exist.
pub(crate) async fn remove_rules(netlink: &Handle) -> Result<()> {
    for family in [IpVersion::V4, IpVersion::V6] {
        // A disabled address family has no rules.
        let rules: Vec<_> = netlink.rule().get(family).execute().try_collect().await.unwrap_or_default();
        let is_ours = |rule: &RuleMessage| rule.attributes.contains(&RuleAttribute::Priority(PRIORITY));
        for rule in rules.into_iter().filter(is_ours) {
            let Some(device) = rule.attributes.iter().find_map(device_of) else { continue };
            if netlink.link().get().match_index(device).execute().try_next().await.is_err() {
                netlink.rule().del(rule).execute().await?;
            }
        }
    }
    Ok(())
}

fn device_of(attribute: &RuleAttribute) -> Option<u32> {
    let RuleAttribute::Table(table) = attribute else { return None };
    Some(table.checked_sub(FIRST_TABLE)? / RULES_MAX)
}

/// The metric contains the index of the device, so the routes of two wires never collide.
async fn add_routes(netlink: &Handle, device: u32, plan: &Plan, table: u32, routes: &[Route]) -> Result<()> {
    for (position, Route { prefix, via }) in routes.iter().enumerate() {
        if routes[..position].iter().any(|earlier| earlier.prefix.trunc() == prefix.trunc()) {
            continue;
        }
        let route =
            RouteMessageBuilder::<IpAddr>::new().destination_prefix(prefix.network(), prefix.prefix_len())?;
        let route = match via.filter(|_| plan.is_ethernet) {
            Some(via) => route.gateway(via)?.onlink(),
            None => route.scope(RouteScope::Link),
        };
        let route =
            route.output_interface(device).table_id(table).priority(device.saturating_add(FIRST_METRIC));
        netlink.route().add(route.build()).execute().await.with_context(|| format!("route to {prefix}"))?;
    }
    Ok(())
}

async fn add_rule(netlink: &Handle, table: u32, rule: &Rule) -> Result<()> {
    let mut request = netlink.rule().add().table_id(table).priority(PRIORITY).action(RuleAction::ToTable);
    let message = request.message_mut();
    let range = |(start, end)| RulePortRange { start, end };
    message.header.family =
        if rule.from.addr().is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    message.header.src_len = rule.from.prefix_len();
    message.attributes.push(RuleAttribute::Source(rule.from.network()));
    message.attributes.extend(rule.protocol.map(|protocol| RuleAttribute::IpProtocol(protocol.into())));
    message.attributes.extend(rule.source_ports.map(range).map(RuleAttribute::SourcePortRange));
    message.attributes.extend(rule.destination_ports.map(range).map(RuleAttribute::DestinationPortRange));
    Ok(request.execute().await?)
}
