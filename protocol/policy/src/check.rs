//! Checks a document against the network: its expectations, and probable mistakes.

use crate::document::{Section, SectionKind};
use crate::row_set::RowSet;
use crate::selector::{Destination, Selector};
use crate::table::Origin;
use crate::{Party, Ports, Question, Relation, Table, Target};
use problem::Warning;
use std::collections::{BTreeMap, BTreeSet};
use wire::Name;
use wire::packet::protocol::{TCP, UDP};

/// The result of [`Table::check`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Number of `[[expect]]` sections.
    pub expectations: usize,
    /// The reasons not to sign the document.
    pub failures: Vec<Warning>,
    /// Probable mistakes.
    pub warnings: Vec<Warning>,
}

impl Table {
    /// Decides whether the document may be signed. The expectations are a proof if the table comes
    /// from [`Table::for_proof`].
    #[must_use]
    pub fn check(&self) -> Findings {
        // The default "allow" gives members everything except the privileged grants.
        let is_idle = |rule: &&Section| {
            self.document.allows_all && !rule.to.iter().all(Destination::is_privileged)
        };
        let idle = self.document.rules().find(is_idle);
        let idle = idle.map(|rule| Warning::RulesWithoutEffect { line: rule.line });

        let expectations = self.document.expectations();
        let failures =
            expectations.filter_map(|it| self.unknown_name(it).or_else(|| self.unmet(it)));
        Findings {
            expectations: self.document.expectations().count(),
            failures: idle.into_iter().chain(failures).collect(),
            warnings: self.warnings(),
        }
    }

    /// The first expectation that the parties of this table contradict.
    #[must_use]
    pub fn first_unmet(&self) -> Option<Warning> {
        self.document.expectations().find_map(|it| self.unmet(it))
    }

    fn warnings(&self) -> Vec<Warning> {
        let renamed = |(former, current): (&Name, &Name)| Warning::RuleUsesFormerName {
            former: former.to_string(),
            current: current.to_string(),
        };
        let mut warnings: Vec<Warning> = self.outdated_names().map(renamed).collect();
        warnings.extend(self.rego_errors.values().next().cloned());

        // Resources are not parties, so they never count as unmatched. Each selector is reported
        // only at its first use.
        let is_real = |party: &usize| self.stands_for(*party).is_none();
        let matches =
            |it: &Selector| it.resource().is_some() || self.matching(it).iter().any(is_real);
        let mut seen = BTreeSet::new();
        for section in &self.document.sections {
            let unmatched = section
                .selectors()
                .filter(|it| seen.insert(*it) && !matches(it));
            warnings.extend(unmatched.map(|it| Warning::SelectorMatchesNothing {
                line: section.line,
                selector: it.to_string(),
            }));
        }
        warnings
    }

