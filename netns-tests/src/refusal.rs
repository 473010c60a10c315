//! Checks the format of errors: an exit code and an understandable sentence, but never a panic.

use serde_json::Value;

use crate::{DEADLINE, Done, Machine};

impl Machine {
    /// Runs a command that must fail; see [`refused`].
    pub fn refused(&self, args: &[&str], words: &[&str]) -> Done {
        self.refused_under(&[], args, words)
    }

    /// Runs a command under `wrap` that must fail; see [`refused`].
    pub fn refused_under(&self, wrap: &[&str], args: &[&str], words: &[&str]) -> Done {
        refused(self.launch(wrap, args, None).done(DEADLINE), words)
    }
}

/// Checks that a command with `--json` has failed correctly: with exit code 1, `hopmesh: …` on
/// standard error and `{"error":…}` on standard output, or with exit code 2 for wrong usage. For
/// each entry of `words`, the message must contain one of the alternatives, which are separated by
/// `|`.
///
/// # Panics
/// If any of these conditions is not met.
pub fn refused(done: Done, words: &[&str]) -> Done {
    let Done {
        what,
        code,
        stdout,
        stderr,
    } = &done;
    let all = format!("{what}\nexit code {code:?}\n{stdout}\n{stderr}");
    assert!(
        !stderr.contains("panicked"),
        "the command must not panic: {all}"
    );
    match code {
        Some(1) => {
            assert!(
                stderr.lines().any(|line| line.starts_with("hopmesh: ")),
                "no message `hopmesh: …` in: {all}"
            );
            let last = stdout.lines().last().unwrap_or_default();
            let error = serde_json::from_str::<Value>(last).unwrap_or(Value::Null)["error"].clone();
            assert!(
                error.as_str().is_some_and(|text| !text.is_empty()),
                "no JSON error in: {all}"
            );
        }
        Some(2) => assert!(!stderr.trim().is_empty(), "no message: {all}"),
        _ => panic!("the command did not fail as expected: {all}"),
    }
    let said = stderr.to_lowercase();
    for word in words {
        assert!(
            word.split('|')
                .any(|word| said.contains(&word.to_lowercase())),
            "the message does not contain {word}: {all}"
        );
    }
    done
}
