//! Decides what concurrent changes of the document allow. All versions of Hopmesh must get the same
//! result, so this must never change; `edits` only makes the text better.
//!
//! The unit is a statement: one source with one destination. Statements and ports that either admin
//! has added are kept, and those that either has removed are removed.

use crate::document::{Document, Section, SectionKind};
use crate::selector::{Destination, Selector};
use crate::{Ports, Resource};
use std::collections::{BTreeMap, BTreeSet};

/// The ports of each statement of a document.
struct Statements<'a>(BTreeMap<Subject<'a>, Ports>);

/// Kind, source and destination. Expectations and accounts also have their text here, because they
/// are merged as a whole.
type Subject<'a> = (SectionKind, &'a Selector, &'a Selector, Option<&'a str>);

impl<'a> Statements<'a> {
    fn of(document: &'a Document) -> Self {
        let mut all = BTreeMap::<_, Vec<Ports>>::new();
        for section in &document.sections {
            section.pairs().for_each(|(from, to)| {
                all.entry(subject(section, from, to))
                    .or_default()
                    .push(ports(to))
            });
        }
        Self(
            all.into_iter()
                .map(|(subject, ports)| (subject, ports.into_iter().collect()))
                .collect(),
        )
    }

    fn ports(&self, subject: &Subject<'a>) -> Ports {
        self.0.get(subject).cloned().unwrap_or_default()
    }
}

/// Applies the changes from `base` to `theirs` to the text `ours`. `None` if a text or the result
/// is not a valid document.
pub(crate) fn merge(base: &str, ours: &str, theirs: &str) -> Option<String> {
    let parse = |text| Document::parse(text).ok();
    let old = parse(base)?;
    let our = parse(ours)?;
    let their = parse(theirs)?;
    let in_base = Statements::of(&old);
    let in_ours = Statements::of(&our);
    let in_theirs = Statements::of(&their);
    let allows_all = if our.allows_all == old.allows_all {
        their.allows_all
    } else {
        our.allows_all
    };

    // Our text is the basis, so that its comments and its order survive.
    let mut ours = ours.to_owned();
    ours.replace_range(
        our.default_span.clone(),
        &format!("{:?}", default_word(allows_all)),
    );
    let mut merged: Vec<String> = ours
        .lines()
        .take(our.default_line)
        .map(str::to_owned)
        .collect();

    // Our statements, without the ports that they have removed.
    merged.extend(sections(&ours, &our, |it, ports| {
        ports.without(&in_base.ports(it).without(&in_theirs.ports(it)))
    }));

    // Their statements that add something new, without the ports that we have removed.
    merged.extend(sections(theirs, &their, |it, ports| {
        let base = in_base.ports(it);
        let ours = in_ours.ports(it);
        let adds_nothing = ports.without(&base).without(&ours).is_empty();
        if adds_nothing {
            Ports::default()
        } else {
            ports.without(&base.without(&ours))
        }
    }));

    // The comments after our last section stay at the end.
    let end = our
        .sections
        .last()
        .map_or(our.default_line, |section| section.last_line);
    merged.extend(ours.lines().skip(end).map(str::to_owned));
    Some(merged.join("\n") + "\n").filter(|text| Document::parse(text).is_ok())
}

/// Describes a statement that two documents do not have alike, if there is one.
pub(crate) fn difference(one: &str, other: &str) -> Option<String> {
    let (Ok(one), Ok(other)) = (Document::parse(one), Document::parse(other)) else {
        return Some("the default".to_owned());
    };
    if one.allows_all != other.allows_all {
        return Some("the default".to_owned());
    }

    let [one, other] = [&one, &other].map(Statements::of);
    let mut subjects = one.0.keys().chain(other.0.keys());
    let (_, from, to, _) = subjects.find(|it| one.ports(it) != other.ports(it))?;
    Some(format!("{from} → {to}"))
}

/// The document `signed`, without the access that the change from `base` to `held` has taken away.
/// `None` if a text is not a valid document.
pub(crate) fn without_removed(signed: &str, base: &str, held: &str) -> Option<String> {
    let parse = |text: &str| Document::parse(text).ok();
    let (present, before, after) = (parse(signed)?, parse(base)?, parse(held)?);
    let [in_base, in_held] = [&before, &after].map(Statements::of);

    let is_privileged = |(_, _, to, account): &Subject<'_>| {
        account.is_some() || to.resource().is_some_and(Resource::is_privileged)
    };
    let remaining = |subject: &Subject<'_>, ports: Ports| {
        if subject.0 != SectionKind::Allow || (after.allows_all && !is_privileged(subject)) {
            return ports;
        }
        ports.without(&in_base.ports(subject).without(&in_held.ports(subject)))
    };
    let head = |text: &str, document: &Document| {
        Vec::from_iter(text.lines().take(document.default_line).map(str::to_owned))
    };

    // No rule can take anything away from the default "allow", so the held rules replace it.
    let mut lines = if present.allows_all && !after.allows_all {
        let ordinary = |subject: &Subject<'_>, ports| match subject.0 {
            SectionKind::Allow if !is_privileged(subject) => ports,
            SectionKind::Allow | SectionKind::Expect { .. } => Ports::default(),
        };
        [head(held, &after), sections(held, &after, ordinary)].concat()
    } else {
        head(signed, &present)
    };
    lines.extend(sections(signed, &present, remaining));

    let text = lines.join("\n") + "\n";
    parse(&text)?;
    Some(match difference(&text, signed) {
        Some(_) => text,
        None => signed.to_owned(),
    })
}

