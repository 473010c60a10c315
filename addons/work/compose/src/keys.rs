//! Takes the keys of a mapping one by one, and collects their problems.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use serde::de::DeserializeOwned;
use serde_norway::{Mapping, Value};

/// The nested keys for which `docker-compose-types` expects a number or a boolean instead of a
/// text.
const TYPED: [&str; 7] = [
    "create_host_path",
    "disable",
    "nocopy",
    "read_only",
    "required",
    "restart",
    "retries",
];

/// The alternatives to keys that have no meaning here.
const ALTERNATIVES: [(&[&str], &str); 9] = [
    (
        &["build", "develop"],
        "no machine builds images: build and push it, and give only `image`",
    ),
    (
        &[
            "privileged",
            "devices",
            "device_cgroup_rules",
            "gpus",
            "pid",
            "ipc",
            "uts",
            "userns_mode",
            "cgroup",
        ],
        "a replica has no access to its machine: remove it, or run this service there and use \
         `hopmesh publish`",
    ),
    (
        &["network_mode"],
        "each replica has its own address on the mesh: remove it, and use the names of services",
    ),
    (
        &["extends", "include"],
        "only one file is read: use the output of `docker compose config`",
    ),
    (
        &["volumes_from"],
        "mount the same named volume in both services",
    ),
    (
        &["dns"],
        "replicas use their machine's DNS server: remove it, and see `hopmesh dns`",
    ),
    (
        &["init", "stop_signal"],
        "remove it, and handle signals in the entry point; it receives SIGTERM",
    ),
    (
        &[
            "ulimits",
            "pids_limit",
            "memswap_limit",
            "cpu_shares",
            "sysctls",
        ],
        "the machine's offer decides this: remove it",
    ),
    (
        &["ipam", "ipv4_address", "ipv6_address"],
        "the mesh assigns addresses: remove it, and use names",
    ),
];

/// The problems of a file, each with its place.
#[derive(Default)]
pub(crate) struct Problems(RefCell<BTreeSet<String>>);

impl Problems {
    pub(crate) fn add(&self, place: &str, problem: impl Display) {
        let text = format!("{problem:#}");
        self.0.borrow_mut().extend(
            text.lines()
                .map(|line| format!("{place}: {}", line.trim_end())),
        );
    }

    /// The value of a result. An error becomes a problem.
    pub(crate) fn note<T>(&self, place: &str, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.add(place, error)).ok()
    }

    pub(crate) fn finish(&self, path: &Path) -> Result<()> {
        let lines: String = self
            .0
            .borrow()
            .iter()
            .map(|problem| format!("\n  {problem}"))
            .collect();
        ensure!(
            lines.is_empty(),
            "cannot run {}, so nothing has changed:{lines}",
            path.display()
        );
        Ok(())
    }
}

/// The keys of a mapping that are not taken yet.
pub(crate) struct Keys<'a> {
    place: String,
    rest: Mapping,
    problems: &'a Problems,
}

impl<'a> Keys<'a> {
    pub(crate) fn new(place: &str, value: Value, problems: &'a Problems) -> Self {
        if !value.is_null() && !value.is_mapping() {
            problems.add(
                if place.is_empty() { "the file" } else { place },
                "write it as keys with values",
            );
        }
        let rest = if let Value::Mapping(mapping) = value {
            mapping
        } else {
            Mapping::new()
        };
        Self {
            place: place.into(),
            rest,
            problems,
        }
    }

    /// Parses and converts the value of a key. `None` if it is absent or has a problem.
    pub(crate) fn take<T: DeserializeOwned, U>(
        &mut self,
        key: &str,
        convert: impl FnOnce(T) -> Result<U>,
    ) -> Option<U> {
        let value = self
            .rest
            .shift_remove(key)
            .filter(|value| !value.is_null())?;
        self.note(key, parse(value).and_then(convert))
    }

    /// Like [`Self::take`] for a scalar.
    pub(crate) fn scalar<U>(
        &mut self,
        key: &str,
        convert: impl FnOnce(&str) -> Result<U>,
    ) -> Option<U> {
        self.take(key, |text: String| convert(&text))
    }

    pub(crate) fn text(&mut self, key: &str) -> Option<String> {
        self.take(key, Ok)
    }

