//! Reads secrets, such as invites and recovery keys, so that they do not appear in the arguments of a process.

use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::time::Duration;

use platform::{process, terminal};
use wire::Invite;
use zeroize::Zeroizing;

use crate::Failure;
use crate::arguments::JoinArguments;

/// Maximum size of the input, in bytes. Invites and recovery keys are shorter, even with spaces.
const INPUT_LENGTH_MAX: u64 = 4096;
/// Lines that are pasted together arrive within this time.
const PASTE_PAUSE: Duration = Duration::from_millis(100);

impl JoinArguments {
    /// The invite: the argument, or else the input.
    ///
    /// # Errors
    /// If there is none, or if it cannot be hidden.
    pub fn read_invite(&self, err: &mut dyn Write) -> Result<String, Failure> {
        self.hide_invite()?;
        match &self.invite {
            Some(invite) if invite != "-" => Ok(invite.trim().to_owned()),
            given => Ok(ask_invite(given.is_some(), err)?.trim().to_owned()),
        }
    }

    /// If an argument is a valid invite, starts this program again with the invite on standard input. The process may
    /// run for months, and all users of this machine can see its arguments.
    ///
    /// # Errors
    /// If the program cannot be started again.
    pub fn hide_invite(&self) -> Result<(), Failure> {
        // Any other text is not a secret, and is rejected soon anyway.
        let invite = self.invite.as_ref().filter(|invite| invite.trim().parse::<Invite>().is_ok());
        invite.map_or(Ok(()), |invite| process::move_argument_to_stdin(invite)).map_err(|error| {
            Failure::Failed(format!("cannot hide the invite ({error}): run `hopmesh join` and paste it"))
        })
    }
}

/// Prompts for an invite on a terminal. Otherwise reads all of standard input.
fn ask_invite(is_requested: bool, err: &mut dyn Write) -> Result<Zeroizing<String>, Failure> {
    let text = if io::stdin().is_terminal() {
        ask_line("Invite", err)?
    } else {
        let mut text = Zeroizing::new(String::new());
        let read = io::stdin().lock().take(INPUT_LENGTH_MAX).read_to_string(&mut text);
        read.map_err(|error| Failure::Failed(format!("cannot read an invite from standard input: {error}")))?;
        text
    };
    match text.trim() {
        "" if is_requested => {
            Err(Failure::Failed("standard input is empty: it must contain an invite".to_owned()))
        }
        "" => Err(Failure::Usage(
            "no invite: run `hopmesh invite` on an admin's machine, and paste its output here".to_owned(),
        )),
        _ => Ok(text),
    }
}

/// Reads the next line of standard input; the result is empty at the end of the input. On a terminal, prints the prompt
/// first and accepts several pasted lines.
///
/// # Errors
/// If the prompt cannot be written, or the input cannot be read.
pub fn ask_line(prompt: &str, err: &mut dyn Write) -> Result<Zeroizing<String>, Failure> {
    let input = io::stdin().lock();
    let is_terminal = input.is_terminal();
    if is_terminal {
        write!(err, "{prompt}: ").and_then(|()| err.flush())?;
    }
    let mut input = input.take(INPUT_LENGTH_MAX);
    let mut text = Zeroizing::new(String::new());
    loop {
        let read = input.read_line(&mut text);
        let length = read.map_err(|error| Failure::Failed(format!("cannot read standard input: {error}")))?;
        // A terminal returns one line at a time, even if several were pasted together.
        if length == 0 || !is_terminal || !terminal::has_input_within(PASTE_PAUSE) {
            return Ok(text);
        }
    }
}
