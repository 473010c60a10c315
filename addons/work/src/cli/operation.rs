//! Follows a command that takes long, and shows its progress on standard error.

use std::io::{IsTerminal, Write, stderr};

use anyhow::Result;
use sdk::{Options, control};
use tokio::time::Instant;
use work_runtime::channel::{Channel, Chunk, Input};

use crate::PROGRAM;
use crate::commands::{Report, Request, Task};
use crate::limits::LOGGED_PROGRESS_INTERVAL;

/// Goes to the start of the line, and erases it (ECMA-48).
const ERASE_LINE: &str = "\r\x1b[K";

/// A terminal shows the latest progress in one line. A log gets a line from time to time.
struct Progress {
    is_hidden: bool,
    is_terminal: bool,
    /// The last activity, and when it was shown.
    shown: Option<(String, Instant)>,
}

pub(super) async fn start(options: &Options, task: Task) -> Result<Channel> {
    let (Report { .. }, stream) = control::call(options, PROGRAM, &Request::Start(task)).await?;
    Ok(Channel::over(stream))
}

/// Runs a task that has no data.
pub(super) async fn run(options: &Options, task: Task) -> Result<Report> {
    let mut channel = start(options, task).await?;
    follow(options, &mut channel.input, std::io::sink()).await
}

/// Writes the data of a task to `file`, and returns its report.
pub(super) async fn follow(
    options: &Options,
    input: &mut Input,
    mut file: impl Write,
) -> Result<Report> {
    let mut progress = Progress {
        is_hidden: options.json,
        is_terminal: stderr().is_terminal(),
        shown: None,
    };
    loop {
        match input.next().await? {
            Chunk::Data(bytes) => file.write_all(&bytes)?,
            Chunk::Progress(text) => progress.show(&sdk::printable(&text)),
            Chunk::Done(report) => return Ok(serde_json::from_str(&report)?),
            Chunk::End | Chunk::Failed(_) => {}
        }
    }
}

impl Progress {
    fn show(&mut self, text: &str) {
        let activity = text.split(": ").next().unwrap_or(text);
        let is_recent = |(last, time): &(String, Instant)| {
            last == activity && time.elapsed() < LOGGED_PROGRESS_INTERVAL
        };
        if self.is_hidden || !self.is_terminal && self.shown.as_ref().is_some_and(is_recent) {
            return;
        }
        self.shown = Some((activity.into(), Instant::now()));
        let _nobody_watches = match self.is_terminal {
            true => write!(stderr(), "{ERASE_LINE}{text}"),
            false => writeln!(stderr(), "{text}"),
        };
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal && self.shown.is_some() {
            let _nobody_watches = write!(stderr(), "{ERASE_LINE}");
        }
    }
}
