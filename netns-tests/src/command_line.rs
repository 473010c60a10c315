//! Commands that are written as one line.

use serde_json::Value;

use crate::{DEADLINE, Machine, wait_for};

/// Splits a command line that has no quotes.
#[must_use]
pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Repeats a command until it succeeds and its output contains `text`, and returns that output.
///
/// # Panics
/// If that takes longer than [`DEADLINE`].
pub fn await_output(machine: &Machine, line: &str, text: &str) -> Value {
    let mut last = None;
    let found = wait_for(DEADLINE, || {
        let done = last.insert(machine.hopmesh(&words(line)));
        (done.code == Some(0) && done.stdout.contains(text))
            .then(|| done.stdout.parse().unwrap_or_default())
    });
    found.unwrap_or_else(|| panic!("no {text:?} on {}: {last:?}", machine.name()))
}
