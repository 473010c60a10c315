//! Decisions about resources: the grants of a machine, their explanation, expectations, and the
//! effect of a change.

use crate::document::Section;
use crate::files::RULES;
use crate::selector::Selector;
use crate::table::Origin;
use crate::{AccessChange, Explanation, Grant, Ports, Resource, Table};
use std::collections::{BTreeMap, BTreeSet};

/// Why a machine has a grant.
#[derive(Clone, Copy)]
pub(crate) enum Cause<'a> {
    Default,
    Rule {
        line: usize,
        from: &'a Selector,
        to: &'a Resource,
    },
    Rego(&'a str),
}

impl Cause<'_> {
    /// The document and its line.
    pub(crate) fn place(self) -> (String, Option<usize>) {
        match self {
            Self::Default => (RULES.to_owned(), None),
            Self::Rule { line, .. } => (RULES.to_owned(), Some(line)),
            Self::Rego(document) => (document.to_owned(), None),
        }
    }
}

impl Table {
    /// The grants of the machine at a position of the inventory.
    #[must_use]
    pub fn grants(&self, machine: usize) -> BTreeSet<Grant> {
        self.held(machine)
            .into_iter()
            .map(|(grant, _)| grant)
            .collect()
    }

    /// Whether [`Table::with_rego`] has added an answer about the grants of a machine.
    #[must_use]
    pub fn has_rego_grants(&self, machine: usize) -> bool {
        self.rego_grants.contains_key(&machine)
    }

    /// Whether both tables have the same machines, and the same reasons for their grants.
    #[must_use]
    pub fn has_same_grants(&self, other: &Self) -> bool {
        self.document == other.document
            && self.inventory.machines == other.inventory.machines
            && self.rego_grants == other.rego_grants
    }

    /// Decides whether the machines that a text matches may use a resource. Explains the first that
    /// may not, if any.
    ///
    /// # Errors
    /// A message for the user if the text matches nothing.
    pub fn explain_resource(
        &self,
        from: &str,
        uid: Option<u32>,
        to: &Resource,
    ) -> Result<Explanation, String> {
        let all = self
            .find(from, None)?
            .into_iter()
            .map(|(_, party)| self.explain_use(party, uid, to));
        Ok(all
            .min_by_key(|it| it.is_allowed)
            .expect("`find` returns at least one party"))
    }

    /// Describes a machine for which an expectation about a resource fails.
    pub(crate) fn resource_failure(
        &self,
        sources: &[usize],
        from: &Selector,
        to: &Resource,
        is_allowed: bool,
    ) -> Option<String> {
        let wanted: Vec<Grant> = to.grants(from.uid()).collect();
        let mut machines = sources
            .iter()
            .copied()
            .filter(|it| self.is_source(from, *it));

        machines.find_map(|machine| {
            if is_allowed {
                let answer = self.explain_use(machine, from.uid(), to);
                return (!answer.is_allowed).then_some(answer.reason);
            }

            let overlaps = |grant: &Grant| wanted.iter().any(|it| it.overlaps(grant));
            let (_, cause) = self
                .held(machine)
                .into_iter()
                .find(|(grant, _)| overlaps(grant))?;
            Some(format!(
                "{} → {to}: {}",
                self.user(machine, from.uid()),
                self.cause(cause, machine).0
            ))
        })
    }

