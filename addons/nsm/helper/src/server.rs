//! Answers requests. The permissions of the socket decide who may send them.

use anyhow::{Context, Result};
use api::DescriptorStream;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use crate::{Plan, TIMEOUT, device, receive, send};

/// Answers one request at a time.
///
/// # Errors
/// If the listener fails.
pub async fn serve(listener: UnixListener) -> Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        // A device that its caller does not receive is deleted with the stream.
        let _caller_is_gone = timeout(TIMEOUT, answer(stream)).await;
    }
}

async fn answer(stream: UnixStream) -> Result<()> {
    let mut stream = DescriptorStream::new(stream, 1);
    let created = async {
        let (plan, namespace) =
            receive::<Option<Plan>>(&mut stream).await.context("the plan is not valid")?;
        device::create(&namespace.context("the request has no namespace")?, plan.as_ref()).await
    };
    let (result, device) = match created.await {
        Ok(device) => (Ok(()), device),
        Err(error) => (Err(format!("{error:#}")), None),
    };
    send(&mut stream, &result, device).await
}
