//! `logs` and `exec`: the commands that exchange frames with a replica.

use std::io::{Write, stderr, stdin, stdout};

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use rustix::termios::{OptionalActions, tcgetattr, tcgetwinsize, tcsetattr};
use sdk::{Options, control, print_line};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use work_model::{Attach, FRAME_MAX, Frame, Phase, Replica};

use crate::PROGRAM;
use crate::commands::{Report, Request};

const BROKEN: &str = "the connection to the replica has ended";

#[derive(Debug, clap::Args)]
pub(super) struct Logs {
    #[command(flatten)]
    target: Target,
    /// Wait for more
    #[arg(short, long)]
    follow: bool,
    /// Start with this many of the last lines
    #[arg(long, value_name = "LINES")]
    tail: Option<u32>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Exec {
    #[command(flatten)]
    target: Target,
    /// Give the command a terminal
    #[arg(short, long)]
    terminal: bool,
    /// The program and its arguments
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct Target {
    /// A workload such as web, or a replica such as 0.web
    name: String,
    /// A container other than the first
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
}

impl Target {
    async fn replicas(&self, options: &Options) -> Result<Vec<Replica>> {
        let (Report { json, .. }, _) =
            control::call(options, PROGRAM, &Request::Find(self.name.clone())).await?;
        Ok(serde_json::from_value(json)?)
    }
}

async fn attach(options: &Options, replica: &Replica, request: Attach) -> Result<UnixStream> {
    Ok(
        control::call::<Report>(options, PROGRAM, &Request::Attach(replica.clone(), request))
            .await?
            .1,
    )
}

impl Logs {
    pub(super) async fn run(self, options: &Options) -> Result<()> {
        let replicas = self.target.replicas(options).await?;
        let print = async |replica: &Replica| {
            let name = format!("{}.{}", replica.ordinal, replica.workload);
            let format = |line: &[u8]| match (options.json, replicas.len()) {
                (true, _) => json!({"replica": name, "line": String::from_utf8_lossy(line)})
                    .to_string()
                    .into(),
                (false, 1) => line.to_vec(),
                (false, _) => [name.as_bytes(), b": ", line].concat(),
            };
            self.print(options, replica, format)
                .await
                .inspect_err(|error| eprintln!("{name}: {error:#}"))
        };
        let results = join_all(replicas.iter().map(print)).await;
        ensure!(results.iter().all(Result::is_ok), "the log is incomplete");
        Ok(())
    }

    async fn print(
        &self,
        options: &Options,
        replica: &Replica,
        format: impl Fn(&[u8]) -> Vec<u8>,
    ) -> Result<()> {
        let request = Attach::Logs {
            container: self.target.container.clone(),
            follow: self.follow,
            tail: self.tail,
            timestamps: false,
        };
        let mut stream = attach(options, replica, request).await?;
        let mut line = vec![];
        while let Frame::Output(bytes) | Frame::Error(bytes) =
            Frame::read(&mut stream).await.ok().context(BROKEN)?
        {
            for part in bytes.split_inclusive(|byte| *byte == b'\n') {
                line.extend(part);
                if line.pop_if(|byte| *byte == b'\n').is_some() || line.len() > FRAME_MAX {
                    print_line(format(&std::mem::take(&mut line)))?;
                }
            }
        }
        if line.is_empty() {
            Ok(())
        } else {
            print_line(format(&line))
        }
    }
}

impl Exec {
    /// Ends the process with the exit code of the command.
    pub(super) async fn run(self, options: &Options) -> Result<()> {
        let replicas = self.target.replicas(options).await?;
        let replica = replicas
            .iter()
            .min_by_key(|replica| replica.phase != Phase::Ready)
            .context(BROKEN)?;
        let request = Attach::Exec {
            container: self.target.container,
            command: self.command,
            terminal: self.terminal,
        };
        let (output, input) = attach(options, replica, request).await?.into_split();
        let cooked = tcgetattr(stdin()).ok().filter(|_| self.terminal);
        if let Some(mut raw) = cooked.clone() {
            raw.make_raw();
            tcsetattr(stdin(), OptionalActions::Now, &raw)?;
        }
        tokio::task::spawn_local(send_input(input, self.terminal));
        let code = print_output(output).await;
        if let Some(cooked) = cooked {
            tcsetattr(stdin(), OptionalActions::Now, &cooked)?;
        }
        std::process::exit(code?.into())
    }
}

/// Keeps the stream open after the end of the input, because closing it kills the command.
async fn send_input(mut stream: impl AsyncWrite + Unpin, has_terminal: bool) -> Result<()> {
    let mut input = tokio::io::stdin();
    let mut resized = signal(SignalKind::window_change())?;
    let window = || tcgetwinsize(stdin()).ok().filter(|_| has_terminal);
    let size = || window().map(|size| Frame::Resize(size.ws_col, size.ws_row));
    let mut buffer = vec![0; FRAME_MAX];
    let mut next = size();
    let mut is_open = true;
    loop {
        if let Some(frame) = next {
            is_open &= frame != Frame::Input(vec![]);
            frame.write(&mut stream).await?;
        }
        next = tokio::select! {
            length = input.read(&mut buffer), if is_open => Some(Frame::Input(buffer[..length.unwrap_or(0)].into())),
            _ = resized.recv() => size(),
        };
    }
}

async fn print_output(mut stream: impl AsyncRead + Unpin) -> Result<u8> {
    loop {
        match Frame::read(&mut stream).await.ok().context(BROKEN)? {
            Frame::Output(bytes) => stdout().write_all(&bytes).and_then(|()| stdout().flush())?,
            Frame::Error(bytes) => stderr().write_all(&bytes)?,
            Frame::Exit(code) => return Ok(code),
            Frame::Input(_) | Frame::Resize(..) => {}
        }
    }
}
