//! The user at a terminal: pasted input, the editor, and interruptions.

use std::io;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Whether standard input becomes readable within `time`.
#[must_use]
pub fn has_input_within(time: Duration) -> bool {
    let input = io::stdin();
    let mut waiting = [PollFd::new(&input, PollFlags::IN)];
    Timespec::try_from(time)
        .is_ok_and(|time| poll(&mut waiting, Some(&time)).is_ok_and(|ready| ready > 0))
}

/// Opens a file in the user's editor, and waits for it. As in git, `VISUAL` and `EDITOR` may
/// contain arguments.
///
/// # Errors
/// If the shell cannot be run.
pub fn edit(path: &Path) -> io::Result<ExitStatus> {
    let mut variables = ["VISUAL", "EDITOR"]
        .into_iter()
        .filter_map(|name| std::env::var(name).ok());
    let chosen = variables.find(|editor| !editor.is_empty());
    let editor = chosen.unwrap_or_else(|| "$(command -v editor || echo vi)".to_owned());
    Command::new("sh")
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(path)
        .status()
}

/// A future that completes at SIGINT or SIGTERM, which no longer end the process. Must be called
/// within a tokio runtime.
///
/// # Errors
/// If a signal handler cannot be installed.
pub fn termination() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

/// Receives SIGINT, SIGTERM and SIGHUP. Once it exists, these signals no longer end the process.
#[derive(Debug)]
pub struct Interruption([Signal; 3]);

impl Interruption {
    /// Starts receiving the signals. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If a signal handler cannot be installed.
    pub fn listen() -> io::Result<Self> {
        let listen = |kind| {
            signal(kind)
                .map_err(|error| io::Error::other(format!("cannot listen for signals: {error}")))
        };
        let interrupt = listen(SignalKind::interrupt())?;
        Ok(Self([
            interrupt,
            listen(SignalKind::terminate())?,
            listen(SignalKind::hangup())?,
        ]))
    }

    /// Waits for any of the signals.
    pub async fn wait(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}
