//! The mounts of a service, as its keys describe them.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use work_model::{Kind, Volume};

use super::files::File;
use super::{bind, claim_volume, utf8};
use crate::findings::Findings;
use crate::keys::{Item, Keys};
use crate::service::Context;
use crate::{key, units};

/// The keys for files, each with the folder of relative targets.
const FILE_KEYS: [(&str, &str); 2] = [("secrets", "/run/secrets"), ("configs", "/")];
const TMPFS_OPTIONS: &str =
    "Options of `tmpfs` have no effect: the memory limit is its size, and all users may write.";
const PROPAGATION: &str =
    "Mount propagation has no effect: a replica does not see later mounts of its machine.";
const SOCKET: &str = "Docker's socket exists only on a machine that also runs Docker, and it does \
    not show replicas.";

pub(crate) struct Mounts {
    pub(super) own: Vec<Mount>,
    /// The items of `volumes_from`.
    pub(super) lenders: Vec<String>,
    /// Secrets and configs.
    pub(super) files: Vec<File>,
}

#[derive(Clone)]
pub(super) struct Mount {
    pub(super) source: Source,
    pub(super) target: String,
    pub(super) is_read_only: bool,
}

#[derive(Clone)]
pub(super) enum Source {
    /// A claim that the top level declares.
    Named(Volume),
    /// A claim that is named after its service and target.
    Anonymous(Volume),
    Memory,
    /// A path in the project's folder. It is absolute, and has no links.
    Project(PathBuf),
    /// A path on the replica's machine.
    Machine(String),
    /// A path in `/dev` on the replica's machine.
    Device(String),
    /// A read-only file with these bytes.
    Content(Vec<u8>),
    /// The image's own file stays visible.
    Nothing,
}

impl Mounts {
    pub(crate) fn read(service: &str, keys: &mut Keys<'_>, context: &Context<'_>) -> Self {
        let findings = keys.findings;
        let reader = Reader {
            service,
            context,
            findings,
        };
        // The memory limit bounds this directory, as it does in Docker.
        let shared_memory = keys.scalar("shm_size", |size| {
            units::bytes(size)?;
            Mount::new(Source::Memory, "/dev/shm")
        });
        let mut own = Vec::from_iter(shared_memory);
        own.extend(keys.each("tmpfs", |text: String| reader.tmpfs(&text)));
        own.extend(keys.items("devices", device));
        own.extend(keys.items("volumes", |item| match item {
            Item::Short(text) => reader.short(text),
            Item::Long(keys) => reader.long(keys),
        }));

        let is_device = |mount: &&Mount| matches!(mount.source, Source::Device(_));
        if own.iter().filter(is_device).any(|mount| mount.is_read_only) {
            keys.note(
                "volumes",
                "a device is never read-only; the replica can write to it",
            );
        }

        let mut files = vec![];
        for place in FILE_KEYS {
            files.extend(keys.items(place.0, |item| reader.file(place, item)));
        }
        Self {
            own,
            lenders: keys.each("volumes_from", Ok),
            files,
        }
    }
}

impl Mount {
    fn new(source: Source, target: &str) -> Result<Self> {
        ensure!(
            !target.is_empty(),
            "a mount has no target; is a variable missing?"
        );
        Ok(Self {
            source,
            target: utf8(&bind::normalize(&Path::new("/").join(target)))?,
            is_read_only: false,
        })
    }

    /// Mounts a volume without the files that the image has at the target.
    fn skip_image_files(&mut self) {
        if let Source::Named(volume) | Source::Anonymous(volume) = &mut self.source {
            volume.is_seeded = false;
        }
    }

    fn narrow(&mut self, sub_path: String) -> Result<()> {
        let Source::Named(volume) = &mut self.source else {
            bail!("only a named volume has a `subpath`: add it to the source");
        };
        volume.sub_path = Some(sub_path);
        self.skip_image_files();
        Ok(())
    }
}

/// Reads the items of one service.
struct Reader<'a> {
    service: &'a str,
    context: &'a Context<'a>,
    findings: &'a Findings,
}

