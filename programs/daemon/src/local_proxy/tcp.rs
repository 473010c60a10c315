//! Accepts the connections of local programs.

use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use wire::service::Protocol;

use super::gate::{Client, Gate, Standing};

/// Time for a local program to say what it wants.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a socket error. The usual cause, a lack of file descriptors, does not pass
/// immediately.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// Runs `serve` for each connection, forever. Dropping the future closes them.
pub(super) async fn accept_all<F>(
    listener: &TcpListener,
    gate: &Gate,
    serve: impl Fn(TcpStream, Client) -> F,
) where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            (stream, standing) = accept(listener, gate) => match gate.admit(standing) {
                Some(client) => drop(tasks.spawn(serve(stream, client))),
                None => tracing::debug!(?standing, "too many local clients"),
            },
            Some(ended) = tasks.join_next() => if let Ok(Err(error)) = ended {
                tracing::debug!(%error, "the connection of a local client has failed");
            },
        }
    }
}

/// Waits for a connection, and identifies its user. Cancel-safe.
pub(super) async fn accept(listener: &TcpListener, gate: &Gate) -> (TcpStream, Standing) {
    loop {
        match listener
            .accept()
            .await
            .and_then(|(stream, client)| Ok((stream.local_addr()?, client, stream)))
        {
            Ok((server, client, stream)) => {
                let _only_an_optimization = stream.set_nodelay(true);
                return (stream, gate.standing(Protocol::Tcp, client, server));
            }
            Err(_) => tokio::time::sleep(ERROR_PAUSE).await,
        }
    }
}
