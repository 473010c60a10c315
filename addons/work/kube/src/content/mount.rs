//! Converts the mounts of a container to directories and files.

use anyhow::{Context, Result, bail, ensure};
use data_encoding::BASE64;
use serde_json::Value;
use work_model::{Container, Import, Volume};

use super::environment::Downward;
use super::pod::Pod;
use crate::json::Json;
use crate::resource::Resource;

/// The place of a volume in a container.
struct Mount {
    /// An absolute path.
    path: String,
    /// The `subPath`, which may be empty.
    part: String,
}

impl Pod<'_> {
    pub(super) fn add_mount(
        &self,
        container: &mut Container,
        spec: &Value,
        given: &Value,
    ) -> Result<()> {
        let name = given["name"].text();
        let path = format!("/{}", clean(&given["mountPath"]));
        let mount = Mount {
            path,
            part: clean(&given["subPath"]),
        };
        let template = self
            .claims
            .iter()
            .find(|claim| claim.at("metadata.name") == name);
        let volume = template.or(self.spec["volumes"]
            .items()
            .iter()
            .find(|volume| volume["name"] == name));
        let volume = volume.context("no volume has that name")?;
        let files = ["configMap", "secret", "downwardAPI", "projected"]
            .into_iter()
            .find_map(|kind| Some(&volume[kind]).filter(|source| source.is_object()));
        if let Some(files) = files {
            return self.add_files(container, spec, volume, files, &mount);
        }
        let claim = volume.at("persistentVolumeClaim.claimName").word();
        let claim = claim
            .map(|name| self.id.sibling(Resource::PersistentVolumeClaim, name))
            .transpose()?;
        let directory = Volume {
            name: name.to_owned(),
            is_persistent: template.is_some(),
            claim: claim.map(|key| key.name),
            sub_path: Some(mount.part).filter(|part| !part.is_empty()),
            is_read_only: given["readOnly"] == true
                || volume.at("persistentVolumeClaim.readOnly") == true,
            is_memory: volume.at("emptyDir.medium") == "Memory",
            ..Volume::default()
        };
        ensure!(
            container.volumes.insert(mount.path, directory).is_none(),
            "its path is mounted twice"
        );
        Ok(())
    }

    /// `files` is the field of `volume` that describes its content.
    fn add_files(
        &self,
        container: &mut Container,
        spec: &Value,
        volume: &Value,
        files: &Value,
        mount: &Mount,
    ) -> Result<()> {
        let sources = files["sources"]
            .as_array()
            .map_or(std::slice::from_ref(volume), Vec::as_slice);
        let mut targets = Vec::new();
        for source in sources {
            targets.extend(self.add_source(container, spec, source, mount)?);
        }
        if !mount.part.is_empty() && targets.is_empty() {
            bail!("its subPath is not among the items");
        } else if !targets.contains(&mount.path) {
            container.directories.insert(mount.path.clone());
        }
        if let Some(mode) = files["defaultMode"].integer() {
            container.modes.entry(mount.path.clone()).or_insert(mode);
        }
        Ok(())
    }

    /// Returns the paths that the source fills.
    fn add_source(
        &self,
        container: &mut Container,
        spec: &Value,
        source: &Value,
        mount: &Mount,
    ) -> Result<Vec<String>> {
        let import = self.import(source, "", "")?;
        let items = ["configMap", "secret", "downwardAPI"]
            .map(|kind| source[kind]["items"].items())
            .concat();
        if let (Some(all), []) = (&import, &items[..]) {
            let key = Some(mount.part.clone()).filter(|part| !part.is_empty());
            let to = if key.is_some() {
                mount.path.clone()
            } else {
                format!("{}/", mount.path)
            };
            container.imports.push(Import {
                key,
                to: to.clone(),
                ..all.clone()
            });
            return Ok(vec![to]);
        }
        let mut targets = Vec::new();
        for item in &items {
            let Some(to) = mount.place(&clean(&item["path"])) else {
                continue;
            };
            container
                .modes
                .extend(item["mode"].integer().map(|mode| (to.clone(), mode)));
            targets.push(to.clone());
            if let Some(all) = &import {
                container.imports.push(Import {
                    key: Some(item["key"].text().to_owned()),
                    to,
                    ..all.clone()
                });
                continue;
            }
            match self
                .downward(spec, item)?
                .context("each item needs fieldRef or resourceFieldRef")?
            {
                Downward::Known(text) => {
                    drop(container.files.insert(to, BASE64.encode(text.as_bytes())))
                }
                Downward::Later(fact) => drop(container.facts.insert(to, fact)),
            }
        }
        Ok(targets)
    }
}

impl Mount {
    /// The path in the container of a file of the volume, if the mount includes it.
    fn place(&self, file: &str) -> Option<String> {
        if self.part.is_empty() {
            return Some(format!("{}/{file}", self.path));
        }
        let rest = file
            .strip_prefix(&self.part)
            .filter(|rest| rest.is_empty() || rest.starts_with('/'))?;
        Some(format!("{}{rest}", self.path))
    }
}

/// A path without outer or repeated slashes, and without `.`.
fn clean(path: &Value) -> String {
    path.text()
        .split('/')
        .filter(|part| !["", "."].contains(part))
        .collect::<Vec<_>>()
        .join("/")
}
