//! Takes the keys of a mapping one by one, and reports those that are left.

use std::fmt::Display;

use anyhow::{Result, anyhow, ensure};
use docker_compose_types::Environment;
use serde::de::DeserializeOwned;
use serde_norway::{Mapping, Value};

use crate::findings::Findings;
use crate::units;

/// The alternatives to keys that have no meaning here.
const ALTERNATIVES: [(&[&str], &str); 4] = [
    (
        &[
            "privileged",
            "device_cgroup_rules",
            "pid",
            "uts",
            "userns_mode",
        ],
        "a replica gets only what its machine offers: remove it, and list the `devices` that the \
         service needs",
    ),
    (
        &["gpus", "devices"],
        "GPUs cannot be reserved: remove it, and list a device such as /dev/dri in the service's \
         `devices`",
    ),
    (
        &[
            "ipv4_address",
            "ipv6_address",
            "link_local_ips",
            "mac_address",
        ],
        "the mesh assigns addresses: remove it, and use names",
    ),
    (
        &["post_start", "pre_stop"],
        "hooks do not run: move the command into `entrypoint`",
    ),
];

/// The keys of a mapping that are not taken yet.
pub(crate) struct Keys<'a> {
    place: String,
    rest: Mapping,
    pub(crate) findings: &'a Findings,
}

/// An item of a list that has a short and a long syntax.
pub(crate) enum Item<'k, 'a> {
    Short(&'k str),
    Long(&'k mut Keys<'a>),
}

impl<'a> Keys<'a> {
    pub(crate) fn new(place: &str, value: Value, findings: &'a Findings) -> Self {
        if !value.is_null() && !value.is_mapping() {
            let place = if place.is_empty() { "the file" } else { place };
            findings.refuse(place, "write it as keys with values");
        }
        let rest = if let Value::Mapping(mapping) = value {
            mapping
        } else {
            Mapping::new()
        };
        Self {
            place: place.into(),
            rest,
            findings,
        }
    }

    /// The same keys, which report to other findings.
    pub(crate) fn redirect(self, findings: &Findings) -> Keys<'_> {
        Keys {
            place: self.place,
            rest: self.rest,
            findings,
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
        self.check(key, parse(value).and_then(convert))
    }

    /// Like [`Self::take`] for a scalar.
    pub(crate) fn scalar<U>(
        &mut self,
        key: &str,
        convert: impl FnOnce(&str) -> Result<U>,
    ) -> Option<U> {
        self.take(key, |text: String| convert(&text))
    }

    /// A scalar that is not empty.
    pub(crate) fn text(&mut self, key: &str) -> Option<String> {
        self.take(key, Ok).filter(|text: &String| !text.is_empty())
    }

    /// A boolean whose default is false.
    pub(crate) fn flag(&mut self, key: &str) -> bool {
        self.scalar(key, units::boolean).unwrap_or_default()
    }

    /// The names and values of a mapping, or of a list of `NAME=VALUE`.
    pub(crate) fn pairs(&mut self, key: &str) -> Vec<(String, Option<String>)> {
        let split = |item: String| match item.split_once('=') {
            Some((name, value)) => (name.into(), Some(value.into())),
            None => (item, None),
        };
        match self.take(key, Ok).unwrap_or_default() {
            Environment::List(items) => items.into_iter().map(split).collect(),
            Environment::KvPair(map) => map
                .into_iter()
                .map(|(name, value)| (name, value.map(|value| value.to_string())))
                .collect(),
        }
    }

    /// Converts each item of a list, or a single text.
    pub(crate) fn each<T: DeserializeOwned, U>(
        &mut self,
        key: &str,
        mut convert: impl FnMut(T) -> Result<U>,
    ) -> Vec<U> {
        let as_list = |value: Value| {
            if value.is_string() {
                Ok(vec![value])
            } else {
                parse(value)
            }
        };
        let items = self.take(key, as_list).unwrap_or_default();
        items
            .into_iter()
            .filter_map(|item| self.check(key, parse(item).and_then(&mut convert)))
            .collect()
    }