    pub(crate) fn held(&self, machine: usize) -> Vec<(Grant, Cause<'_>)> {
        let Some(holder) = self.inventory.machines.get(machine) else {
            return vec![];
        };

        let allows_all = self.document.allows_all;
        // Privileged grants run programs and read secrets, so no default gives them to all.
        let is_default = |grant: &Grant| allows_all && (holder.is_admin || !grant.is_privileged());
        let defaults = Grant::everything().filter(is_default);
        let mut held: Vec<_> = defaults.map(|grant| (grant, Cause::Default)).collect();

        for rule in self
            .document
            .rules()
            .filter(|rule| rule.resources().next().is_some())
        {
            for from in rule
                .from
                .iter()
                .filter(|from| self.is_source(from, machine))
            {
                for to in rule
                    .resources()
                    .filter(|to| !allows_all || to.is_privileged())
                {
                    let cause = Cause::Rule {
                        line: rule.line,
                        from,
                        to,
                    };
                    held.extend(to.grants(from.uid()).map(|grant| (grant, cause)));
                }
            }
        }

        if !allows_all && let Some(result) = self.rego_grants.get(&machine) {
            let grants = result
                .grants
                .iter()
                .filter(|grant| holder.host.is_none() || grant.uid.is_none())
                .cloned();
            held.extend(grants.map(|grant| (grant, Cause::Rego(&result.document))));
        }

        held.retain(|(grant, _)| !(holder.is_provisional && grant.is_privileged()));
        held
    }

    /// No node can verify the users of a guest, so a source with a user matches only nodes.
    fn is_source(&self, from: &Selector, machine: usize) -> bool {
        self.matching(from).binary_search(&machine).is_ok()
            && (from.uid().is_none() || self.inventory.machines[machine].host.is_none())
    }

    fn explain_use(&self, machine: usize, uid: Option<u32>, to: &Resource) -> Explanation {
        let held = self.held(machine);
        let cause = |wanted: Grant| match held.iter().find(|(grant, _)| grant.covers(&wanted)) {
            Some((_, cause)) => Ok(self.cause(*cause, machine)),
            None => Err(wanted),
        };
        // A resource may need several grants. The first missing one explains a denial.
        let causes: Result<Vec<_>, Grant> = to.grants(uid).map(cause).collect();
        let is_allowed = causes.is_ok();

        let ((why, document, line), details) = match causes {
            Ok(mut causes) => {
                causes.dedup();
                let first = causes.remove(0);
                let others = causes.iter().map(|(why, ..)| format!("also: {why}"));
                (first, others.collect())
            }

            // The parties after the machines are subnets and the internet behind exits.
            Err(_) if machine >= self.inventory.machines.len() => (
                (
                    "only nodes and guests can use resources".to_owned(),
                    None,
                    None,
                ),
                vec![],
            ),
            Err(missing)
                if missing.is_privileged() && self.inventory.machines[machine].is_provisional =>
            {
                (
                    (
                        "no admin has confirmed this provisional member yet".to_owned(),
                        None,
                        None,
                    ),
                    vec![],
                )
            }

            Err(missing) => {
                // Rego's answer about the grants of a machine is stored for its pair with itself.
                let error = self
                    .rego_errors
                    .get(&(machine, machine))
                    .map(ToString::to_string);
                let for_admins = (
                    "only admins have this grant unless a rule gives it".to_owned(),
                    None,
                    None,
                );
                let denial = if self.document.allows_all {
                    for_admins
                } else {
                    self.denial()
                };
                let closest = self.closest_grant(machine, &missing);
                (denial, closest.into_iter().chain(error).collect())
            }
        };

        let reason = format!("{} → {to}: {why}", self.user(machine, uid));
        Explanation {
            is_allowed,
            reason,
            document,
            line,
            details,
        }
    }

    fn cause(&self, cause: Cause<'_>, machine: usize) -> (String, Option<String>, Option<usize>) {
        match cause {
            Cause::Default => self.describe(&Origin::Default, machine),
            Cause::Rule { line, from, to } => (
                format!("{RULES} line {line} allows {from} → {to}"),
                Some(RULES.to_owned()),
                Some(line),
            ),
            Cause::Rego(document) => self.describe(&Origin::Rego(document.to_owned()), machine),
        }
    }

    /// Describes the rule that differs least from a missing grant. Among equals, one for the right
    /// resource is closest.
    fn closest_grant(&self, machine: usize, missing: &Grant) -> Option<String> {
        let wanted = Grant {
            uid: None,
            ..missing.clone()
        };
        let rules = self
            .document
            .rules()
            .flat_map(|rule| rule.resources().map(move |to| (rule, to)));
        let candidates = rules.map(|(rule, to)| {
            let is_other = !to.grants(None).any(|grant| grant.covers(&wanted));
            let mut mismatches = Vec::from_iter(self.source_mismatch(rule, machine, missing.uid));
            mismatches.extend(is_other.then(|| format!("it does not include {wanted}")));
            ((mismatches.len(), is_other), rule, to, mismatches)
        });
        let (_, rule, to, mismatches) = candidates.min_by_key(|(distance, ..)| *distance)?;
        Some(crate::explain::closest(rule, &to.to_string(), &mismatches))
    }

