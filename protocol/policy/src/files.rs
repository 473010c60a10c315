//! The files in a version of the policy: the document with the rules, Rego documents, the tags of
//! guests, DNS entries ([`crate::dns`]), and decisions about routers ([`crate::routes`]).
//!
//! A guest has no credential that could carry its tags, so they are signed as part of the policy.

use crate::{Document, merge};
use std::collections::BTreeSet;
use std::net::IpAddr;
use wire::Name;
use wire::policy::PolicyFiles;

/// The name of the document with the rules.
pub const RULES: &str = "access.toml";
/// The file of the policy that switches broadcast on.
pub const BROADCAST_FILE: &str = "broadcast";
/// Its trimmed text. Any other means off, so that a later revision can add restrictions.
pub const BROADCAST_ON: &str = "on";

/// Precedes the name of a file in that of the note about its conflict.
const CONFLICT: &str = "conflict in ";
/// Characters of a [`digest`]: 80 bits, against accidents.
const DIGEST_LENGTH: usize = 16;

/// The document of a network without a policy.
const TEMPLATE: &str = r#"# With "deny", machines can reach only what a rule allows. `hopmesh policy --help` shows the syntax.
default = "allow"
"#;

/// The text of the document with the rules.
#[must_use]
pub fn rules(files: &PolicyFiles) -> &str {
    files.get(RULES).map_or(TEMPLATE, String::as_str)
}

/// Whether this is the name of a Rego document: letters, digits, `-` and `_`, followed by `.rego`.
#[must_use]
pub fn is_rego(name: &str) -> bool {
    name.strip_suffix(".rego")
        .is_some_and(|stem| stem.replace('_', "-").parse::<Name>().is_ok())
}

/// The Rego documents.
#[must_use]
pub fn rego(files: &PolicyFiles) -> PolicyFiles {
    files
        .iter()
        .filter(|(name, _)| is_rego(name))
        .map(|(name, text)| (name.clone(), text.clone()))
        .collect()
}

/// Whether a Rego document may define `data.hopmesh.grants`. Otherwise no evaluation is spent on
/// grants.
#[must_use]
pub fn may_grant(files: &PolicyFiles) -> bool {
    files
        .iter()
        .any(|(name, text)| is_rego(name) && text.contains("grants"))
}

/// The name of the file with a guest's tags. It contains the IPv6 address, which is derived from
/// the host and the guest's key, so another device under the same name does not inherit the tags.
#[must_use]
pub fn of_guest(name: &Name, addresses: &[IpAddr]) -> String {
    let address = addresses.iter().find(|address| address.is_ipv6());
    format!(
        "tags of {name} ({})",
        address.map(ToString::to_string).unwrap_or_default()
    )
}

/// The name of the guest whose tags are in this file; `None` for other files.
#[must_use]
pub fn guest_of(file: &str) -> Option<&str> {
    Some(file.strip_prefix("tags of ")?.split_once(" (")?.0)
}

#[must_use]
pub fn guest_tags(files: &PolicyFiles, name: &Name, addresses: &[IpAddr]) -> Vec<Name> {
    let lines = files
        .get(&of_guest(name, addresses))
        .into_iter()
        .flat_map(|text| text.lines());
    lines.filter_map(|tag| tag.parse().ok()).collect()
}

/// A copy of the files in which one file has a new text, which settles its conflict. An empty text
/// removes the file.
#[must_use]
pub fn with(files: &PolicyFiles, name: &str, text: &str) -> PolicyFiles {
    let mut files = files.clone();
    files.insert(name.to_owned(), text.to_owned());
    files.remove(&format!("{CONFLICT}{name}"));
    files.retain(|_, text| !text.is_empty());
    files
}

/// Combines two concurrent changes. Also returns the names of files that cannot be merged; for
/// them, `ours` applies.
#[must_use]
pub fn merge(
    base: &PolicyFiles,
    ours: &PolicyFiles,
    theirs: &PolicyFiles,
) -> (PolicyFiles, Vec<String>) {
    let mut merged = PolicyFiles::new();
    let mut conflicts = vec![];
    for name in names(ours, theirs) {
        let [old, our, their] = [base, ours, theirs].map(|files| text(files, name));
        let text = if our == old {
            their.to_owned()
        } else if their == old || their == our {
            our.to_owned()
        } else if name == RULES
            && let Some(text) = merge::merge(old, our, their)
        {
            text
        } else {
            conflicts.push(name.clone());
            our.to_owned()
        };
        merged.extend((!text.is_empty()).then(|| (name.clone(), text)));
    }
    (merged, conflicts)
}

