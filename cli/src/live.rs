//! Live output: repeats the status until the user or a service manager sends a signal.

use std::time::Duration;

use api::StatusReply;
use platform::terminal::Interruption;
use tokio::time::{MissedTickBehavior, interval};

use super::client::Daemon;
use super::context::Context;
use super::failure::Failure;
use super::observe::status_lines;
use super::shares::{self, StatusWithShares};

/// Moves the cursor to the top left and clears the screen. The scrollback is kept.
const CLEAR: &[u8] = b"\x1b[H\x1b[2J";

/// The kind of output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Screen {
    /// On a terminal, new output replaces the old one.
    Terminal,
    /// In a file or a pipe, new output follows the old one.
    Pipe,
}

/// Prints the status, and again after each change, until a signal arrives. The daemon may restart in the meantime.
pub(super) fn watch_status(
    context: &mut Context<'_>,
    every: Duration,
    screen: Screen,
) -> Result<(), Failure> {
    let (runtime, mut line) = Daemon::reach(context)?.stay(context);
    runtime.block_on(async {
        let mut interruption = Interruption::listen().map_err(anyhow::Error::from)?;
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut shown = None;
        loop {
            tokio::select! {
                () = interruption.wait() => return Ok(()),
                _ = ticks.tick() => {}
            }
            let answer = tokio::select! {
                () = interruption.wait() => return Ok(()),
                answer = line.ask(|client| async move { client.diagnosis().status(api::StatusRequest::default()).await }) => answer,
            };
            let block = Block::of(context, answer)?;
            if shown.as_ref() != Some(&block) {
                block.show(context, screen, shown.is_none())?;
                shown = Some(block);
            }
        }
    })
}

/// One complete output.
#[derive(Debug, PartialEq)]
enum Block {
    Lines(Vec<String>),
    Json(serde_json::Value),
}

impl Block {
    fn of(context: &Context<'_>, answer: Result<StatusReply, String>) -> Result<Self, Failure> {
        let shares = if answer.is_ok() { shares::open(context) } else { vec![] };
        if context.json() {
            let value = match &answer {
                Ok(status) => serde_json::json!(StatusWithShares { status, shares: &shares }),
                Err(sentence) => serde_json::json!({ "error": sentence }),
            };
            return Ok(Self::Json(value));
        }
        Ok(Self::Lines(match &answer {
            Ok(reply) => status_lines(reply, &shares, &context.program()),
            Err(sentence) => vec![format!("! {sentence}")],
        }))
    }

    fn show(&self, context: &mut Context<'_>, screen: Screen, is_first: bool) -> Result<(), Failure> {
        match (self, screen) {
            (Self::Json(value), _) => context.print_json(value),
            (Self::Lines(lines), Screen::Terminal) => {
                context.write_raw(CLEAR)?;
                context.print_lines(lines)
            }
            (Self::Lines(lines), Screen::Pipe) => {
                if !is_first {
                    context.print_line("")?;
                }
                context.print_lines(lines)
            }
        }
    }
}
