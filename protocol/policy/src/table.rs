//! The compiled policy, which decides the access between any two parties.
//!
//! Each destination of each rule becomes a *row* with ports. Each party has two bit sets: the rows
//! that name it as a source, and as a destination. Their intersection gives the rows of a pair
//! (Lakshman and Stiliadis, "High-Speed Policy-based Packet Forwarding Using Efficient
//! Multi-dimensional Range Matching", SIGCOMM 1998).
//!
//! Parties are numbered, and the first numbers are the positions of the machines in the inventory.

use crate::addresses::Addresses;
use crate::future::StandIns;
use crate::nodes::{Nodes, matches};
use crate::owners::Owners;
use crate::resource::Links;
use crate::row_set::RowSet;
use crate::selector::{Destination, Selector};
use crate::ssh::Permit;
use crate::{Document, Grant, Inventory, Machine, Party, Ports, ServicePort, Traffic};
use ipnet::IpNet;
use problem::Warning;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use wire::packet::protocol::{TCP, UDP};
use wire::{Name, NodeId};

const DNS_PORT: u16 = 53;

/// The answer of the Rego documents for one source and one destination. The entry that pairs a
/// machine with itself holds the machine's grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegoResult {
    /// The document that defines `data.hopmesh.allow`.
    pub document: String,
    /// The allowed traffic, or why the evaluation failed.
    pub ports: Result<Ports, String>,
    /// The value of `data.hopmesh.grants`, if that was the question.
    pub grants: Vec<Grant>,
}

/// Answers of the Rego documents, by source and destination.
pub type RegoResults = BTreeMap<(Machine, Machine), RegoResult>;

/// Traffic that is allowed from some parties to others.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) ports: Ports,
    /// The login that it allows. Such a row has no ports.
    pub(crate) login: Option<Permit>,
    pub(crate) origin: Origin,
    /// Whether it only serves other rows or features, so that no rule names its traffic.
    pub(crate) is_implied: bool,
    /// Whether it applies only between two devices of one user.
    pub(crate) needs_same_owner: bool,
}

impl Row {
    /// The only service for which its rule opens the port.
    pub(crate) fn service(&self) -> Option<&Name> {
        let Origin::Rule { service, .. } = &self.origin else {
            return None;
        };
        service.as_ref()
    }
}

/// Why a row exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    Default,
    /// The rule in this line, with this destination.
    Rule {
        line: usize,
        to: String,
        /// The service, if the destination names a single one.
        service: Option<Name>,
    },
    /// Guests resolve names at their host.
    GuestDns,
    /// Replicas cannot run without this traffic.
    Replicas,
    /// Programs connect to each other, because this document grants their resources.
    Links {
        links: &'static Links,
        document: String,
        line: Option<usize>,
    },
    /// The Rego document with this name.
    Rego(String),
}

/// A document, compiled for one inventory.
#[derive(Debug)]
pub struct Table {
    pub(crate) document: Arc<Document>,
    pub(crate) inventory: Inventory,
    pub(crate) parties: Vec<Party>,
    /// The parties of each selector. A node's name is in `nodes` instead, unless it is also the former
    /// name of another.
    pub(crate) matches: BTreeMap<Selector, Vec<usize>>,
    nodes: Nodes,
    services: BTreeMap<usize, Vec<ServicePort>>,
    pub(crate) stand_ins: StandIns,
    addresses: Addresses,
    pub(crate) owners: Owners,
    pub(crate) rows: Vec<Row>,
    pub(crate) as_source: Vec<RowSet>,
    pub(crate) as_destination: Vec<RowSet>,
    /// Whether a party may use a service whose instances are unknown here.
    pub(crate) has_unknown_service: Vec<bool>,
    /// Whether a party is a private replica. Neither the default nor a rule opens it.
    pub(crate) is_private: Vec<bool>,
    pub(crate) rego_errors: BTreeMap<(usize, usize), Warning>,
    pub(crate) rego_grants: BTreeMap<usize, RegoResult>,
}

impl Table {
    /// Compiles a document. Subnets are divided at the document's prefixes and at `prefixes`, which
    /// gives the tables of two documents the same parties.
    #[must_use]
    pub fn compile(document: Arc<Document>, inventory: Inventory, prefixes: &[IpNet]) -> Self {
        Self::compile_with(document, inventory, prefixes, StandIns::new())
    }

