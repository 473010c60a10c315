//! The connections between the programs that serve resources. They are open only between nodes
//! whose grants need them, such as a publisher and a subscriber of the same topic.

use crate::document::Section;
use crate::files::RULES;
use crate::resource::{AGENTS, Links, Partners};
use crate::selector::Selector;
use crate::table::Origin;
use crate::{Grant, RegoResult, Resource, Table};
use std::collections::{BTreeMap, BTreeSet};

/// A document and its line.
type Place = (String, Option<usize>);

impl Table {
    /// Opens the links for the grants of rules.
    pub(crate) fn add_links_of_rules(&mut self) {
        let is_privileged = |rule: &&Section| rule.resources().any(Resource::is_privileged);
        let line = self.document.rules().find(is_privileged).map(|it| it.line);
        if line.is_some() {
            self.link_agents((RULES.to_owned(), line));
        }
        self.link_partners();
    }

    /// Opens the links for the grants of Rego documents, whose partners may come from rules.
    pub(crate) fn add_links_of_rego(&mut self) {
        let is_privileged = |it: &&RegoResult| it.grants.iter().any(Grant::is_privileged);
        if let Some(result) = self.rego_grants.values().find(is_privileged) {
            self.link_agents((result.document.clone(), None));
        }
        let has_grants = self.rego_grants.values().any(|it| !it.grants.is_empty());
        if has_grants && !self.document.allows_all {
            self.link_partners();
        }
    }

    /// Admins deploy and host without a rule, so the agents of all nodes connect.
    fn link_agents(&mut self, place: Place) {
        let nodes = self.matching(&Selector::Node(None)).to_vec();
        self.add_links([&nodes, &nodes], &AGENTS, &origin(&AGENTS, place));
    }

    fn link_partners(&mut self) {
        let nodes = self.matching(&Selector::Node(None)).to_vec();
        let all = self.holders(&nodes);

        // Grants with the same partners share their rows.
        let mut groups = BTreeMap::<_, BTreeSet<usize>>::new();
        for ((grant, place), holders) in &all {
            let (links, partners): (_, BTreeSet<usize>) = match grant.partners() {
                None => continue,
                Some((links, Partners::AllNodes)) => (links, nodes.iter().copied().collect()),
                Some((links, Partners::Holders(wanted))) => {
                    let others = all.iter().filter(|((other, _), _)| other.overlaps(&wanted));
                    let nodes = others.flat_map(|(_, nodes)| nodes);
                    (links, nodes.copied().collect())
                }
            };
            let group = groups.entry((links, place.clone(), partners));
            group.or_default().extend(holders);
        }

        for ((links, place, partners), holders) in groups {
            let [holders, partners] = [holders, partners].map(Vec::from_iter);
            self.add_links([&holders, &partners], links, &origin(links, place));
        }
    }

    /// The nodes that get each grant from each place, for any of their users. Guests do not count:
    /// a guest uses the program of a node, and gets no more than that node may do.
    fn holders(&self, nodes: &[usize]) -> BTreeMap<(Grant, Place), BTreeSet<usize>> {
        let mut all = BTreeMap::<_, BTreeSet<usize>>::new();
        for node in nodes {
            for (grant, cause) in self.held(*node) {
                let key = (Grant { uid: None, ..grant }, cause.place());
                all.entry(key).or_default().insert(*node);
            }
        }
        all
    }
}

fn origin(links: &'static Links, (document, line): Place) -> Origin {
    Origin::Links {
        links,
        document,
        line,
    }
}
