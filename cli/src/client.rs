//! A client for the running daemon.

use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

use api::{Client, ConnectError};
use tokio::runtime::{Builder, Runtime};
use tonic::{Code, Response, Status, Streaming};

use super::context::Context;
use super::failure::Failure;

/// Timeout for a response. The daemon responds immediately to all requests except pings and `down`, which waits until
/// the changes to the host are undone.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for each of several repeated requests. It is shorter, so that a live view soon shows that its data is
/// outdated.
const REPEATED_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The error message for a user who is neither root nor a member of the operators' group.
pub(super) fn not_permitted(network: &str) -> String {
    format!("this user may not control network {network}: run as root or join the group hopmesh")
}

/// A connection to the daemon.
pub(super) struct Daemon {
    runtime: Runtime,
    client: Client,
}

impl Daemon {
    /// Connects to the daemon of the selected network.
    pub(super) fn reach(context: &Context<'_>) -> Result<Self, Failure> {
        Self::find(context)?.ok_or_else(|| {
            let advice = format!("start it with `{}`", context.command_line("up"));
            Failure::Failed(format!("no daemon is running for network {}: {advice}", context.network()))
        })
    }

    /// Connects to the daemon of the selected network. Returns `None` if it is not running.
    pub(super) fn find(context: &Context<'_>) -> Result<Option<Self>, Failure> {
        match Self::connect(context)? {
            Ok(daemon) => Ok(Some(daemon)),
            Err(ConnectError::NoDaemon) => Ok(None),
            Err(ConnectError::NotPermitted) => Err(Failure::Failed(not_permitted(context.network()))),
            Err(error @ ConnectError::Os(_)) => Err(Failure::Failed(error.to_string())),
        }
    }

    /// Connects to the daemon of the selected network. The caller handles connection errors.
    pub(super) fn connect(context: &Context<'_>) -> Result<Result<Self, ConnectError>, Failure> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| Failure::Failed(format!("cannot start: {error}")))?;
        let connected = runtime.block_on(api::connect(&context.paths.socket));
        Ok(connected.map(|client| Self { runtime, client }))
    }

    /// Sends one request and waits for the response.
    pub(super) fn ask<R>(
        &mut self,
        timeout: Duration,
        call: impl AsyncFnOnce(&Client) -> Result<Response<R>, Status>,
    ) -> Result<R, Status> {
        let Self { runtime, client } = self;
        let answer = runtime.block_on(async { tokio::time::timeout(timeout, call(client)).await });
        let late = |_| Status::unavailable("the daemon does not answer: check its log");
        answer.map_err(late)?.map(Response::into_inner)
    }

    /// Waits for the next message of a stream, without a timeout. Returns `None` when the daemon ends the stream.
    pub(super) fn next<R>(&mut self, stream: &mut Streaming<R>) -> Result<Option<R>, Status> {
        self.runtime.block_on(stream.message())
    }

    /// Waits while keeping the connection alive.
    pub(super) fn pause(&self, duration: Duration) {
        self.runtime.block_on(async { tokio::time::sleep(duration).await });
    }

    /// Converts this connection to one for repeated requests, which reconnects. Also returns its runtime.
    pub(super) fn stay(self, context: &Context<'_>) -> (Runtime, Line) {
        let line = Line {
            socket: context.paths.socket.clone(),
            network: context.network().to_owned(),
            client: Some(self.client),
        };
        (self.runtime, line)
    }
}

/// A connection that is re-established after the daemon restarts.
pub(super) struct Line {
    socket: PathBuf,
    network: String,
    client: Option<Client>,
}

impl Line {
    /// Sends one request and waits for the response. The error is a message for the user.
    pub(super) async fn ask<R, F>(&mut self, call: impl FnOnce(Client) -> F) -> Result<R, String>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let client = self.client().await?;
        match tokio::time::timeout(REPEATED_ANSWER_TIMEOUT, call(client)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            // The connection is broken and must be replaced. If the daemon is gone, the next attempt reports why.
            Ok(Err(status))
                if [Code::Unavailable, Code::Unknown, Code::Cancelled].contains(&status.code()) =>
            {
                self.client = None;
                Err(self.gone())
            }
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                Err("the daemon is older than this command: restart it".to_owned())
            }
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_late) => {
                self.client = None;
                Err("the daemon does not answer: check its log".to_owned())
            }
        }
    }

    /// Another line to the same daemon. It connects when it is first used.
    pub(super) fn another(&self) -> Self {
        Self { socket: self.socket.clone(), network: self.network.clone(), client: None }
    }

    /// Connects if necessary. The error is a message for the user.
    pub(super) async fn client(&mut self) -> Result<Client, String> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        match api::connect(&self.socket).await {
            Ok(client) => Ok(self.client.insert(client).clone()),
            Err(ConnectError::NoDaemon) => Err(self.gone()),
            Err(ConnectError::NotPermitted) => Err(not_permitted(&self.network)),
            Err(error @ ConnectError::Os(_)) => Err(error.to_string()),
        }
    }

    fn gone(&self) -> String {
        format!("the daemon of network {} is not running: waiting for it", self.network)
    }
}
