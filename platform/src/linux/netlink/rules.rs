//! The routing rules that select our tables (ip-rule(8)). Each of our rules names its table, even
//! if its action needs none, so that the number of the table identifies them.
//!
//! ```text
//! 0       local addresses
//! 30000   unmarked packets: the table of the mesh. This rule moves up to stay before the rules of other VPNs.
//! 30001   unmarked packets: the table of the kill switch
//! 32766   the main table
//! ```

use std::io;
use std::net::IpAddr;

use futures_util::TryStreamExt;
use rtnetlink::packet_route::rule::{
    RuleAction, RuleAttribute, RuleFlags, RuleMessage, RulePortRange,
};
use rtnetlink::packet_route::{AddressFamily, IpProtocol};
use rustix::io::Errno;
use wire::packet::protocol::ICMPV6;

use super::{Netlink, any_change, errno, failure, is_family_off};
use crate::linux::resolver::DNS_PORTS;
use crate::mark::{MARK, REPLY_MARK};

/// Priority of the rule for the mesh, unless a rule of another VPN comes earlier.
const MESH: u32 = 30_000;
/// Priority of the kill switch's rules. They may follow those of another VPN, because they block
/// its datagrams too.
const KILL_SWITCH: u32 = MESH + 1;
/// Priority of the kernel's rule for the main table.
const MAIN: u32 = 32_766;
/// The number of the kernel's table of local addresses.
const LOCAL_TABLE: u32 = 255;
/// The ports of a DHCP client and its server.
const DHCP_CLIENT: u16 = 68;
const DHCP_SERVER: u16 = 67;

impl Netlink {
    /// Makes packets without `mark` look for a route in `table` first, also before the tables of
    /// other VPNs. The bit that distinguishes [`REPLY_MARK`] does not count. Returns whether a rule
    /// was missing.
    pub async fn divert(&self, table: u32, mark: u32) -> io::Result<bool> {
        self.set_rules(table, |_, all| {
            let mut rule = unmarked(before_rivals(all, mark).unwrap_or(MESH), mark);
            rule.attributes
                .push(RuleAttribute::FwMask(!(MARK ^ REPLY_MARK)));
            vec![rule]
        })
        .await
    }

    /// Replaces the rules for `table` with the result of `wanted`, which gets an address family
    /// and all its rules. Returns whether they were missing. A rule that only changes its priority
    /// does not count as missing, or the node would pause its repairs when another VPN reconnects
    /// often.
    pub(super) async fn set_rules(
        &self,
        table: u32,
        wanted: impl Fn(AddressFamily, &[RuleMessage]) -> Vec<RuleMessage>,
    ) -> io::Result<bool> {
        let v4 = self.set_rules_of(AddressFamily::Inet, table, &wanted).await;
        let v6 = self
            .set_rules_of(AddressFamily::Inet6, table, &wanted)
            .await;
        Ok(v4? | v6?)
    }

    /// Whether any IPv4 rule selects `table`.
    pub(in crate::linux) async fn is_selected(&self, table: u32) -> bool {
        let rules = self.dump_rules(AddressFamily::Inet).await;
        rules.is_ok_and(|rules| rules.iter().any(|rule| table_of(rule) == Some(table)))
    }

    async fn set_rules_of(
        &self,
        family: AddressFamily,
        table: u32,
        wanted: &impl Fn(AddressFamily, &[RuleMessage]) -> Vec<RuleMessage>,
    ) -> io::Result<bool> {
        let all = self.dump_rules(family).await?;
        let wanted = wanted(family, &all);
        let were_missing = all.iter().all(|rule| table_of(rule) != Some(table));

        // Add before removing, so that a rule that moves is never absent. A refused rule does not
        // keep out the others.
        let mut outcomes = vec![];
        for rule in &wanted {
            outcomes.push(self.add_rule(family, table, rule.clone()).await);
        }
        let is_added = any_change(outcomes)?;

        let is_stale = |rule: &RuleMessage| {
            table_of(rule) == Some(table)
                && wanted
                    .iter()
                    .all(|new| variable_part(new) != variable_part(rule))
        };
        for rule in all.into_iter().filter(is_stale) {
            match self.handle.rule().del(rule).execute().await {
                Ok(()) => {}
                Err(error) if errno(&error) == Some(Errno::NOENT) => {}
                Err(error) => {
                    return Err(failure(
                        &format!("removing a rule for table {table}"),
                        &error,
                    ));
                }
            }
        }
        Ok(is_added && were_missing)
    }

