//! Validates objects against `schema.txt`, which also drives the protobuf decoder and
//! `kubectl explain`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::json::Json;
use crate::report::Report;
use crate::unsupported::alternative;

/// The name of a field whose message is included in its parent.
pub(crate) const INLINE: &str = "+";

pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) shape: &'static str,
    pub(crate) number: Option<u64>,
}

static MESSAGES: LazyLock<BTreeMap<&str, Vec<Field>>> = LazyLock::new(|| {
    let mut messages = BTreeMap::<_, Vec<_>>::new();
    let mut message = "";
    let lines = include_str!("schema.txt")
        .lines()
        .filter(|line| !line.starts_with("//"));
    for word in lines.flat_map(str::split_whitespace) {
        let (word, number) = word.split_once('#').unwrap_or((word, ""));
        let ignored = word.strip_prefix('~').map(|name| (name, "ignored"));
        let (name, shape) = ignored.or(word.split_once(':')).unwrap_or((word, "string"));
        if name.starts_with(char::is_uppercase) {
            message = name;
        } else {
            messages.entry(message).or_default().push(Field {
                name,
                shape,
                number: number.parse().ok(),
            });
        }
    }
    messages
});

/// The fields of a shape, as in JSON. The list is empty unless the shape is a message.
pub(crate) fn fields(shape: &str) -> Vec<&'static Field> {
    flatten(shape, |_| true)
}

/// The fields of a shape, as in protobuf, where an included message with a number is a field of its
/// own.
pub(crate) fn numbered_fields(shape: &str) -> Vec<&'static Field> {
    flatten(shape, |field| field.number.is_none())
}

fn flatten(shape: &str, is_included: fn(&Field) -> bool) -> Vec<&'static Field> {
    let expand = |field: &'static Field| match field.name {
        INLINE if is_included(field) => flatten(field.shape, is_included),
        _ => vec![field],
    };
    MESSAGES
        .get(shape)
        .into_iter()
        .flatten()
        .flat_map(expand)
        .collect()
}

pub(crate) fn is_valid(value: &Value, shape: &str) -> bool {
    let mut report = Report::default();
    check(value, shape, "", &mut report);
    report.finish().is_ok()
}

/// Checks the value at `path`, and everything in it.
pub(crate) fn check(value: &Value, shape: &str, path: &str, report: &mut Report) {
    let is_map = |is_valid: fn(&Value) -> bool| {
        value.is_object()
            && value
                .fields()
                .all(|(_, value)| value.is_null() || is_valid(value))
    };
    let is_scalar = |value: &Value| value.is_number() || value.is_string();
    let is_base64 = |value: &Value| {
        value
            .as_str()
            .is_some_and(|text| BASE64.decode(text.as_bytes()).is_ok())
    };
    let (is_valid, expected) = match shape {
        "any" => return,
        "ignored" if value.is_blank() || *value == false => return,
        "ignored" => return report.warn(format!("{path} has no effect in Hopmesh")),
        "string" => (value.is_string(), "a string"),
        "boolean" => (value.is_boolean(), "true or false"),
        "integer" => (value.integer().is_some(), "a whole number from 0"),
        "scalar" | "quantity" => (is_scalar(value), "a number or a string"),
        "map" => (is_map(Value::is_string), "a map of strings"),
        "amounts" => (is_map(is_scalar), "a map of quantities"),
        "bytes" => (is_map(is_base64), "a map of strings in base64"),
        _ if let Some(choices) = shape.strip_prefix('=') => {
            if *value != "" && !choices.split('|').any(|choice| *value == literal(choice)) {
                report.refuse(format!(
                    "Hopmesh supports only {choices} for {path}: {}",
                    alternative(path)
                ));
            }
            return;
        }
        _ if let Some(shape) = shape.strip_prefix("[]") => {
            for (index, item) in value.items().iter().enumerate() {
                check(item, shape, &format!("{path}[{index}]"), report);
            }
            (value.is_array(), "a list")
        }
        message => {
            check_fields(value, message, path, report);
            (value.is_object(), "an object")
        }
    };
    report.require(is_valid, format_args!("{path} must be {expected}"));
}

fn check_fields(object: &Value, message: &str, path: &str, report: &mut Report) {
    let known = fields(message);
    for (name, value) in object.fields().filter(|(_, value)| !value.is_null()) {
        let path = if path.is_empty() {
            name.clone()
        } else {
            format!("{path}.{name}")
        };
        match known.iter().find(|field| field.name == name) {
            Some(field) => check(value, field.shape, &path, report),
            None if value.is_blank() => {}
            None => report.refuse(format!(
                "Hopmesh does not support {path}: {}",
                alternative(&path)
            )),
        }
    }
}

pub(crate) fn openapi(shape: &str) -> Value {
    match shape {
        "string" | "integer" | "boolean" => json!({"type": shape}),
        "scalar" | "quantity" => json!({"type": "string", "format": "int-or-string"}),
        "map" | "amounts" | "bytes" => {
            json!({"type": "object", "additionalProperties": {"type": "string"}})
        }
        "ignored" => json!({"description": "This field has no effect in Hopmesh."}),
        _ if let Some(choices) = shape.strip_prefix('=') => {
            let values: Value = choices.split('|').map(literal).collect();
            json!({"type": values[0].is_string().then_some("string"), "enum": values}).compact()
        }
        _ if let Some(shape) = shape.strip_prefix("[]") => {
            json!({"type": "array", "items": openapi(shape)})
        }
        message => {
            let properties: Value = fields(message)
                .iter()
                .map(|field| (field.name, openapi(field.shape)))
                .collect();
            json!({"type": "object", "properties": properties})
        }
    }
}

fn literal(word: &str) -> Value {
    word.parse().unwrap_or_else(|_| word.into())
}
