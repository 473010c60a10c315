//! `top`: shows peers, paths and current rates on the whole terminal.
//!
//! `model` contains the data and `picture` draws it. Neither does any I/O. This module handles the
//! terminal, the keys and the clock.

mod model;
mod picture;
#[cfg(test)]
mod tests;

use std::io::{self, IsTerminal};
use std::time::Duration;

use api::StatusReply;
use clap::Args;
use cmdline::{Context, Failure};
use crossterm::event::{Event, EventStream};
use futures_util::StreamExt;
use platform::clock;
use platform::terminal::Interruption;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use self::model::{KeyAction, Model};
use super::client::{Daemon, Reconnecting};

/// Time between two requests, in milliseconds. Rates over shorter times change too much to be
/// readable.
const INTERVAL_MS: u64 = 1000;

/// Show peers, paths and rates live in the terminal
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    hopmesh top\n\n\
    Keys: q quits, left and right select the sort column, r reverses the order, up and down \
    scroll. For pipes, use `hopmesh status --watch` or `hopmesh peers --json`.")]
pub(super) struct Top {
    /// Milliseconds between updates
    #[arg(long, value_name = "MS", default_value_t = INTERVAL_MS, value_parser = clap::value_parser!(u64).range(100..=60_000))]
    interval_ms: u64,
}

impl Top {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let daemon = Daemon::reach(context)?;
        if context.json() || !io::stdout().is_terminal() || !io::stdin().is_terminal() {
            let instead = context.command_line("status --watch");
            return Err(Failure::Usage(format!(
                "top needs a terminal: use `{instead}` instead"
            )));
        }
        let (runtime, daemon) = daemon.into_reconnecting(context);
        runtime.block_on(watch(daemon, Duration::from_millis(self.interval_ms)))
    }
}

async fn watch(daemon: Reconnecting, every: Duration) -> Result<(), Failure> {
    let mut interruption = Interruption::listen().map_err(anyhow::Error::from)?;
    let mut keys = EventStream::new();
    let (sender, mut answers) = mpsc::channel(1);
    tokio::spawn(poll(daemon, every, sender));

    let mut model = Model::default();
    let mut terminal = ratatui::try_init()
        .inspect_err(|_| ratatui::restore())
        .map_err(unusable)?;
    let _guard = TerminalGuard;

    loop {
        terminal
            .draw(|frame| picture::draw(frame, &model))
            .map_err(unusable)?;
        tokio::select! {
            () = interruption.wait() => return Ok(()),
            event = keys.next() => match event {
                Some(Ok(Event::Key(key))) if model.handle_key(key) == KeyAction::Quit => return Ok(()),
                // The loop draws the effect of a key or a resize.
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(unusable(error)),
                None => return Ok(()),
            },
            Some(answer) = answers.recv() => model.handle_answer(answer, clock::now()),
        }
    }
}

/// Requests the status repeatedly until the receiver is dropped.
async fn poll(
    mut daemon: Reconnecting,
    every: Duration,
    answers: mpsc::Sender<Result<StatusReply, String>>,
) {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if answers.send(daemon.status().await).await.is_err() {
            return;
        }
    }
}

/// Restores the terminal when it is dropped, even after a panic.
struct TerminalGuard;

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        ratatui::restore();
    }
}

fn unusable(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot use this terminal: {error}"))
}
