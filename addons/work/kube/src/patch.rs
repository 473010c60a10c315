//! The four kinds of patches: JSON patch (RFC 6902), merge patch (RFC 7386), strategic merge, and
//! server-side apply.

use anyhow::{bail, ensure};
use json_patch::merge;
use serde_json::{Map, Value, json};
use work_model::Content;

use crate::http::{Result, Status};
use crate::json::{Json, depth};
use crate::limits::{BODY_MAX, DEPTH_MAX, MANAGERS_MAX};

pub(crate) const APPLY: &str = "application/apply-patch+yaml";

/// The configuration that each field manager has applied last.
pub(crate) type Managers = Map<String, Value>;

pub(crate) fn patch(mut object: Value, patch: &Value, media_type: &str) -> anyhow::Result<Value> {
    match media_type {
        "application/merge-patch+json" if patch.is_object() => merge(&mut object, patch),
        "application/strategic-merge-patch+json" if patch.is_object() => {
            merge_strategically(&mut object, patch, "")
        }
        "application/json-patch+json" if patch.is_array() => {
            for operation in patch.items() {
                ensure!(
                    operate(&mut object, operation),
                    "the operation {operation} has failed"
                );
            }
        }
        _ => bail!("the body is not a supported patch of type {media_type}"),
    }
    Ok(object)
}

/// Returns whether the operation has succeeded. Each `copy` can double the object, so the limits
/// apply after every one.
fn operate(object: &mut Value, operation: &Value) -> bool {
    let Ok(operation) = serde_json::from_value(operation.clone()) else {
        return false;
    };
    // This variant does not undo a failed operation. The caller drops the object then.
    let is_applied = json_patch::patch_unsafe(object, &[operation]).is_ok();
    is_applied
        && object.is_object()
        && depth(object) <= DEPTH_MAX
        && object.to_string().len() <= BODY_MAX
}

/// Applies a strategic merge patch. `field` is the name under which `object` is stored.
fn merge_strategically(object: &mut Value, patch: &Value, field: &str) {
    if patch.is_array() && !merge_keys(field).is_empty() {
        *object = merge_lists(object.items(), patch.items(), field);
    } else if patch["$patch"] == "delete" {
        *object = Value::Null;
    } else if patch.is_object() {
        let kept = object
            .as_object_mut()
            .filter(|_| patch["$patch"] != "replace");
        let mut fields = kept.map(std::mem::take).unwrap_or_default();
        for (name, value) in patch.fields().filter(|(name, _)| !name.starts_with('$')) {
            merge_strategically(fields.entry(name).or_insert(Value::Null), value, name);
        }
        for (name, value) in &mut fields {
            if let (Value::Array(items), Value::Array(order)) =
                (value, &patch[format!("$setElementOrder/{name}")])
            {
                items.sort_by_cached_key(|item| position(order, item, name).unwrap_or(usize::MAX));
            }
        }
        let retained = patch["$retainKeys"].as_array();
        fields.retain(|name, value| {
            !value.is_null() && retained.is_none_or(|names| names.contains(&json!(name)))
        });
        *object = fields.into();
    } else {
        object.clone_from(patch);
    }
}

fn merge_lists(items: &[Value], patches: &[Value], field: &str) -> Value {
    let replace = json!({"$patch": "replace"});
    let mut items = if patches.contains(&replace) {
        Vec::new()
    } else {
        items.to_vec()
    };
    // Two patches never change the same item, so a port can be listed for both TCP and UDP.
    let mut unpatched = items.clone();
    for patch in patches.iter().filter(|patch| **patch != replace) {
        let index =
            position(&unpatched, patch, field).inspect(|index| unpatched[*index] = Value::Null);
        let index = index.unwrap_or(items.len());
        items.resize(items.len().max(index + 1), Value::Null);
        merge_strategically(&mut items[index], patch, "");
    }
    items.into_iter().filter(|item| !item.is_null()).collect()
}

/// The fields that identify an item of a list. A list without any is replaced as a whole.
fn merge_keys(field: &str) -> &'static [&'static str] {
    match field {
        "containers" | "env" | "imagePullSecrets" | "initContainers" | "volumes" => &["name"],
        "hostAliases" => &["ip"],
        "ports" => &["containerPort", "port"],
        "topologySpreadConstraints" => &["topologyKey"],
        "volumeMounts" => &["mountPath"],
        _ => &[],
    }
}