    fn source_mismatch(&self, rule: &Section, machine: usize, uid: Option<u32>) -> Option<String> {
        let users: BTreeSet<Option<u32>> = rule
            .from
            .iter()
            .filter(|from| self.is_source(from, machine))
            .map(Selector::uid)
            .collect();
        if users.is_empty() {
            return Some(self.is_not(machine, &rule.from));
        }
        (!users.contains(&None) && !users.contains(&uid))
            .then(|| "only for the users that it names".to_owned())
    }

    fn user(&self, machine: usize, uid: Option<u32>) -> String {
        uid.map_or_else(
            || self.label(machine),
            |uid| format!("{} uid/{uid}", self.label(machine)),
        )
    }
}

/// The resources that machines gain or lose.
pub(crate) fn changes(before: &Table, after: &Table) -> impl Iterator<Item = AccessChange> {
    collect(before, after, |old, new| {
        [(false, without(old, new)), (true, without(new, old))]
    })
}

/// The resources that machines may use both before and after a change.
pub(crate) fn kept(before: &Table, after: &Table) -> impl Iterator<Item = AccessChange> {
    let within = |grants: &BTreeSet<Grant>, others: &BTreeSet<Grant>| -> Vec<String> {
        let is_covered = |grant: &&Grant| others.iter().any(|it| it.covers(grant));
        let covered = grants.iter().filter(is_covered);
        covered.map(Grant::to_string).collect()
    };
    collect(before, after, move |old, new| {
        let both = BTreeSet::from_iter([within(old, new), within(new, old)].concat());
        [(true, Vec::from_iter(both))]
    })
}

/// Lists the resources that `select` takes from each machine's grants before and after.
fn collect<const N: usize>(
    before: &Table,
    after: &Table,
    select: impl Fn(&BTreeSet<Grant>, &BTreeSet<Grant>) -> [(bool, Vec<String>); N],
) -> impl Iterator<Item = AccessChange> {
    let mut alike = BTreeMap::<_, Vec<usize>>::new();
    for machine in (0..after.inventory.machines.len()).filter(|it| after.is_client(*it)) {
        let is_future = after.stands_for(machine).is_some();
        alike
            .entry((before.grants(machine), after.grants(machine), is_future))
            .or_default()
            .push(machine);
    }

    let mut changes = BTreeMap::<(bool, Vec<String>, bool), BTreeSet<usize>>::new();
    for ((old, new, is_future), machines) in alike {
        for (is_gained, resources) in select(&old, &new) {
            let change = changes.entry((is_gained, resources, is_future));
            change.or_default().extend(&machines);
        }
    }
    changes.retain(|(_, resources, _), _| !resources.is_empty());

    changes.into_iter().map(
        |((is_gained, destinations, is_future), machines)| AccessChange {
            is_gained,
            is_future,
            sources: after.labels(&machines),
            destinations,
            ports: Ports::default(),
            services: vec![],
            logins: vec![],
            relation: None,
        },
    )
}

/// Describes everything that `grants` allow and `others` do not.
fn without(grants: &BTreeSet<Grant>, others: &BTreeSet<Grant>) -> Vec<String> {
    let describe = |grant: &Grant| {
        let shared: Vec<String> = others
            .iter()
            .filter(|it| it.overlaps(grant))
            .map(Grant::to_string)
            .collect();
        if shared.is_empty() {
            grant.to_string()
        } else {
            format!("{grant} (except {})", shared.join(", "))
        }
    };
    grants
        .difference(others)
        .filter(|grant| !others.iter().any(|it| it.covers(grant)))
        .map(describe)
        .collect()
}