    /// The entry because of which an expectation would test nothing.
    fn unknown_name(&self, section: &Section) -> Option<Warning> {
        let sources = section.from.iter();
        let sources = sources.filter(|from| self.matching(from).is_empty());
        let destinations = section.to.iter().filter(|to| {
            to.selector.resource().is_none() && self.resolve(to).values().all(Vec::is_empty)
        });

        let mut entries = sources
            .map(Selector::to_string)
            .chain(destinations.map(|to| to.text.clone()));
        Some(Warning::ExpectationTestsNothing {
            line: section.line,
            selector: entries.next()?,
        })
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
    fn unmet(&self, section: &Section) -> Option<Warning> {
        let expects_allowed = section.kind == SectionKind::Expect { is_allowed: true };
        let reason = section.pairs().find_map(|(from, to)| {
            let is_tested =
                |party: &usize| self.is_tested(*party, [from, &to.selector], expects_allowed);
            let tested =
                |parties: &[usize]| Vec::from_iter(parties.iter().copied().filter(is_tested));
            let sources = tested(self.matching(from));

            match (to.selector.resource(), &to.account) {
                (Some(resource), _) => {
                    self.resource_failure(&sources, from, resource, expects_allowed)
                }
                (_, Some(account)) => {
                    let servers = tested(self.matching(&to.selector));
                    let pairs = self.login_pairs(&sources, &servers, account);
                    let mut pairs = pairs
                        .into_iter()
                        .filter(|it| self.is_meant(*it, &to.selector));
                    pairs.find_map(|pair| self.login_failure(pair, from, account, expects_allowed))
                }
                (None, None) => self
                    .targets(to)
                    .into_iter()
                    .chain(self.unpublished(to).filter(|_| !expects_allowed))
                    .find_map(|(target, parties)| {
                        let ends = [sources.clone(), tested(&parties)];
                        let found =
                            self.counterexample(ends, &to.selector, &target, expects_allowed);
                        Some(self.explain(&found?).reason)
                    }),
            }
        })?;
        Some(Warning::ExpectationUnmet {
            line: section.line,
            expects_allowed,
            reason,
        })
    }

    /// Whether an expectation with these ends is about a party that they match.
    ///
    /// For `is = "allowed"`, the stand-ins of its own selectors have the least access, so the others
    /// add nothing. A new private replica or phone must not break it. For `is = "denied"`, a future
    /// guest with a tag counts only for that tag, or nothing could be denied to `guest:*`.
    fn is_tested(&self, party: usize, ends: [&Selector; 2], expects_allowed: bool) -> bool {
        let Some(selector) = self.stands_for(party) else {
            return !expects_allowed || !self.is_private[party];
        };
        let is_named = ends.map(Selector::without_account).contains(&selector);
        let guest = match self.parties[party] {
            Party::Machine(at) => Some(&self.inventory.machines[at]).filter(|it| it.host.is_some()),
            Party::Subnet(_) | Party::Internet(_) => None,
        };
        let has_tag = guest.is_some_and(|it| !it.tags.is_empty());
        if expects_allowed {
            is_named && !has_tag && guest.is_none_or(|it| it.owner.is_none())
        } else {
            is_named || !has_tag
        }
    }

    /// The stand-ins for a service without a known port, with all ports that it may get.
    fn unpublished(&self, to: &Destination) -> Option<(Target, Vec<usize>)> {
        let is_open = matches!(to.selector, Selector::Service(_)) && to.ports.is_none();
        let mut parties = self.matching(&to.selector).to_vec();
        parties.retain(|party| self.stands_for(*party).is_some());
        let ports = Ports::of_protocol(TCP).union(&Ports::of_protocol(UDP));
        is_open.then(|| (Some(ports).into(), parties))
    }

    fn counterexample(
        &self,
        [mut sources, destinations]: [Vec<usize>; 2],
        selector: &Selector,
        target: &Target,
        expects_allowed: bool,
    ) -> Option<Question> {
        // A denial holds for most sources, because none of their rows leads there.
        if !expects_allowed {
            let rows = self.rows_to(&destinations, target);
            sources.retain(|it| self.as_source[*it].intersection(&rows).next().is_some());
        }

        let fails = |(from, to)| {
            let target = target.clone();
            self.contradiction(Question { from, to, target }, expects_allowed)
        };
        if *selector == Selector::SameOwner {
            let mut pairs = self.sample_pairs_of_same_owner(&sources, &destinations);
            pairs.find_map(fails)
        } else {
            self.sample_pairs(&sources, &destinations).find_map(fails)
        }
    }

    /// The rows that open some of a target's ports at one of these parties.
    fn rows_to(&self, destinations: &[usize], target: &Target) -> RowSet {
        let mut all = RowSet::default();
        for party in destinations {
            all.add_all(&self.as_destination[*party]);
        }

        let asked = target.ports.clone().unwrap_or_else(Ports::all);
        let opens = |row: &usize| !self.rows[*row].ports.intersection(&asked).is_empty();
        let mut rows = RowSet::default();
        all.iter().filter(opens).for_each(|row| rows.insert(row));
        rows
    }

    /// The part of a question whose answer is not the expected one.
    fn contradiction(&self, mut question: Question, expects_allowed: bool) -> Option<Question> {
        if question.from == question.to {
            return None;
        }

        // The links between programs follow from other rules, and must not decide an expectation
        // without ports.
        let has_only_links = self
            .rows_for(&question)
            .all(|row| matches!(row.origin, Origin::Links { .. }));
        if question.target.ports.is_none() && has_only_links {
            return expects_allowed.then_some(question);
        }
        if expects_allowed {
            return (!self.is_allowed(&question)).then_some(question);
        }

        let asked = question.target.ports.take().unwrap_or_else(Ports::all);
        let open = self.open_ports(&question).intersection(&asked);
        question.target.ports = Some(open.clone());
        (!open.is_empty()).then_some(question)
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
