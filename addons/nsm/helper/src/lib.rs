//! The root helper that creates the device of a wire in another network namespace, and its client.
//!
//! The client connects, sends a namespace descriptor and a [`Plan`] as JSON, and closes its direction. The helper replies
//! with the device's descriptor and a `Result` as JSON. It keeps no state, runs no program, and never sees a packet.

mod device;
mod plan;
mod routes;
mod server;

use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use api::DescriptorStream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

pub use device::{inside, replace};
pub use plan::{Plan, Route, Rule};
pub use server::serve;

/// The start of the error from [`create`] for a name that is in use.
const NAME_IN_USE: &str = "the namespace already has an interface";

/// Bytes of a message: a plan with a thousand routes.
const MESSAGE_MAX: u64 = 128 << 10;
/// Time for one request. It takes milliseconds, but the kernel handles changes to interfaces one at a time.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The helper's socket: that of its unit, or one in the state directory of a daemon that does not run as a service.
#[must_use]
pub fn socket(state_dir: Option<&Path>) -> PathBuf {
    state_dir.map_or("/run/hopmesh-wire-helper.socket".into(), |directory| directory.join("wire-helper.sock"))
}

/// Creates a device with offload in a namespace, whose descriptor may be an `O_PATH` one. The device disappears with its
/// last descriptor, or with the namespace, which it does not keep alive.
///
/// # Errors
/// A sentence for the user. The device does not exist then.
pub async fn create(socket: &Path, namespace: BorrowedFd<'_>, plan: &Plan) -> Result<OwnedFd> {
    call(socket, namespace, Some(plan)).await?.context("the wire helper has returned no device")
}

/// Whether [`create`] has failed because the namespace already has an interface with that name.
#[must_use]
pub fn is_name_in_use(error: &anyhow::Error) -> bool {
    // The helper's reply has only a text, and a helper may be older than its client.
    error.to_string().starts_with(NAME_IN_USE)
}

/// Removes the [`Rule`]s of devices that no longer exist. The kernel removes everything else with the device.
///
/// # Errors
/// A sentence for the user.
pub async fn remove_rules(socket: &Path, namespace: BorrowedFd<'_>) -> Result<()> {
    call(socket, namespace, None).await.map(drop)
}

async fn call(socket: &Path, namespace: BorrowedFd<'_>, plan: Option<&Plan>) -> Result<Option<OwnedFd>> {
    let exchange = async {
        let mut stream = DescriptorStream::new(UnixStream::connect(socket).await?, 1);
        send(&mut stream, &plan, Some(namespace.try_clone_to_owned()?)).await?;
        receive::<Result<(), String>>(&mut stream).await
    };
    let silent = || {
        format!(
            "the wire helper at {} does not answer; check `systemctl status hopmesh-wire-helper.socket`",
            socket.display()
        )
    };
    let (result, device) =
        tokio::time::timeout(TIMEOUT, exchange).await.with_context(silent)?.with_context(silent)?;
    result.map(|()| device).map_err(|sentence| anyhow!(sentence))
}

async fn send(
    stream: &mut DescriptorStream,
    message: &impl Serialize,
    descriptor: Option<OwnedFd>,
) -> Result<()> {
    if let Some(descriptor) = descriptor {
        stream.descriptors().send(descriptor);
    }
    stream.write_all(&serde_json::to_vec(message)?).await?;
    Ok(stream.shutdown().await?)
}

async fn receive<T: DeserializeOwned>(stream: &mut DescriptorStream) -> Result<(T, Option<OwnedFd>)> {
    let mut json = vec![];
    stream.take(MESSAGE_MAX).read_to_end(&mut json).await?;
    Ok((serde_json::from_slice(&json)?, stream.descriptors().take(0)))
}
