//! Checks a document against the network: its expectations, and probable mistakes.

use crate::document::{Section, SectionKind};
use crate::selector::{Destination, Selector};
use crate::table::Origin;
use crate::{Ports, Question, Relation, Table};
use problem::Warning;
use std::collections::{BTreeMap, BTreeSet};
use wire::Name;

/// The result of [`Table::check`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Number of `[[expect]]` sections that match at least one pair.
    pub expectations: usize,
    /// Those of them that fail.
    pub failures: Vec<Warning>,
    /// Probable mistakes.
    pub warnings: Vec<Warning>,
}

impl Table {
    /// Runs the document's expectations, and looks for probable mistakes.
    #[must_use]
    pub fn check(&self) -> Findings {
        let failure = |section: &Section| {
            section
                .pairs()
                .find_map(|(from, to)| self.failure(section, from, to))
        };

        let renamed = |(former, current): (&Name, &Name)| Warning::RuleUsesFormerName {
            former: former.to_string(),
            current: current.to_string(),
        };
        let mut warnings: Vec<Warning> = self.outdated_names().map(renamed).collect();

        // The default "allow" gives members everything except the privileged grants.
        let is_idle = |to: &Destination| !to.is_privileged();
        if self.document.allows_all && self.document.rules().flat_map(|rule| &rule.to).any(is_idle)
        {
            warnings.push(Warning::RulesWithoutEffect);
        }
        warnings.extend(self.rego_errors.values().next().cloned());

        // Resources are not parties, so they never count as unmatched. Each selector is reported
        // only at its first use.
        let matches = |it: &Selector| it.resource().is_some() || !self.matching(it).is_empty();
        let mut seen = BTreeSet::new();
        for section in &self.document.sections {
            let unmatched = section
                .selectors()
                .filter(|it| !matches(it) && seen.insert(*it));
            warnings.extend(unmatched.map(|it| Warning::SelectorMatchesNothing {
                line: section.line,
                selector: it.to_string(),
            }));
        }

        let is_testable = |section: &&Section| {
            section
                .pairs()
                .any(|(from, to)| matches(from) && matches(&to.selector))
        };
        Findings {
            expectations: self.document.expectations().filter(is_testable).count(),
            failures: self.document.expectations().filter_map(failure).collect(),
            warnings,
        }
    }

    /// The former and the current name of each node that the rules call by its former name.
    pub fn outdated_names(&self) -> impl Iterator<Item = (&Name, &Name)> {
        let names = self.document.node_names();
        let nodes = self
            .inventory
            .machines
            .iter()
            .filter(|machine| machine.host.is_none());
        nodes.filter_map(move |node| {
            let former = node
                .former_name
                .as_ref()
                .filter(|former| names.contains(former))?;
            Some((former, &node.name))
        })
    }

    /// The pairs of parties that the expectations are about.
    pub fn expected_pairs(&self) -> impl Iterator<Item = (usize, usize)> {
        self.document
            .expectations()
            .flat_map(Section::pairs)
            .flat_map(move |(from, to)| {
                let destinations = self.matching(&to.selector);
                self.matching(from)
                    .iter()
                    .flat_map(move |from| destinations.iter().map(move |to| (*from, *to)))
                    .filter(move |pair| self.is_meant(*pair, &to.selector))
            })
    }

    /// Whether a destination that matches the second party of a pair does so for this source.
    pub(crate) fn is_meant(&self, (from, to): (usize, usize), selector: &Selector) -> bool {
        *selector != Selector::SameOwner || self.owners.relation(from, to) == Relation::SameOwner
    }

    /// Describes a pair of parties for which an expectation fails.
    fn failure(&self, section: &Section, from: &Selector, to: &Destination) -> Option<Warning> {
        let expects_allowed = section.kind == SectionKind::Expect { is_allowed: true };
        let reason = match (to.selector.resource(), &to.account) {
            (Some(resource), _) => self.resource_failure(from, resource, expects_allowed)?,
            (_, Some(account)) => {
                self.login_failure(from, &to.selector, account, expects_allowed)?
            }
            (None, None) => {
                self.explain(&self.counterexample(from, to, expects_allowed)?)
                    .reason
            }
        };
        Some(Warning::ExpectationUnmet {
            line: section.line,
            expects_allowed,
            reason,
        })
    }

    fn counterexample(
        &self,
        from: &Selector,
        to: &Destination,
        expects_allowed: bool,
    ) -> Option<Question> {
        let sources = self.matching(from);
        for (ports, mut destinations) in self.resolve(to) {
            // Otherwise a new private replica would break every expectation that a machine reaches
            // everyone.
            destinations.retain(|party| !expects_allowed || !self.is_private[*party]);

            let fails = |(from, to)| {
                let ports = ports.clone();
                self.contradiction(Question { from, to, ports }, expects_allowed)
            };
            let found = if to.selector == Selector::SameOwner {
                let mut pairs = self.sample_pairs_of_same_owner(sources, &destinations);
                pairs.find_map(fails)
            } else {
                self.sample_pairs(sources, &destinations).find_map(fails)
            };
            if found.is_some() {
                return found;
            }
        }
        None
    }

    /// The part of a question whose answer is not the expected one.
    fn contradiction(&self, question: Question, expects_allowed: bool) -> Option<Question> {
        let Question { from, to, .. } = question;
        if from == to {
            return None;
        }

        // The links between programs follow from other rules, and must not decide an expectation
        // without ports.
        let mut rows = self.rows(from, to);
        if question.ports.is_none() && rows.all(|row| matches!(row.origin, Origin::Links { .. })) {
            return expects_allowed.then_some(question);
        }
        if expects_allowed {
            return (!self.is_allowed(&question)).then_some(question);
        }

        let asked = question.ports.unwrap_or_else(Ports::all);
        let open = self.ports(from, to).intersection(&asked);
        (!open.is_empty()).then_some(Question {
            from,
            to,
            ports: Some(open),
        })
    }
}

/// Groups parties that the rules treat alike, so that the work does not grow with the square of
/// their number.
pub(crate) fn groups<K: Ord>(
    parties: impl Iterator<Item = usize>,
    key: impl Fn(usize) -> K,
) -> Vec<Vec<usize>> {
    let mut groups = BTreeMap::<K, Vec<usize>>::new();
    parties.for_each(|party| groups.entry(key(party)).or_default().push(party));
    groups.into_values().collect()
}
