//! The volumes, secrets and configs that the top level declares.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use work_model::{Key, Kind, Volume};

use super::mount::Source;
use super::{bind, claim_volume};
use crate::document::{Document, read};
use crate::keys::Keys;
use crate::service::Services;
use crate::{key, label};

#[derive(Default)]
pub(crate) struct Declared {
    volumes: BTreeMap<String, Source>,
    external: Vec<Key>,
    /// By `secrets` or `configs`, and a name.
    files: BTreeMap<(&'static str, String), Origin>,
}

/// Where a secret or config comes from. As in Compose, it may be missing if no service uses it.
enum Origin {
    File(PathBuf),
    Variable(String),
    Text(String),
}

impl Declared {
    pub(crate) fn read(top: &mut Keys<'_>, document: &Document, project: &str) -> Self {
        let mut declared = Self::default();
        for (name, mut keys) in top.sections("volumes") {
            if let Some(twin) = declared
                .volumes
                .keys()
                .find(|other| label(other) == label(&name))
            {
                keys.refuse("name", format!("it is too similar to {twin}: rename one"));
            }
            let claim = declared.read_claim(&name, &mut keys, project);
            let source = read_bind(&mut keys, document).unwrap_or(claim);
            declared.volumes.insert(name, source);
            keys.only("driver", &["local"]);
            keys.ignore(&["labels"]);
            keys.finish();
        }
        for kind in ["secrets", "configs"] {
            for (name, keys) in top.sections(kind) {
                declared
                    .files
                    .insert((kind, name), Origin::read(keys, document));
            }
        }
        declared
    }

    /// The external claims that these services mount.
    pub(crate) fn external_claims(&self, services: &Services) -> Vec<Key> {
        let mounted = || {
            services
                .values()
                .flat_map(|service| service.workload.claims())
        };
        let is_mounted = |key: &&Key| mounted().any(|claim| claim == key.name);
        self.external.iter().filter(is_mounted).cloned().collect()
    }

    pub(super) fn volume(&self, name: &str) -> Result<Source> {
        let source = self.volumes.get(name).cloned();
        source.with_context(|| format!("declare {name} in the file's `volumes`"))
    }

    pub(super) fn volumes(&self) -> impl Iterator<Item = &Source> {
        self.volumes.values()
    }

    /// The content of a secret or config.
    pub(super) fn content(
        &self,
        kind: &'static str,
        name: &str,
        document: &Document,
    ) -> Result<Vec<u8>> {
        let origin = self.files.get(&(kind, name.into()));
        match origin.with_context(|| format!("declare {name} in the file's `{kind}`"))? {
            Origin::File(path) => read(path),
            Origin::Variable(name) => {
                let value = document.variables.get(name);
                Ok(value.with_context(|| format!("set {name}"))?.into())
            }
            Origin::Text(text) => Ok(text.clone().into()),
        }
    }

    fn read_claim(&mut self, name: &str, keys: &mut Keys<'_>, project: &str) -> Source {
        // `external: {name: …}` is the older form.
        let (is_external, own_name) = if keys.has_section("external") {
            (true, keys.section("external").text("name"))
        } else {
            (keys.flag("external"), keys.text("name"))
        };
        let claim = if is_external || own_name.is_some() {
            // As in Docker, such volumes have the same name in all projects.
            Key {
                kind: Kind::Claim,
                name: label(own_name.as_deref().unwrap_or(name)),
            }
        } else {
            key(Kind::Claim, name, project)
        };
        if is_external {
            self.external.push(claim.clone());
        }
        Source::Named(Volume {
            is_seeded: true,
            ..claim_volume(&claim.name)
        })
    }
}

impl Origin {
    fn read(mut keys: Keys<'_>, document: &Document) -> Self {
        let file = keys
            .scalar("file", |path| document.path(path))
            .map(Self::File);
        let variable = keys.text("environment").map(Self::Variable);
        let text = keys.take("content", Ok).map(Self::Text);
        let origin = file.or(variable).or(text);
        let origin = keys.check("file", origin.context("give a file or `environment`"));
        keys.ignore(&["name", "labels"]);
        keys.finish();
        origin.unwrap_or(Self::Text(String::new()))
    }
}

/// The source of a volume whose `driver_opts` describe a bind mount.
fn read_bind(volume: &mut Keys<'_>, document: &Document) -> Option<Source> {
    let mut keys = volume.section("driver_opts");
    let options = keys.text("o").unwrap_or_default();
    let device = keys.text("device");
    let kind = keys.text("type");
    keys.finish();
    if options.is_empty() && device.is_none() && kind.is_none() {
        return None;
    }
    volume.check(
        "driver_opts",
        locate_device(device.as_deref(), &options, document),
    )
}

fn locate_device(device: Option<&str>, options: &str, document: &Document) -> Result<Source> {
    let options: Vec<_> = options
        .split(',')
        .filter(|option| *option != "rw")
        .collect();
    ensure!(
        matches!(options[..], ["bind" | "rbind"]),
        "only `o: bind` is supported: mount the file system on the machine, and use its path"
    );
    bind::locate(device.context("give the path as `device`")?, document)
}
