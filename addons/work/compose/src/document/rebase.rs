//! Makes the parts of another file independent of that file's folder and variables.

use serde_norway::Value;

use super::{Document, merge};

/// Adapts a file that is included.
pub(super) fn file(tree: &mut Value, origin: &Document) {
    for one in entries(tree, "services") {
        service(one, origin);
    }
    for kind in ["secrets", "configs"] {
        for declared in entries(tree, kind) {
            make_absolute(declared.get_mut("file"), origin);
        }
    }
    for options in entries(tree, "volumes").filter_map(|volume| volume.get_mut("driver_opts")) {
        make_source_absolute(options.get_mut("device"), origin);
    }
}

/// Adapts a service that is included or extended.
pub(super) fn service(service: &mut Value, origin: &Document) {
    for file in items(service, "env_file") {
        make_absolute(text_or_key(file, "path"), origin);
    }
    for mount in items(service, "volumes") {
        if mount["type"] == "bind" {
            make_absolute(mount.get_mut("source"), origin);
        } else {
            make_source_absolute(Some(mount), origin);
        }
    }
    if let Some(environment) = service.get_mut("environment") {
        *environment = merge::as_assignments(std::mem::take(environment));
    }
    for variable in items(service, "environment") {
        let name = variable.as_str().unwrap_or_default();
        if let Some(value) = origin.variables.get(name) {
            *variable = format!("{name}={value}").into();
        }
    }
}

/// A source that does not start with a dot is absolute already, or it is not a path.
fn make_source_absolute(source: Option<&mut Value>, origin: &Document) {
    let is_relative =
        |source: &&mut Value| source.as_str().is_some_and(|text| text.starts_with('.'));
    make_absolute(source.filter(is_relative), origin);
}

fn make_absolute(path: Option<&mut Value>, origin: &Document) {
    if let Some(Value::String(text)) = path
        && let Ok(absolute) = origin.path(text)
    {
        *text = absolute.to_string_lossy().into();
    }
}

/// The values of the mapping below a key.
fn entries<'a>(tree: &'a mut Value, key: &str) -> impl Iterator<Item = &'a mut Value> {
    let mapping = tree.get_mut(key).and_then(Value::as_mapping_mut);
    mapping.into_iter().flat_map(|mapping| mapping.values_mut())
}

/// The items of the list below a key, or its single value.
fn items<'a>(tree: &'a mut Value, key: &str) -> &'a mut [Value] {
    match tree.get_mut(key) {
        Some(list) if list.is_sequence() => list.as_sequence_mut().expect("it is a list"),
        Some(single) => std::slice::from_mut(single),
        None => &mut [],
    }
}

fn text_or_key<'a>(item: &'a mut Value, key: &str) -> Option<&'a mut Value> {
    if item.is_string() {
        Some(item)
    } else {
        item.get_mut(key)
    }
}