    /// Like [`Table::compile`], for an inventory with imaginary parties.
    pub(crate) fn compile_with(
        document: Arc<Document>,
        inventory: Inventory,
        prefixes: &[IpNet],
        stand_ins: StandIns,
    ) -> Self {
        let parties = inventory.parties(document.prefixes().chain(prefixes.iter().copied()));
        let nodes = Nodes::of(&inventory);
        let services = inventory.services_by_machine();
        let matches = matches(&inventory, &parties, &nodes, &services);

        let mut table = Self {
            addresses: Addresses::of(&inventory, &parties),
            owners: Owners::of(&inventory),
            rows: vec![],
            as_source: vec![RowSet::default(); parties.len()],
            as_destination: vec![RowSet::default(); parties.len()],
            has_unknown_service: vec![false; parties.len()],
            is_private: vec![false; parties.len()],
            rego_errors: BTreeMap::new(),
            rego_grants: BTreeMap::new(),
            document: document.clone(),
            inventory,
            parties,
            matches,
            nodes,
            services,
            stand_ins,
        };
        // This comes before all rows: rules need `work:NAME`, and `add_row` must know the private
        // replicas.
        let sets = table.match_replicas();
        table.match_stand_ins();
        document.rules().for_each(|rule| table.add_logins(rule));

        if document.allows_all {
            let all: Vec<usize> = (0..table.parties.len()).collect();
            table.add_row(&all, &all, &Ports::all(), Origin::Default);
            // Even the default does not open private replicas, so they need their own rows.
            table.add_replica_rows(&sets);
            return table;
        }

        for rule in document.rules() {
            let sources: Vec<usize> = rule
                .from
                .iter()
                .flat_map(|from| table.matching(from))
                .copied()
                .collect();
            rule.to
                .iter()
                .for_each(|to| table.add_rule(&sources, to, rule.line));
        }

        table.add_guest_dns();
        table.add_replica_rows(&sets);
        table.add_links_of_rules();
        table
    }

    /// Adds the answers of Rego documents as rows.
    #[must_use]
    pub fn with_rego(mut self, results: &RegoResults) -> Self {
        let answered: BTreeSet<&Machine> = results.keys().flat_map(|(a, b)| [a, b]).collect();
        let machines = self.inventory.machines.iter().zip(0..);
        let positions: BTreeMap<&Machine, usize> = machines
            .filter_map(|(it, at)| Some((*answered.get(it)?, at)))
            .collect();
        for (
            (from, to),
            result @ RegoResult {
                document, ports, ..
            },
        ) in results
        {
            // An answer for a machine that has since changed or left no longer applies.
            let Some(&from) = positions.get(from) else {
                continue;
            };
            let Some(&to) = positions.get(to) else {
                continue;
            };

            // The pair of a machine with itself holds its grants.
            if from == to {
                self.rego_grants.insert(from, result.clone());
            }
            match ports {
                Ok(ports) => {
                    self.add_row(&[from], &[to], ports, Origin::Rego(document.clone()));
                }
                Err(error) => {
                    let failure = Warning::RegoDocumentFails {
                        document: document.clone(),
                        reason: error.to_string(),
                    };
                    self.rego_errors.insert((from, to), failure);
                }
            }
        }

        self.add_links_of_rego();
        self
    }

    /// Lets `work:NAME` and `exit:NAME` match their stand-ins, which lack the grant or the name.
    fn match_stand_ins(&mut self) {
        for (number, party) in self.parties.iter().enumerate() {
            if let (Party::Machine(_), Some(selector @ Selector::Work(_)))
            | (Party::Internet(_), Some(selector @ Selector::Exit(Some(_)))) =
                (party, self.stand_ins.get(party))
            {
                let parties = self.matches.entry(selector.clone()).or_default();
                parties.push(number);
            }
        }
    }

    fn add_rule(&mut self, sources: &[usize], to: &Destination, line: usize) {
        let service = if let Selector::Service(name) = &to.selector {
            name.as_ref()
        } else {
            None
        };
        let origin = || Origin::Rule {
            line,
            to: to.text.clone(),
            service: service.cloned(),
        };

        for (ports, destinations) in self.resolve(to) {
            let ports = ports.unwrap_or_else(Ports::all);
            if let Some(row) = self.add_row(sources, &destinations, &ports, origin()) {
                row.needs_same_owner = to.selector == Selector::SameOwner;
            }

            // The users of an exit resolve names there.
            let exit = |party: &usize| {
                if let Party::Internet(exit) = self.parties[*party] {
                    Some(exit)
                } else {
                    None
                }
            };
            let exits: Vec<usize> = destinations.iter().filter_map(exit).collect();
            if let Some(row) = self.add_row(sources, &exits, &dns(), origin()) {
                row.is_implied = true;
            }
        }

        if service.is_some_and(|name| self.inventory.unknown_services.contains(name)) {
            sources
                .iter()
                .for_each(|source| self.has_unknown_service[*source] = true);
        }
    }

    fn add_guest_dns(&mut self) {
        let mut guests = BTreeMap::<NodeId, Vec<usize>>::new();
        for guest in self.matching(&Selector::Guest {
            name: None,
            host: None,
        }) {
            guests
                .entry(self.inventory.machines[*guest].node)
                .or_default()
                .push(*guest);
        }
        for (host, guests) in guests {
            self.add_row(
                &guests,
                self.position_of(host).as_slice(),
                &dns(),
                Origin::GuestDns,
            );
        }
    }

    /// Lets two groups of nodes connect to each other. Unlike other rows, these do not include
    /// ping.
    pub(crate) fn add_links(&mut self, groups: [&[usize]; 2], links: &Links, origin: &Origin) {
        let [first, second] = groups;
        for (sources, destinations) in [(first, second), (second, first)] {
            for node in sources {
                self.as_source[*node].insert(self.rows.len());
            }
            for node in destinations {
                self.as_destination[*node].insert(self.rows.len());
            }
            self.rows.push(Row {
                ports: Traffic::new(TCP, links.port).into(),
                login: None,
                origin: origin.clone(),
                is_implied: true,
                needs_same_owner: false,
            });
        }
    }

