//! Gives each container its volumes, files, folders and devices.
//!
//! 1. `declared` reads the volumes, secrets and configs of the top level.
//! 2. `mount` reads the mounts of each service, and `bind` finds out where their paths lead.
//! 3. [`Storage`] adds them to the containers. A replica may run on any machine, so a path in the
//!    project's folder becomes `files` in the manifest, or one of the `claims`.

mod bind;
mod claims;
mod declared;
mod files;
mod mount;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use work_model::{Container, Folder, Volume};

pub(crate) use declared::Declared;
pub(crate) use mount::Mounts;

use crate::Seed;
use crate::findings::Findings;
use crate::service::{Context, Service, Services};
use claims::Claims;
use mount::{Mount, Source};

pub(crate) struct Storage<'a> {
    /// The project's folder.
    folder: &'a Path,
    claims: Claims<'a>,
}

impl<'a> Storage<'a> {
    /// Inactive services count too, so that a profile does not change which volume holds a path.
    pub(crate) fn new(context: &'a Context<'a>, services: &Services, inactive: &[Mounts]) -> Self {
        let all = services
            .values()
            .map(|service| &service.mounts)
            .chain(inactive);
        let mounts: Vec<_> = all.flat_map(|mounts| &mounts.own).collect();
        Self {
            folder: &context.document.folder,
            claims: Claims::new(context, &mounts),
        }
    }

    pub(crate) fn mount_all(&mut self, services: &mut Services, findings: &Findings) {
        let lists: Vec<_> = services
            .values()
            .map(|service| all_mounts(service, services, findings))
            .collect();
        for (service, mounts) in services.values_mut().zip(lists) {
            let place = format!("{}.volumes", service.place());
            for mount in mounts {
                findings.check(&place, require_unshared(&mount, service.workload.replicas));
                findings.check(&place, self.mount(&mount, service.container_mut()));
            }
            for file in std::mem::take(&mut service.mounts.files) {
                findings.check(&service.place(), file.add_to(service.container_mut()));
            }
        }
    }

    /// The first content of the volumes that replace paths.
    pub(crate) fn finish(self, findings: &Findings) -> Vec<Seed> {
        self.claims.finish(findings)
    }

    fn mount(&mut self, mount: &Mount, container: &mut Container) -> Result<()> {
        let target = mount.target.clone();
        let is_read_only = mount.is_read_only;
        hide(container, &target);
        match &mount.source {
            Source::Named(volume) | Source::Anonymous(volume) => {
                container.volumes.insert(
                    target,
                    Volume {
                        is_read_only,
                        ..volume.clone()
                    },
                );
            }
            Source::Memory => add_memory(container, target),
            Source::Project(path) => self.mount_path(path, mount, container)?,
            Source::Machine(path) => {
                container.folders.insert(
                    target,
                    Folder {
                        path: path.clone(),
                        is_read_only,
                    },
                );
            }
            Source::Device(path) => {
                ensure!(
                    target.starts_with("/dev/"),
                    "mount the device {path} below /dev"
                );
                container.devices.insert(target, path.clone());
            }
            Source::Content(content) => {
                files::File::new(target, content.clone()).add_to(container)?
            }
            Source::Nothing => {}
        }
        Ok(())
    }

    /// Mounts a path in the project's folder.
    fn mount_path(&mut self, path: &Path, mount: &Mount, container: &mut Container) -> Result<()> {
        let target = Path::new(&mount.target);
        bind::require_source(path, target)?;
        if let Some(top) = self.claims.written_above(path) {
            return self
                .claims
                .mount(&top, path, (target, mount.is_read_only), container);
        }

        // No service writes to this path, but services may write to parts of it.
        let parts = self.claims.written_below(path);
        match files::with_copy(container, (path, target), self.folder, &parts)? {
            Some(with_copy) => *container = with_copy,
            None => self.claims.mount(path, path, (target, true), container)?,
        }
        for part in &parts {
            let target = target.join(part.strip_prefix(path)?);
            self.claims.mount(part, part, (&target, true), container)?;
        }
        Ok(())
    }
}

/// The mounts of a service with those of `volumes_from`. Outer targets come first, and the later
/// of two mounts with one target comes last.
fn all_mounts(service: &Service, services: &Services, findings: &Findings) -> Vec<Mount> {
    let place = format!("{}.volumes_from", service.place());
    let borrow = |lender: &String| findings.check(&place, borrowed(lender, services));
    let mut mounts: Vec<_> = service
        .mounts
        .lenders
        .iter()
        .filter_map(borrow)
        .flatten()
        .collect();
    mounts.extend(service.mounts.own.iter().cloned());
    mounts.sort_by(|one, other| one.target.cmp(&other.target));
    mounts
}

/// The mounts that `SERVICE[:ro]` stands for.
fn borrowed(lender: &str, services: &Services) -> Result<Vec<Mount>> {
    let (name, mode) = lender.split_once(':').unwrap_or((lender, "rw"));
    let service = services
        .get(name)
        .filter(|service| service.mounts.lenders.is_empty());
    let service =
        service.with_context(|| format!("{name} must be a service without `volumes_from`"))?;
    let is_shared = |mount: &&Mount| !matches!(mount.source, Source::Memory | Source::Device(_));
    let restrict = |mount: &Mount| Mount {
        is_read_only: mount.is_read_only || mode == "ro",
        ..mount.clone()
    };
    Ok(service
        .mounts
        .own
        .iter()
        .filter(is_shared)
        .map(restrict)
        .collect())
}

fn require_unshared(mount: &Mount, replicas: u32) -> Result<()> {
    ensure!(
        replicas <= 1 || !matches!(mount.source, Source::Anonymous(_)),
        "the replicas would share {}: name the volume, or use `tmpfs`",
        mount.target
    );
    Ok(())
}

/// Removes everything that a mount at this target covers.
fn hide(container: &mut Container, target: &str) {
    let is_visible = |path: &String| !Path::new(path).starts_with(target);
    container.files.retain(|path, _| is_visible(path));
    container.modes.retain(|path, _| is_visible(path));
    container.directories.retain(is_visible);
    container.volumes.retain(|path, _| is_visible(path));
    container.folders.retain(|path, _| is_visible(path));
}

fn add_memory(container: &mut Container, target: String) {
    let others = container.volumes.values().filter(|volume| volume.is_memory);
    let volume = Volume {
        name: format!("memory-{}", others.count()),
        is_memory: true,
        ..Volume::default()
    };
    container.volumes.insert(target, volume);
}

/// A whole claim as a volume.
fn claim_volume(claim: &str) -> Volume {
    Volume {
        name: "claim".into(),
        claim: Some(claim.into()),
        ..Volume::default()
    }
}

fn utf8(path: &Path) -> Result<String> {
    let text = path.to_str().map(str::to_owned);
    text.with_context(|| format!("the name {} is not UTF-8", path.display()))
}
