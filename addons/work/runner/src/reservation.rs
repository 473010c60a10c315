//! The requests that mount, create or resize the file system of [`storage`].

use anyhow::{Result, ensure};

use crate::pods::Pods;
use crate::{name, storage, transfer};

impl Pods {
    /// Waits until the volumes of a network are in their place.
    pub(crate) async fn mount_storage(&self, network: &str) -> Result<()> {
        let _locked = self.lock_storage(network).await;
        storage::mount(network).await
    }

    /// See [`work_runtime::Request::TryReserve`].
    pub(crate) async fn try_reserve(
        &self,
        network: &str,
        mut bytes: u64,
        may_shrink: bool,
    ) -> Result<u64, String> {
        if may_shrink {
            // A new agent may find the reservation of an earlier one.
            let fitting = || bytes.min((storage::room() / 2) >> 20 << 20);
            bytes = storage::reserved_bytes(network).unwrap_or_else(fitting);
        }
        let reserved = self.reserve(network, Some(bytes)).await;
        reserved
            .map(|()| bytes)
            .map_err(|error| format!("{error:#}"))
    }

    /// See [`work_runtime::Request::Reserve`].
    pub(crate) async fn reserve(&self, network: &str, bytes: Option<u64>) -> Result<()> {
        let _locked = self.lock_storage(network).await;
        let is_done = match (storage::reserved_bytes(network), bytes) {
            (Some(old), Some(new)) if new >= old => {
                let grown = storage::grow(network, old, new).await;
                if let Err(error) = &grown {
                    tracing::warn!("cannot enlarge the disk of the replicas in place: {error:#}");
                }
                grown.is_ok() || new == old
            }
            (old, new) => old == new,
        };
        if is_done {
            return Ok(());
        }

        storage::require_possible(network, bytes).await?;
        ensure!(
            name::pods(network).is_empty(),
            "this moves the volumes, so no replica may run here: first run \
             `hopmesh work offer --withdraw`, and let them stop"
        );
        let _no_jobs = transfer::exclude_jobs()?;
        storage::reserve(network, bytes).await
    }
}