/// The files that differ from `before`, with an empty text for each that is removed.
#[must_use]
pub fn changes(before: &PolicyFiles, after: &PolicyFiles) -> PolicyFiles {
    let names = names(before, after).into_iter();
    let changed = names.filter(|name| before.get(*name) != after.get(*name));
    changed
        .map(|name| (name.clone(), after.get(name).cloned().unwrap_or_default()))
        .collect()
}

/// Whether a change of this file can deny something. Settings and DNS entries cannot.
#[must_use]
pub fn can_deny(name: &str) -> bool {
    name == RULES || is_rego(name) || guest_of(name).is_some()
}

/// A copy of `signed` without the access that the change from `base` to `held` has taken away. Other
/// changes since `base` apply, except in a Rego document, which cannot be divided.
#[must_use]
pub fn without_removed(
    signed: &PolicyFiles,
    base: &PolicyFiles,
    held: &PolicyFiles,
) -> PolicyFiles {
    let mut files = signed.clone();
    for name in changes(base, held).into_keys() {
        let [present, before, after] = [signed, base, held].map(|files| text(files, &name));
        let remaining = if present == after || !can_deny(&name) {
            continue;
        } else if name == RULES {
            merge::without_removed(present, before, after).unwrap_or_else(|| after.to_owned())
        } else if is_rego(&name) {
            String::new()
        } else {
            let has = |text: &str, tag: &str| text.lines().any(|it| it == tag);
            let tags = present
                .lines()
                .filter(|it| !has(before, it) || has(after, it));
            tags.map(|tag| format!("{tag}\n")).collect()
        };
        if remaining != present {
            files = with(&files, &name, &remaining);
        }
    }
    files
}

/// Identifies the files that decide about access. A preview is valid while this stays the same.
#[must_use]
pub fn digest(files: &PolicyFiles) -> String {
    let deciding = Vec::from_iter(files.iter().filter(|(name, _)| can_deny(name)));
    let hash = wire::ChunkId(wire::secret::sha256(&[&wire::cbor::encode(&deciding)]));
    format!("{:.DIGEST_LENGTH$}", hash.to_string())
}

/// The files that admins have changed at the same time, until one of them settles that. Each comes
/// with a description.
pub fn conflicts(files: &PolicyFiles) -> impl Iterator<Item = (&str, &str)> {
    let notes = files.iter();
    notes.filter_map(|(name, text)| Some((name.strip_prefix(CONFLICT)?, text.trim_end())))
}

/// Whether a file is the note of a conflict.
#[must_use]
pub fn is_conflict(name: &str) -> bool {
    name.starts_with(CONFLICT)
}

/// Notes a conflict in a file of its own, which later versions keep.
pub(crate) fn note_conflict(files: &mut PolicyFiles, name: &str, description: &str) {
    if !is_conflict(name) {
        files.insert(format!("{CONFLICT}{name}"), format!("{description}\n"));
    }
}

/// A copy of the files in which an admin has signed this text of a document. That settles all
/// conflicts.
#[must_use]
pub fn with_document(files: &PolicyFiles, name: &str, text: &str) -> PolicyFiles {
    let mut files = with(files, name, text);
    files.retain(|name, _| !is_conflict(name));
    files
}

/// One line for each difference. Removals start with `-`, additions with `+`.
#[must_use]
pub fn differences(before: &PolicyFiles, after: &PolicyFiles) -> Vec<String> {
    let mut lines = vec![];
    for name in names(before, after)
        .into_iter()
        .filter(|name| before.get(*name) != after.get(*name))
    {
        let [old, new] = [before, after].map(|files| match Document::parse(text(files, name)) {
            Ok(document) if name == RULES => merge::summary(&document),
            Ok(_) | Err(_) => text(files, name)
                .lines()
                .filter(|line| !crate::sso::has_secret(line))
                .map(|line| format!("{name}: {line}"))
                .collect(),
        });
        lines.extend(old.difference(&new).map(|line| format!("- {line}")));
        lines.extend(new.difference(&old).map(|line| format!("+ {line}")));
        lines.extend((old == new).then(|| format!("  {name}: comments or order changed")));
    }
    lines
}

/// Whether the rules or a Rego document differ. Other files contain settings.
#[must_use]
pub fn rules_differ(before: &PolicyFiles, after: &PolicyFiles) -> bool {
    names(before, after)
        .into_iter()
        .filter(|name| *name == RULES || is_rego(name))
        .any(|name| before.get(name) != after.get(name))
}

fn names<'a>(one: &'a PolicyFiles, other: &'a PolicyFiles) -> BTreeSet<&'a String> {
    one.keys().chain(other.keys()).collect()
}

fn text<'a>(files: &'a PolicyFiles, name: &str) -> &'a str {
    if name == RULES {
        rules(files)
    } else {
        files.get(name).map_or("", String::as_str)
    }
}