/// One line for the default and for each statement.
pub(crate) fn summary(document: &Document) -> BTreeSet<String> {
    let line = |kind, from: &Selector, to: &str| match kind {
        SectionKind::Allow => format!("allow {from} → {to}"),
        SectionKind::Expect { is_allowed } => {
            format!("expect {from} → {to} is {}", verdict_word(is_allowed))
        }
    };
    let default = format!("default {}", default_word(document.allows_all));
    let of_section = |section: &Section| {
        section
            .pairs()
            .map(|(from, to)| line(section.kind, from, &to.text))
            .collect::<Vec<_>>()
    };
    document
        .sections
        .iter()
        .flat_map(of_section)
        .chain([default])
        .collect()
}

fn subject<'a>(section: &Section, from: &'a Selector, to: &'a Destination) -> Subject<'a> {
    (
        section.kind,
        from,
        &to.selector,
        (section.kind != SectionKind::Allow || to.account.is_some()).then_some(&to.text),
    )
}

fn ports(to: &Destination) -> Ports {
    to.ports.clone().unwrap_or_else(Ports::all)
}

/// The lines of all sections with the comments above them. `keep` returns the ports that remain of
/// each statement.
fn sections<'a>(
    text: &str,
    document: &'a Document,
    keep: impl Fn(&Subject<'a>, Ports) -> Ports,
) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    let copy = |from: usize, to: usize| {
        lines
            .iter()
            .take(to)
            .skip(from)
            .map(|line| (*line).to_owned())
    };

    let mut result = vec![];
    let mut start = document.default_line;
    for section in &document.sections {
        let reduce = |(from, to)| {
            let remaining = keep(&subject(section, from, to), ports(to));
            Some((from, reduced(to, remaining)?))
        };
        let kept: Vec<(&Selector, String)> = section.pairs().filter_map(reduce).collect();

        let written = section.pairs().map(|(_, to)| &to.text);
        let is_unchanged = kept.iter().map(|(_, to)| to).eq(written);
        if is_unchanged {
            result.extend(copy(start, section.last_line));
        } else if !kept.is_empty() {
            result.extend(copy(start, section.line - 1));
            result.push(write(section.kind, &kept));
        }
        start = section.last_line;
    }
    result
}

/// The text of a destination that has only these ports left; `None` if there are none.
fn reduced(to: &Destination, mut left: Ports) -> Option<String> {
    if left == ports(to) {
        return Some(to.text.clone());
    }
    // Rules cannot say "everything except".
    if left.to_string().parse::<Ports>().is_err() {
        left = left.intersection(&"tcp/1-65535 udp/1-65535 icmp".parse().ok()?);
    }
    (!left.is_empty()).then(|| format!("{} {left}", to.selector))
}

/// Writes statements as sections. Sources with the same destinations share one.
fn write(kind: SectionKind, statements: &[(&Selector, String)]) -> String {
    let mut by_source = BTreeMap::<&Selector, Vec<&str>>::new();
    statements
        .iter()
        .for_each(|(from, to)| by_source.entry(from).or_default().push(to));

    let mut by_destinations = BTreeMap::<Vec<&str>, Vec<String>>::new();
    by_source.into_iter().for_each(|(from, to)| {
        by_destinations
            .entry(to)
            .or_default()
            .push(from.to_string())
    });

    let section = |(to, from)| match kind {
        SectionKind::Allow => format!("[[allow]]\nfrom = {from:?}\nto = {to:?}"),
        SectionKind::Expect { is_allowed } => {
            format!(
                "[[expect]]\nfrom = {from:?}\nto = {to:?}\nis = {:?}",
                verdict_word(is_allowed)
            )
        }
    };
    by_destinations
        .into_iter()
        .map(section)
        .collect::<Vec<_>>()
        .join("\n\n")
}

fn default_word(allows_all: bool) -> &'static str {
    if allows_all { "allow" } else { "deny" }
}

fn verdict_word(is_allowed: bool) -> &'static str {
    if is_allowed { "allowed" } else { "denied" }
}
