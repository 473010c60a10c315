//! Errors in a configuration, each with its line number.

use std::ops::Range;

use toml::de::{DeTable, Error};

use crate::key::{self, KEYS};

/// Why a configuration was rejected. Lines count from 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the fields are the words of the sentence above them")]
pub enum ConfigError {
    /// The text is not valid TOML.
    #[error("line {line}: {message}")]
    Syntax { line: usize, message: String },
    /// The table does not exist.
    #[error("line {line}: unknown table [{table}]{suggestion} The tables are {known}")]
    UnknownTable { line: usize, table: String, suggestion: String, known: String },
    /// The key does not exist in this table.
    #[error("line {line}: unknown key `{key}` in [{heading}]{suggestion} Keys of [{heading}]: {known}")]
    UnknownKey { line: usize, key: String, heading: &'static str, suggestion: String, known: String },
    /// A key is outside of any table.
    #[error("line {line}: `{key}` is not in a table{suggestion}")]
    StrayKey { line: usize, key: String, suggestion: String },
    /// A table was assigned a value, like a key.
    #[error("line {line}: `{name}` is a table: write [{heading}] and its keys below it")]
    NoTable { line: usize, name: &'static str, heading: &'static str },
    /// A required key is missing.
    #[error("line {line}: this [{heading}] has no `{key}`: add it")]
    Missing { line: usize, key: &'static str, heading: &'static str },
    /// Two tables define the same service.
    #[error("line {line}: service {service} is defined twice: give one of them a different name or version")]
    Twice { line: usize, service: String },
    /// The value of a key is not allowed.
    #[error("line {line}: `{key}` in [{heading}] cannot be {found}: expected {allowed}")]
    Value { line: usize, key: &'static str, heading: &'static str, found: String, allowed: &'static str },
}

/// Maximum length of the user's text that an error message repeats, in characters.
const SHOWN_LENGTH_MAX: usize = 60;

/// The error for text that is not valid TOML.
pub(crate) fn syntax(text: &str, error: &Error) -> ConfigError {
    let at = error.span().map_or(0, |span| span.start);
    ConfigError::Syntax { line: line(text, at), message: one_line(error.message()) }
}

/// The error for a document whose keys are all valid, so that only a value can be wrong.
pub(crate) fn value(text: &str, document: &DeTable<'_>, error: &Error) -> ConfigError {
    let Some(at) = error.span() else { return syntax(text, error) };
    let refused = KEYS.iter().find_map(|key| {
        let mut spans = key::spans(document, key).into_iter();
        spans.find(|span| span.start <= at.start && at.end <= span.end).map(|span| (key, span))
    });
    let Some((key, span)) = refused else { return syntax(text, error) };
    ConfigError::Value {
        line: line(text, at.start),
        key: key.name,
        heading: key::heading(key.table),
        found: shown(found(text, at, span)),
        allowed: key.allowed,
    }
}

/// The line number of a byte offset, counted from 1.
pub(crate) fn line(text: &str, at: usize) -> usize {
    text.bytes().take(at).filter(|b| *b == b'\n').count() + 1
}

/// A short excerpt of the user's text, without control characters.
pub(crate) fn shown(text: &str) -> String {
    let mut shown: String = text.chars().take(SHOWN_LENGTH_MAX).map(plain).collect();
    if text.chars().nth(SHOWN_LENGTH_MAX).is_some() {
        shown.push('…');
    }
    shown
}

/// The smallest invalid part of the text: a single list element if the parser reports its position.
fn found(text: &str, at: Range<usize>, value: Range<usize>) -> &str {
    let narrow = text.get(at).filter(|piece| !piece.trim().is_empty());
    narrow.or_else(|| text.get(value)).unwrap_or_default().trim()
}

fn one_line(message: &str) -> String {
    message.lines().map(str::trim).collect::<Vec<_>>().join(", ")
}

fn plain(c: char) -> char {
    if c.is_control() { ' ' } else { c }
}
