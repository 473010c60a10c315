//! The client of podman's HTTP API.

use std::io::Cursor;

use anyhow::{Context, Result, anyhow, bail};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST, UPGRADE};
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::time::timeout;

use crate::limits::{CALL_TIMEOUT, REPLY_MAX};

const SOCKET: &str = "/run/hopmesh-work-podman.socket";
pub(crate) const SILENT: &str =
    "podman does not answer; see `journalctl --unit hopmesh-work-podman`";

/// The reply, or `None` if the object does not exist. Each request has its own connection, so that
/// dropping it cancels it.
pub(crate) async fn call(method: &str, path: &str, body: Value) -> Result<Option<Value>> {
    timeout(CALL_TIMEOUT, call_slow(method, path, body))
        .await
        .context(SILENT)?
}

/// Like [`call`], but without a deadline. If the reply has several values, returns the last.
pub(crate) async fn call_slow(method: &str, path: &str, body: Value) -> Result<Option<Value>> {
    read_reply(
        send(connect().await?, request(method, path), body).await?,
        || (),
    )
    .await
}

/// Pulls an image, and returns the last report. Calls `answered` when the registry has sent the
/// manifest.
pub(crate) async fn pull(
    reference: &str,
    login: Option<&str>,
    answered: impl Fn(),
) -> Result<Option<Value>> {
    // Naming the transport rules out the transports that read local files.
    let mut request = request(
        "POST",
        &format!("images/pull?policy=always&reference=docker://{reference}"),
    );
    if let Some(login) = login {
        request = request.header("X-Registry-Auth", login);
    }
    read_reply(
        send(connect().await?, request, Value::Null).await?,
        answered,
    )
    .await
}

pub(crate) async fn connect() -> Result<UnixStream> {
    UnixStream::connect(SOCKET).await.context(SILENT)
}

fn request(method: &str, path: &str) -> Builder {
    Request::builder()
        .method(method)
        .uri(format!("/v4.0.0/libpod/{path}"))
        .header(HOST, "podman")
}

async fn send(stream: UnixStream, request: Builder, body: Value) -> Result<Response<Incoming>> {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The task ends when the response is dropped or upgraded.
    tokio::spawn(connection.with_upgrades());
    sender
        .send_request(request.body(body)?)
        .await
        .context(SILENT)
}

/// Posts a request that turns its connection into the output and the input of a process. Dropping
/// the input closes it. Returns `None` if podman refuses.
pub(crate) async fn attach(
    stream: UnixStream,
    path: &str,
    body: Value,
) -> Result<Option<(impl AsyncRead + use<>, OwnedWriteHalf)>> {
    let request = request("POST", path)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "tcp");
    let response = send(stream, request, body).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(None);
    }
    let upgraded = hyper::upgrade::on(response).await?;
    let parts = upgraded
        .downcast::<TokioIo<UnixStream>>()
        .expect("`send` has passed this type to hyper");
    let (output, input) = parts.io.into_inner().into_split();
    Ok(Some((
        Cursor::new(parts.read_buf).chain(BufReader::new(output)),
        input,
    )))
}

async fn read_reply(response: Response<Incoming>, copies: impl Fn()) -> Result<Option<Value>> {
    let status = response.status().as_u16();
    let body = response.into_body().map_frame(|frame| {
        if frame
            .data_ref()
            .is_some_and(|data| String::from_utf8_lossy(data).contains("Copying "))
        {
            copies();
        }
        frame
    });
    let body = Limited::new(body, REPLY_MAX).collect().await;
    let json = body
        .map_err(|error| anyhow!("cannot read podman's reply: {error}"))?
        .to_bytes();
    let values = serde_json::Deserializer::from_slice(&json)
        .into_iter()
        .map_while(Result::ok);
    // podman sends the path of a mount as plain text.
    let path = || {
        json.starts_with(b"/")
            .then(|| String::from_utf8_lossy(&json).trim_end().into())
    };
    let reply: Value = values.last().or_else(path).unwrap_or_default();
    match (
        status,
        reply["error"].as_str().or(reply["message"].as_str()),
    ) {
        (404, _) => Ok(None),
        (..400, None) => Ok(Some(reply)),
        (_, reason) => {
            bail!(
                "podman has failed: {}",
                reason.unwrap_or("see `journalctl --unit hopmesh-work-podman`")
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value::Null;
    use tokio::io::AsyncWriteExt;

    /// A connection to a server that answers with `reply`, and then repeats its input until that
    /// ends.
    fn podman(reply: &'static str) -> UnixStream {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        tokio::spawn(async move {
            let mut head = vec![];
            while !head.ends_with(b"\r\n\r\n") {
                head.push(theirs.read_u8().await.unwrap());
            }
            theirs.write_all(reply.as_bytes()).await.unwrap();
            let (mut input, mut output) = theirs.split();
            tokio::io::copy(&mut input, &mut output).await
        });
        ours
    }

    #[tokio::test]
    async fn returns_the_last_value_of_a_chunked_reply() {
        let stream = podman(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: \
             chunked\r\n\r\n2\r\n1\n\r\n2\r\n2\n\r\n0\r\n\r\n",
        );
        let response = send(stream, request("GET", "info"), Null).await.unwrap();
        assert_eq!(read_reply(response, || ()).await.unwrap(), Some(2.into()));
    }

    #[tokio::test]
    async fn attaching_keeps_early_output_and_closes_only_the_input() {
        let stream =
            podman("HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\nearly ");
        let (mut output, mut input) = attach(stream, "exec/1/start", Null).await.unwrap().unwrap();
        input.write_all(b"late").await.unwrap();
        drop(input);
        let mut text = String::new();
        output.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "early late");
    }
}
