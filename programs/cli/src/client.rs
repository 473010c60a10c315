//! A client for the running daemon.

use std::path::PathBuf;
use std::time::Duration;

use api::{Client, ConnectError, StatusReply};
pub(super) use cmdline::failure::describe;
use cmdline::failure::{NOT_RUNNING, PERMISSION_DENIED};
use cmdline::{Changes, Context, Failure};
use platform::advice::{BECOME_OPERATOR, ROOT, SUDO};
use serde::Serialize;
use tokio::runtime::{Builder, Runtime};
use tonic::{Code, Response, Status, Streaming};

/// Timeout for a response. The daemon responds immediately to all requests except pings and `down`,
/// which waits until the changes to the host are undone.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for each of several repeated requests. It is shorter, so that a live view soon shows
/// that its data is outdated.
const REPEATED_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The codes of a call whose connection has failed.
pub(super) const BROKEN: [Code; 3] = [Code::Unavailable, Code::Unknown, Code::Cancelled];
pub(super) const NO_ANSWER: &str = "the daemon does not answer: check its log";

/// The error message for a user who is neither root nor a member of the operators' group.
pub(super) fn not_permitted(network: &str) -> String {
    format!("this user may not control network {network}: {BECOME_OPERATOR}")
}

/// Connects to the daemon of the selected network, sends one request and waits for the response.
pub(super) fn call<R>(
    context: &Context<'_>,
    request: impl AsyncFnOnce(&Client) -> Result<Response<R>, Status>,
) -> Result<R, Failure> {
    Ok(Daemon::reach(context)?.call(request)?)
}

/// Notes what the daemon says about the effect of a call, and returns the reply.
pub(super) fn note_effect<R>(response: Response<R>, changes: &Changes) -> R {
    match response.metadata().get(api::CHANGED) {
        Some(value) if value == api::UNSAVED => changes.note_unsaved(),
        Some(value) => changes.note(value == "true"),
        None => {}
    }
    response.into_inner()
}

/// A connection to the daemon.
pub(super) struct Daemon {
    pub(super) runtime: Runtime,
    pub(super) client: Client,
    changes: Changes,
}

impl Daemon {
    /// Connects to the daemon of the selected network.
    pub(super) fn reach(context: &Context<'_>) -> Result<Self, Failure> {
        Self::find(context)?.ok_or_else(|| {
            let needs_sudo = context.state_dir().is_none()
                && platform::process::effective_uid() != 0
                && !platform::user_dirs::is_own(&context.paths.state_dir);
            let sudo = if needs_sudo { SUDO } else { "" };
            let [up, join] =
                ["up", "join"].map(|command| format!("{sudo}{}", context.command_line(command)));

            // On a machine that should join a network, `up` would create another one.
            let mut advice = if context.lacks_membership() {
                format!("enter an existing network with `{join}`, or start your own with `{up}`")
            } else if needs_sudo {
                // Only root can tell a member's directory from one that a failed `join` has left.
                format!("start it with `{up}`; on a machine that is not a member yet, use `{join}`")
            } else {
                format!("start it with `{up}`")
            };
            if needs_sudo && context.lacks_membership() && context.other_networks().is_empty() {
                advice += &format!("; without {ROOT}, use --userspace");
            }

            let hidden = context.hidden_networks();
            let mut others = context.other_networks();
            others.extend(hidden.iter().map(String::as_str));
            if !others.is_empty() {
                advice += &format!(", or choose another with --network ({})", others.join(", "));
            }

            Failure::Coded(
                NOT_RUNNING,
                format!(
                    "no daemon is running for network {}: {advice}",
                    context.network()
                ),
            )
        })
    }