    /// Converts each item of a list, or a single text.
    pub(crate) fn each<T: DeserializeOwned, U>(
        &mut self,
        key: &str,
        mut convert: impl FnMut(T) -> Result<U>,
    ) -> Vec<U> {
        let items = self.take(key, |value: Value| {
            if value.is_string() {
                Ok(vec![value])
            } else {
                parse(value)
            }
        });
        items
            .into_iter()
            .flatten()
            .filter_map(|item| self.note(key, parse(item).and_then(&mut convert)))
            .collect()
    }

    /// The keys below a key.
    pub(crate) fn section(&mut self, key: &str) -> Self {
        Self::new(
            &join(&self.place, key),
            self.rest.shift_remove(key).unwrap_or_default(),
            self.problems,
        )
    }

    /// The named mappings below a key. The items of a list count as names of empty mappings.
    pub(crate) fn sections(&mut self, key: &str) -> Vec<(String, Self)> {
        if let Some(value @ Value::Sequence(_)) = self.rest.get_mut(key) {
            let names = value.as_sequence().into_iter().flatten();
            *value = Value::Mapping(names.map(|name| (name.clone(), Value::Null)).collect());
        }
        let Self {
            place,
            rest,
            problems,
        } = self.section(key);
        let named = |(name, value)| {
            let name = problems.note(&place, parse::<String>(name))?;
            let keys = Self::new(&join(&place, &name), value, problems);
            (!name.starts_with("x-") || keys.rest.is_empty()).then_some((name, keys))
        };
        rest.into_iter().filter_map(named).collect()
    }

    /// Accepts a key only with one of these values, which describe what happens anyway.
    pub(crate) fn only(&mut self, key: &str, values: &[&str]) {
        let refusal = || anyhow!("only {} is supported: remove it", values.join(" or "));
        self.scalar(key, |text| {
            values.contains(&text).then_some(()).ok_or_else(refusal)
        });
    }

    /// Takes keys that do not change how a service behaves.
    pub(crate) fn ignore(&mut self, keys: &[&str]) {
        self.rest
            .retain(|key, _| key.as_str().is_none_or(|key| !keys.contains(&key)));
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.rest.get(key).is_some_and(|value| !value.is_null())
    }

    pub(crate) fn note<T>(&self, key: &str, result: Result<T>) -> Option<T> {
        self.problems.note(&join(&self.place, key), result)
    }

    /// Reports the keys that are left, except for extensions and those that are switched off.
    pub(crate) fn finish(self) {
        for (key, _) in self.rest.iter().filter(|(_, value)| crate::is_set(value)) {
            let key = key.as_str().unwrap_or("?");
            let alternative = ALTERNATIVES
                .iter()
                .find(|(keys, _)| keys.contains(&key))
                .map(|(_, text)| *text);
            if !key.starts_with("x-") {
                let problem = alternative
                    .unwrap_or("this key is unknown or not supported: correct or remove it");
                self.problems.add(&join(&self.place, key), problem);
            }
        }
    }
}

/// The place of a key below another.
pub(crate) fn join(place: &str, key: &str) -> String {
    if place.is_empty() {
        key.into()
    } else {
        format!("{place}.{key}")
    }
}

/// Parses a value in which every scalar is a text.
pub(crate) fn parse<T: DeserializeOwned>(mut value: Value) -> Result<T> {
    let as_texts = T::deserialize(&value);
    restore_types(&mut value);
    as_texts
        .or_else(|_| T::deserialize(&value))
        .map_err(|error| match error.to_string() {
            text if text.contains("untagged") => {
                anyhow!("Compose's reference describes no such value: correct it")
            }
            text => anyhow!("{text}"),
        })
}

fn restore_types(value: &mut Value) {
    for (key, item) in value.as_mapping_mut().into_iter().flatten() {
        match item
            .as_str()
            .filter(|_| key.as_str().is_some_and(|key| TYPED.contains(&key)))
        {
            Some(text) => {
                let typed = text
                    .parse::<i64>()
                    .map(Value::from)
                    .or(text.parse::<bool>().map(Value::from));
                *item = typed.unwrap_or_else(|_| text.into());
            }
            None => restore_types(item),
        }
    }
}
