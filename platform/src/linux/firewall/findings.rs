//! The result of an inspection.

use problem::{Problem, firewall_reason, firewall_remedy};
use wire::record::ForwardingFault;
use wire::service::Protocol;

pub(super) use problem::Traffic;

use super::remedy::Remedy;
use crate::firewall::Audience;
use crate::outcome::{Outcome, Trouble};

/// The traffic that the firewall drops, and the routes that the machine cannot forward.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    pub(super) obstacles: Vec<Obstacle>,
    /// The routes without a route on this machine, or whose packets the firewall drops.
    pub faults: Vec<ForwardingFault>,
    /// The bridges whose DNS queries the firewall drops.
    pub closed_bridges: Vec<String>,
    /// The reasons why rules may be missing.
    pub(super) unread: Vec<String>,
}

/// A packet that one base chain drops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Obstacle {
    pub(super) traffic: Traffic,
    pub(super) protocol: Protocol,
    /// The port or the interface.
    pub(super) target: String,
    pub(super) urgency: Urgency,
    pub(super) remedy: Remedy,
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
    /// One problem for each kind of traffic that is needed and dropped.
    #[must_use]
    pub fn problems(&self, audience: Audience) -> Vec<Problem> {
        self.urgent_groups(audience)
            .iter()
            .map(|group| Blockade::new(group).into())
            .collect()
    }

    /// The same for `doctor`, which also mentions dropped traffic that is not needed.
    #[must_use]
    pub fn outcome(&self, audience: Audience) -> Outcome {
        let urgent = self.urgent_groups(Audience {
            expects_clients: true,
            ..audience
        });

        // Obstacles that affect only servers are warnings, because the node itself still works.
        let is_server_only = |it: &&Obstacle| {
            matches!(
                it.urgency,
                Urgency::IfServer | Urgency::IfExpected | Urgency::Never
            )
        };
        let severity = if urgent.iter().flatten().all(is_server_only) {
            Outcome::Warning
        } else {
            Outcome::Failed
        };

        let outcomes = urgent
            .iter()
            .map(|group| severity(Blockade::new(group).trouble()));
        Outcome::worst(outcomes.collect(), || {
            if let Some(why) = self.unread.first() {
                return Outcome::skipped(format!("cannot read the rules: {why}"));
            }
            if self.obstacles.is_empty() {
                return Outcome::ok("no rule is known to drop our packets");
            }
            let closed = distinct(self.obstacles.iter().map(|it| it.target.as_str())).join(", ");
            Outcome::ok(format!(
                "at least partly closed, which this node can do without: {closed}"
            ))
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
            .map(|kind| {
                self.obstacles
                    .iter()
                    .filter(|it| it.traffic == kind)
                    .collect()
            })
            .collect()
    }
}

/// All obstacles of one kind. The fields are those of [`Problem::FirewallDrops`].
struct Blockade {
    traffic: Traffic,
    target: String,
    culprit: String,
    commands: Vec<String>,
    is_permanent: bool,
    is_optional: bool,
    is_tcp_only: bool,
}

impl Blockade {
    fn new(group: &[&Obstacle]) -> Self {
        let traffic = group[0].traffic;
        let remedies = || group.iter().map(|it| &it.remedy);

        let changes = remedies().map(|remedy| remedy.command.clone());
        let finishes = remedies().filter_map(|remedy| remedy.finish.map(str::to_owned));
        let is_to_servers = matches!(traffic, Traffic::FromMembers | Traffic::FromSubnet);
        let spares_udp =
            |it: &&Obstacle| it.protocol == Protocol::Tcp || it.urgency == Urgency::Never;

        Self {
            traffic,
            target: distinct(group.iter().map(|it| it.target.as_str())).join(" and "),
            culprit: group[0].remedy.culprit.clone(),
            commands: distinct(changes.chain(finishes)),
            is_permanent: remedies().all(|remedy| remedy.is_permanent),
            is_optional: is_to_servers && group.iter().all(|it| it.urgency != Urgency::Always),
            is_tcp_only: traffic == Traffic::Incoming && group.iter().all(spares_udp),
        }
    }

    fn trouble(&self) -> Trouble {
        Trouble {
            reason: format!(
                "the firewall {}",
                firewall_reason(self.traffic, &self.target, &self.culprit)
            ),
            to_do: firewall_remedy(&self.commands, self.is_permanent, self.is_optional),
        }
    }
}

impl From<Blockade> for Problem {
    fn from(blockade: Blockade) -> Self {
        let Blockade {
            traffic,
            target,
            culprit,
            commands,
            is_permanent,
            is_optional,
            is_tcp_only,
        } = blockade;
        Self::FirewallDrops {
            traffic,
            target,
            culprit,
            commands,
            is_permanent,
            is_optional,
            is_tcp_only,
        }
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
