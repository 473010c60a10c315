//! Explains a decision: the rule that allows the traffic, or the closest rule and why it does not
//! match.

use crate::document::Section;
use crate::files::RULES;
use crate::selector::{Destination, Selector};
use crate::table::{Origin, Row};
use crate::{Party, Ports, Table};
use std::collections::BTreeMap;
use std::net::IpAddr;
use wire::user::Owner;

/// Whether one party may reach another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// The number of the source.
    pub from: usize,
    /// The number of the destination.
    pub to: usize,
    /// All of this traffic must be allowed. `None` asks whether any traffic is.
    pub ports: Option<Ports>,
}

/// One question for each pair of some sources and destinations. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Questions {
    sources: Vec<usize>,
    destinations: Vec<(Option<Ports>, usize)>,
}

impl Questions {
    /// All questions. In a large network, these are too many to collect.
    pub fn iter(&self) -> impl Iterator<Item = Question> {
        self.sources.iter().flat_map(|from| {
            self.destinations.iter().map(|(ports, to)| Question {
                from: *from,
                to: *to,
                ports: ports.clone(),
            })
        })
    }
}

/// A decision with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The decision.
    pub is_allowed: bool,
    /// One sentence with the question and the reason.
    pub reason: String,
    /// The document that decided, if any.
    pub document: Option<String>,
    /// The line that decided, counted from 1.
    pub line: Option<usize>,
    /// Further sentences.
    pub details: Vec<String>,
}

impl Table {
    /// Interprets names, addresses or selectors.
    ///
    /// # Errors
    /// A message for the user if a text matches nothing.
    pub fn questions(
        &self,
        from: &str,
        to: &str,
        ports: Option<&Ports>,
    ) -> Result<Questions, String> {
        let sources = self.find(from, None)?.into_iter().map(|(_, party)| party);
        Ok(Questions {
            sources: sources.collect(),
            destinations: self.find(to, ports)?,
        })
    }

    /// The first question that is denied, or else the first about two different parties.
    ///
    /// # Panics
    /// Never: there is at least one question.
    #[must_use]
    pub fn decisive(&self, questions: &Questions) -> Question {
        let mut by_ports = BTreeMap::<&Option<Ports>, Vec<usize>>::new();
        for (ports, to) in &questions.destinations {
            by_ports.entry(ports).or_default().push(*to);
        }

        let samples = by_ports.iter().flat_map(|(ports, destinations)| {
            let pairs = self.sample_pairs(&questions.sources, destinations);
            pairs.map(|(from, to)| Question {
                from,
                to,
                ports: (*ports).clone(),
            })
        });
        let first =
            samples.min_by_key(|it| (self.is_allowed(it), it.from == it.to, it.from, it.to));
        first.expect("`find` returns at least one party")
    }

    pub(crate) fn find(
        &self,
        text: &str,
        ports: Option<&Ports>,
    ) -> Result<Vec<(Option<Ports>, usize)>, String> {
        let address = text.parse::<IpAddr>().ok();
        if let Some(party) = self
            .inventory
            .find(text)
            .or_else(|| self.party_at(address?, None))
        {
            return Ok(vec![(ports.cloned(), party)]);
        }
        if address.is_some() {
            return Err(format!(
                "no machine or approved subnet has the address {text}: for the internet, write \
                 exit:MACHINE"
            ));
        }

        // Other texts are selectors, or else the bare name of a service. Without `ports`, the
        // question is about the ports that the selector or the service has.
        let destination = text.parse().or_else(|_| format!("service:{text}").parse());
        if matches!(
            &destination,
            Ok(Destination {
                selector: Selector::SameOwner,
                ..
            })
        ) {
            return Err(format!(
                "{text} is only for rules: ask about a machine, or user:NAME"
            ));
        }
        let groups = destination
            .map(|destination| self.resolve(&destination))
            .unwrap_or_default();
        let mut found = vec![];
        for (published, parties) in groups {
            found.extend(
                parties
                    .into_iter()
                    .map(|party| (ports.or(published.as_ref()).cloned(), party)),
            );
        }

        if found.is_empty() {
            return Err(format!(
                "{text:?} matches nothing in this network: `hopmesh peers`, `hopmesh guest list` \
                 and `hopmesh services` list the names"
            ));
        }
        Ok(found)
    }

