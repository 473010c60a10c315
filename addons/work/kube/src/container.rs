//! Converts a Kubernetes container: its program, environment, mounts and resources.

use serde_json::Value;
use work_model::{Container, Import, Volume};

use crate::json::Json;
use crate::resource::{Id, Resource};
use crate::schema::Warnings;
use crate::status::{Result, Status};

/// The parts of a pod that its containers refer to.
pub(crate) struct Pod<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) volumes: &'a [Value],
    pub(crate) claims: &'a [Value],
}

impl Pod<'_> {
    pub(crate) fn container(&self, spec: &Value, warnings: &mut Warnings) -> Result<Container> {
        let words = |field: &str| spec[field].items().iter().map(|word| word.text().to_owned()).collect();
        let name = spec["name"].text();
        let image = spec["image"].text();
        if name.is_empty() || image.is_empty() {
            return Err(Status::invalid(
                "a container needs a name, and an image or the absolute path of a program",
            ));
        }
        let mut container = Container {
            name: name.to_owned(),
            command: words("command"),
            arguments: words("args"),
            directory: spec["workingDir"].as_str().map(str::to_owned),
            memory_bytes: amount(&spec["resources"], "memory", 1.0, warnings)?,
            millicpus: amount(&spec["resources"], "cpu", 1000.0, warnings)?.try_into().unwrap_or(u32::MAX),
            ..Container::default()
        };
        match container.command.first_mut() {
            _ if !image.starts_with('/') => container.image = Some(image.to_owned()),
            None => container.command.push(image.to_owned()),
            Some(program) => {
                if !image.ends_with(program.as_str()) {
                    warnings.insert(format!(
                        "the image {image} runs in place of {program}, the first word of the command"
                    ));
                }
                image.clone_into(program);
            }
        }
        self.add_environment(&mut container, spec)?;
        for mount in spec["volumeMounts"].items() {
            self.add_mount(&mut container, mount)?;
        }
        Ok(container)
    }

    fn add_environment(&self, container: &mut Container, spec: &Value) -> Result<()> {
        for source in spec["envFrom"].items() {
            container.imports.extend(self.import(source, "Ref", source["prefix"].text())?);
        }
        let values = spec["env"].items().iter().map(|variable| &variable["value"]);
        let texts = values.chain(spec["command"].items()).chain(spec["args"].items());
        for variable in spec["env"].items() {
            let name = variable["name"].text();
            let reference = format!("$({name})");
            if texts.clone().any(|text| text.text().contains(&reference)) {
                return Err(Status::invalid(format!(
                    "Hopmesh does not expand {reference}: use a shell and ${name}"
                )));
            }
            match self.import(&variable["valueFrom"], "KeyRef", name)? {
                Some(Import { key: None, .. }) => {
                    return Err(Status::invalid(format!("the source of {name} needs a key")));
                }
                Some(import) => container.imports.push(import),
                None => {
                    drop(container.environment.insert(name.to_owned(), variable["value"].text().to_owned()))
                }
            }
        }
        Ok(())
    }

    fn add_mount(&self, container: &mut Container, mount: &Value) -> Result<()> {
        let name = mount["name"].text();
        let part = mount["subPath"].text();
        let path = mount["mountPath"].text().trim_end_matches('/');
        let refuse = |problem| Status::invalid(format!("the mount of {name:?} {problem}"));
        let claim = self.claims.iter().find(|claim| claim.at("metadata.name") == name);
        let volume = claim.or(self.volumes.iter().find(|volume| volume["name"] == name));
        let volume = volume
            .filter(|_| path.starts_with('/'))
            .ok_or_else(|| refuse("needs a volume and an absolute path"))?;
        let Some(all) = self.import(volume, "", &format!("{path}/"))? else {
            if !part.is_empty() || mount["readOnly"] == true {
                return Err(refuse("can have subPath or readOnly only for a config map or secret"));
            }
            container
                .volumes
                .insert(path.to_owned(), Volume { name: name.to_owned(), is_persistent: claim.is_some() });
            return Ok(());
        };
        let file = |key: &str, to| Import { key: Some(key.to_owned()), to, ..all.clone() };
        let items = [volume.at("configMap.items").items(), volume.at("secret.items").items()].concat();
        container.imports.extend(match (&items[..], part) {
            ([], "") => vec![all],
            ([], key) => vec![file(key, path.to_owned())],
            (_, "") => items
                .iter()
                .map(|item| file(item["key"].text(), format!("{path}/{}", item["path"].text())))
                .collect(),
            _ => {
                let item = items
                    .iter()
                    .find(|item| item["path"] == part)
                    .ok_or_else(|| refuse("has a subPath that is not among the items"))?;
                vec![file(item["key"].text(), path.to_owned())]
            }
        });
        Ok(())
    }

    /// Reads the field of `source` whose name is `configMap` or `secret`, followed by `suffix`.
    fn import(&self, source: &Value, suffix: &str, to: &str) -> Result<Option<Import>> {
        for (resource, field) in [(Resource::ConfigMap, "configMap"), (Resource::Secret, "secret")] {
            let reference = &source[format!("{field}{suffix}")];
            if !reference.is_null() {
                let id = Id::new(
                    resource,
                    self.namespace,
                    reference.get("secretName").unwrap_or(&reference["name"]).text(),
                );
                id.check_name()?;
                let key = reference["key"].as_str().map(str::to_owned);
                let is_optional = reference["optional"] == true;
                return Ok(Some(Import { from: id.key()?, key, to: to.to_owned(), is_optional }));
            }
        }
        Ok(None)
    }
}

/// One number is both the reservation and the limit. 0 means that neither is set.
fn amount(resources: &Value, name: &str, scale: f64, warnings: &mut Warnings) -> Result<u64> {
    let limit = &resources["limits"][name];
    let request = &resources["requests"][name];
    let Some(value) = [limit, request].into_iter().find(|value| !value.is_null()) else { return Ok(0) };
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if !request.is_null() && request != limit {
        warnings.insert(format!("Hopmesh uses {text} as both the request and the limit for {name}"));
    }
    let number = quantity(&text).ok_or_else(|| {
        Status::invalid(format!("{name} must be a quantity such as 500m or 64Mi, not {text}"))
    })?;
    Ok(((number * scale).round() as u64).max((number > 0.0).into()))
}

fn quantity(text: &str) -> Option<f64> {
    let (number, suffix) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let decimal = (-1..).zip(["m", "", "k", "M", "G", "T"]).map(|(power, unit)| (unit, 1000_f64.powi(power)));
    let binary = (1..).zip(["Ki", "Mi", "Gi", "Ti"]).map(|(power, unit)| (unit, 1024_f64.powi(power)));
    let (_, factor) = decimal.chain(binary).find(|(unit, _)| *unit == suffix)?;
    Some(number.parse::<f64>().ok()? * factor).filter(|number| number.is_finite() && *number >= 0.0)
}