fn position(items: &[Value], wanted: &Value, field: &str) -> Option<usize> {
    let same = (0..items.len()).filter(|index| {
        merge_keys(field)
            .iter()
            .all(|key| items[*index][key] == wanted[key])
    });
    same.min_by_key(|index| (items[*index]["protocol"] == "UDP") != (wanted["protocol"] == "UDP"))
}

/// The item of `list` with the same key as `wanted`.
fn counterpart<'a>(list: &'a Value, wanted: &Value, field: &str) -> &'a Value {
    position(list.items(), wanted, field).map_or(&Value::Null, |index| &list[index])
}

/// Server-side apply. A manager owns the fields that it has applied, as long as they keep those
/// values.
pub(crate) fn apply(
    object: &mut Value,
    managers: &mut Managers,
    manager: String,
    applied: Value,
    force: bool,
) -> Result<()> {
    let previous = managers.remove(&manager).unwrap_or_default();
    if managers.len() >= MANAGERS_MAX {
        return Err(Status::invalid(format!(
            "the object already has {MANAGERS_MAX} field managers: use one of them"
        )));
    }
    for (other, theirs) in managers.iter().filter(|_| !force) {
        if let Some(path) = conflict(object, theirs, &applied, "") {
            return Err(Status::conflict(format!(
                "Apply failed: conflict with {other:?}: {path}"
            )));
        }
    }
    prune(
        object,
        &previous,
        &managers.values().chain([&applied]).collect::<Vec<_>>(),
        "",
    );
    merge_strategically(object, &applied, "");
    managers.insert(manager, applied);
    Ok(())
}

/// The path of a field that `ours` would take from another manager.
fn conflict(live: &Value, theirs: &Value, ours: &Value, field: &str) -> Option<String> {
    if ours.is_object() {
        ours.fields().find_map(|(name, ours)| {
            Some(format!(
                ".{name}{}",
                conflict(&live[name], &theirs[name], ours, name)?
            ))
        })
    } else if ours.is_array() && !merge_keys(field).is_empty() {
        ours.items().iter().enumerate().find_map(|(index, ours)| {
            let path = conflict(
                counterpart(live, ours, field),
                counterpart(theirs, ours, field),
                ours,
                "",
            )?;
            Some(format!("[{index}]{path}"))
        })
    } else {
        (!live.is_null() && live == theirs && live != ours).then(String::new)
    }
}

/// Removes from `live` the fields of `previous` that no entry of `wanted` has. Returns whether
/// `live` itself stays.
fn prune(live: &mut Value, previous: &Value, wanted: &[&Value], field: &str) -> bool {
    let is_wanted = |wanted: &[&Value]| wanted.iter().any(|value| !value.is_null());
    if previous.is_null() {
        return true;
    } else if let Some(fields) = live.as_object_mut() {
        fields.retain(|name, value| {
            let wanted: Vec<_> = wanted.iter().map(|object| &object[name]).collect();
            prune(value, &previous[name], &wanted, name)
        });
    } else if let Some(items) = live
        .as_array_mut()
        .filter(|_| !merge_keys(field).is_empty())
    {
        items.retain_mut(|item| {
            let wanted: Vec<_> = wanted
                .iter()
                .map(|list| counterpart(list, item, field))
                .collect();
            let previous = counterpart(previous, item, field);
            previous.is_null() || is_wanted(&wanted) && prune(item, previous, &wanted, "")
        });
    } else {
        return is_wanted(wanted) || live != previous;
    }
    is_wanted(wanted) || !live.is_blank()
}

/// Applies the difference between `old` and `new` to `base`.
pub(crate) fn rebase_content(
    base: &Content,
    old: &Content,
    new: &Content,
) -> anyhow::Result<Content> {
    Ok(serde_json::from_value(rebase(
        &json!(base),
        &json!(old),
        &json!(new),
        "",
    ))?)
}

/// [`rebase_content`] for any part. `field` is the name under which it is stored.
pub(crate) fn rebase(base: &Value, old: &Value, new: &Value, field: &str) -> Value {
    if old == new {
        base.clone()
    } else if base.is_object() && new.is_object() {
        let names = base.fields().chain(new.fields()).map(|(name, _)| name);
        let fields = names.map(|name| (name, rebase(&base[name], &old[name], &new[name], name)));
        fields.filter(|(_, value)| !value.is_null()).collect()
    } else if field == "containers" && new.is_array() {
        let item = |new| {
            rebase(
                counterpart(base, new, field),
                counterpart(old, new, field),
                new,
                "",
            )
        };
        new.items().iter().map(item).collect()
    } else {
        new.clone()
    }
}
