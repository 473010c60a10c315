//! The agent's side. A pod's life is `connect`, `start` and `stop`. Every error is a sentence for the user.

use std::os::fd::OwnedFd;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use api::DescriptorStream;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;
use tokio::sync::watch;
use work_model::{Attach, Container, Offer, Pod, PodStatus, Stream};

use crate::message::{Action, Link, Redirect, Request, receive, send};

const SOCKET: &str = "/run/hopmesh-work-runner.socket";
/// Time for a request. Pulling an image takes longest.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(900);
/// Pause before a lost watch is opened again.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// The pods of one network on this machine. Calls may run concurrently, and complete even if they are dropped.
#[derive(Debug, Clone)]
pub struct Runner {
    network: String,
}

impl Runner {
    /// Creates a client without connecting to the runner.
    #[must_use]
    pub fn new(network: &str) -> Self {
        Self { network: network.to_owned() }
    }

    /// Limits all pods together, until the next boot.
    pub async fn limit(&self, offer: &Offer) -> Result<()> {
        self.call::<()>(Request::Limit(offer.clone())).await.map(drop)
    }

    /// Checks that this machine can run these containers. The error names the reason, such as a missing
    /// program or podman.
    pub async fn check(&self, containers: &[Container]) -> Result<()> {
        self.call::<()>(Request::Check(containers.into())).await.map(drop)
    }

    /// All pods from `connect` until `stop`, by name. The context is empty before `start`.
    pub async fn list(&self) -> Result<Vec<PodStatus>> {
        Ok(self.call(Request::List).await?.0)
    }

    /// [`Self::list`] and its changes, also across restarts of the runner. It may lag behind the other calls.
    pub async fn watch(&self) -> Result<watch::Receiver<Vec<PodStatus>>> {
        let (pods, mut stream) = self.call(Request::Watch).await?;
        let (sender, receiver) = watch::channel(pods);
        let runner = self.clone();
        tokio::task::spawn_local(async move {
            while !sender.is_closed() {
                if let Ok(Ok(pods)) = receive::<Result<_, String>>(&mut stream).await {
                    sender.send_replace(pods);
                    continue;
                }
                tokio::time::sleep(RECONNECT_PAUSE).await;
                if let Ok((pods, next)) = runner.call(Request::Watch).await {
                    sender.send_replace(pods);
                    stream = next;
                }
            }
        });
        Ok(receiver)
    }

    /// Creates the pod's network namespace if necessary, and returns a TUN device in it, which replaces any earlier one.
    pub async fn connect(&self, pod: &str, link: Link) -> Result<OwnedFd> {
        let ((), stream) = self.call(Request::Pod(pod.into(), Action::Connect(link))).await?;
        stream.descriptors().take(0).context("the runner has returned no device")
    }

    /// Starts the processes after `connect`, and replaces any earlier ones. Returns after the first attempt, which may
    /// pull an image. If that fails, [`PodStatus::problem`] has the reason, and the runner retries.
    pub async fn start(&self, pod: &Pod) -> Result<()> {
        self.act(&pod.name, Action::Start(pod.clone())).await
    }

    /// Replaces [`Pod::context`].
    pub async fn set_context(&self, pod: &str, context: &str) -> Result<()> {
        self.act(pod, Action::Context(context.into())).await
    }

    /// Extends [`Pod::fence_ms`], also during `start` and `stop`. Fails if the fence has passed: then only
    /// `start` runs the pod again.
    pub async fn extend(&self, pod: &str, fence_ms: u64) -> Result<()> {
        self.act(pod, Action::Extend(fence_ms)).await
    }

    /// Replaces the pod's redirects.
    pub async fn redirect(&self, pod: &str, ports: &[Redirect]) -> Result<()> {
        self.act(pod, Action::Redirect(ports.into())).await
    }

    /// Reads the log, or runs a command.
    pub async fn attach(&self, pod: &str, request: Attach) -> Result<Stream> {
        let ((), stream) = self.call(Request::Pod(pod.into(), Action::Attach(request))).await?;
        Ok(Box::new(stream))
    }

    /// Removes a pod, if it exists, except for its persistent volumes. Returns when its processes have ended.
    pub async fn stop(&self, pod: &str) -> Result<()> {
        self.act(pod, Action::Stop).await
    }

    /// [`Self::stop`] without the ten seconds between SIGTERM and SIGKILL.
    pub async fn kill(&self, pod: &str) -> Result<()> {
        self.act(pod, Action::Kill).await
    }

    /// The names of the pods, running or not, that have persistent volumes.
    pub async fn volumes(&self) -> Result<Vec<String>> {
        Ok(self.call(Request::Volumes).await?.0)
    }

    /// Deletes the persistent volumes of a pod that is not started.
    pub async fn remove_volumes(&self, pod: &str) -> Result<()> {
        self.act(pod, Action::RemoveVolumes).await
    }

    async fn act(&self, pod: &str, action: Action) -> Result<()> {
        self.call::<()>(Request::Pod(pod.into(), action)).await.map(drop)
    }

    async fn call<T: DeserializeOwned>(&self, request: Request) -> Result<(T, DescriptorStream)> {
        let exchange = async {
            let mut stream = DescriptorStream::new(UnixStream::connect(SOCKET).await?, 1);
            send(&mut stream, &(&self.network, request)).await?;
            anyhow::Ok((receive::<Result<T, String>>(&mut stream).await?, stream))
        };
        let silent = "the runner does not answer; check `systemctl status hopmesh-work-runner.socket`";
        let (reply, stream) =
            tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.context(silent)?.context(silent)?;
        Ok((reply.map_err(|sentence| anyhow!(sentence))?, stream))
    }
}
