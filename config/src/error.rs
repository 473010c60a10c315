//! Errors in a configuration, each with its line number.

use toml::de::{DeTable, Error};

use crate::key::{self, KEYS, Key};

/// Why a configuration was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct ConfigError {
    /// Counted from 1.
    line: usize,
    message: String,
}

/// Maximum length of the user's text that an error message repeats, in characters.
const SHOWN_LENGTH_MAX: usize = 60;

/// The error for text that is not valid TOML.
pub(crate) fn syntax(text: &str, error: &Error) -> ConfigError {
    let at = error.span().map_or(0, |span| span.start);
    let mut message = Vec::from_iter(error.message().lines().map(str::trim)).join(", ");
    // The parser guesses that `no` is a mistyped `nan`.
    if let Some(key) = key_before(text, at) {
        message = format!(
            "`{}` has an invalid value ({message}): expected {}",
            key.name, key.allowed
        );
    }
    at_offset(text, at, message)
}

/// The key whose value begins at this byte offset.
fn key_before(text: &str, at: usize) -> Option<&'static Key> {
    let mut lines = text.get(..at)?.rsplit('\n').map(str::trim);
    let name = lines.next()?.strip_suffix('=')?.trim_end();
    let heading = lines.find(|line| line.starts_with('['))?;
    let table = heading.trim_start_matches('[').split(']').next()?;
    KEYS.iter()
        .find(|key| (key.table, key.name) == (table, name))
}

/// The error for a document whose keys are all valid, so that only a value can be wrong.
pub(crate) fn value(text: &str, document: &DeTable<'_>, error: &Error) -> ConfigError {
    let Some(at) = error.span() else {
        return syntax(text, error);
    };

    let refused = KEYS.iter().find_map(|key| {
        let mut spans = key::spans(document, key).into_iter();
        spans
            .find(|span| span.start <= at.start && at.end <= span.end)
            .map(|span| (key, span))
    });
    let Some((key, span)) = refused else {
        return syntax(text, error);
    };

    // The smallest invalid part of the text: a single list element if the parser reports its
    // position.
    let element = text
        .get(at.clone())
        .filter(|piece| !piece.trim().is_empty());
    let found = element
        .or_else(|| text.get(span))
        .unwrap_or_default()
        .trim();

    // The URL of a proxy may contain a password.
    let found = if key.name == "proxy" {
        "this value".to_owned()
    } else {
        shown(found)
    };

    let heading = key::heading(key.table);
    at_offset(
        text,
        at.start,
        format!(
            "`{}` in [{heading}] cannot be {found}: expected {}",
            key.name, key.allowed
        ),
    )
}

/// An error in the line that contains this byte offset.
pub(crate) fn at_offset(text: &str, at: usize, message: String) -> ConfigError {
    let before = text.bytes().take(at).filter(|b| *b == b'\n').count();
    let lookalike = text.lines().nth(before).and_then(wire::text::lookalike);
    ConfigError {
        line: before + 1,
        message: lookalike.unwrap_or(message),
    }
}

/// A short excerpt of the user's text, without control characters.
pub(crate) fn shown(text: &str) -> String {
    let plain = |c: char| if c.is_control() { ' ' } else { c };
    let mut shown: String = text.chars().take(SHOWN_LENGTH_MAX).map(plain).collect();
    if text.chars().nth(SHOWN_LENGTH_MAX).is_some() {
        shown.push('…');
    }
    shown
}
