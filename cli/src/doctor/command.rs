//! `doctor`: diagnoses this machine and shows the worst problems first.

use std::cmp::Reverse;

use api::ConnectError;
use clap::Args;
use config::Settings;
use serde_json::json;

use crate::client::{ANSWER_TIMEOUT, Daemon};
use crate::configuration;
use crate::context::Context;
use crate::doctor::{self, Answers, Finding, Inputs, Outcome, Reached};
use crate::failure::Failure;
use crate::text::{self, Table};
use platform::inspect;

/// Width of the output, in columns.
const SCREEN_COLUMNS: usize = 80;

/// Check this machine for problems: device, permissions, clock, files, port, firewall, routes, names
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh doctor\n  sudo hopmesh doctor --json | jq .checks\n\n\
    The command changes nothing. It can check more as root, and also works without a running daemon.")]
pub(crate) struct Doctor {}

impl Doctor {
    pub(crate) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let settings = configuration::read(context).map(|configuration| configuration.settings);
        let findings = doctor::examine(&inputs(context, settings)?);
        if context.json() {
            context.print_json(&findings_json(&findings))?;
        } else {
            context.print_lines(lines(findings.clone()))?;
        }
        if Counts::of(&findings).failed > 0 { Err(Failure::AlreadyReported) } else { Ok(()) }
    }
}

/// Collects the input of the checks, including the daemon's responses.
pub(crate) fn inputs(context: &Context<'_>, settings: Result<Settings, String>) -> Result<Inputs, Failure> {
    Ok(Inputs {
        network: context.network().to_owned(),
        program: context.program(),
        paths: context.paths.clone(),
        settings,
        daemon: inspect::listener(&context.paths.socket),
        reached: reach(context)?,
    })
}

fn reach(context: &Context<'_>) -> Result<Reached, Failure> {
    let mut daemon = match Daemon::connect(context)? {
        Ok(daemon) => daemon,
        Err(ConnectError::NoDaemon) => return Ok(Reached::Down),
        Err(ConnectError::NotPermitted) => return Ok(Reached::NotPermitted),
        Err(error @ ConnectError::Os(_)) => return Ok(Reached::Silent(error.to_string())),
    };
    let status = daemon
        .ask(ANSWER_TIMEOUT, async |client| client.diagnosis().status(api::StatusRequest::default()).await);
    let netcheck =
        daemon.ask(ANSWER_TIMEOUT, async |client| client.diagnosis().netcheck(api::NetcheckRequest {}).await);
    Ok(match (status, netcheck) {
        (Ok(status), Ok(netcheck)) => Reached::Up(Box::new(Answers { status, netcheck })),
        (Err(refusal), _) | (_, Err(refusal)) if refusal.code() == tonic::Code::PermissionDenied => {
            Reached::NotPermitted
        }
        (Err(refusal), _) | (_, Err(refusal)) => Reached::Silent(refusal.message().to_owned()),
    })
}

/// The numbers of checks that did not pass.
#[derive(Default)]
struct Counts {
    failed: usize,
    warnings: usize,
    skipped: usize,
}

impl Counts {
    fn of(findings: &[Finding]) -> Self {
        let mut counts = Self::default();
        for finding in findings {
            match finding.outcome {
                Outcome::Ok(_) => {}
                Outcome::Skipped(_) => counts.skipped += 1,
                Outcome::Warning(_) => counts.warnings += 1,
                Outcome::Failed(_) => counts.failed += 1,
            }
        }
        counts
    }
}

/// The JSON output of `doctor`. Its field names must not change.
pub(crate) fn findings_json(findings: &[Finding]) -> serde_json::Value {
    let check = |Finding { check, outcome }: &Finding| {
        json!({
            "check": check,
            "outcome": outcome.word(),
            "reason": outcome.reason(),
            "to_do": outcome.to_do(),
        })
    };
    let counts = Counts::of(findings);
    json!({
        "failed": counts.failed,
        "warnings": counts.warnings,
        "skipped": counts.skipped,
        "checks": findings.iter().map(check).collect::<Vec<_>>(),
    })
}

/// Formats problems with their solutions first, then skipped checks, then passed ones.
pub(crate) fn lines(mut findings: Vec<Finding>) -> Vec<String> {
    let headline = headline(&findings);
    findings.sort_by_key(|finding| Reverse(finding.outcome.rank()));
    let rows = rows(&findings);
    let width = |length: fn(&Row) -> usize| rows.iter().map(length).max().unwrap_or(0) + 2;
    let room = SCREEN_COLUMNS - width(|(word, ..)| word.len()) - width(|(_, check, _)| check.len());
    let mut table = Table::new();
    for (word, check, text) in rows {
        let mut marks = Some((word, check));
        for line in text::wrap(&text, room) {
            let (word, check) = marks.take().unwrap_or_default();
            table.row([word, check, line]);
        }
    }
    [headline, String::new()].into_iter().chain(table.lines()).collect()
}

fn headline(findings: &[Finding]) -> String {
    let Counts { failed, warnings, skipped } = Counts::of(findings);
    let unseen = if skipped > 0 {
        format!("; {skipped} of {} could not be checked", findings.len())
    } else {
        String::new()
    };
    match (failed, warnings) {
        (0, 0) => format!("No problems found{unseen}."),
        (0, 1) => format!("1 warning{unseen}."),
        (0, warnings) => format!("{warnings} warnings{unseen}."),
        (failed, 0) => format!("{failed} failed{unseen}."),
        (failed, 1) => format!("{failed} failed, 1 warning{unseen}."),
        (failed, warnings) => format!("{failed} failed, {warnings} warnings{unseen}."),
    }
}

/// Outcome, name of the check, and text.
type Row = (String, String, String);

/// Creates the rows. Checks that were skipped for the same reason share a row; without a daemon, these are most of them.
fn rows(findings: &[Finding]) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut skipped: Vec<(&str, Vec<&str>)> = Vec::new();
    let mut first_passed = None;
    for Finding { check, outcome } in findings {
        if matches!(outcome, Outcome::Ok(_)) && first_passed.is_none() {
            first_passed = Some(rows.len());
        }
        let row = |what: &str, text: &str| (outcome.word().to_owned(), what.to_owned(), text.to_owned());
        match outcome {
            Outcome::Skipped(why) => match skipped.iter_mut().find(|(known, _)| known == why) {
                Some((_, checks)) => checks.push(check),
                None => skipped.push((why, vec![check])),
            },
            Outcome::Ok(_) | Outcome::Warning(_) | Outcome::Failed(_) => {
                rows.push(row(check, outcome.reason()))
            }
        }
        if let Some(to_do) = outcome.to_do() {
            rows.push((String::new(), "to do".to_owned(), to_do.to_owned()));
        }
    }
    let place = first_passed.unwrap_or(rows.len());
    let skipped = skipped.into_iter().map(|(why, checks)| {
        let (what, text) = match &checks[..] {
            [check] => ((*check).to_owned(), why.to_owned()),
            checks => (format!("{} checks", checks.len()), format!("{}: {why}", checks.join(", "))),
        };
        ("skipped".to_owned(), what, text)
    });
    rows.splice(place..place, skipped);
    rows
}
