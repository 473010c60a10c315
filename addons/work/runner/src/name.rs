//! The names of a pod's directories and units.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::Result;
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use sdk::durable;
use work_runtime::check::label;

/// Contains a directory `NETWORK/POD` for each pod. Only root can enter it.
pub(crate) const PODS: &str = "/run/hopmesh-work-runner";
/// systemd keeps the directories of dynamic users here. Only root can enter it.
pub(crate) const PRIVATE: &str = "/var/lib/private";
/// The slice of all pods. A hyphen would begin another level.
pub(crate) const SLICE: &str = "hopmesh_work";

/// The name of a pod. Both parts are DNS labels, so they are safe in paths and unit names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub(crate) network: String,
    pub(crate) pod: String,
}

impl Name {
    pub(crate) fn new(network: &str, pod: &str) -> Result<Self> {
        Ok(Self {
            network: label(network)?.into(),
            pod: label(pod)?.into(),
        })
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        [PODS, &self.network, &self.pod, file].iter().collect()
    }

    /// Replaces a file atomically.
    pub(crate) fn write(&self, file: &str, content: impl AsRef<[u8]>) -> io::Result<()> {
        durable::write(&self.path(file), content.as_ref(), durable::PUBLIC)
    }

    /// The content of a file in JSON.
    pub(crate) fn read<T: serde::de::DeserializeOwned>(&self, file: &str) -> Option<T> {
        serde_json::from_slice(&fs::read(self.path(file)).ok()?).ok()
    }

    pub(crate) fn number(&self, file: &str) -> Option<u64> {
        fs::read_to_string(self.path(file)).ok()?.parse().ok()
    }

    /// The directory of its volumes, relative to [`PRIVATE`].
    pub(crate) fn volumes(&self, is_persistent: bool) -> String {
        format!("{}/{}", volumes(&self.network, is_persistent), self.pod)
    }

    pub(crate) fn slice(&self) -> String {
        format!(
            "{}-{}.slice",
            prefix(&self.network),
            self.pod.replace('-', "_")
        )
    }

    /// The name of a container in podman, and of its unit without `.service`.
    pub(crate) fn container(&self, container: &str) -> String {
        format!("{}-{}.{container}", prefix(&self.network), self.pod)
    }

    /// The pod's user name. User names are limited to 31 bytes.
    pub(crate) fn user(&self) -> String {
        format!(
            "work-{}",
            HEXLOWER.encode(&digest(&SHA256, self.slice().as_bytes()).as_ref()[..13])
        )
    }
}

/// The slice of a network without `.slice`.
pub(crate) fn prefix(network: &str) -> String {
    format!("{SLICE}-{}", network.replace('-', "_"))
}

pub(crate) fn volumes(network: &str, is_persistent: bool) -> String {
    format!(
        "hopmesh-work-runner/{network}/{}",
        if is_persistent {
            "persistent"
        } else {
            "temporary"
        }
    )
}

/// The pods of a network that have a directory.
pub(crate) fn pods(network: &str) -> Vec<Name> {
    entries(Path::new(PODS).join(network))
        .iter()
        .filter_map(|pod| Name::new(network, pod).ok())
        .collect()
}

/// The names in a directory, which may be missing.
pub(crate) fn entries(directory: impl AsRef<Path>) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    entries
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .collect()
}

/// Removes a directory, which may be missing or large. It follows no symbolic link.
pub(crate) async fn remove(directory: PathBuf) -> Result<()> {
    match tokio::task::spawn_blocking(|| fs::remove_dir_all(directory)).await? {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}