    async fn dump_rules(&self, family: AddressFamily) -> io::Result<Vec<RuleMessage>> {
        let mut all: Vec<RuleMessage> = match self
            .handle
            .rule()
            .dump()
            .match_family(family)
            .execute()
            .try_collect()
            .await
        {
            Ok(rules) => rules,
            Err(error) if is_family_off(errno(&error)) => vec![],
            Err(error) => return Err(failure("listing the rules", &error)),
        };
        // A kernel without this family answers with the rules of all others.
        all.retain(|rule| rule.header.family == family);
        Ok(all)
    }

    /// Returns whether the rule was added. It is not if it exists already, or if it is for IPv6 and
    /// the machine has none.
    async fn add_rule(
        &self,
        family: AddressFamily,
        table: u32,
        mut rule: RuleMessage,
    ) -> io::Result<bool> {
        rule.header.family = family;
        rule.attributes.push(RuleAttribute::Table(table));
        match self.handle.rule().add(rule).execute().await {
            Ok(()) => Ok(true),
            Err(error) if errno(&error) == Some(Errno::EXIST) => Ok(false),
            Err(error) if family == AddressFamily::Inet6 && is_family_off(errno(&error)) => {
                Ok(false)
            }
            Err(error) => Err(failure(&format!("adding a rule for table {table}"), &error)),
        }
    }
}

/// The rules of a kill switch. Like its nftables rules, they pass DHCP, and reject DNS even for
/// local networks.
pub(super) fn blocking_rules(all: &[RuleMessage], mark: u32) -> Vec<RuleMessage> {
    let only = |port| RulePortRange::new(port, port);
    let dhcp = [
        RuleAttribute::SourcePortRange(only(DHCP_CLIENT)),
        RuleAttribute::DestinationPortRange(only(DHCP_SERVER)),
        RuleAttribute::Goto(MAIN),
    ];
    let mut rules = vec![rule(KILL_SWITCH, RuleAction::Goto, &dhcp)];

    for port in DNS_PORTS {
        let dns = [
            RuleAttribute::FwMark(0),
            RuleAttribute::FwMask(mark),
            RuleAttribute::DestinationPortRange(only(port)),
        ];
        rules.push(rule(KILL_SWITCH, RuleAction::Unreachable, &dns));
    }
    rules.push(unmarked(KILL_SWITCH, mark));

    // The datagrams of another VPN now go through the mesh, so those of the mesh must not go
    // through that VPN.
    let carriers = [RuleAttribute::FwMark(mark), RuleAttribute::Goto(MAIN)];
    rules.extend(
        before_rivals(all, mark).map(|priority| rule(priority, RuleAction::Goto, &carriers)),
    );
    rules
}

/// The only rule of a kill switch whose table rejects just some prefixes.
pub(super) fn scoped_rule(mark: u32) -> RuleMessage {
    unmarked(KILL_SWITCH, mark)
}

/// Rules that reject packets to the gateways of one address family. Their routes must stay: with
/// `rp_filter`, Linux answers ARP requests only from addresses that it can route to. That lookup
/// has no protocol, so it passes these rules.
pub(super) fn gateway_rules(
    family: AddressFamily,
    gateways: &[IpAddr],
    mark: u32,
) -> Vec<RuleMessage> {
    let (icmp, prefix_length) = if family == AddressFamily::Inet {
        (IpProtocol::Icmp, 32)
    } else {
        (IpProtocol::Other(ICMPV6.into()), 128)
    };
    let of_family = |ip: &&IpAddr| ip.is_ipv4() == (family == AddressFamily::Inet);

    let mut rules = vec![];
    for gateway in gateways.iter().filter(of_family) {
        // Any user can send these. Other protocols need a raw socket.
        for protocol in [IpProtocol::Tcp, IpProtocol::Udp, IpProtocol::Sctp, icmp] {
            let selectors = [
                RuleAttribute::Destination(*gateway),
                RuleAttribute::IpProtocol(protocol),
                RuleAttribute::FwMark(0),
                RuleAttribute::FwMask(mark),
            ];
            let mut rule = rule(KILL_SWITCH, RuleAction::Unreachable, &selectors);
            rule.header.dst_len = prefix_length;
            rules.push(rule);
        }
    }
    rules
}

