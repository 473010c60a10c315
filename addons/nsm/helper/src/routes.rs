//! The routes and rules of a device.
//!
//! Rules outlive their device. The number of a rule's table contains the index of the device, so
//! that old rules can be found without any state.

use std::future::ready;
use std::net::IpAddr;

use anyhow::{Context, Result};
use futures_util::{StreamExt, TryStreamExt};
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::RouteScope;
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RulePortRange};
use rtnetlink::{Handle, RouteMessageBuilder, RuleMessageBuilder};

use crate::limits::{OLD_RULES_MAX, RULES_MAX};
use crate::{Plan, Route, Rule};

const MAIN_TABLE: u32 = 254;
/// The first number of our tables: far above the numbers that people and other programs choose.
const FIRST_TABLE: u32 = 0x6800_0000;
/// The lowest metric of our routes. It exceeds those of the kernel and of DHCP clients, so an equal
/// route that the namespace already has stays in use.
const FIRST_METRIC: u32 = 2000;
/// The priority of our rules: shortly before the main table.
const PRIORITY: u32 = 32_668;

pub(crate) async fn add(netlink: &Handle, device: u32, plan: &Plan) -> Result<()> {
    remove_rules(netlink).await?;
    add_routes(netlink, device, plan, MAIN_TABLE, &plan.routes).await?;
    for (position, rule) in (0..).zip(&plan.rules) {
        let table = table_of(device, position)
            .context("the index of the interface is too high for routing policies")?;
        add_routes(netlink, device, plan, table, &rule.routes).await?;
        add_rule(netlink, table, rule)
            .await
            .with_context(|| format!("rule from {}", rule.from))?;
    }
    Ok(())
}

/// Removes our rules for devices that no longer exist.
pub(crate) async fn remove_rules(netlink: &Handle) -> Result<()> {
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let all = netlink.rule().dump().match_family(family).execute();
        let ours =
            all.try_filter_map(|rule| ready(Ok(device_of(&rule).map(|device| (device, rule)))));
        // A disabled address family has no rules.
        let rules: Vec<_> = ours
            .take(OLD_RULES_MAX)
            .try_collect()
            .await
            .unwrap_or_default();
        for (device, rule) in rules {
            if netlink
                .link()
                .dump()
                .match_ifindex(device)
                .execute()
                .try_next()
                .await
                .is_err()
            {
                netlink.rule().del(rule).execute().await?;
            }
        }
    }
    Ok(())
}

/// The owner of a namespace can choose the index of a device, so the number must not wrap around to
/// another table.
fn table_of(device: u32, position: u32) -> Option<u32> {
    device
        .checked_mul(RULES_MAX)?
        .checked_add(FIRST_TABLE + position)
}

/// The index of the device for which we have added a rule. `None` for the rules of other programs.
fn device_of(rule: &RuleMessage) -> Option<u32> {
    let device = |attribute: &RuleAttribute| {
        let RuleAttribute::Table(table) = attribute else {
            return None;
        };
        Some(table.checked_sub(FIRST_TABLE)? / RULES_MAX)
    };
    rule.attributes
        .iter()
        .find_map(device)
        .filter(|_| rule.attributes.contains(&RuleAttribute::Priority(PRIORITY)))
}

/// The metric contains the index of the device, so the routes of two wires never collide.
async fn add_routes(
    netlink: &Handle,
    device: u32,
    plan: &Plan,
    table: u32,
    routes: &[Route],
) -> Result<()> {
    for (position, Route { prefix, via }) in routes.iter().enumerate() {
        if routes[..position]
            .iter()
            .any(|earlier| earlier.prefix.trunc() == prefix.trunc())
        {
            continue;
        }
        let route = RouteMessageBuilder::<IpAddr>::new_static()
            .destination_prefix(prefix.network(), prefix.prefix_len());
        let route = match via.filter(|_| plan.is_ethernet) {
            Some(via) => route.gateway(via).onlink(),
            None => route.scope(RouteScope::Link),
        };
        let route = route
            .output_interface(device)
            .table_id(table)
            .priority(device.saturating_add(FIRST_METRIC));
        netlink
            .route()
            .add(route.build())
            .execute()
            .await
            .with_context(|| format!("route to {prefix}"))?;
    }
    Ok(())
}

async fn add_rule(netlink: &Handle, table: u32, rule: &Rule) -> Result<()> {
    let mut message = RuleMessageBuilder::<IpAddr>::new()
        .source_prefix(rule.from.network(), rule.from.prefix_len())
        .table_id(table)
        .priority(PRIORITY)
        .action(RuleAction::ToTable)
        .build();
    let range = |(start, end)| RulePortRange::new(start, end);
    message.attributes.extend(
        rule.protocol
            .map(|protocol| RuleAttribute::IpProtocol(protocol.into())),
    );
    message.attributes.extend(
        rule.source_ports
            .map(range)
            .map(RuleAttribute::SourcePortRange),
    );
    message.attributes.extend(
        rule.destination_ports
            .map(range)
            .map(RuleAttribute::DestinationPortRange),
    );
    Ok(netlink.rule().add(message).execute().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(priority: u32, table: u32) -> RuleMessage {
        let mut rule = RuleMessage::default();
        rule.attributes = vec![
            RuleAttribute::Priority(priority),
            RuleAttribute::Table(table),
        ];
        rule
    }

    #[test]
    fn a_table_names_its_device_and_never_wraps_around() {
        for position in [0, RULES_MAX - 1] {
            assert_eq!(
                device_of(&rule(PRIORITY, table_of(7, position).unwrap())),
                Some(7)
            );
        }
        let wraps_to_main = (
            MAIN_TABLE.wrapping_sub(FIRST_TABLE) / RULES_MAX,
            MAIN_TABLE % RULES_MAX,
        );
        assert_eq!(table_of(wraps_to_main.0, wraps_to_main.1), None);
        assert_eq!(table_of(i32::MAX as u32, 0), None);
    }

    #[test]
    fn the_rules_of_other_programs_are_never_removed() {
        assert_eq!(device_of(&rule(PRIORITY, MAIN_TABLE)), None);
        assert_eq!(
            device_of(&rule(PRIORITY + 1, FIRST_TABLE + RULES_MAX)),
            None
        );
    }
}
