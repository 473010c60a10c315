//! The service account of a pod: its files, and its way to the Kubernetes API.
//!
//! The API listens inside the pod's network namespace, so the pod needs no way to its machine.

use std::path::Path;

use anyhow::Result;
use data_encoding::BASE64;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use work_kube::Credentials;
use work_model::Container;
use work_runtime::{API_ADDRESS, Route};

use crate::agent::Agent;
use crate::catalog::Service;
use crate::pod::Pod;

/// The API of one pod. It answers until it is dropped, and so also while the pod stops.
#[derive(Default)]
pub(crate) struct ApiServer(OnceCell<JoinSet<()>>);

impl ApiServer {
    /// Starts it, unless it runs or the pod has no token. The pod must have its network namespace.
    pub(crate) async fn start(&self, agent: &Agent, pod: &Pod) -> Result<()> {
        let Some(credentials) = &pod.context.credentials else {
            return Ok(());
        };
        let serve = async || {
            agent
                .pod_api
                .serve(agent.runner.listen(&pod.name).await?, credentials)
        };
        self.0.get_or_try_init(serve).await.map(drop)
    }
}

/// Adds the files and variables that clients of the API expect, unless the container's own mounts
/// are in the way.
pub(crate) fn mount(container: &mut Container, credentials: &Credentials) {
    let mut own = container
        .files
        .keys()
        .chain(&container.directories)
        .chain(container.volumes.keys());
    if own.any(|path| Path::new(path).starts_with(Credentials::DIRECTORY)) {
        return;
    }
    let mut mounted = container.clone();
    mounted.directories.insert(Credentials::DIRECTORY.into());
    for (name, text) in credentials.files() {
        mounted.files.insert(
            format!("{}/{name}", Credentials::DIRECTORY),
            BASE64.encode(text.as_bytes()),
        );
    }
    for (name, value) in Service::api().variables().into_iter().flatten() {
        mounted.environment.entry(name).or_insert(value);
    }
    if work_runtime::check::paths(&mounted).is_ok() {
        *container = mounted;
    }
}

/// The routes from the API's cluster address to the pod's own socket.
pub(crate) fn routes() -> Vec<Route> {
    Service::api()
        .routes()
        .into_iter()
        .map(|route| Route {
            targets: vec![API_ADDRESS],
            ..route
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use work_model::Volume;

    use super::*;

    #[test]
    fn the_token_gives_way_to_the_mounts_of_the_container() {
        let has_token = |path: &str| {
            let mut container = Container {
                volumes: [(path.into(), Volume::default())].into(),
                ..Container::default()
            };
            mount(&mut container, &Credentials::new("default"));
            !container.files.is_empty()
        };
        assert_eq!(
            ["/data", "/var/run", Credentials::DIRECTORY].map(has_token),
            [true, false, false]
        );
    }
}
