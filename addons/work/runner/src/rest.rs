//! Requests to podman's socket. With HTTP/1.0, a reply simply ends with its connection.

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

use crate::limits::{CALL, REPLY_MAX};

const SOCKET: &str = "/run/hopmesh-work-podman.socket";
const SILENT: &str = "podman does not answer; see `journalctl --unit hopmesh-work-podman`";

/// The reply, or `None` if the object does not exist.
pub(crate) async fn call(method: &str, path: &str, body: Value) -> Result<Option<Value>> {
    timeout(CALL, call_slow(method, path, body)).await.context(SILENT)?
}

/// The same without a deadline. Of several values, it returns the last.
pub(crate) async fn call_slow(method: &str, path: &str, body: Value) -> Result<Option<Value>> {
    let (status, reader, _writer) = open(method, path, body).await?;
    let mut json = vec![];
    reader.take(REPLY_MAX).read_to_end(&mut json).await?;
    let reply: Value = serde_json::Deserializer::from_slice(&json)
        .into_iter()
        .map_while(Result::ok)
        .last()
        .unwrap_or_default();
    match (status, reply["error"].as_str().or(reply["message"].as_str())) {
        (404, _) => Ok(None),
        (..400, None) => Ok(Some(reply)),
        (_, reason) => {
            bail!("podman has failed: {}", reason.unwrap_or("see `journalctl --unit hopmesh-work-podman`"))
        }
    }
}

/// The status, and the connection after the head of the reply.
pub(crate) async fn open(
    method: &str,
    path: &str,
    body: Value,
) -> Result<(u16, BufReader<OwnedReadHalf>, OwnedWriteHalf)> {
    let (reader, mut writer) = UnixStream::connect(SOCKET).await.context(SILENT)?.into_split();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request =
        format!("{method} /v4.0.0/libpod/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    writer.write_all(request.as_bytes()).await?;
    let (mut reader, mut head) = (BufReader::new(reader).take(REPLY_MAX), String::new());
    while reader.read_line(&mut head).await? > "\r\n".len() {}
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).context(SILENT)?;
    Ok((status, reader.into_inner(), writer))
}
