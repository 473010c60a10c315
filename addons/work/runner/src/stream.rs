//! Copies between the frames of a client and a process.

use std::process::Stdio;

use anyhow::{Context, Error, Result, anyhow};
use serde_json::Value;
use tokio::io::{
    AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, Interest,
};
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

/// A selection of the journal's entries.
pub(crate) struct Journal {
    pub(crate) matches: Vec<String>,
    /// The option of journalctl that selects the next entry to send.
    pub(crate) start: String,
    pub(crate) timestamps: bool,
}

impl Client {
    pub(crate) fn new(stream: UnixStream) -> Self {
        let (inbound, outbound) = stream.into_split();
        Self {
            inbound: Inbound(inbound),
            outbound: Outbound(outbound.into()),
        }
    }

    /// Sends entries of the journal, and copies the client's input. With `until`, it also waits for
    /// entries until then.
    pub(crate) async fn journal(
        &mut self,
        mut journal: Journal,
        until: Option<impl Future<Output = ()>>,
        input: impl AsyncWrite + Unpin,
    ) -> Result<u8> {
        let copy = async {
            if let Some(until) = until {
                journal.send(&self.outbound, &["--follow"], until).await?;
                // The last lines may still be on their way to the journal.
                Command::new("journalctl")
                    .arg("--sync")
                    .kill_on_drop(true)
                    .status()
                    .await?;
            }
            journal
                .send(&self.outbound, &[], std::future::pending())
                .await
        };
        tokio::select! {
            code = copy => code,
            left = self.inbound.copy(input, async |_, _| ()) => Err(left),
        }
    }

    pub(crate) async fn finish(self, code: Result<u8>) -> Result<()> {
        if let Err(error) = &code {
            self.outbound
                .copy(format!("error: {error:#}\n").as_bytes(), Frame::Error)
                .await?;
        }
        Ok(Frame::Exit(code.unwrap_or(u8::MAX))
            .write(&mut self.outbound.0.into_inner())
            .await?)
    }
}

impl Journal {
    async fn send(
        &mut self,
        outbound: &Outbound,
        options: &[&str],
        until: impl Future<Output = ()>,
    ) -> Result<u8> {
        let mut command = Command::new("journalctl");
        command.args([
            "--quiet",
            "--all",
            "--output=json",
            "--output-fields=MESSAGE,CONTAINER_PARTIAL_MESSAGE",
        ]);
        command.args(options).arg(&self.start).args(&self.matches);
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut entries =
            BufReader::new(child.stdout.take().context("journalctl has no output")?).lines();
        let mut until = std::pin::pin!(until);
        let mut is_new_line = true;
        loop {
            let entry = tokio::select! {
                entry = entries.next_line() => entry?,
                () = &mut until => return Ok(0),
            };
            let Some(entry) = entry else {
                return Ok((!child.wait().await?.success()).into());
            };
            let entry = entry.parse()?;
            let time = timestamp(&entry)
                .filter(|_| self.timestamps && is_new_line)
                .unwrap_or_default();
            let line = [time.into_bytes(), line(&entry)].concat();
            is_new_line = line.ends_with(b"\n");
            outbound.copy(&line[..], Frame::Output).await?;
            self.start = format!(
                "--after-cursor={}",
                entry["__CURSOR"].as_str().unwrap_or_default()
            );
        }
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
        while self
            .0
            .ready(Interest::READABLE)
            .await
            .is_ok_and(|ready| !ready.is_read_closed())
        {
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
            frame(buffer[..length].into())
                .write(&mut *self.0.lock().await)
                .await?;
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

/// The time of a journal entry in RFC 3339, and a space.
fn timestamp(entry: &Value) -> Option<String> {
    let microseconds: i64 = entry["__REALTIME_TIMESTAMP"].as_str()?.parse().ok()?;
    let time = time::OffsetDateTime::from_unix_timestamp(microseconds / 1_000_000).ok()?;
    let (hour, minute, second) = time.to_hms();
    Some(format!(
        "{}T{hour:02}:{minute:02}:{second:02}.{:06}Z ",
        time.date(),
        microseconds % 1_000_000
    ))
}
