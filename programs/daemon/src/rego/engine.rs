//! The child process that runs `regorus`. It is built without clock, randomness and network, so
//! that every node gets the same answer.

use std::io::{Write, stdin, stdout};

use anyhow::{Result, ensure};
use platform::process::{limit_further_cpu, limit_memory};
use serde_json::Value;

use super::{Batch, CPU_S_MAX, Line, MEMORY_MIB_MAX};

/// Maximum length of an answer as JSON, in bytes: hundreds of ports. The node stores one answer per
/// pair of machines.
const ANSWER_LENGTH_MAX: usize = 4096;
/// Maximum length of an error message, in characters.
const ERROR_LENGTH_MAX: usize = 300;

/// Answers one batch. The input `null` only asks whether the documents can be parsed.
pub(super) fn serve() -> Result<()> {
    limit_memory(MEMORY_MIB_MAX << 20)?;
    let Batch { documents, inputs } = serde_json::from_reader(stdin().lock())?;
    limit_further_cpu(CPU_S_MAX)?;
    let mut engine = regorus::Engine::new();
    let parsed = documents
        .into_iter()
        .try_for_each(|(name, text)| engine.add_policy(name, text).map(drop));
    for input in inputs {
        limit_further_cpu(CPU_S_MAX)?;
        let line: Line = match &parsed {
            Ok(()) if input.is_null() => Ok(false.into()),
            Ok(()) => answer(&mut engine, &input).map_err(|error| one_line(&error)),
            Err(error) => Err(one_line(error)),
        };
        writeln!(stdout(), "{}", serde_json::to_string(&line)?)?;
    }
    Ok(())
}

/// An input without a destination asks for the grants of its source.
fn answer(engine: &mut regorus::Engine, input: &Value) -> Result<Value> {
    let rule = if input.get("to").is_some() {
        "allow"
    } else {
        "grants"
    };
    engine.set_input_json(&input.to_string())?;
    let results = engine
        .eval_query(format!("data.hopmesh.{rule}"), false)?
        .result;
    let Some(found) = results
        .first()
        .and_then(|result| result.expressions.first())
    else {
        return Ok(false.into());
    };
    let answer = serde_json::to_string(&found.value)?;
    ensure!(
        answer.len() <= ANSWER_LENGTH_MAX,
        "`{rule}` is longer than {ANSWER_LENGTH_MAX} bytes"
    );
    Ok(serde_json::from_str(&answer)?)
}

/// The position and the message of an error, without the quoted source.
fn one_line(error: &anyhow::Error) -> String {
    let text = error.to_string();
    let lines = text
        .lines()
        .map(|line| line.trim_start_matches("-->").trim());
    let is_quote = |line: &str| {
        line.trim_start_matches(|c: char| c.is_ascii_digit() || c == ' ')
            .starts_with('|')
    };
    let lines: Vec<&str> = lines
        .filter(|line| !line.is_empty() && !is_quote(line))
        .collect();
    lines.join(": ").chars().take(ERROR_LENGTH_MAX).collect()
}
