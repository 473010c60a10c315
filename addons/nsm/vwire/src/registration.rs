//! Keeps an endpoint and its service in the manager's registries.

use std::fs::{self, Permissions};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result};
use nsm_protocol::registry::network_service_endpoint_registry_client::NetworkServiceEndpointRegistryClient;
use nsm_protocol::registry::network_service_registry_client::NetworkServiceRegistryClient;
use nsm_protocol::registry::{NetworkService, NetworkServiceEndpoint, NetworkServiceLabels};
use nsm_protocol::{Dialled, inode};
use rustix::fs::{Mode, OFlags};
use sdk::Options;
use tokio::net::UnixListener;
use tokio::time::{sleep, timeout};

use crate::limits::{CLOSE_TIMEOUT, REFRESH, RETRY};
use crate::manager::{self, Map, call};

pub(crate) struct Registration {
    options: Options,
    /// Absent for a hop, which must not redefine its service.
    definition: Option<NetworkService>,
    endpoint: NetworkServiceEndpoint,
    socket: OwnedFd,
}

impl Registration {
    /// Also creates the endpoint's socket. It has no path: only the manager can connect, through its descriptor.
    pub(crate) fn new(
        options: &Options,
        name: &str,
        service: &str,
        labels: Map,
        definition: Option<NetworkService>,
    ) -> Result<(Self, UnixListener)> {
        let path = crate::agent::directory(options)?.join(crate::new_id());
        let listener =
            UnixListener::bind(&path).with_context(|| format!("cannot create {}", path.display()))?;
        fs::set_permissions(&path, Permissions::from_mode(0o666))?;
        let socket = rustix::fs::open(&path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        fs::remove_file(path)?;
        let endpoint = NetworkServiceEndpoint {
            name: name.into(),
            network_service_names: vec![service.into()],
            network_service_labels: [(service.into(), NetworkServiceLabels { labels })].into(),
            url: inode::url(&socket)?,
            ..Default::default()
        };
        Ok((Self { options: options.clone(), definition, endpoint, socket }, listener))
    }

    /// Registers the service first, so that the endpoint is never reachable without its hops.
    pub(crate) async fn register(&self) -> Result<Dialled> {
        let manager = manager::dial(&self.options).await?;
        if let Some(definition) = self.definition.clone() {
            call(NetworkServiceRegistryClient::new(manager.channel.clone()).register(definition)).await?;
        }
        inode::send(&manager.peer.descriptors, &self.socket)?;
        call(
            NetworkServiceEndpointRegistryClient::new(manager.channel.clone())
                .register(self.endpoint.clone()),
        )
        .await?;
        Ok(manager)
    }

    /// Registers again before the registration expires, and as soon as the manager has lost it.
    pub(crate) async fn keep(&self) -> ! {
        let mut logged = None;
        loop {
            let error = self.refresh().await.err().map(|error| crate::error_text(&error));
            if let Some(text) = error.as_ref().filter(|_| error != logged) {
                tracing::warn!("the offer is not registered, retrying: {text}");
            }
            logged = error;
            sleep(RETRY).await;
        }
    }

    async fn refresh(&self) -> Result<()> {
        let manager = self.register().await?;
        let mut events = manager::find(&manager, &self.endpoint.name, true).await?;
        let lost = async { while matches!(events.message().await, Ok(Some(event)) if !event.deleted) {} };
        let _due = timeout(REFRESH, lost).await;
        Ok(())
    }

    pub(crate) async fn unregister(&self) {
        let unregister = async {
            let manager = manager::dial(&self.options).await?;
            call(NetworkServiceEndpointRegistryClient::new(manager.channel).unregister(self.endpoint.clone()))
                .await
        };
        let _expires_otherwise = timeout(CLOSE_TIMEOUT, unregister).await;
    }
}
