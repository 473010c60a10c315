//! Live output: repeats the status until the user or a service manager sends a signal.

use std::time::Duration;

use api::StatusReply;
use cmdline::{Context, Failure};
use platform::terminal::Interruption;
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};

use super::client::Daemon;
use super::status::{Extras, StatusJson, status_lines};
use super::text::{self, Line};

/// Moves the cursor to the top left and clears the screen. The scrollback is kept.
const CLEAR: &[u8] = b"\x1b[H\x1b[2J";

/// The kind of output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Output {
    /// On a terminal, new output replaces the old one.
    Terminal,
    /// In a file or a pipe, new output follows the old one.
    Pipe,
}

/// Prints the status, and again after each change, until a signal arrives. The daemon may restart
/// in the meantime.
pub(super) fn watch_status(
    context: &mut Context<'_>,
    every: Duration,
    output: Output,
) -> Result<(), Failure> {
    let (runtime, mut daemon) = Daemon::reach(context)?.into_reconnecting(context);
    runtime.block_on(async {
        let mut interruption = Interruption::listen().map_err(anyhow::Error::from)?;
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut shown = None;
        loop {
            let next = async {
                ticks.tick().await;
                daemon.status().await
            };
            let answer = tokio::select! {
                () = interruption.wait() => return Ok(()),
                answer = next => answer,
            };

            let block = Block::of(context, answer);
            if shown.as_ref() != Some(&block) {
                block.show(context, output, shown.is_none())?;
                shown = Some(block);
            }
        }
    })
}

/// One complete output.
#[derive(Debug, PartialEq)]
enum Block {
    Lines(Vec<Line>),
    Json(serde_json::Value),
}

impl Block {
    fn of(context: &Context<'_>, answer: Result<StatusReply, String>) -> Self {
        match &answer {
            Ok(status) if context.json() => Self::Json(json!(StatusJson {
                status,
                extras: &Extras::ask(context)
            })),
            Ok(status) => Self::Lines(status_lines(
                status,
                &Extras::ask(context),
                &context.program(),
                context.screen,
            )),
            Err(error) if context.json() => Self::Json(json!({ "error": error })),
            Err(error) => Self::Lines(text::problem(error, context.screen)),
        }
    }

    fn show(
        &self,
        context: &mut Context<'_>,
        output: Output,
        is_first: bool,
    ) -> Result<(), Failure> {
        let lines = match self {
            Self::Json(value) => return context.print_json(value),
            Self::Lines(lines) => lines,
        };
        match output {
            Output::Terminal => context.write_raw(CLEAR)?,
            Output::Pipe if is_first => {}
            Output::Pipe => context.print_line("")?,
        }
        context.print_lines(lines.iter().cloned())
    }
}
