//! Keys as environment variables, for containers: `HOPMESH_LOG_LEVEL=debug` sets `level` in
//! `[log]`.

use serde::Deserialize;
use toml::de::{DeTable, DeValue, Deserializer};

use crate::key::{KEYS, Key};
use crate::{Settings, parse, spelling};

/// A name that differs from a key's variable by at most this many letters is a mistake. Other names
/// are ignored, because add-ons and Kubernetes set variables with the same prefix.
const TYPOS_MAX: usize = 2;

/// Why a variable was rejected. It never contains a key's value, which may be a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct VariableError(String);

/// Parses a valid configuration file, in which `variables` replace the keys that they name. A value
/// is TOML, a text without quotes, or a list of texts separated by commas. An empty variable has no
/// effect.
///
/// # Errors
/// If a variable has an invalid value, or a misspelt name.
pub fn parse_with_variables(
    text: &str,
    variables: &[(String, String)],
) -> Result<Settings, VariableError> {
    let mut changes = Vec::new();
    for (name, value) in variables.iter().filter(|(_, value)| !value.is_empty()) {
        if let Some(key) = key_of(name)? {
            let line = as_line(key, value);
            changes.push(line.map_err(|why| VariableError(format!("{name} {why}")))?);
        }
    }
    merge(text, &changes).map_err(|error| VariableError(error.message().to_owned()))
}

fn key_of(name: &str) -> Result<Option<&'static Key>, VariableError> {
    let distances = KEYS
        .iter()
        .map(|key| (strsim::levenshtein(name, &key.variable()), key));
    match distances.min_by_key(|(distance, _)| *distance) {
        Some((0, key)) => Ok(Some(key)),
        Some((..=TYPOS_MAX, key)) => Err(VariableError(format!(
            "unknown variable {name}: did you mean {}?",
            key.variable()
        ))),
        _ => Ok(None),
    }
}

impl Key {
    /// The name of the environment variable that replaces this key.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("HOPMESH_{self}")
            .replace('.', "_")
            .to_ascii_uppercase()
    }
}

/// A valid configuration that sets only this key. The error continues a sentence about the key.
pub(crate) fn as_line(key: &Key, value: &str) -> Result<String, String> {
    let line = |value: String| format!("{key} = {value}");
    if key.is_in_list() {
        let example = "[{ name = \"web\", port = 80 }]";
        let as_given = line(spelling::as_toml(value.trim()).unwrap_or_default());
        parse(&as_given).map_err(|error| format!("must be a list like {example}: {error}"))?;
        return Ok(as_given);
    }

    let valid = spelling::readings(value)
        .map(line)
        .find(|it| parse(it).is_ok());
    // Some keys take any text, but no value begins with a curly quote.
    let first = value.trim_start_matches('[').chars().take(1);
    let valid = valid.filter(|_| wire::text::lookalike(&String::from_iter(first)).is_none());
    valid.ok_or_else(|| match wire::text::lookalike(value) {
        Some(cause) => format!("is invalid, because {cause}"),
        None => format!("is invalid: expected {}", key.allowed),
    })
}

fn merge(text: &str, changes: &[String]) -> Result<Settings, toml::de::Error> {
    let mut document = DeTable::parse(text)?;
    for change in changes {
        for (name, mut value) in DeTable::parse(change)?.into_inner() {
            let old = document
                .get_mut()
                .remove(&name)
                .map(toml::Spanned::into_inner);
            if let (Some(DeValue::Table(old)), DeValue::Table(new)) = (old, value.get_mut()) {
                for (key, value) in old {
                    new.entry(key).or_insert(value);
                }
            }
            document.get_mut().insert(name, value);
        }
    }
    Settings::deserialize(Deserializer::from(document))
}
