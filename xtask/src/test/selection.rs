//! The groups that the user has named, and the tests that they contain.

use super::add_on::{self, AddOn};
use crate::process::Failure;

/// A group of checks other than that of an add-on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    Lint,
    Doc,
    Unit,
    Sim,
    Netns,
    Mixed,
    Long,
    LongSim,
    Seeds,
    Platforms,
    Soak,
    Quick,
}

const GROUPS: [(&str, Group); 12] = [
    ("lint", Group::Lint),
    ("doc", Group::Doc),
    ("unit", Group::Unit),
    ("sim", Group::Sim),
    ("netns", Group::Netns),
    ("mixed", Group::Mixed),
    ("long", Group::Long),
    ("long-sim", Group::LongSim),
    ("seeds", Group::Seeds),
    ("platforms", Group::Platforms),
    ("soak", Group::Soak),
    ("quick", Group::Quick),
];
/// The groups that run if none is named: all tests of the VPN.
const VPN: [Group; 3] = [Group::Unit, Group::Sim, Group::Netns];

/// The checks that the user has asked for.
pub(super) struct Selection<'a> {
    /// Whether the user has named no group.
    pub(super) is_default: bool,
    pub(super) groups: Vec<Group>,
    pub(super) add_ons: Vec<&'static AddOn>,
    /// Arguments for nextest, such as parts of test names.
    pub(super) filters: &'a [String],
}

impl<'a> Selection<'a> {
    /// Parses the words before and after `--`.
    ///
    /// # Errors
    /// If a name is unknown.
    pub(super) fn parse(names: &[String], filters: &'a [String]) -> Result<Self, Failure> {
        let is_default = names.is_empty();
        let mut selection = Self {
            is_default,
            groups: vec![],
            add_ons: vec![],
            filters,
        };

        if is_default {
            selection.groups.extend(VPN);
        }
        for name in names {
            if let Some((_, group)) = GROUPS.iter().find(|(known, _)| known == name) {
                selection.groups.push(*group);
            } else if let Some(add_on) = add_on::ALL.iter().find(|add_on| add_on.name == name) {
                selection.add_ons.push(add_on);
            } else {
                let groups = GROUPS.iter().map(|(name, _)| *name);
                let known: Vec<&str> = groups
                    .chain(add_on::ALL.iter().map(|add_on| add_on.name))
                    .collect();
                return Err(Failure::Usage(format!(
                    "there is no test group `{name}`: use {}",
                    known.join(", ")
                )));
            }
        }
        Ok(selection)
    }

    pub(super) fn has(&self, group: Group) -> bool {
        self.groups.contains(&group)
    }

    /// Whether the group is selected without filters, and so with its additional steps.
    pub(super) fn has_all_of(&self, group: Group) -> bool {
        self.has(group) && self.filters.is_empty()
    }

    pub(super) fn needs_root(&self) -> bool {
        !self.add_ons.is_empty()
            || self.has(Group::Netns)
            || self.has(Group::Mixed)
            || self.has(Group::Long)
            || self.has(Group::Platforms)
            || self.has(Group::Soak)
    }

    pub(super) fn needs_nextest(&self) -> bool {
        self.needs_root()
            || self.has(Group::Unit)
            || self.has(Group::Sim)
            || self.has(Group::LongSim)
            || self.has(Group::Seeds)
    }

    /// The filter of nextest for one kind of tests: `Unit`, `Sim` or `Netns`. It selects those of
    /// the VPN if that group is named, and those of the named add-ons. `None` if it would select
    /// nothing.
    pub(super) fn filter(&self, kind: Group) -> Option<String> {
        let mut owners: Vec<String> = self.add_ons.iter().map(|add_on| add_on.filter()).collect();
        if self.has(kind) {
            owners.push(add_on::vpn_filter());
        }
        (!owners.is_empty()).then(|| owners.join(" | "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(names: &str) -> Result<Selection<'static>, Failure> {
        Selection::parse(
            &names
                .split_whitespace()
                .map(str::to_owned)
                .collect::<Vec<_>>(),
            &[],
        )
    }

    #[test]
    fn without_a_name_only_the_vpn_is_tested() {
        let selection = parse("").unwrap();
        assert!(selection.add_ons.is_empty());
        for kind in VPN {
            assert_eq!(selection.filter(kind), Some(add_on::vpn_filter()));
        }
    }

    #[test]
    fn an_add_on_selects_its_tests_of_every_kind() {
        let selection = parse("hub").unwrap();
        for kind in VPN {
            assert_eq!(selection.filter(kind), Some(add_on::ALL[0].filter()));
        }
        assert_eq!(parse("lint").unwrap().filter(Group::Unit), None);
    }

    #[test]
    fn an_unknown_group_is_refused_with_the_known_ones() {
        let error = parse("unit hbu").err().unwrap().to_string();
        assert!(
            error.contains("`hbu`") && error.contains("quick, hub, nsm"),
            "{error}"
        );
    }

    #[test]
    fn ci_runs_the_group_of_every_add_on() {
        let names: Vec<&str> = add_on::ALL.iter().map(|add_on| add_on.name).collect();
        assert!(include_str!("../../../.ci/run").contains(&names.join(" ")));
    }
}
