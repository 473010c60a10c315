//! Compose's rules for a file or service that overrides another.
//!
//! Mappings are merged, and lists are joined. If two items of a list have the same name or target,
//! the module that reads the list takes the later one.

use serde_norway::{Mapping, Value};

/// The place of a service in a file. Its name does not matter.
const SERVICE: [&str; 2] = ["services", ""];

pub(super) fn files(base: &mut Value, other: Value) {
    merge(base, other, &[]);
}

pub(super) fn services(base: &mut Value, other: Value) {
    merge(base, other, &SERVICE);
}

/// Applies the tags that had nothing to reset or override.
pub(super) fn remove_tags(value: &mut Value) {
    if is_reset(value) {
        *value = Value::Null;
    } else if let Value::Tagged(tagged) = value {
        *value = std::mem::take(&mut tagged.value);
    }
    if let Value::Mapping(mapping) = value {
        mapping.retain(|_, item| !is_reset(item));
        mapping.values_mut().for_each(remove_tags);
    } else if let Value::Sequence(items) = value {
        items.retain(|item| !is_reset(item));
        items.iter_mut().for_each(remove_tags);
    }
}

/// A mapping as a list of `NAME=VALUE`. Other values stay as they are.
pub(super) fn as_assignments(value: Value) -> Value {
    let Value::Mapping(mapping) = value else {
        return value;
    };
    let assignment = |(name, value): (Value, Value)| match (name.as_str(), value.as_str()) {
        _ if is_reset(&value) => name,
        (Some(name), Some(value)) => format!("{name}={value}").into(),
        _ => name,
    };
    mapping.into_iter().map(assignment).collect()
}

fn merge(base: &mut Value, other: Value, place: &[&str]) {
    // `is_null` would also match `!reset null`.
    if matches!(other, Value::Null) {
        return;
    }
    if matches!(other, Value::Tagged(_)) || is_command(place) {
        *base = other;
        return;
    }
    if matches!(base, Value::Tagged(_)) {
        remove_tags(base);
    }
    *base = match (unify(std::mem::take(base), place), unify(other, place)) {
        (Value::Mapping(base), Value::Mapping(other)) => merge_mappings(base, other, place).into(),
        (Value::Sequence(mut items), Value::Sequence(others)) => {
            items.retain(|item| !others.contains(item));
            items.extend(others);
            Value::Sequence(items)
        }
        (_, other) => other,
    };
}

fn merge_mappings(mut base: Mapping, other: Mapping, place: &[&str]) -> Mapping {
    for (key, value) in other {
        let inner = [place, &[key.as_str().unwrap_or_default()]].concat();
        match base.get_mut(&key) {
            Some(known) => merge(known, value, &inner),
            None => drop(base.insert(key, value)),
        }
    }
    base
}

/// Gives a key that has two forms the one that can be merged.
fn unify(value: Value, place: &[&str]) -> Value {
    let ["services", _, key] = place else {
        return value;
    };
    match (*key, value) {
        ("environment" | "labels" | "annotations" | "extra_hosts" | "sysctls", value) => {
            as_assignments(value)
        }
        ("depends_on" | "networks", Value::Sequence(names)) => {
            Value::Mapping(names.into_iter().map(|name| (name, Value::Null)).collect())
        }
        ("env_file" | "tmpfs" | "dns" | "dns_search" | "dns_opt", text @ Value::String(_)) => {
            Value::Sequence(vec![text])
        }
        (_, value) => value,
    }
}

fn is_command(place: &[&str]) -> bool {
    matches!(
        place,
        ["services", _, "command" | "entrypoint"] | ["services", _, "healthcheck", "test"]
    )
}

fn is_reset(value: &Value) -> bool {
    matches!(value, Value::Tagged(tagged) if tagged.tag == "reset")
}
