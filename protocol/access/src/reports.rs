//! Each invited member reports which policy it applies, and which policies it could apply.

use crate::queries::AccessQueries;
use policy::files;
use problem::{PolicyObstacle, Warning};
use std::collections::BTreeMap;
use wire::policy::PolicyFiles;
use wire::record::{Content, Key, PolicyReport};
use wire::{Claims, Kind, Name, NodeId, Record, Revision, Revisions};

/// The state of the policy on one machine, as far as this node knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachinePolicy {
    /// The name of the machine's node.
    pub name: Name,
    /// Its latest report. `None` if no running node has heard from it.
    pub report: Option<PolicyReport>,
    /// The highest protocol revision that it supports; `None` if unknown.
    pub revision: Option<Revision>,
}

impl AccessQueries<'_> {
    /// Our report, unless it is published already, or we are a public member.
    #[must_use]
    pub fn unpublished_report(self) -> Option<Content> {
        let members = self.membership.members();
        let (node, report) = (members.own_id(), self.access.report());
        let claims = members.credentials(&node);
        let is_invited = claims.is_some_and(|claims| !claims.roles.is_public());
        let is_new = is_invited && self.held_report(node).as_ref() != Some(report);
        is_new.then(|| Content::PolicyReport {
            node,
            report: report.clone(),
        })
    }

    /// The policy on each invited member, including this one, ordered by name. Public members do
    /// not report theirs.
    #[must_use]
    pub fn machine_policies(self) -> Vec<MachinePolicy> {
        let invited = self.membership.members().invited();
        let mut machines: Vec<MachinePolicy> =
            invited.map(|claims| self.machine_policy(claims)).collect();
        machines.sort_by(|a, b| a.name.cmp(&b.name));
        machines
    }

    /// The policy on one member.
    #[must_use]
    pub fn machine_policy(self, claims: &Claims) -> MachinePolicy {
        MachinePolicy {
            name: claims.name.clone(),
            report: self.held_report(claims.node),
            revision: self.advertised_revision(claims.node),
        }
    }

    /// The highest revision that a node has advertised, in its report or in its last handshake.
    /// After an upgrade, either can be the first to reach us.
    fn advertised_revision(self, node: NodeId) -> Option<Revision> {
        let report = self.held_report(node);
        let reported = report.and_then(|report| Revision::new(report.revision));
        reported.max(self.revision_in_handshake(node))
    }

    fn revision_in_handshake(self, node: NodeId) -> Option<Revision> {
        let peer = self.peers.get(&node)?;
        peer.revisions().map(Revisions::highest)
    }

    /// One warning for each group of machines that would not apply a new version with these files
    /// as it is written.
    #[must_use]
    pub fn policy_warnings(self, files: &PolicyFiles) -> Vec<Warning> {
        if files::rego(files).is_empty() {
            return vec![];
        }
        self.rego_warnings().collect()
    }

    /// Names the machines that would receive Rego documents, and are not known to evaluate them.
    fn rego_warnings(self) -> impl Iterator<Item = Warning> {
        let mut groups = BTreeMap::<PolicyObstacle, Vec<String>>::new();
        for machine in self.machine_policies() {
            let cause = match machine.report {
                Some(report) if report.has_rego => continue,
                Some(_) => PolicyObstacle::NoRego,
                None => PolicyObstacle::RegoUnknown,
            };
            let name = machine.name.to_string();
            groups.entry(cause).or_default().push(name);
        }

        groups
            .into_iter()
            .map(|(cause, machines)| Warning::PolicyNotApplied { machines, cause })
    }

    fn held_report(self, node: NodeId) -> Option<PolicyReport> {
        self.membership
            .registry()
            .get(&Key::only(Kind::PolicyReport, node))
            .and_then(Record::policy_report)
    }
}
