//! Combines two edits of the document's text, so that comments and order survive.
//!
//! This is a three-way merge whose unit is a section, or a line outside of sections. Unlike a merge
//! of lines, it keeps what both sides insert at one place, so two admins can each append a rule.

use std::collections::{BTreeMap, BTreeSet};

use similar::{Algorithm, DiffTag, capture_diff_slices};

use crate::limits::QUOTED_RULE_LENGTH_MAX;
use crate::{Document, merge};

/// Two edits in one text.
pub(crate) struct Combined {
    pub(crate) text: String,
    /// Describes the first rule that both edits have changed, in different ways.
    pub(crate) clash: Option<String>,
}

/// The lines of a section, or one other line.
type Unit<'a> = &'a [&'a str];

/// The difference between the base and an edited text.
struct Edit<'a> {
    /// The new units, by the position of the base's unit that follows them.
    inserted: BTreeMap<usize, &'a [Unit<'a>]>,
    /// The positions of the removed units, each with the units that have taken their place.
    removed: BTreeMap<usize, &'a [Unit<'a>]>,
}

/// Applies the edit from `base` to `theirs` to the text `ours`. `None` if a text is not a valid
/// document.
pub(crate) fn combine(base: &str, ours: &str, theirs: &str) -> Option<Combined> {
    let lines = [base, ours, theirs].map(|text| Vec::from_iter(text.lines()));
    let old = units(base, &lines[0])?;
    let our_units = units(ours, &lines[1])?;
    let their_units = units(theirs, &lines[2])?;
    let our = Edit::between(&old, &our_units);
    let their = Edit::between(&old, &their_units);
    let our_rules = BTreeSet::from_iter(our.inserted.values().flat_map(|it| rules(it)));

    let mut combined: Vec<Unit<'_>> = vec![];
    for position in 0..=old.len() {
        let [ours, theirs] = [&our, &their].map(|it| it.inserted.get(&position).copied());
        combined.extend(ours.unwrap_or_default());
        if theirs != ours {
            let theirs = theirs.unwrap_or_default().iter();
            combined.extend(theirs.filter(|unit| !our_rules.contains(*unit)));
        }

        if !our.removed.contains_key(&position) && !their.removed.contains_key(&position) {
            combined.extend(old.get(position));
        }
    }

    let clash = our.removed.iter().find_map(|(position, ours)| {
        let theirs = their.removed.get(position)?;
        let is_clash = is_rule(old[*position]) && !rules(ours).eq(rules(theirs));
        is_clash.then(|| describe(&old[*position..=*position], ours, theirs))
    });
    Some(Combined {
        text: combined.concat().join("\n") + "\n",
        clash,
    })
}

/// Applies an admin's edit of `base` to the text that another admin has signed meanwhile.
///
/// # Errors
/// A description of the edits that contradict each other.
pub fn rebase(base: &str, edited: &str, current: &str) -> Result<String, String> {
    if current == base {
        return Ok(edited.to_owned());
    }
    let combined = combine(base, current, edited).ok_or(UNREADABLE)?;
    if let Some(clash) = combined.clash {
        return Err(clash);
    }

    // One side may have moved or repeated a statement that the other has removed.
    let statements = merge::merge(base, current, edited).ok_or(UNREADABLE)?;
    match merge::difference(&statements, &combined.text) {
        Some(statement) => Err(disagreement(&statement)),
        None => Ok(combined.text),
    }
}

const UNREADABLE: &str = "the two texts do not make a valid document";

/// Describes a statement that one edit has removed, and the other has written.
pub(crate) fn disagreement(statement: &str) -> String {
    format!("one edit removes and the other writes {statement}")
}

/// The text `merged`, followed by those comments of `combined` that it lacks.
pub(crate) fn with_comments(merged: &str, combined: &str) -> String {
    let present = BTreeSet::from_iter(merged.lines());
    let comments = combined.lines().filter(|line| is_comment(line));
    let missing = comments.filter(|line| !present.contains(line));
    missing.fold(merged.to_owned(), |text, line| text + line + "\n")
}

impl<'a> Edit<'a> {
    fn between(old: &[Unit<'a>], new: &'a [Unit<'a>]) -> Self {
        let mut edit = Self {
            inserted: BTreeMap::new(),
            removed: BTreeMap::new(),
        };
        // Blank lines are frequent, and this algorithm aligns the unique units first.
        for operation in capture_diff_slices(Algorithm::Patience, old, new) {
            let (tag, before, after) = operation.as_tag_tuple();
            if tag != DiffTag::Equal {
                edit.inserted.insert(before.start, &new[after.clone()]);
                edit.removed
                    .extend(before.map(|position| (position, &new[after.clone()])));
            }
        }
        edit
    }
}

fn units<'a>(text: &str, lines: &'a [&'a str]) -> Option<Vec<Unit<'a>>> {
    let mut units = vec![];
    let mut end = 0;
    for section in Document::parse(text).ok()?.sections {
        units.extend(lines.get(end..section.line - 1)?.chunks(1));
        units.push(lines.get(section.line - 1..section.last_line)?);
        end = section.last_line;
    }
    units.extend(lines[end..].chunks(1));
    Some(units)
}

fn rules<'a>(units: &[Unit<'a>]) -> impl Iterator<Item = Unit<'a>> {
    units.iter().copied().filter(|unit| is_rule(unit))
}

/// Whether a unit is a section or the default.
fn is_rule(unit: Unit<'_>) -> bool {
    !unit[0].trim().is_empty() && !is_comment(unit[0])
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with('#')
}

fn describe(old: &[Unit<'_>], ours: &[Unit<'_>], theirs: &[Unit<'_>]) -> String {
    let quote = |units: &[Unit<'_>]| {
        let words = rules(units).flatten().flat_map(|it| it.split_whitespace());
        let text = Vec::from_iter(words).join(" ");
        format!("`{text:.QUOTED_RULE_LENGTH_MAX$}`")
    };
    let fate = |units: &[Unit<'_>]| match rules(units).next() {
        Some(_) => format!("became {}", quote(units)),
        None => "was removed".to_owned(),
    };
    format!(
        "{} {} in one edit, and {} in the other",
        quote(old),
        fate(ours),
        fate(theirs)
    )
}
