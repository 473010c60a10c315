//! What admins have decided about routers and exits, beyond the approval of subnets.
//!
//! Like DNS entries, these are files in the versions of the policy. They identify a machine by the
//! id of its first keys, so that they outlast a new name and new keys.
//!
//! | file | content |
//! |---|---|
//! | `routers of 192.168.9.0/24` | one machine on each line, the preferred one first |
//! | `approval of exits` | `required` |
//! | `approval of exit nas (ID)` | the machine; the rest of the name is only for the log |
//! | `refusal of 192.168.9.0/24 via nas (ID)` | the machine, whose request no longer waits for an admin |
//!
//! A reader skips the files that it cannot parse.

use crate::files;
use crate::limits::RANKED_ROUTERS_MAX;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use wire::policy::PolicyFiles;
use wire::{Name, NodeId};

const ROUTERS: &str = "routers of ";
const APPROVAL: &str = "approval of exits";
const APPROVED: &str = "approval of exit ";
const DECLINED: &str = "refusal of ";

/// The decisions of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// Ids are in base32, as in the files.
    ranks: BTreeMap<IpNet, Vec<String>>,
    /// Whether only approved exits may be used.
    pub requires_approval: bool,
    approved_exits: BTreeSet<String>,
    declined_routes: BTreeSet<(IpNet, String)>,
}

/// An admin's change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Replaces the order of a subnet's routers. Without any, the nearest one is used again.
    Rank(IpNet, Vec<NodeId>),
    /// Sets whether exits need approval.
    RequireApproval(bool),
    /// Approves the machine with this id and name as an exit.
    Approve(NodeId, Name),
    /// Revokes that approval.
    Reject(NodeId),
    /// Declines the request of the machine with this id and name to route a subnet.
    Decline(IpNet, NodeId, Name),
    /// Forgets that.
    Reconsider(IpNet, NodeId),
}

impl Rules {
    /// Reads the decisions in a version of the policy.
    #[must_use]
    pub fn read(files: &PolicyFiles) -> Self {
        let mut rules = Self {
            requires_approval: files.contains_key(APPROVAL),
            ..Self::default()
        };
        for (name, text) in files {
            if let Some(Ok(prefix)) = name.strip_prefix(ROUTERS).map(str::parse) {
                let ranked = text.lines().take(RANKED_ROUTERS_MAX).map(str::to_owned);
                rules.ranks.insert(prefix, ranked.collect());
            } else if name.starts_with(APPROVED) {
                rules.approved_exits.insert(text.trim().to_owned());
            } else if let Some(route) = name.strip_prefix(DECLINED)
                && let Some(Ok(prefix)) = route.split(' ').next().map(str::parse)
            {
                rules
                    .declined_routes
                    .insert((prefix, text.trim().to_owned()));
            }
        }
        rules
    }

    /// The place of a machine among the preferred routers of a subnet, starting with 0.
    #[must_use]
    pub fn rank(&self, prefix: &IpNet, machine: &NodeId) -> Option<usize> {
        let (ranked, id) = (self.ranks.get(prefix)?, machine.to_string());
        ranked.iter().position(|it| *it == id)
    }

    /// Whether an admin has declined a machine as a router. An approval takes precedence.
    #[must_use]
    pub fn is_declined(&self, prefix: IpNet, machine: &NodeId) -> bool {
        self.declined_routes
            .contains(&(prefix, machine.to_string()))
    }

    /// Whether members may use a machine as their exit.
    #[must_use]
    pub fn allows_exit(&self, machine: &NodeId) -> bool {
        !self.requires_approval || self.approves_exit(machine)
    }

    /// Whether an admin has approved a machine as an exit.
    #[must_use]
    pub fn approves_exit(&self, machine: &NodeId) -> bool {
        self.approved_exits.contains(&machine.to_string())
    }
}

impl Change {
    /// A copy of the files with this change.
    #[must_use]
    pub fn apply(&self, files: &PolicyFiles) -> PolicyFiles {
        match self {
            Self::Rank(prefix, routers) => {
                let text: String = routers.iter().map(|it| format!("{it}\n")).collect();
                files::with(files, &format!("{ROUTERS}{prefix}"), &text)
            }
            Self::RequireApproval(is_required) => files::with(
                files,
                APPROVAL,
                if *is_required { "required\n" } else { "" },
            ),
            Self::Approve(machine, name) => {
                let files = Self::Reject(*machine).apply(files);
                files::with(
                    &files,
                    &format!("{APPROVED}{name} ({:.8})", machine.to_string()),
                    &format!("{machine}\n"),
                )
            }
            Self::Decline(prefix, machine, name) => files::with(
                files,
                &format!("{DECLINED}{prefix} via {name} ({:.8})", machine.to_string()),
                &format!("{machine}\n"),
            ),
            Self::Reconsider(prefix, machine) => {
                let (mut files, id) = (files.clone(), machine.to_string());
                let start = format!("{DECLINED}{prefix} ");
                files.retain(|name, text| !name.starts_with(&start) || text.trim() != id);
                files
            }
            Self::Reject(machine) => {
                let (mut files, id) = (files.clone(), machine.to_string());
                files.retain(|name, text| !name.starts_with(APPROVED) || text.trim() != id);
                files
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAS: NodeId = NodeId([1; 32]);
    const VPS: NodeId = NodeId([2; 32]);

    fn after(changes: &[Change]) -> Rules {
        let apply = |files, change: &Change| change.apply(&files);
        Rules::read(&changes.iter().fold(PolicyFiles::new(), apply))
    }

    #[test]
    fn an_approval_follows_the_machine_and_not_its_name() {
        let approve = |name: &str| Change::Approve(NAS, name.parse().unwrap());
        assert!(after(&[]).allows_exit(&VPS));

        let mut changes = vec![
            approve("nas"),
            approve("vps"),
            Change::RequireApproval(true),
        ];
        assert!(after(&changes).allows_exit(&NAS) && !after(&changes).allows_exit(&VPS));
        changes.push(Change::Reject(NAS));
        assert!(!after(&changes).allows_exit(&NAS));
    }

    #[test]
    fn a_ranking_concerns_one_subnet_and_can_be_removed() {
        let [office, home] = ["10.1.0.0/16", "10.2.0.0/16"].map(|it| it.parse().unwrap());
        let rank = Change::Rank(office, vec![VPS, NAS]);
        let rules = after(std::slice::from_ref(&rank));
        assert_eq!(
            (rules.rank(&office, &NAS), rules.rank(&home, &NAS)),
            (Some(1), None)
        );
        assert_eq!(
            after(&[rank, Change::Rank(office, vec![])]),
            Rules::default()
        );
    }
}
