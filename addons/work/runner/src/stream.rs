//! Copies between the frames of a client and a process.

use std::process::Stdio;

use anyhow::{Context, Error, Result, anyhow};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::process::Command;
use tokio::sync::Mutex;
use work_model::{FRAME_MAX, Frame};

use crate::limits::PROGRESS_INTERVAL;

pub(crate) struct Client {
    pub(crate) inbound: Inbound,
    pub(crate) outbound: Outbound,
}

pub(crate) struct Inbound(OwnedReadHalf);
pub(crate) struct Outbound(Mutex<OwnedWriteHalf>);

impl Client {
    pub(crate) fn new(stream: UnixStream) -> Self {
        let (inbound, outbound) = stream.into_split();
        Self { inbound: Inbound(inbound), outbound: Outbound(outbound.into()) }
    }

    /// Sends the matching messages of the journal.
    pub(crate) async fn journal(
        &mut self,
        matches: &[String],
        follow: bool,
        tail: Option<u32>,
    ) -> Result<u8> {
        let mut command = Command::new("journalctl");
        command
            .args(["--quiet", "--all", "--output=json", "--output-fields=MESSAGE,CONTAINER_PARTIAL_MESSAGE"])
            .args(follow.then_some("--follow"))
            .args(matches);
        command.arg(tail.map_or("--no-tail".into(), |lines| format!("--lines={lines}")));
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let output = child.stdout.take().context("journalctl has no output")?;
        let copy = async {
            let mut entries = BufReader::new(output).lines();
            while let Some(entry) = entries.next_line().await? {
                self.outbound.copy(&line(&entry.parse()?)[..], Frame::Output).await?;
            }
            anyhow::Ok(())
        };
        tokio::select! {
            copied = copy => copied?,
            left = self.inbound.copy(tokio::io::sink(), async |_, _| ()) => return Err(left),
        }
        Ok((!child.wait().await?.success()).into())
    }

    pub(crate) async fn finish(self, code: Result<u8>) -> Result<()> {
        if let Err(error) = &code {
            self.outbound.copy(format!("error: {error:#}\n").as_bytes(), Frame::Error).await?;
        }
        Ok(Frame::Exit(code.unwrap_or(u8::MAX)).write(&mut self.outbound.0.into_inner()).await?)
    }
}

impl Inbound {
    /// Returns when the client has left.
    pub(crate) async fn copy(
        &mut self,
        input: impl AsyncWrite + Unpin,
        resize: impl AsyncFn(u16, u16),
    ) -> Error {
        let mut input = Some(input);
        while let Ok(frame) = Frame::read(&mut self.0).await {
            match (frame, &mut input) {
                (Frame::Input(bytes), _) if bytes.is_empty() => input = None,
                (Frame::Input(bytes), Some(input)) => tokio::select! {
                    _need_not_be_read = input.write_all(&bytes) => {}
                    () = self.closed() => break,
                },
                (Frame::Resize(columns, rows), _) => resize(columns, rows).await,
                _ => {}
            }
        }
        anyhow!("the client has left")
    }

    /// Returns when the client closes the stream, even if unread input is still queued.
    async fn closed(&self) {
        while self.0.ready(Interest::READABLE).await.is_ok_and(|ready| !ready.is_read_closed()) {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
    }
}

impl Outbound {
    /// Reading a closed terminal fails, so any error counts as the end of `output`.
    pub(crate) async fn copy(
        &self,
        mut output: impl AsyncRead + Unpin,
        frame: fn(Vec<u8>) -> Frame,
    ) -> Result<()> {
        let mut buffer = vec![0; FRAME_MAX];
        while let Ok(length @ 1..) = output.read(&mut buffer).await {
            frame(buffer[..length].into()).write(&mut *self.0.lock().await).await?;
        }
        Ok(())
    }
}

/// The text of a journal entry. systemd strips the newline, and podman keeps it.
fn line(entry: &Value) -> Vec<u8> {
    let message = &entry["MESSAGE"];
    let bytes = || serde_json::from_value(message.clone()).unwrap_or_default();
    let mut line = message.as_str().map_or_else(bytes, Vec::from);
    if !line.ends_with(b"\n") && entry["CONTAINER_PARTIAL_MESSAGE"].is_null() {
        line.push(b'\n');
    }
    line
}
