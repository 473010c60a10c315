//! Validates objects against `schema.txt`, which also drives the protobuf decoder and `kubectl explain`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use anyhow::{Result, ensure};
use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::json::Json;

/// Warnings that kubectl prints although the request succeeds.
pub(crate) type Warnings = BTreeSet<String>;

pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) shape: &'static str,
    pub(crate) number: Option<u64>,
}

static MESSAGES: LazyLock<BTreeMap<&str, Vec<Field>>> = LazyLock::new(|| {
    let mut messages = BTreeMap::<_, Vec<_>>::new();
    let mut message = "";
    let lines = include_str!("schema.txt").lines().filter(|line| !line.starts_with("//"));
    for word in lines.flat_map(str::split_whitespace) {
        let (word, number) = word.split_once('#').unwrap_or((word, ""));
        let ignored = word.strip_prefix('~').map(|name| (name, "ignored"));
        let (name, shape) = ignored.or(word.split_once(':')).unwrap_or((word, "string"));
        if name.starts_with(char::is_uppercase) {
            message = name;
        } else {
            messages.entry(message).or_default().push(Field { name, shape, number: number.parse().ok() });
        }
    }
    messages
});

/// The fields of a shape. The list is empty unless the shape is a message.
pub(crate) fn fields(shape: &str) -> &'static [Field] {
    MESSAGES.get(shape).map_or(&[], Vec::as_slice)
}

/// Checks the value at `path`, and everything in it.
pub(crate) fn check(value: &Value, shape: &str, path: &str, warnings: &mut Warnings) -> Result<()> {
    let is_map = |is_valid: fn(&str) -> bool| {
        value.is_object() && value.fields().all(|(_, value)| value.as_str().is_some_and(is_valid))
    };
    let (is_valid, expected) = match shape {
        "any" => return Ok(()),
        "ignored" => {
            warnings.insert(format!("Hopmesh ignores {path}"));
            return Ok(());
        }
        "string" => (value.is_string(), "a string"),
        "boolean" => (value.is_boolean(), "true or false"),
        "integer" => {
            (value.as_u64().is_some_and(|number| i32::try_from(number).is_ok()), "a whole number from 0")
        }
        "scalar" => (value.is_number() || value.is_string(), "a number or a string"),
        "map" => (is_map(|_| true), "a map of strings"),
        "bytes" => (is_map(|text| BASE64.decode(text.as_bytes()).is_ok()), "a map of strings in base64"),
        _ if let Some(choices) = shape.strip_prefix('=') => {
            let is_supported = choices.split('|').any(|choice| *value == literal(choice));
            ensure!(is_supported, "Hopmesh supports only {choices} for {path}");
            return Ok(());
        }
        _ if let Some(shape) = shape.strip_prefix("[]") => {
            for (index, item) in value.items().iter().enumerate() {
                check(item, shape, &format!("{path}[{index}]"), warnings)?;
            }
            (value.is_array(), "a list")
        }
        message => {
            for (name, value) in value.fields().filter(|(_, value)| !value.is_null()) {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                match fields(message).iter().find(|field| field.name == name) {
                    Some(field) => check(value, field.shape, &path, warnings)?,
                    None => {
                        ensure!(value.is_blank(), "Hopmesh does not support {path}: see `kubectl explain`")
                    }
                }
            }
            (value.is_object(), "an object")
        }
    };
    ensure!(is_valid, "{path} must be {expected}");
    Ok(())
}

pub(crate) fn openapi(shape: &str) -> Value {
    match shape {
        "string" | "integer" | "boolean" => json!({"type": shape}),
        "scalar" => json!({"type": "string", "format": "int-or-string"}),
        "map" | "bytes" => json!({"type": "object", "additionalProperties": {"type": "string"}}),
        "ignored" => json!({"description": "Hopmesh ignores this field."}),
        _ if let Some(choices) = shape.strip_prefix('=') => {
            let values: Value = choices.split('|').map(literal).collect();
            json!({"type": values[0].is_string().then_some("string"), "enum": values}).compact()
        }
        _ if let Some(shape) = shape.strip_prefix("[]") => json!({"type": "array", "items": openapi(shape)}),
        message => {
            let properties: Value =
                fields(message).iter().map(|field| (field.name, openapi(field.shape))).collect();
            json!({"type": "object", "properties": properties})
        }
    }
}

fn literal(word: &str) -> Value {
    word.parse().unwrap_or_else(|_| word.into())
}
