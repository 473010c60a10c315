//! Volumes, secrets and configs. A replica may run on any machine, so files are copied into its
//! manifest.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use data_encoding::BASE64;
use docker_compose_types::{AdvancedVolumes, Secrets, Volumes};
use serde_norway::Value;
use work_model::{Container, Content, Key, Kind, Volume};

use crate::document::{Document, read};
use crate::keys::{Keys, parse};
use crate::limits::{ENTRIES_MAX, FILES_BYTES_MAX};
use crate::{Project, key, label, units};

/// The only files outside the project's folder that can be mounted. They give a replica the
/// submitter's time zone.
const TIME_ZONE: [&str; 2] = ["/etc/localtime", "/etc/timezone"];
/// The keys for files, each with the folder of relative targets.
const FILE_KEYS: [(&str, &str); 2] = [("secrets", "/run/secrets"), ("configs", "/")];

/// The volumes and files that the top level declares.
pub(crate) struct Sources<'a> {
    pub(crate) document: &'a Document,
    volumes: BTreeMap<String, Claim>,
    /// By one of the [`FILE_KEYS`] and a name.
    files: BTreeMap<(&'static str, String), Vec<u8>>,
}

enum Claim {
    Own(Key),
    External(Key),
}

/// One item of a service's `volumes`.
struct Mount {
    /// Empty for an anonymous volume.
    source: String,
    target: String,
    kind: String,
    volume: Volume,
}

impl<'a> Sources<'a> {
    pub(crate) fn read(top: &mut Keys<'_>, document: &'a Document, project: &str) -> Self {
        let mut sources = Self {
            document,
            volumes: BTreeMap::new(),
            files: BTreeMap::new(),
        };
        for (name, mut keys) in top.sections("volumes") {
            // As in Docker, such volumes have the same name in all projects.
            let shared = |name: &str| Key {
                kind: Kind::Claim,
                name: label(name),
            };
            let claim = match (keys.scalar("external", units::boolean), keys.text("name")) {
                (Some(true), other) => Claim::External(shared(other.as_ref().unwrap_or(&name))),
                (_, Some(other)) => Claim::Own(shared(&other)),
                (_, None) => Claim::Own(key(Kind::Claim, &name, project)),
            };
            let twin = sources
                .volumes
                .keys()
                .find(|other| label(other) == label(&name));
            keys.note(
                "name",
                twin.map_or(Ok(()), |twin| {
                    bail!("it is too similar to {twin}: rename one")
                }),
            );
            sources.volumes.insert(name, claim);
            keys.only("driver", &["local"]);
            keys.ignore(&["labels"]);
            keys.finish();
        }
        for (kind, _) in FILE_KEYS {
            for (name, mut keys) in top.sections(kind) {
                let variable = |name: &str| {
                    Ok(document
                        .variables
                        .get(name)
                        .with_context(|| format!("set {name}"))?
                        .into())
                };
                let has_source = ["file", "environment", "content"]
                    .iter()
                    .any(|key| keys.has(key));
                keys.note(
                    "file",
                    has_source
                        .then_some(())
                        .context("give a file or `environment`"),
                );
                let file = keys.scalar("file", |path| read(&document.folder.join(path)));
                let content = file
                    .or(keys.scalar("environment", variable))
                    .or(keys.text("content").map(Vec::from));
                sources
                    .files
                    .insert((kind, name), content.unwrap_or_default());
                keys.ignore(&["name", "labels"]);
                keys.finish();
            }
        }
        sources
    }

    /// Adds a service's volumes and files to its container, and their claims to the project.
    pub(crate) fn mount(
        &self,
        keys: &mut Keys<'_>,
        (service, replicas): (&str, u32),
        container: &mut Container,
        project: &mut Project,
    ) {
        keys.each("volumes", |written| {
            let Mount {
                source,
                target,
                kind,
                volume,
            } = match written {
                Volumes::Simple(text) => Mount::short(&text),
                Volumes::Advanced(long) => Mount::long(long),
            }?;
            let anonymous = Claim::Own(key(
                Kind::Claim,
                &format!("{service}-{target}"),
                &project.name,
            ));
            let claim = match kind.as_str() {
                "bind" => return self.copy(&source, &target, volume.is_read_only, container),
                "tmpfs" => return add_memory(container, &target),
                "volume" if source.is_empty() && replicas <= 1 => &anonymous,
                "volume" if source.is_empty() => {
                    bail!("the replicas would share {target}: name the volume, or use `tmpfs`")
                }
                "volume" => self
                    .volumes
                    .get(&source)
                    .with_context(|| format!("declare {source} in the file's `volumes`"))?,
                _ => bail!("the type {kind} is not supported: use a named volume"),
            };
            let (Claim::Own(key) | Claim::External(key)) = claim;
            container.volumes.insert(
                target,
                Volume {
                    claim: Some(key.name.clone()),
                    ..volume
                },
            );
            match claim {
                Claim::Own(_) => project.add(key.clone(), Content::Empty)?,
                Claim::External(_) => project.external.push(key.clone()),
            }
            Ok(())
        });
        keys.each("tmpfs", |target: String| add_memory(container, &target));
        // The memory limit bounds this directory, as it does in Docker.
        keys.scalar("shm_size", |size| {
            units::bytes(size).and_then(|_| add_memory(container, "/dev/shm"))
        });
        for place in FILE_KEYS {
            keys.each(place.0, |item| self.add_declared(place, item, container));
        }
    }

