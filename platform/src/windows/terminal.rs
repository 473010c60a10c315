//! The user at a console: pasted input, the editor, and interruptions.

use std::io;
use std::os::windows::io::AsRawHandle;
use std::os::windows::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose};
use windows_sys::Win32::System::Console::{INPUT_RECORD, KEY_EVENT, PeekConsoleInputW};

/// Whether the console has further keys after `time`. It also reports the release of a key, which
/// does not count.
#[expect(unsafe_code, reason = "the standard library cannot peek at a console")]
#[must_use]
pub fn has_input_within(time: Duration) -> bool {
    std::thread::sleep(time);
    let mut events = [INPUT_RECORD::default(); 16];
    let mut count = 0;
    // SAFETY: the call writes at most as many events as fit, and the type of each one names its
    // field of the union.
    unsafe {
        PeekConsoleInputW(
            io::stdin().as_raw_handle(),
            events.as_mut_ptr(),
            events.len() as u32,
            &mut count,
        );
        let keys = events
            .iter()
            .take(count as usize)
            .filter(|event| u32::from(event.EventType) == KEY_EVENT);
        keys.map(|event| event.Event.KeyEvent)
            .any(|key| key.bKeyDown != 0 && key.uChar.UnicodeChar != 0)
    }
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
    let editor = variables
        .find(|editor| !editor.is_empty())
        .unwrap_or_else(|| "notepad".to_owned());
    Command::new("cmd")
        .raw_arg(format!(r#"/d /s /c "{editor} "{}"""#, path.display()))
        .status()
}

/// A future that completes at an [`Interruption`]. Must be called within a tokio runtime.
///
/// # Errors
/// If a handler cannot be installed.
pub fn termination() -> io::Result<impl Future<Output = ()>> {
    let mut interruption = Interruption::listen()?;
    Ok(async move { interruption.wait().await })
}

/// Receives Ctrl-C, Ctrl-Break and the closing of the console. After the last one, Windows grants
/// five more seconds.
#[derive(Debug)]
pub struct Interruption(CtrlC, CtrlBreak, CtrlClose);

impl Interruption {
    /// Starts receiving the events. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn listen() -> io::Result<Self> {
        Ok(Self(
            windows::ctrl_c()?,
            windows::ctrl_break()?,
            windows::ctrl_close()?,
        ))
    }

    /// Waits for any of the events. Cancel-safe.
    pub async fn wait(&mut self) {
        tokio::select! {
            _ = self.0.recv() => {}
            _ = self.1.recv() => {}
            _ = self.2.recv() => {}
        }
    }
}
