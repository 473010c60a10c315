//! Converts variables, `$(NAME)` and the downward API.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use work_model::{Container, Fact, Import};

use super::pod::{POD_INDEX_LABEL, POD_NAME_LABEL, Pod, account};
use super::quantity::{amount, saturate};
use crate::json::Json;
use crate::report::Report;
use crate::resource::Resource;

/// A value of the downward API.
pub(super) enum Downward {
    Known(String),
    Later(Fact),
}

impl Pod<'_> {
    pub(super) fn add_environment(
        &self,
        container: &mut Container,
        spec: &Value,
        report: &mut Report,
    ) {
        for source in spec["envFrom"].items() {
            container.imports.extend(
                report
                    .take(self.import(source, "Ref", source["prefix"].text()))
                    .flatten(),
            );
        }
        let variables = spec["env"].items();
        // The agent sets these variables before it expands any, but Kubernetes does not see later
        // ones.
        let unexpanded = variables
            .iter()
            .filter(|variable| !has_reference(variable["value"].text()));
        let mut later: BTreeSet<_> = unexpanded.map(|variable| variable["name"].text()).collect();
        for variable in variables {
            let name = variable["name"].text();
            let added = self.add_variable(container, spec, variable, &later);
            report.take(added.with_context(|| format!("the variable {name}")));
            later.remove(name);
        }
        let words = || container.command.iter().chain(&container.arguments);
        container.expands_command = words().any(|word| has_reference(word));
        if !container.expands_command {
            container
                .command
                .iter_mut()
                .chain(&mut container.arguments)
                .for_each(|word| *word = unescape(word));
        }
    }

    fn add_variable(
        &self,
        container: &mut Container,
        spec: &Value,
        variable: &Value,
        later: &BTreeSet<&str>,
    ) -> Result<()> {
        let name = variable["name"].text().to_owned();
        let text = variable["value"].text();
        let source = &variable["valueFrom"];
        ensure!(!name.starts_with('/'), "its name cannot start with a slash");
        ensure!(
            text.is_empty() || source.is_blank(),
            "it cannot have both value and valueFrom"
        );
        if has_reference(text) {
            container
                .expansions
                .push((name, hide_references(text, later)));
            return Ok(());
        }
        // The last definition applies.
        container.environment.remove(&name);
        container.facts.remove(&name);
        container.expansions.retain(|(other, _)| *other != name);
        if let Some(import) = self.import(source, "KeyRef", &name)? {
            ensure!(import.key.is_some(), "its source needs a key");
            container.imports.push(import);
            return Ok(());
        }
        match self
            .downward(spec, source)?
            .unwrap_or_else(|| Downward::Known(unescape(text)))
        {
            Downward::Known(value) => drop(container.environment.insert(name, value)),
            Downward::Later(fact) => drop(container.facts.insert(name, fact)),
        }
        Ok(())
    }

    /// Reads the field of `source` whose name is `configMap` or `secret`, followed by `suffix`.
    pub(super) fn import(&self, source: &Value, suffix: &str, to: &str) -> Result<Option<Import>> {
        for (resource, field) in [
            (Resource::ConfigMap, "configMap"),
            (Resource::Secret, "secret"),
        ] {
            let reference = &source[format!("{field}{suffix}")];
            if !reference.is_null() {
                let name = reference.get("secretName").unwrap_or(&reference["name"]);
                let from = self.id.sibling(resource, name.text())?;
                let key = reference["key"].as_str().map(str::to_owned);
                let is_optional = reference["optional"] == true;
                return Ok(Some(Import {
                    from,
                    key,
                    to: to.to_owned(),
                    is_optional,
                }));
            }
        }
        Ok(None)
    }

    /// Reads the `fieldRef` or `resourceFieldRef` of `source`.
    pub(super) fn downward(&self, container: &Value, source: &Value) -> Result<Option<Downward>> {
        match (&source["fieldRef"], &source["resourceFieldRef"]) {
            (Value::Null, Value::Null) => Ok(None),
            (Value::Null, reference) => self.resource(container, reference).map(Some),
            (reference, _) => self.field(reference["fieldPath"].text()).map(Some),
        }
    }

    fn field(&self, path: &str) -> Result<Downward> {
        let known = |text: &str| Downward::Known(text.to_owned());
        let subscript = path
            .strip_suffix("']")
            .and_then(|path| path.split_once("['"));
        Ok(match subscript.unwrap_or((path, "")) {
            ("metadata.name", "") if self.id.resource == Resource::Pod => known(&self.id.name),
            ("metadata.name", "") | ("metadata.labels", POD_NAME_LABEL) => {
                Downward::Later(Fact::PodName)
            }
            ("metadata.namespace", "") => known(&self.id.namespace),
            ("metadata.uid", "") => Downward::Later(Fact::PodUid),
            ("spec.nodeName", "") => Downward::Later(Fact::NodeName),
            ("spec.serviceAccountName", "") => known(account(self.spec)),
            ("status.podIP", "") => Downward::Later(Fact::PodAddress),
            ("status.podIPs", "") => Downward::Later(Fact::PodAddresses),
            ("status.hostIP" | "status.hostIPs", "") => Downward::Later(Fact::NodeAddress),
            (_, POD_INDEX_LABEL | "batch.kubernetes.io/job-completion-index") => {
                Downward::Later(Fact::Ordinal)
            }
            (map @ ("metadata.labels" | "metadata.annotations"), key) => {
                let map = &self.metadata[map.trim_start_matches("metadata.")];
                let lines: Vec<_> = map
                    .fields()
                    .map(|(key, value)| format!("{key}={value}"))
                    .collect();
                if key.is_empty() {
                    known(&lines.join("\n"))
                } else {
                    known(map[key].text())
                }
            }
            _ => bail!("the downward API has no field {path:?}"),
        })
    }

    fn resource(&self, own: &Value, reference: &Value) -> Result<Downward> {
        let container = match reference["containerName"].word() {
            Some(name) => self
                .containers()
                .map(|(spec, _)| spec)
                .find(|spec| spec["name"] == name),
            None => Some(own),
        };
        let resources = &container.context("no container has its containerName")?["resources"];
        let (kind, name) = reference["resource"]
            .text()
            .split_once('.')
            .context("it needs a resource")?;
        let unit = if name == "cpu" { 1000 } else { 1 };
        let divisor = amount(&reference["divisor"], name)?
            .filter(|divisor| *divisor > 0)
            .unwrap_or(unit);
        let value =
            amount(&resources[kind][name], name)?.or(amount(&resources["limits"][name], name)?);
        Ok(match (kind, name, value.unwrap_or(0)) {
            ("limits", "cpu", 0) => Downward::Later(Fact::OfferedCpu(saturate(divisor))),
            ("limits", _, 0) => Downward::Later(Fact::OfferedMemory(divisor)),
            (.., value) => Downward::Known(value.div_ceil(divisor).to_string()),
        })
    }
}

/// The text that expands to `literal`.
pub(crate) fn escape(literal: &str) -> String {
    let is_changed = literal.contains("$(") || literal.contains("$$");
    if is_changed {
        literal.replace('$', "$$")
    } else {
        literal.to_owned()
    }
}

fn unescape(text: &str) -> String {
    text.replace("$$", "$")
}

fn has_reference(text: &str) -> bool {
    text.split("$$").any(|part| part.contains("$("))
}

/// Escapes the references to these names.
fn hide_references(text: &str, names: &BTreeSet<&str>) -> String {
    let hide = |part: &str| {
        let mut pieces = part.split("$(");
        let first = pieces.next().unwrap_or_default().to_owned();
        pieces.fold(first, |done, piece| {
            let is_hidden = piece
                .split_once(')')
                .is_some_and(|(name, _)| names.contains(name));
            done + if is_hidden { "$$(" } else { "$(" } + piece
        })
    };
    text.split("$$").map(hide).collect::<Vec<_>>().join("$$")
}
