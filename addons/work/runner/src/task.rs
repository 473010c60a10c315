//! A container of a started pod, and its files.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, chown};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use data_encoding::BASE64;
use work_model::{Container, Pod};

use crate::health::Health;
use crate::limits::STOP_S;
use crate::name::{self, Name};
use crate::podman::ROOT;

/// The files that describe a started pod. The first runner wrote only the containers.
pub(crate) const CONTAINERS: &str = "started/.containers";
pub(crate) const SETTINGS: &str = "started/.settings";
/// A random number that distinguishes the pod's log from the logs of earlier pods with the same
/// name.
pub(crate) const INSTANCE: &str = "started/.instance";

/// A container of a pod, after [`work_runtime::check`].
pub(crate) struct Task {
    pub(crate) name: Name,
    /// The settings of the pod, without its containers.
    pub(crate) pod: Rc<Pod>,
    /// The container's position in the pod.
    pub(crate) index: usize,
    pub(crate) container: Container,
    /// The user name for a program of the machine.
    pub(crate) user: String,
}

/// The containers of a pod, if it is started.
pub(crate) fn tasks(name: &Name) -> Vec<Task> {
    let containers = name.read(CONTAINERS).unwrap_or_default();
    Task::all(name, name.read(SETTINGS).unwrap_or_default(), containers)
}

/// The started pods that have this name, or use a claim of this name.
pub(crate) fn users(name: &Name) -> Vec<Name> {
    let uses = |pod: &Name| {
        tasks(pod)
            .iter()
            .any(|task| pod == name || claims(&task.container).any(|claim| *claim == name.pod))
    };
    name::pods(&name.network).into_iter().filter(uses).collect()
}

pub(crate) fn claims(container: &Container) -> impl Iterator<Item = &String> {
    container
        .volumes
        .values()
        .filter_map(|volume| volume.claim.as_ref())
}

impl Task {
    pub(crate) fn all(name: &Name, pod: Pod, containers: Vec<Container>) -> Vec<Self> {
        // systemd gives a volume to the user of each unit, so programs that share a claim must
        // share the user.
        let owner = containers
            .iter()
            .flat_map(claims)
            .min()
            .unwrap_or(&name.pod);
        let user = Name {
            network: name.network.clone(),
            pod: owner.clone(),
        }
        .user();
        let pod = Rc::new(pod);
        let task = |(index, container)| Self {
            name: name.clone(),
            pod: Rc::clone(&pod),
            index,
            container,
            user: user.clone(),
        };
        containers.into_iter().enumerate().map(task).collect()
    }

    pub(crate) fn id(&self) -> String {
        self.name.container(&self.container.name)
    }

    /// Its identifier in the journal.
    pub(crate) fn tag(&self) -> String {
        format!(
            "{}.{:08x}",
            self.name.pod,
            self.name.number(INSTANCE).unwrap_or(0)
        )
    }

    pub(crate) fn hostname(&self) -> &str {
        if self.pod.hostname.is_empty() {
            &self.name.pod
        } else {
            &self.pod.hostname
        }
    }

    /// The time from the request to stop until SIGKILL.
    pub(crate) fn grace(&self) -> Duration {
        Duration::from_secs(self.pod.stop_grace_s.map_or(STOP_S, Into::into))
    }

    /// A container of the first runner has no stored health. It counts as ready until its runtime
    /// answers, so that an upgrade does not make healthy replicas flap.
    pub(crate) fn stored_health(&self) -> Health {
        self.name.read(&self.health_file()).unwrap_or(Health::Ready)
    }

    pub(crate) fn store_health(&self, health: &Health) -> Result<()> {
        Ok(self
            .name
            .write(&self.health_file(), serde_json::to_vec(health)?)?)
    }

    fn health_file(&self) -> String {
        format!("started/{}.health", self.container.name)
    }

    /// The host path of the file that the container sees at `path`.
    pub(crate) fn file(&self, path: &str) -> String {
        // systemd mounts over the root's /run before it mounts files there.
        let beside = if Path::new(path).starts_with("/run") {
            ".covered"
        } else {
            ""
        };
        format!(
            "{}/{}{beside}{path}",
            self.name.path("started").display(),
            self.container.name
        )
    }

    /// Creates the container's own files and directories.
    pub(crate) fn create_files(&self) -> Result<()> {
        let container = &self.container;
        // A read-only directory must already have the mount points of the volumes in it.
        let is_inside = |path: &&String| {
            container
                .directories
                .iter()
                .any(|outer| Path::new(path).starts_with(outer))
        };
        for path in container
            .directories
            .iter()
            .chain(container.volumes.keys().filter(is_inside))
            .chain(container.folders.keys().filter(is_inside))
        {
            fs::create_dir_all(self.file(path))?;
        }
        for (path, content) in &container.files {
            let content = BASE64
                .decode(content.as_bytes())
                .with_context(|| format!("{path} is not base64"))?;
            self.add_file(path, &content)?;
            if container.image.is_some() {
                chown(
                    self.file(path),
                    Some(ROOT),
                    Some(ROOT + container.security.volume_group.unwrap_or(0)),
                )?;
            }
            if let Some(mode) = self.mode(path) {
                fs::set_permissions(self.file(path), Permissions::from_mode(mode))?;
            }
        }
        Ok(())
    }

    fn mode(&self, path: &str) -> Option<u32> {
        let matches = self
            .container
            .modes
            .iter()
            .filter(|(prefix, _)| Path::new(path).starts_with(prefix));
        let (_, &mode) = matches.max_by_key(|(prefix, _)| prefix.len())?;
        Some(
            match (&self.container.image, self.container.security.volume_group) {
                // The ID of a dynamic user is not known yet, so it gets the owner's rights as one
                // of the others.
                (None, _) => mode | mode >> 6,
                (Some(_), Some(_)) => mode | 0o440,
                (Some(_), None) => mode,
            },
        )
    }

    /// Creates a file unless it exists. The file may be a script.
    pub(crate) fn add_file(&self, path: &str, content: &[u8]) -> Result<()> {
        let file = self.file(path);
        if !Path::new(&file).exists() {
            Path::new(&file)
                .parent()
                .map_or(Ok(()), fs::create_dir_all)?;
            let created = File::options()
                .write(true)
                .create_new(true)
                .mode(0o555)
                .open(file);
            created
                .with_context(|| format!("cannot create {path}"))?
                .write_all(content)?;
        }
        Ok(())
    }
}