    /// Like [`Self::each`] for items that are texts or mappings.
    pub(crate) fn items<U>(
        &mut self,
        key: &str,
        mut convert: impl FnMut(Item<'_, 'a>) -> Result<U>,
    ) -> Vec<U> {
        let place = join(&self.place, key);
        let findings = self.findings;
        self.each(key, |value: Value| {
            if let Some(text) = value.as_str() {
                return convert(Item::Short(text));
            }
            let mut keys = Self::new(&place, value, findings);
            let converted = convert(Item::Long(&mut keys))?;
            keys.finish();
            Ok(converted)
        })
    }

    /// The keys below a key.
    pub(crate) fn section(&mut self, key: &str) -> Self {
        Self::new(
            &join(&self.place, key),
            self.rest.shift_remove(key).unwrap_or_default(),
            self.findings,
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
            findings,
        } = self.section(key);
        let named = |(name, value)| {
            let name = findings.check(&place, parse::<String>(name))?;
            let keys = Self::new(&join(&place, &name), value, findings);
            (!name.starts_with("x-") || keys.rest.is_empty()).then_some((name, keys))
        };
        rest.into_iter().filter_map(named).collect()
    }

    /// Accepts a key only with one of these values, which describe what happens anyway.
    pub(crate) fn only(&mut self, key: &str, values: &[&str]) {
        self.scalar(key, |text| {
            ensure!(
                text.is_empty() || values.contains(&text),
                "only {} is supported: remove it",
                values.join(" or ")
            );
            Ok(())
        });
    }

    /// Takes keys that do not change how a service behaves.
    pub(crate) fn ignore(&mut self, keys: &[&str]) {
        self.rest
            .retain(|key, _| key.as_str().is_none_or(|key| !keys.contains(&key)));
    }

    /// Takes keys whose absence is harmless or causes an obvious failure, each with a note.
    pub(crate) fn ignore_because(&mut self, keys: &[&str], reason: &str) {
        for key in keys {
            if self
                .rest
                .shift_remove(key)
                .is_some_and(|value| is_set(&value))
            {
                self.note(key, format!("it has no effect, because {reason}"));
            }
        }
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.rest.get(key).is_some_and(|value| !value.is_null())
    }

    pub(crate) fn has_section(&self, key: &str) -> bool {
        self.rest.get(key).is_some_and(Value::is_mapping)
    }

    /// The value of a result. An error becomes a problem of this key.
    pub(crate) fn check<T>(&self, key: &str, result: Result<T>) -> Option<T> {
        self.findings.check(&join(&self.place, key), result)
    }

    pub(crate) fn refuse(&self, key: &str, problem: impl Display) {
        self.findings.refuse(&join(&self.place, key), problem);
    }

    pub(crate) fn note(&self, key: &str, difference: impl Display) {
        self.findings
            .note(format!("{}: {difference}.", join(&self.place, key)));
    }

    /// Reports the keys that are left, except for extensions and those that are switched off.
    pub(crate) fn finish(self) {
        for (key, value) in &self.rest {
            let key = key.as_str().unwrap_or("?");
            if is_set(value) && !key.starts_with("x-") {
                self.refuse(key, alternative(key));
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

fn parse<T: DeserializeOwned>(value: Value) -> Result<T> {
    T::deserialize(value).map_err(|error| match error.to_string() {
        text if text.contains("untagged") => {
            anyhow!("Compose's reference describes no such value: correct it")
        }
        text => anyhow!("{text}"),
    })
}

/// Whether a value is neither empty nor false.
fn is_set(value: &Value) -> bool {
    !value.is_null()
        && !matches!(value.as_str(), Some("" | "false"))
        && value.as_sequence().is_none_or(|list| !list.is_empty())
        && value.as_mapping().is_none_or(|keys| !keys.is_empty())
}

fn alternative(key: &str) -> &'static str {
    match ALTERNATIVES.iter().find(|(keys, _)| keys.contains(&key)) {
        Some((_, alternative)) => alternative,
        None => "this key is unknown or not supported: correct or remove it",
    }
}
