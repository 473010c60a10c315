//! Explains a decision: the rule that allows the traffic, or the closest rule and why it does not
//! match.

use crate::document::Section;
use crate::files::RULES;
use crate::selector::{Destination, Selector};
use crate::table::{Origin, Row};
use crate::{Party, Ports, Table};
use std::collections::BTreeMap;
use std::net::IpAddr;
use wire::Name;
use wire::user::Owner;

/// Whether one party may reach another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// The number of the source.
    pub from: usize,
    /// The number of the destination.
    pub to: usize,
    /// What the source wants there.
    pub target: Target,
}

/// What a source wants from a destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// All of this traffic must be allowed. `None` asks whether any traffic is.
    pub ports: Option<Ports>,
    /// The HTTPS service that the source names at that port.
    pub service: Option<Name>,
}

impl From<Option<Ports>> for Target {
    fn from(ports: Option<Ports>) -> Self {
        Self {
            ports,
            service: None,
        }
    }
}

/// One question for each pair of some sources and destinations. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Questions {
    sources: Vec<usize>,
    destinations: Vec<(Target, usize)>,
}

impl Questions {
    /// All questions. In a large network, these are too many to collect.
    pub fn iter(&self) -> impl Iterator<Item = Question> {
        self.sources.iter().flat_map(|from| {
            self.destinations.iter().map(|(target, to)| Question {
                from: *from,
                to: *to,
                target: target.clone(),
            })
        })
    }
}

/// A decision with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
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
        let mut by_target = BTreeMap::<&Target, Vec<usize>>::new();
        for (target, to) in &questions.destinations {
            by_target.entry(target).or_default().push(*to);
        }

        let samples = by_target.iter().flat_map(|(target, destinations)| {
            let pairs = self.sample_pairs(&questions.sources, destinations);
            pairs.map(|(from, to)| Question {
                from,
                to,
                target: (*target).clone(),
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
    ) -> Result<Vec<(Target, usize)>, String> {
        let address = text.parse::<IpAddr>().ok();
        if let Some(party) = self
            .inventory
            .find(text)
            .or_else(|| self.party_at(address?, None))
        {
            return Ok(vec![(ports.cloned().into(), party)]);
        }
        if address.is_some() {
            return Err(format!(
                "no machine or approved subnet has the address {text}: for the internet, write \
                 exit:MACHINE"
            ));
        }

        // Without `ports`, the question is about those that the selector or the service has.
        let mut found = vec![];
        if let Ok(destination) = Destination::of_question(text) {
            if destination.selector == Selector::SameOwner {
                return Err(format!(
                    "{text} is only for rules: ask about a machine, or user:NAME"
                ));
            }
            for (published, parties) in self.resolve(&destination) {
                let ports = ports.or(published.as_ref());
                for party in parties {
                    let targets = match (&destination.selector, ports) {
                        (Selector::Service(name), Some(ports)) => {
                            self.split_by_service(party, name.as_ref(), ports)
                        }
                        _ => vec![ports.cloned().into()],
                    };
                    found.extend(targets.into_iter().map(|target| (target, party)));
                }
            }
        }

        if found.is_empty() {
            return Err(format!(
                "{text:?} matches nothing in this network: `hopmesh machines`, `hopmesh user list` \
                 and `hopmesh services` list the names"
            ));
        }
        Ok(found)
    }

    /// The parties of a destination, grouped by what a client wants from them. Each HTTPS service
    /// is a target of its own.
    pub(crate) fn targets(&self, to: &Destination) -> BTreeMap<Target, Vec<usize>> {
        let mut targets = BTreeMap::<Target, Vec<usize>>::new();
        for (ports, parties) in self.resolve(to) {
            let Selector::Service(name) = &to.selector else {
                return [(ports.into(), parties)].into();
            };
            let ports = ports.unwrap_or_default();
            for party in parties {
                for target in self.split_by_service(party, name.as_ref(), &ports) {
                    targets.entry(target).or_default().push(party);
                }
            }
        }
        targets
    }

    /// One target for each HTTPS service of this name among `ports`, and one for the other ports.
    fn split_by_service(&self, party: usize, name: Option<&Name>, ports: &Ports) -> Vec<Target> {
        let mut others = ports.clone();
        let mut targets = vec![];
        for instance in self.instances(party, name) {
            if instance.is_https && ports.contains(instance.traffic) {
                others = others.without(&instance.traffic.into());
                targets.push(Target {
                    ports: Some(instance.traffic.into()),
                    service: Some(instance.name.clone()),
                });
            }
        }
        targets.extend((!others.is_empty()).then(|| Some(others).into()));
        targets
    }

    /// Decides a question and gives the reason.
    #[must_use]
    pub fn explain(&self, question: &Question) -> Explanation {
        let Question { from, to, .. } = *question;
        let is_allowed = self.is_allowed(question);
        let Target { ports, service } = question.target.clone();
        let ports = ports.unwrap_or_else(|| self.open_ports(question));

        // The first row that allows some of the traffic is the reason; the others are details.
        let is_relevant = |row: &&Row| is_allowed && !row.ports.intersection(&ports).is_empty();
        let mut origins = vec![];
        for row in self.rows_for(question).filter(is_relevant) {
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
        if is_allowed && from != to && service.is_none() {
            details.extend(self.closed_services(from, to, &ports));
        }
        // No rule can open a private replica, so the closest rule would mislead.
        if !is_allowed && !self.is_private[to] {
            details.extend(self.closest_rule(question));
            details.extend(self.rego_errors.get(&(from, to)).map(ToString::to_string));
        }

        let service = service.map(|name| format!(" for {name}"));
        let [from, to] = [from, to].map(|party| self.label(party));
        let subject = format!("{from} → {to} {ports}{}", service.unwrap_or_default());
        Explanation {
            is_allowed,
            reason: format!("{}: {why}", subject.trim_end()),
            document,
            line,
            details,
        }
    }

    /// The sentence about the HTTPS services that stay closed behind these open ports.
    fn closed_services(&self, from: usize, to: usize, ports: &Ports) -> Option<String> {
        let is_closed = |(name, traffic): &(&Name, _)| {
            ports.contains(*traffic) && !self.allows_service(from, to, *traffic, name)
        };
        let closed = Vec::from_iter(self.https_services(to).filter(is_closed).map(|it| it.0));
        (!closed.is_empty())
            .then(|| format!("but not for the HTTPS service {}", list(&closed, " or ")))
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

        if let (Selector::Service(Some(named)), Some(wanted)) =
            (&to.selector, &question.target.service)
            && named != wanted
        {
            mismatches.push(format!("it is not for {wanted}"));
            return mismatches;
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
            .target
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
