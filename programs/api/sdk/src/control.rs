//! The socket between a program's commands and its service. It is not a public API.
//!
//! A message is a 32-bit big-endian length and JSON. The command sends a request, and the service
//! replies with a `Result`. After that, the connection may carry anything else.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::Rc;

use anyhow::{Context, Result, anyhow, ensure};
use platform::advice::BECOME_OPERATOR;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use crate::limits::{
    CONTROL_CONNECTIONS_MAX, MESSAGE_MAX, REPLY_TIMEOUT, REQUEST_MAX, REQUEST_TIMEOUT, RETRY,
};
use crate::{Accounts, Options, Quota, Socket};

/// Sends a request to the service of `hopmesh-PROGRAM`. Returns the reply and the connection.
///
/// # Errors
/// If the service does not run, or replies with an error.
pub async fn call<T: DeserializeOwned>(
    options: &Options,
    program: &str,
    request: &impl Serialize,
) -> Result<(T, UnixStream)> {
    let path = options.socket(program);
    let unit = format!("hopmesh-{program}@{}", options.network);
    let explain = |error| connect_error(error, &path, options.not_running(program));
    let mut stream = UnixStream::connect(&path).await.map_err(explain)?;

    let exchange = async {
        write(&mut stream, request).await?;
        timeout(
            REPLY_TIMEOUT,
            read::<Result<T, String>>(&mut stream, MESSAGE_MAX),
        )
        .await?
    };
    let reply = exchange
        .await
        .with_context(|| format!("no reply; see `journalctl -u {unit}`"))?;
    Ok((reply.map_err(|message| anyhow!(message))?, stream))
}

/// Explains why a connection to the socket at `path` has failed. `not_running` is the message if no
/// service listens there.
#[must_use]
pub fn connect_error(error: io::Error, path: &Path, not_running: String) -> anyhow::Error {
    if matches!(
        error.kind(),
        ErrorKind::NotFound | ErrorKind::ConnectionRefused
    ) {
        return anyhow!(not_running);
    }
    anyhow!(error).context(format!("cannot connect to {}", path.display()))
}

/// The command that has sent a request.
#[derive(Debug)]
pub struct Caller {
    /// Its user, according to the kernel.
    pub uid: u32,
    /// Its connection.
    pub stream: UnixStream,
    is_operator: bool,
}

/// Calls `answer` for each request, in a task of its own.
pub async fn serve<T: DeserializeOwned>(
    socket: &Socket,
    answer: impl AsyncFn(T, Caller) + 'static,
) -> ! {
    let answer = Rc::new(answer);
    let quota = Quota::new(CONTROL_CONNECTIONS_MAX);

    loop {
        let accepted = socket.listener.accept().await;
        let Ok(mut caller) = accepted.and_then(|(stream, _)| Caller::new(stream)) else {
            sleep(RETRY).await;
            continue;
        };
        let Some(permit) = quota.acquire(caller.uid) else {
            continue;
        };

        let answer = answer.clone();
        tokio::task::spawn_local(async move {
            let maximum = if caller.is_operator {
                MESSAGE_MAX
            } else {
                REQUEST_MAX
            };
            match timeout(REQUEST_TIMEOUT, read(&mut caller.stream, maximum)).await {
                Ok(Ok(request)) => answer(request, caller).await,
                Ok(Err(error)) => caller.reply::<()>(Err(error)).await,
                Err(_silent) => {}
            }
            drop(permit);
        });
    }
}

impl Caller {
    fn new(stream: UnixStream) -> io::Result<Self> {
        let user = stream.peer_cred()?;
        Ok(Self {
            uid: user.uid(),
            stream,
            is_operator: is_operator(user.uid(), user.gid()),
        })
    }

    /// Accepts root, the service's own user and members of the group `hopmesh`.
    ///
    /// # Errors
    /// For all other users.
    pub fn require_operator(&self) -> Result<()> {
        ensure!(
            self.is_operator,
            "this user may not do that: {BECOME_OPERATOR}"
        );
        Ok(())
    }

    /// Sends the reply, if the command still waits for it.
    pub async fn reply<T: Serialize>(&mut self, reply: Result<T>) {
        let reply = reply.map_err(|error| error_text(&error));
        let _gone = timeout(REPLY_TIMEOUT, write(&mut self.stream, &reply)).await;
    }
}

/// Whether a process runs as root, as our own user or as a member of the group `hopmesh`.
#[must_use]
pub fn is_operator(uid: u32, gid: u32) -> bool {
    if [0, rustix::process::geteuid().as_raw()].contains(&uid) {
        return true;
    }
    let accounts = Accounts::read();
    accounts
        .group_id(platform::service::GROUP)
        .is_some_and(|group| group == gid || accounts.groups_of(uid).contains(&group))
}

/// The text of an error for people. The daemon's errors would otherwise print their metadata.
#[must_use]
pub fn error_text(error: &anyhow::Error) -> String {
    let status = error.downcast_ref::<tonic::Status>();
    status.map_or_else(|| format!("{error:#}"), |status| status.message().into())
}

/// Writes one message.
///
/// # Errors
/// If the stream fails.
pub async fn write(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> Result<()> {
    let json = serde_json::to_vec(message)?;
    stream
        .write_all(&[&u32::try_from(json.len())?.to_be_bytes(), &json[..]].concat())
        .await?;
    Ok(stream.flush().await?)
}

/// Reads one message of at most `maximum` bytes.
///
/// # Errors
/// If the stream fails, or the message is too long or has another type.
pub async fn read<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    maximum: u32,
) -> Result<T> {
    let length = stream.read_u32().await?;
    ensure!(
        length <= maximum,
        "the message has more than {maximum} bytes"
    );
    let mut json = vec![0; length as usize];
    stream.read_exact(&mut json).await?;
    serde_json::from_slice(&json)
        .context("the other side has another version; update and restart the service")
}