    /// Whether the traffic in a question is allowed.
    #[must_use]
    pub fn is_allowed(&self, question: &Question) -> bool {
        let allowed = self.ports(question.from, question.to);
        question.from == question.to
            || question
                .ports
                .as_ref()
                .map_or(!allowed.is_empty(), |ports| {
                    ports.without(&allowed).is_empty()
                })
    }

    /// Decides a question and gives the reason.
    #[must_use]
    pub fn explain(&self, question: &Question) -> Explanation {
        let Question { from, to, .. } = *question;
        let is_allowed = self.is_allowed(question);
        let ports = question
            .ports
            .clone()
            .unwrap_or_else(|| self.ports(from, to));

        // The first row that allows some of the traffic is the reason; the others are details.
        let is_relevant = |row: &&Row| is_allowed && !row.ports.intersection(&ports).is_empty();
        let mut origins = vec![];
        for row in self.rows(from, to).filter(is_relevant) {
            if !origins.contains(&&row.origin) {
                origins.push(&row.origin);
            }
        }
        let mut origins = origins.into_iter();
        let (why, document, line) = match origins.next() {
            _ if from == to => (
                "this traffic does not enter the mesh".to_owned(),
                None,
                None,
            ),
            Some(origin) => self.describe(origin, from),
            None if self.is_private[to] => (
                "a private replica accepts only the replicas and hosts of its set".to_owned(),
                None,
                None,
            ),
            None => self.denial(),
        };

        let mut details: Vec<String> = origins
            .map(|origin| format!("also: {}", self.describe(origin, from).0))
            .collect();
        // No rule can open a private replica, so the closest rule would mislead.
        if !is_allowed && !self.is_private[to] {
            details.extend(self.closest_rule(question));
            details.extend(self.rego_errors.get(&(from, to)).map(ToString::to_string));
        }

        let subject = format!("{} → {} {ports}", self.label(from), self.label(to));
        Explanation {
            is_allowed,
            reason: format!("{}: {why}", subject.trim_end()),
            document,
            line,
            details,
        }
    }

    /// The reason for a denial, with its document and line.
    pub(crate) fn denial(&self) -> (String, Option<String>, Option<usize>) {
        let line = self.document.default_line;
        let why = format!("no rule allows it, and the default is deny ({RULES} line {line})");
        (why, Some(RULES.to_owned()), Some(line))
    }

    /// The reason for a row, with its document and line.
    pub(crate) fn describe(
        &self,
        origin: &Origin,
        from: usize,
    ) -> (String, Option<String>, Option<usize>) {
        match origin {
            Origin::Default => {
                let line = self.document.default_line;
                (
                    format!("the default is allow ({RULES} line {line})"),
                    Some(RULES.to_owned()),
                    Some(line),
                )
            }
            Origin::Rule { line, to, .. } => {
                let rule = self.document.rules().find(|rule| rule.line == *line);
                let source = rule
                    .and_then(|rule| self.source_in(rule, from))
                    .expect("the row comes from this rule");
                (
                    format!("{RULES} line {line} allows {source} → {to}"),
                    Some(RULES.to_owned()),
                    Some(*line),
                )
            }
            Origin::Replicas => (
                "replicas may always reach the private ones of their set, and a host may reach \
                 its own replicas"
                    .to_owned(),
                None,
                None,
            ),
            Origin::GuestDns => (
                "a guest may always resolve names at its host".to_owned(),
                None,
                None,
            ),
            Origin::Links {
                links,
                document,
                line,
            } => {
                let place = line.map_or_else(
                    || document.clone(),
                    |line| format!("{document} line {line}"),
                );
                let why = format!(
                    "{place} grants {}, so the {} of these nodes may connect",
                    links.resources, links.programs
                );
                (why, Some(document.clone()), *line)
            }
            Origin::Rego(document) => (
                format!("{document} allows it"),
                Some(document.clone()),
                None,
            ),
        }
    }

