//! Checks that a member really has the domain that it announces. Error messages refer to the
//! gateway as "it".

use anyhow::{Context, Result};
use share_https::Authorities;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use crate::limits::WEB_TIMEOUT;

const SILENT: &str = "it does not show its certificate";

/// Makes the gateway prove its certificate on this connection.
pub(super) async fn demand<S: AsyncRead + AsyncWrite + Unpin>(
    host: &str,
    stream: S,
) -> Result<TlsStream<S>> {
    timeout(
        WEB_TIMEOUT,
        Authorities::of_system()?.verify_gateway(host, stream),
    )
    .await
    .context(SILENT)?
}

/// Like [`demand`], and asks the authority whether it has revoked the certificate. Only a new link
/// needs that: its gateway knows the secret afterwards.
pub(super) async fn demand_unrevoked(
    host: &str,
    stream: impl AsyncRead + AsyncWrite + Unpin,
) -> Result<()> {
    let session = demand(host, stream).await?;
    Authorities::of_system()?
        .check_revocation(host, &session)
        .await
}