impl Reader<'_> {
    /// Parses `[SOURCE:]TARGET[:OPTIONS]`.
    fn short(&self, text: &str) -> Result<Mount> {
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
        let mut mount = self.mount(kind, source, target)?;
        for option in options.split_terminator(',') {
            match option {
                "ro" => mount.is_read_only = true,
                "nocopy" => mount.skip_image_files(),
                "shared" | "rshared" | "slave" | "rslave" => self.findings.note(PROPAGATION),
                // These are defaults, or concern SELinux and Docker Desktop.
                "rw" | "private" | "rprivate" | "z" | "Z" | "cached" | "delegated"
                | "consistent" => {}
                _ => bail!("the option {option} of {target} is not supported: remove it"),
            }
        }
        Ok(mount)
    }

    fn long(&self, keys: &mut Keys<'_>) -> Result<Mount> {
        let [kind, source, target] =
            ["type", "source", "target"].map(|key| keys.text(key).unwrap_or_default());
        let mut mount = self.mount(&kind, &source, &target)?;
        mount.is_read_only = keys.flag("read_only");

        let mut volume = keys.section("volume");
        if volume.flag("nocopy") {
            mount.skip_image_files();
        }
        volume.scalar("subpath", |path| mount.narrow(path.into()));
        volume.finish();

        self.check_bind_options(keys.section("bind"), &mount.source);
        if keys.has("tmpfs") {
            self.findings.note(TMPFS_OPTIONS);
        }
        keys.ignore(&["tmpfs", "consistency"]);
        Ok(mount)
    }

    fn check_bind_options(&self, mut keys: Keys<'_>, source: &Source) {
        if keys
            .text("propagation")
            .is_some_and(|mode| !mode.ends_with("private"))
        {
            self.findings.note(PROPAGATION);
        }
        let must_exist = keys.scalar("create_host_path", units::boolean) == Some(false);
        if let Source::Project(path) = source
            && must_exist
            && !path.exists()
        {
            keys.refuse(
                "create_host_path",
                format!("{} is missing: create it", path.display()),
            );
        }
        keys.ignore(&["selinux"]);
        keys.finish();
    }

    fn mount(&self, kind: &str, source: &str, target: &str) -> Result<Mount> {
        if source.ends_with("/docker.sock") {
            self.findings.note(SOCKET);
        }
        let source = match (kind, source) {
            ("bind", "") => bail!("{target} has no source; is a variable missing?"),
            ("bind", path) => bind::locate(path, self.context.document)?,
            ("volume", "") => self.anonymous(target),
            ("volume", name) => self.context.declared.volume(name)?,
            ("tmpfs", _) => Source::Memory,
            _ => bail!("the type of {target} must be volume, bind or tmpfs"),
        };
        Mount::new(source, target)
    }

    fn anonymous(&self, target: &str) -> Source {
        let name = format!("{}-{target}", self.service);
        let claim = key(Kind::Claim, &name, self.context.project);
        Source::Anonymous(Volume {
            is_seeded: true,
            ..claim_volume(&claim.name)
        })
    }

    /// Parses `TARGET[:OPTIONS]`.
    fn tmpfs(&self, text: &str) -> Result<Mount> {
        let (target, options) = text.split_once(':').unwrap_or((text, ""));
        if !options.is_empty() {
            self.findings.note(TMPFS_OPTIONS);
        }
        Mount::new(Source::Memory, target)
    }

    /// Reads an item of one of the [`FILE_KEYS`].
    fn file(&self, (kind, folder): (&'static str, &str), item: Item<'_, '_>) -> Result<File> {
        let (name, target, mode) = match item {
            Item::Short(name) => (name.into(), None, None),
            Item::Long(keys) => (
                keys.text("source").context("give a `source`")?,
                keys.text("target"),
                file_mode(keys),
            ),
        };
        let content = self
            .context
            .declared
            .content(kind, &name, self.context.document)?;
        let target = Path::new(folder).join(target.unwrap_or(name));
        Ok(File {
            mode,
            ..File::new(utf8(&target)?, content)
        })
    }
}

/// A file for another owner must be readable for all, because it belongs to root.
fn file_mode(keys: &mut Keys<'_>) -> Option<u32> {
    if keys.has("uid") || keys.has("gid") {
        let reason = "the file belongs to root, and all users of the container can read it";
        keys.ignore_because(&["uid", "gid", "mode"], reason);
    }
    keys.scalar("mode", units::mode)
}

/// Reads `SOURCE[:TARGET][:PERMISSIONS]`, or its long form.
fn device(item: Item<'_, '_>) -> Result<Mount> {
    let parts: Vec<String> = match item {
        Item::Short(text) => text.split(':').map(str::to_owned).collect(),
        Item::Long(keys) => ["source", "target", "permissions"]
            .iter()
            .filter_map(|key| keys.text(key))
            .collect(),
    };
    let (paths, permissions): (Vec<_>, Vec<_>) =
        parts.iter().partition(|part| part.starts_with('/'));
    let (Some(source), Some(target)) = (paths.first(), paths.last()) else {
        bail!("write a device as a path such as /dev/dri");
    };
    ensure!(
        source.starts_with("/dev/"),
        "{source} is not a device below /dev"
    );
    ensure!(
        permissions.iter().all(|letters| letters.contains('w')),
        "the replica could also write to {source}: remove the permissions"
    );
    let source = utf8(&bind::normalize(Path::new(source)))?;
    Mount::new(Source::Device(source), target)
}