    fn source_in<'a>(&self, rule: &'a Section, party: usize) -> Option<&'a Selector> {
        rule.from
            .iter()
            .find(|selector| self.matching(selector).contains(&party))
    }

    /// Describes the rule that differs from the question in the fewest of source, destination and
    /// ports. Among equals, a rule for the right destination is closest.
    fn closest_rule(&self, question: &Question) -> Option<String> {
        let all = self
            .document
            .rules()
            .flat_map(|rule| rule.to.iter().map(move |to| (rule, to)));
        let all = all.filter(|(_, to)| to.selector.resource().is_none());
        let (rule, to, mismatches) = all
            .map(|(rule, to)| (rule, to, self.mismatches(rule, to, question)))
            .min_by_key(|(_, to, mismatches)| {
                (
                    mismatches.len(),
                    !self.matching(&to.selector).contains(&question.to),
                )
            })?;
        Some(closest(rule, &to.text, &mismatches))
    }

    fn mismatches(&self, rule: &Section, to: &Destination, question: &Question) -> Vec<String> {
        let mut mismatches = vec![];
        if self.source_in(rule, question.from).is_none() {
            mismatches.push(self.is_not(question.from, &rule.from));
        }

        let resolved = self
            .resolve(to)
            .into_iter()
            .find(|(_, parties)| parties.contains(&question.to));
        if resolved.is_none() {
            mismatches.push(self.is_not(question.to, std::slice::from_ref(&to.selector)));
        } else if !self.is_meant((question.from, question.to), &to.selector) {
            mismatches.push("they do not belong to the same user".to_owned());
        }

        let allowed = resolved
            .map_or_else(|| to.ports.clone(), |(ports, _)| ports)
            .unwrap_or_else(Ports::all);
        let missing = question
            .ports
            .clone()
            .unwrap_or_default()
            .without(&allowed.union(&crate::Traffic::PING.into()));
        if !missing.is_empty() {
            mismatches.push(format!("it does not include {missing}"));
        }
        mismatches
    }

    pub(crate) fn is_not(&self, party: usize, selectors: &[Selector]) -> String {
        if let (Party::Machine(_), [exit @ Selector::Exit(_)]) = (self.parties[party], selectors) {
            return format!("{exit} is the internet behind an exit, and not a machine");
        }
        let sentence = format!(
            "{} does not match {}",
            self.label(party),
            list(selectors, " or ")
        );
        let Party::Machine(at) = self.parties[party] else {
            return sentence;
        };

        let machine = &self.inventory.machines[at];
        let selectors = || selectors.iter().map(Selector::without_account);
        let names_tag = selectors().any(|it| matches!(it, Selector::Tag(_)));
        let names_group = selectors().any(|it| matches!(it, Selector::Group(_)));
        let names_user =
            selectors().any(|it| matches!(it, Selector::User(_) | Selector::SameOwner));
        let remark = match (&machine.owner, &machine.tags[..]) {
            (Some(Owner { user, groups, .. }), _) if names_group && groups.is_empty() => {
                format!("{user} is in no group")
            }
            (Some(Owner { user, groups, .. }), _) if names_group => {
                format!("the groups of {user}: {}", list(groups, ", "))
            }
            (_, []) if names_tag => "it has no tags".to_owned(),
            (_, tags) if names_tag => format!("its tags: {}", list(tags, ", ")),
            (None, _) if names_group || names_user => "it belongs to no user".to_owned(),
            _ => return sentence,
        };
        format!("{sentence} ({remark})")
    }
}

/// The sentence about the closest rule.
pub(crate) fn closest(rule: &Section, to: &str, mismatches: &[String]) -> String {
    let line = rule.line;
    let from = list(&rule.from, ", ");
    format!(
        "closest rule: {RULES} line {line} allows {from} → {to}, but {}",
        mismatches.join(", and ")
    )
}

fn list(items: &[impl ToString], separator: &str) -> String {
    items
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(separator)
}