/// A rule that selects a table for all packets without `mark`.
fn unmarked(priority: u32, mark: u32) -> RuleMessage {
    let mut rule = rule(
        priority,
        RuleAction::ToTable,
        &[RuleAttribute::FwMark(mark)],
    );
    rule.header.flags = RuleFlags::Invert;
    rule
}

fn rule(priority: u32, action: RuleAction, attributes: &[RuleAttribute]) -> RuleMessage {
    let mut rule = RuleMessage::default();
    rule.header.action = action;
    rule.attributes = [&[RuleAttribute::Priority(priority)], attributes].concat();
    rule
}

/// A priority before the rules of all other VPNs, or `None` if there are no such rules. No fixed
/// number will do: a rule that is added without a priority, as by wg-quick, goes before all
/// existing ones.
fn before_rivals(all: &[RuleMessage], mark: u32) -> Option<u32> {
    // Our own addresses must stay local, so we never overtake the rule for them.
    let mut rules = all
        .iter()
        .skip_while(|rule| table_of(rule) != Some(LOCAL_TABLE));
    let local = priority_of(rules.next()?);
    let rival = rules.find(|rule| is_rival(rule, mark))?;
    Some(priority_of(rival).saturating_sub(1).max(local).min(MESH))
}

/// Whether another program's rule selects a table for ordinary packets, whatever their source and
/// destination.
fn is_rival(rule: &RuleMessage, mark: u32) -> bool {
    let is_selector = |attribute: &RuleAttribute| {
        !matches!(
            attribute,
            RuleAttribute::Priority(_)
                | RuleAttribute::Table(_)
                | RuleAttribute::Protocol(_)
                | RuleAttribute::SuppressPrefixLen(_)
                | RuleAttribute::SuppressIfGroup(_)
        )
    };
    let is_broad =
        rule.header.flags.contains(RuleFlags::Invert) || !rule.attributes.iter().any(is_selector);
    is_broad
        && rule.header.action == RuleAction::ToTable
        && priority_of(rule) < MAIN
        && !rule.attributes.contains(&RuleAttribute::FwMark(mark))
}

/// The part in which one of our rules can differ from an earlier one: its priority, its destination
/// and its mask.
fn variable_part(rule: &RuleMessage) -> (u32, Option<&IpAddr>, u32) {
    let mask = attribute!(rule, RuleAttribute::FwMask).map_or(u32::MAX, |mask| *mask);
    (
        priority_of(rule),
        attribute!(rule, RuleAttribute::Destination),
        mask,
    )
}

/// The kernel omits the priority 0.
fn priority_of(rule: &RuleMessage) -> u32 {
    attribute!(rule, RuleAttribute::Priority)
        .copied()
        .unwrap_or(0)
}

fn table_of(rule: &RuleMessage) -> Option<u32> {
    attribute!(rule, RuleAttribute::Table).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARK: u32 = 7;

    fn lookup(priority: u32, table: u32) -> RuleMessage {
        rule(
            priority,
            RuleAction::ToTable,
            &[RuleAttribute::Table(table)],
        )
    }

    fn among(local: u32, others: &[RuleMessage]) -> Option<u32> {
        let mut all = [
            &[
                lookup(local, LOCAL_TABLE),
                unmarked(MESH, MARK),
                lookup(MAIN, 254),
            ],
            others,
        ]
        .concat();
        all.sort_by_key(priority_of);
        before_rivals(&all, MARK)
    }

    #[test]
    fn our_rule_overtakes_other_vpns_but_not_narrow_rules_or_local_addresses() {
        assert_eq!(among(0, &[]), None);
        assert_eq!(
            among(0, &[lookup(29_998, 254), unmarked(29_999, 51_820)]),
            Some(29_997)
        );
        assert_eq!(among(0, &[unmarked(32_765, 51_820)]), Some(MESH));
        let narrow = rule(5210, RuleAction::ToTable, &[RuleAttribute::FwMark(0x80000)]);
        assert_eq!(among(0, &[narrow, lookup(5270, 52)]), Some(5269));
        assert_eq!(
            among(0, &[unmarked(100, MARK)]),
            None,
            "the rule of another mesh must not be overtaken"
        );
        assert_eq!(among(100, &[lookup(50, 9), lookup(100, 10)]), Some(100));
    }
}
