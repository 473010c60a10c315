//! Finds the program and the hub of a name.
//!
//! Registered names come from signed records. The names of workers are learned: the first program
//! to use one holds it until it disconnects. A learned name never replaces another name.

use std::collections::BTreeMap;

use hub_engine::NodeId;

use crate::frame::{EVERYONE, HUB};
use crate::limits::{HUB_NAMES_MAX, PROGRAM_NAMES_MAX};
use crate::link::Names;

#[derive(Default)]
pub(crate) struct Directory {
    pub(crate) owners: BTreeMap<String, NodeId>,
    /// The names that each hub reports, unverified. They outlast a link, so that an outage frees no
    /// name.
    pub(crate) claims: BTreeMap<NodeId, Names>,
    learned: Names,
}

impl Directory {
    /// The registered name of the program that a name belongs to, and its node.
    pub(crate) fn resolve(&self, name: &str) -> Option<(&String, &NodeId)> {
        self.owners
            .get_key_value(name)
            .or_else(|| self.owners.get_key_value(self.learned.get(name)?))
    }

    /// The program that a name belongs to, if it is on this node.
    pub(crate) fn program_at(&self, node: &str, name: &str) -> Option<&String> {
        self.resolve(name)
            .filter(|(_, owner)| *owner == node)
            .map(|(program, _)| program)
    }

    /// Adds a name of a local program, if it is free and within the limits. Returns whether it was
    /// added.
    pub(crate) fn claim(&mut self, node: &str, program: &str, name: &str) -> bool {
        if name != program && self.resolve(name).is_some() {
            return false;
        }
        let names = self.claims.entry(node.into()).or_default();
        let is_added = !names.contains_key(name)
            && names.len() < HUB_NAMES_MAX
            && names.values().filter(|holder| *holder == program).count() < PROGRAM_NAMES_MAX;
        if is_added {
            names.insert(name.into(), program.into());
            self.update();
        }
        is_added
    }

    /// Derives the learned names after a change of owners or claims.
    pub(crate) fn update(&mut self) {
        let is_valid = |name: &String, program: &String| {
            let claimed = self
                .owners
                .get(program)
                .and_then(|node| self.claims.get(node)?.get(name));
            claimed == Some(program)
                && !self.owners.contains_key(name)
                && name != HUB
                && name != EVERYONE
        };
        self.learned.retain(|name, program| is_valid(name, program));
        for (name, program) in self
            .claims
            .values()
            .flatten()
            .filter(|(name, program)| is_valid(name, program))
        {
            self.learned
                .entry(name.clone())
                .or_insert_with(|| program.clone());
        }
    }

    /// The edges of all hubs, programs and workers, as the programs of node `own` see them.
    pub(crate) fn topology<'a>(
        &self,
        own: &'a NodeId,
        linked: impl Iterator<Item = &'a NodeId>,
    ) -> BTreeMap<String, Vec<String>> {
        let mut edges = BTreeMap::<_, Vec<_>>::new();
        let mut join = |first: &str, second: &str| {
            for (from, to) in [(first, second), (second, first)]
                .into_iter()
                .filter(|_| first != second)
            {
                edges.entry(from.into()).or_default().push(to.into());
            }
        };
        for node in linked.chain([own]) {
            let hub = if node == own {
                HUB.into()
            } else {
                format!("hub:{node}")
            };
            join(HUB, &hub);
            for name in self.claims.get(node).into_iter().flat_map(Names::keys) {
                if let Some(program) = self.program_at(node, name) {
                    join(if name == program { &hub } else { program }, name);
                }
            }
        }
        edges
    }
}
