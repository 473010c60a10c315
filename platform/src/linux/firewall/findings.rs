//! The result of an inspection, and its wording for `status` and `doctor`.

use wire::record::ForwardingFault;

use super::remedy::Remedy;
use crate::firewall::Audience;
use crate::outcome::{Outcome, Trouble};

/// The traffic that the firewall drops, and the routes that the machine cannot forward.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    pub(super) obstacles: Vec<Obstacle>,
    /// The routes without a route on this machine, or whose packets the firewall drops.
    pub faults: Vec<ForwardingFault>,
    /// The reasons why rules may be missing.
    pub(super) unread: Vec<String>,
}

/// A packet that one base chain drops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Obstacle {
    pub(super) traffic: Traffic,
    /// The port or the interface.
    pub(super) target: String,
    pub(super) urgency: Urgency,
    pub(super) remedy: Remedy,
}

/// A kind of traffic. Each one has its own message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Traffic {
    Incoming,
    Outgoing,
    Forwarded,
    FromSubnet,
    FromMembers,
    Queries,
    ToMembers,
}

/// When an obstacle is a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    Never,
    IfDialled,
    /// A server listens behind it.
    IfServer,
    /// No server is known to listen behind it.
    IfExpected,
    Always,
}

impl Findings {
    /// One message for each kind of traffic that is needed and dropped, with the command that allows it.
    #[must_use]
    pub fn problems(&self, audience: Audience) -> Vec<String> {
        let sentence = |group: &Vec<&Obstacle>| {
            let Trouble { reason, to_do } = trouble(group);
            format!("The firewall {reason}. To allow them, {to_do}.")
        };
        self.urgent_groups(audience).iter().map(sentence).collect()
    }

    /// The same for `doctor`, which also mentions dropped traffic that is not needed.
    #[must_use]
    pub fn outcome(&self, audience: Audience) -> Outcome {
        let urgent = self.urgent_groups(Audience { expects_clients: true, ..audience });
        let is_server_only =
            |it: &&Obstacle| matches!(it.urgency, Urgency::IfServer | Urgency::IfExpected | Urgency::Never);
        let severity =
            if urgent.iter().flatten().all(is_server_only) { Outcome::Warning } else { Outcome::Failed };
        let outcomes = urgent.iter().map(|group| {
            let Trouble { reason, to_do } = trouble(group);
            severity(Trouble { reason: format!("the firewall {reason}"), to_do })
        });
        Outcome::worst(outcomes.collect(), || {
            if let Some(why) = self.unread.first() {
                return Outcome::skipped(format!("cannot read the rules: {why}"));
            }
            if self.obstacles.is_empty() {
                return Outcome::ok("no rule is known to drop our packets");
            }
            let closed = distinct(self.obstacles.iter().map(|it| it.target.as_str())).join(", ");
            Outcome::ok(format!("at least partly closed, which this node can do without: {closed}"))
        })
    }

    /// The obstacles of each kind of traffic that `audience` needs.
    fn urgent_groups(&self, audience: Audience) -> Vec<Vec<&Obstacle>> {
        let is_urgent = |obstacle: &&Obstacle| match obstacle.urgency {
            Urgency::Never => false,
            Urgency::IfDialled => audience.is_dialled,
            Urgency::IfServer => audience.is_server,
            Urgency::IfExpected => audience.is_server && audience.expects_clients,
            Urgency::Always => true,
        };
        let mut kinds = distinct(self.obstacles.iter().filter(is_urgent).map(|it| it.traffic));
        // The command that opens the interface also admits the queries.
        if kinds.contains(&Traffic::FromMembers) {
            kinds.retain(|kind| *kind != Traffic::Queries);
        }
        kinds
            .into_iter()
            .map(|kind| self.obstacles.iter().filter(|it| it.traffic == kind).collect())
            .collect()
    }
}

/// Describes obstacles of one kind. The reason continues the words "the firewall".
fn trouble(group: &[&Obstacle]) -> Trouble {
    let culprit = &group[0].remedy.culprit;
    let target = distinct(group.iter().map(|it| it.target.as_str())).join(" and ");
    let effect = match group[0].traffic {
        Traffic::Incoming => format!("packets to {target}, so other machines cannot connect to this one"),
        Traffic::Outgoing => format!("packets from {target}, so this machine cannot connect to others"),
        Traffic::Forwarded => {
            format!("packets forwarded for {target}, so members cannot reach anything behind this machine")
        }
        Traffic::FromSubnet => format!("connections from a subnet to members, which leave through {target}"),
        Traffic::FromMembers => format!("connections from members, which arrive on {target}"),
        Traffic::Queries => format!("DNS queries on {target}, so users of this exit cannot resolve names"),
        Traffic::ToMembers => format!("connections to members, which leave through {target}"),
    };
    let remedies = group.iter().map(|it| &it.remedy);
    let commands = remedies.clone().map(|remedy| remedy.command.as_str());
    let commands = distinct(commands.chain(remedies.clone().filter_map(|remedy| remedy.finish))).join(" && ");
    let is_permanent = remedies.clone().all(|remedy| remedy.is_permanent);
    let save = if is_permanent { "" } else { ", and add the same to the firewall's configuration" };
    let is_optional = matches!(group[0].traffic, Traffic::FromMembers | Traffic::FromSubnet)
        && group.iter().all(|it| it.urgency != Urgency::Always);
    let less = if is_optional { "; a stricter rule for this interface also ends this message" } else { "" };
    Trouble {
        reason: format!("({culprit}) drops {effect}"),
        to_do: format!("run `{commands}` as root{save}{less}"),
    }
}

/// The items in their order, without repetitions.
fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut kept = vec![];
    for item in items {
        if !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept
}