    /// Connects to the daemon of the selected network. Returns `None` if it is not running.
    pub(super) fn find(context: &Context<'_>) -> Result<Option<Self>, Failure> {
        context.require_network()?;
        match Self::connect(context)? {
            Ok(daemon) => Ok(Some(daemon)),
            Err(ConnectError::NoDaemon) => Ok(None),
            Err(ConnectError::NotPermitted) => Err(Failure::Coded(
                PERMISSION_DENIED,
                not_permitted(context.network()),
            )),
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
        Ok(connected.map(|client| Self {
            runtime,
            client,
            changes: context.changes.clone(),
        }))
    }

    /// Sends one request and waits for the response.
    pub(super) fn call<R>(
        &self,
        request: impl AsyncFnOnce(&Client) -> Result<Response<R>, Status>,
    ) -> Result<R, Status> {
        self.call_within(ANSWER_TIMEOUT, request)
    }

    /// Like [`Self::call`], with another timeout.
    pub(super) fn call_within<R>(
        &self,
        timeout: Duration,
        request: impl AsyncFnOnce(&Client) -> Result<Response<R>, Status>,
    ) -> Result<R, Status> {
        let answer = self
            .runtime
            .block_on(async { tokio::time::timeout(timeout, request(&self.client)).await });
        answer
            .map_err(|_| Status::unavailable(NO_ANSWER))?
            .map(|response| note_effect(response, &self.changes))
    }

    pub(super) fn status(&self) -> Result<StatusReply, Status> {
        self.call(async |client| {
            client
                .diagnosis()
                .status(api::StatusRequest::default())
                .await
        })
    }

    /// Prints each message of a stream, until the daemon ends it.
    pub(super) fn print_stream<R: Serialize>(
        &self,
        mut stream: Streaming<R>,
        line: fn(&R) -> String,
        context: &mut Context<'_>,
    ) -> Result<(), Failure> {
        while let Some(message) = self.next(&mut stream)? {
            context.print(&message, [line(&message)])?;
        }
        Ok(())
    }

    /// Waits for the next message of a stream, without a timeout. Returns `None` when the daemon
    /// ends the stream.
    pub(super) fn next<R>(&self, stream: &mut Streaming<R>) -> Result<Option<R>, Status> {
        self.runtime.block_on(stream.message())
    }

    /// Waits while keeping the connection alive.
    pub(super) fn pause(&self, duration: Duration) {
        self.runtime
            .block_on(async { tokio::time::sleep(duration).await });
    }

    /// Converts this connection to one for repeated requests, which reconnects. Also returns its
    /// runtime.
    pub(super) fn into_reconnecting(self, context: &Context<'_>) -> (Runtime, Reconnecting) {
        let daemon = Reconnecting {
            socket: context.paths.socket.clone(),
            network: context.network().to_owned(),
            client: Some(self.client),
        };
        (self.runtime, daemon)
    }
}

/// A connection that is re-established after the daemon restarts.
pub(super) struct Reconnecting {
    socket: PathBuf,
    network: String,
    client: Option<Client>,
}

impl Reconnecting {
    /// Sends one request and waits for the response. The error is a message for the user.
    pub(super) async fn call<R>(
        &mut self,
        request: impl AsyncFnOnce(Client) -> Result<Response<R>, Status>,
    ) -> Result<R, String> {
        let client = self.client().await?;
        let lost = match tokio::time::timeout(REPEATED_ANSWER_TIMEOUT, request(client)).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(error)) if BROKEN.contains(&error.code()) => self.gone(),
            Ok(Err(error)) => return Err(describe(&error)),
            Err(_late) => NO_ANSWER.to_owned(),
        };
        // The connection is broken and must be replaced. If the daemon is gone, the next attempt
        // reports why.
        self.client = None;
        Err(lost)
    }

    pub(super) async fn status(&mut self) -> Result<StatusReply, String> {
        self.call(async |client| {
            client
                .diagnosis()
                .status(api::StatusRequest::default())
                .await
        })
        .await
    }

    /// Another connection to the same daemon. It connects when it is first used.
    pub(super) fn another(&self) -> Self {
        Self {
            socket: self.socket.clone(),
            network: self.network.clone(),
            client: None,
        }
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
        format!(
            "the daemon of network {} is not running: waiting for it (`sudo hopmesh up` starts it)",
            self.network
        )
    }
}
