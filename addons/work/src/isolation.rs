//! Decides which connections from the mesh a pod accepts.
//!
//! Network policies decide if any selects the pod. Otherwise, the replica of a Compose file has an
//! implied one: the ports of its services are open to all clients, and the others to its project.
//! That policy is no object, so it cannot arrive later than the workload, or be missing.

use std::collections::BTreeSet;
use std::net::IpAddr;

use work_compose::project_of;
use work_model::{Content, Key, Port, PortRange};
use work_runtime::Isolation;

use crate::agent::Agent;
use crate::catalog::Service;
use crate::names::{self, is_selected};
use crate::pod::Context;

/// The rule for the ports of a pod.
enum Rule<'a> {
    Open,
    /// Network policies open only these ports.
    Policies(Vec<PortRange>),
    /// These ports are open, and all others to the replicas of this project.
    Project(Vec<PortRange>, &'a str),
}

impl Agent {
    /// The firewall of a pod. As in Kubernetes and Docker, its own machine always reaches it.
    pub(crate) fn isolation(&self, context: &Context, services: &[Service]) -> Option<Isolation> {
        let (ports, mut clients) = match self.rule(context, services) {
            Rule::Open => return None,
            Rule::Policies(ports) => (ports, BTreeSet::new()),
            Rule::Project(ports, project) => (ports, self.project_addresses(project)),
        };
        clients.extend(self.access.addresses(&self.node.id));
        Some(Isolation {
            ports,
            clients: clients.into_iter().collect(),
        })
    }

    /// Whether a port is open to all clients. A relay must ask, because the pod's firewall cannot
    /// tell its clients from the machine.
    pub(crate) fn is_open(&self, context: &Context, services: &[Service], port: Port) -> bool {
        match self.rule(context, services) {
            Rule::Open => true,
            Rule::Policies(ports) | Rule::Project(ports, _) => {
                ports.iter().any(|range| range.contains(port))
            }
        }
    }

    /// The services that lead to a pod.
    pub(crate) fn services_of(&self, context: &Context, services: &[Service]) -> Vec<Service> {
        names::selecting(context, services)
            .filter(|service| self.connects(&service.name, &context.slot.workload))
            .cloned()
            .collect()
    }

    fn rule<'a>(&self, context: &'a Context, services: &[Service]) -> Rule<'a> {
        if let Some(rule) = self.rule_of_policies(context) {
            return rule;
        }
        let Some(project) = project_of(&context.slot.workload, &context.labels) else {
            return Rule::Open;
        };

        let own = self.services_of(context, services);
        let target = |(port, number)| PortRange::from(Port { number, ..port });
        let listed = names::targets(context, &own).into_iter().map(target);
        let ranges = own.iter().flat_map(|it| it.options.ranges.clone());
        Rule::Project(listed.chain(ranges).collect(), project)
    }

    fn rule_of_policies(&self, context: &Context) -> Option<Rule<'static>> {
        let mut open: Option<Vec<PortRange>> = None;
        let store = self.store.borrow();
        for (key, version) in &store.versions {
            if let Content::Policy { selector, ports } = &version.manifest.content
                && is_selected(context, &key.name, selector)
                && store.reaches(key, &context.slot.workload)
            {
                let Some(ports) = ports else {
                    return Some(Rule::Open);
                };
                let ranges = ports.iter().copied().map(PortRange::from);
                open.get_or_insert_default().extend(ranges);
            }
        }
        open.map(Rule::Policies)
    }

    /// The addresses from which the replicas of a project connect. Their slots have them before
    /// their processes start, also those of jobs.
    fn project_addresses(&self, project: &str) -> BTreeSet<IpAddr> {
        let network = self.network.borrow();
        let mut addresses = BTreeSet::new();
        for claim in network.all_claims() {
            if Key::split(&claim.slot.workload).1 == project {
                addresses.extend(&claim.addresses);
            }
        }

        for (node, claim) in &network.claims {
            let name = &claim.slot.workload;
            let programs = network.programs.get(name).into_iter();
            let mut containers = programs.flat_map(|it| &it.workload.template.containers);
            if Key::split(name).1 == project
                && !claim.addresses.is_empty()
                && containers.any(|container| container.has_host_network)
            {
                addresses.extend(self.access.addresses(node));
            }
        }
        addresses
    }
}
