//! The services of add-ons, for `status`, `doctor` and the console.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;

use cmdline::{Context, hint};
use platform::outcome::Outcome;
use sdk::report::{self, Health, Problem};
use serde::Serialize;
use tokio::runtime::Builder;

use super::doctor::{Finding, repeat_problems};

/// The services that run or should run, by the names of their programs.
#[derive(Debug, Default)]
pub(super) struct AddOns(BTreeMap<&'static str, Health>);

/// One service in `status --json`.
#[derive(Serialize)]
pub(super) struct Summary {
    pub(super) name: &'static str,
    pub(super) is_up: bool,
    pub(super) summary: String,
    #[serde(flatten, with = "sdk::report::two_lists")]
    pub(super) problems: Vec<Problem>,
}

impl Summary {
    /// Its problems, each after the name of the program.
    pub(super) fn named_problems(&self) -> impl Iterator<Item = String> {
        self.problems
            .iter()
            .map(|problem| format!("{}: {}", self.name, problem.text))
    }
}

impl AddOns {
    pub(super) fn ask(context: &Context<'_>) -> Self {
        let gather = Self::gather(context.network(), context.state_dir());
        let run = || {
            Some(
                Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .ok()?
                    .block_on(gather),
            )
        };
        // `status --watch` calls this inside a runtime, where no other one can start.
        thread::scope(|scope| {
            thread::Builder::new()
                .spawn_scoped(scope, run)
                .ok()?
                .join()
                .ok()?
        })
        .unwrap_or_default()
    }

    /// Like [`Self::ask`], without blocking the thread.
    pub(super) async fn gather(network: &str, state_dir: Option<&Path>) -> Self {
        Self(report::gather(network, state_dir).await)
    }

    pub(super) fn summaries(&self) -> Vec<Summary> {
        let summary = |(&name, health): (&&'static str, &Health)| match health {
            Health::Up(report) => Summary {
                name,
                is_up: true,
                summary: report.summary.clone(),
                problems: report.problems.clone(),
            },
            Health::Down(trouble) => Summary {
                name,
                is_up: false,
                summary: "down".to_owned(),
                problems: vec![Problem::new(
                    "add-on-down",
                    format!("{}: {}", trouble.reason, trouble.to_do),
                )],
            },
        };
        self.0.iter().map(summary).collect()
    }

    /// One check for each service. `program` is the command for this network.
    pub(super) fn findings(&self, program: &str) -> impl Iterator<Item = Finding> {
        self.0.iter().map(move |(check, health)| {
            let outcome = match health {
                Health::Up(report) if report.problems.is_empty() => Outcome::ok(&report.summary),
                Health::Up(report) => {
                    let problems = report
                        .problems
                        .iter()
                        .map(|problem| hint::adapt(&problem.text, program));
                    repeat_problems("service", &problems.collect::<Vec<_>>(), program)
                }
                Health::Down(trouble) => {
                    Outcome::failed(&trouble.reason, hint::adapt(&trouble.to_do, program))
                }
            };
            Finding { check, outcome }
        })
    }
}