    /// Adds a row and returns it, unless it would allow nothing.
    pub(crate) fn add_row(
        &mut self,
        sources: &[usize],
        destinations: &[usize],
        ports: &Ports,
        origin: Origin,
    ) -> Option<&mut Row> {
        if sources.is_empty() || destinations.is_empty() || ports.is_empty() {
            return None;
        }
        sources
            .iter()
            .for_each(|party| self.as_source[*party].insert(self.rows.len()));
        for party in destinations
            .iter()
            .filter(|party| origin == Origin::Replicas || !self.is_private[**party])
        {
            self.as_destination[*party].insert(self.rows.len());
        }
        self.rows.push(Row {
            ports: ports.union(&Traffic::PING.into()),
            login: None,
            is_implied: matches!(origin, Origin::GuestDns | Origin::Replicas),
            needs_same_owner: false,
            origin,
        });
        self.rows.last_mut()
    }

    /// The inventory that this table was compiled for.
    #[must_use]
    pub fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    /// The position of a node in the inventory.
    #[must_use]
    pub fn position_of(&self, node: NodeId) -> Option<usize> {
        self.nodes.with_id(&node, &self.inventory.machines)
    }

    /// All parties, by number.
    #[must_use]
    pub fn parties(&self) -> &[Party] {
        &self.parties
    }

    /// The number of the internet behind an exit.
    #[must_use]
    pub fn internet_behind(&self, exit: NodeId) -> Option<usize> {
        self.parties
            .binary_search(&Party::Internet(self.position_of(exit)?))
            .ok()
    }

    /// The number of the party with an address. Addresses outside the mesh and its subnets belong
    /// to `internet`.
    #[must_use]
    pub fn party_at(&self, address: IpAddr, internet: Option<usize>) -> Option<usize> {
        self.addresses.party_at(address, internet)
    }

    /// The parties that a selector matches, in ascending order.
    pub(crate) fn matching(&self, selector: &Selector) -> &[usize] {
        let selector = selector.without_account();
        match (self.matches.get(selector), selector) {
            (Some(parties), _) => parties,
            (None, Selector::Node(Some(name))) => self.nodes.named(name, &self.inventory.machines),
            (None, _) => &[],
        }
    }

    /// The parties of a destination, grouped by their ports: each instance of a service can have
    /// another port.
    pub(crate) fn resolve(&self, to: &Destination) -> BTreeMap<Option<Ports>, Vec<usize>> {
        let parties = self.matching(&to.selector);
        let Selector::Service(name) = &to.selector else {
            return [(to.ports.clone(), parties.to_vec())].into();
        };
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for machine in parties {
            let wanted = self.instances(*machine, name.as_ref());
            let published: Ports = wanted.map(|it| it.traffic.into()).collect();
            let ports = published.intersection(to.ports.as_ref().unwrap_or(&published));
            if !ports.is_empty() {
                groups.entry(Some(ports)).or_default().push(*machine);
            }
        }
        groups
    }

    /// The instances of a service on a party, or of all its services.
    pub(crate) fn instances<'a>(
        &'a self,
        party: usize,
        name: Option<&'a Name>,
    ) -> impl Iterator<Item = &'a ServicePort> {
        let instances = self.services.get(&party).into_iter().flatten();
        instances.filter(move |it| name.is_none_or(|name| it.name == *name))
    }

    /// The name and port of each HTTPS service on a party.
    pub(crate) fn https_services(&self, party: usize) -> impl Iterator<Item = (&Name, Traffic)> {
        let instances = self.instances(party, None).filter(|it| it.is_https);
        instances.map(|it| (&it.name, it.traffic))
    }

    /// The display name of a party, with its user: `laptop (ana)`.
    pub(crate) fn label(&self, party: usize) -> String {
        if let Some(selector) = self.stands_for(party) {
            let kind = match self.parties[party] {
                Party::Machine(at) if self.inventory.machines[at].host.is_some() => "guest",
                Party::Machine(_) => "machine",
                Party::Subnet(_) => "subnet",
                Party::Internet(_) => "exit",
            };
            return format!("{selector} (future {kind})");
        }

        match self.parties[party] {
            Party::Machine(at) => {
                let machine = &self.inventory.machines[at];
                match &machine.owner {
                    Some(owner) => format!("{} ({})", machine.label(), owner.user),
                    None => machine.label(),
                }
            }
            Party::Subnet(prefix) if prefix.prefix_len() == prefix.max_prefix_len() => {
                prefix.addr().to_string()
            }
            Party::Subnet(prefix) => prefix.to_string(),
            Party::Internet(at) => format!("exit:{}", self.inventory.machines[at].name),
        }
    }
}

fn dns() -> Ports {
    [TCP, UDP]
        .into_iter()
        .map(|protocol| Traffic::new(protocol, DNS_PORT).into())
        .collect()
}
