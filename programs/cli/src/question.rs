//! Asks the user before a step that cannot be undone.

use std::io::{IsTerminal, Write, stdin};

use cmdline::Failure;
use cmdline::input::ask_line;

/// Whether a person can answer. Unit tests never ask, although they may inherit a terminal.
pub(super) fn can_ask() -> bool {
    stdin().is_terminal() && !cfg!(test)
}

/// Asks a question on standard error, and returns whether the answer is yes.
pub(super) fn confirm(question: &str, err: &mut dyn Write) -> Result<bool, Failure> {
    let answer = ask_line(&format!("{} [y/N]", sdk::clean(question)), err)?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}