    fn add_declared(
        &self,
        (kind, folder): (&'static str, &str),
        item: Value,
        container: &mut Container,
    ) -> Result<()> {
        let (source, target, mode) = match parse(Value::Sequence(vec![item]))? {
            Secrets::Simple(names) => (names.concat(), None, None),
            Secrets::Advanced(mut items) => {
                let long = items.remove(0);
                ensure!(
                    long.uid.or(long.gid).is_none(),
                    "files belong to root: remove `uid`, `gid` and `mode`"
                );
                (long.source, long.target, long.mode)
            }
        };
        let content = self
            .files
            .get(&(kind, source.clone()))
            .with_context(|| format!("declare {source} in the file's `{kind}`"))?;
        let target = Path::new(folder).join(target.unwrap_or(source));
        add_file(
            container,
            &target,
            content,
            mode.as_deref().map(units::mode).transpose()?,
        )
    }

    /// Turns a bind mount into files.
    fn copy(
        &self,
        source: &str,
        target: &str,
        is_read_only: bool,
        container: &mut Container,
    ) -> Result<()> {
        if TIME_ZONE.contains(&source) && is_read_only {
            return add_file(
                container,
                Path::new(target),
                &read(Path::new(source))?,
                None,
            );
        }
        ensure!(
            is_read_only,
            "a replica cannot write to {source} on a machine: use a named volume, or add `:ro` \
             for a file or folder beside this file"
        );
        let mut pending = vec![(
            self.document.folder.join(source),
            Path::new(target).to_owned(),
        )];
        let mut entries = 0;
        while let Some((from, to)) = pending.pop() {
            let real = from
                .canonicalize()
                .ok()
                .filter(|real| real.starts_with(&self.document.folder));
            let real = real.with_context(|| {
                format!(
                    "{} is not in this file's folder: copy it there, or use a named volume",
                    from.display()
                )
            })?;
            if real.is_dir() {
                container.directories.insert(to.to_string_lossy().into());
                for entry in real.read_dir()? {
                    let name = entry?.file_name();
                    pending.push((real.join(&name), to.join(name)));
                    entries += 1;
                    ensure!(
                        entries < ENTRIES_MAX,
                        "{source} has over {ENTRIES_MAX} files: put them into the image"
                    );
                }
            } else {
                let is_executable = real.metadata()?.mode() & 0o111 != 0;
                add_file(
                    container,
                    &to,
                    &read(&real)?,
                    is_executable.then_some(0o555),
                )?;
            }
        }
        Ok(())
    }
}

impl Mount {
    /// Parses `[SOURCE:]TARGET[:OPTIONS]`.
    fn short(text: &str) -> Result<Self> {
        let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
            [target] => ("", target, ""),
            [source, target] if !source.is_empty() => (source, target, ""),
            [source, target, options] if !source.is_empty() => (source, target, options),
            _ => bail!("{text:?} is not SOURCE:TARGET; is a variable missing?"),
        };
        let kind = if source.starts_with(['.', '/', '~']) {
            "bind"
        } else {
            "volume"
        };
        let mut mount = Self::new(source, target, kind);
        for option in options.split_terminator(',') {
            match option {
                "ro" => mount.volume.is_read_only = true,
                "nocopy" => mount.volume.is_seeded = false,
                // These concern SELinux and Docker Desktop.
                "rw" | "z" | "Z" | "cached" | "delegated" | "consistent" => {}
                _ => bail!("the option {option} of {target} is not supported: remove it"),
            }
        }
        Ok(mount)
    }

    fn long(long: AdvancedVolumes) -> Result<Self> {
        ensure!(
            long.tmpfs.is_none(),
            "the memory limit bounds {}: remove its `tmpfs` options",
            long.target
        );
        let mut mount = Self::new(&long.source.unwrap_or_default(), &long.target, &long._type);
        mount.volume.is_read_only = long.read_only;
        if let Some(options) = long.volume {
            mount.volume.is_seeded = options.nocopy != Some(true) && options.subpath.is_none();
            mount.volume.sub_path = options.subpath;
        }
        Ok(mount)
    }

    fn new(source: &str, target: &str, kind: &str) -> Self {
        let volume = Volume {
            name: "claim".into(),
            is_seeded: true,
            ..Volume::default()
        };
        Self {
            source: source.into(),
            target: target.trim_end_matches('/').into(),
            kind: kind.into(),
            volume,
        }
    }
}

fn add_memory(container: &mut Container, target: &str) -> Result<()> {
    ensure!(
        !target.contains(':'),
        "the memory limit bounds it, and all users may write: remove the options of {target}"
    );
    let name = format!(
        "memory-{}",
        container
            .volumes
            .values()
            .filter(|volume| volume.is_memory)
            .count()
    );
    container
        .volumes
        .entry(target.trim_end_matches('/').into())
        .or_insert(Volume {
            name,
            is_memory: true,
            ..Volume::default()
        });
    Ok(())
}

fn add_file(
    container: &mut Container,
    target: &Path,
    content: &[u8],
    mode: Option<u32>,
) -> Result<()> {
    let target = target
        .to_str()
        .with_context(|| format!("the name {} is not UTF-8", target.display()))?;
    let encoded = BASE64.encode(content);
    let total = container
        .files
        .values()
        .chain([&encoded])
        .map(String::len)
        .sum::<usize>();
    ensure!(
        total <= BASE64.encode_len(FILES_BYTES_MAX),
        "the files exceed {} MiB: put them into the image",
        FILES_BYTES_MAX >> 20
    );
    container.files.insert(target.into(), encoded);
    // Entry points such as that of PostgreSQL source a script unless it is executable.
    container.modes.insert(target.into(), mode.unwrap_or(0o444));
    Ok(())
}
