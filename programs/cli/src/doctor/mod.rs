//! `doctor`: diagnoses problems of this machine that affect a node, and shows them with their
//! solutions, the worst first.
//!
//! Each check is in a file here or, if it depends on the operating system, in [`platform::doctor`].
//! `check` collects facts, and `judge`, a pure function that is tested with real examples,
//! evaluates them.
//!
//! **Invariant:** checks change nothing and send nothing to other machines. A check
//! that cannot see its facts is reported as skipped, never as passed.

mod clock;
mod daemon;
mod dns;
mod firewall;
mod host;
mod mtu;
mod port;
mod version;

pub(crate) use daemon::repeat_problems;
pub(crate) use firewall::{add_legacy_problems, apply_legacy_rules};

use std::cmp::Reverse;

use api::ConnectError;
use clap::Args;
use cmdline::configuration::{ConfigError, ConfigFile};
use cmdline::{Context, Failure};
use config::Settings;
use platform::advice::SUDO;
use platform::inspect;
use platform::outcome::Outcome;
use sdk::Paths;
use serde_json::json;

use crate::add_ons::AddOns;
use crate::client::Daemon;
use crate::text::{Line, Screen, Table, Tone};

/// Check this machine for problems: device, permissions, clock, files, port, firewall, routes,
/// names
#[derive(Debug, Args)]
#[command(after_help = format!("Example:\n  \
    hopmesh doctor\n  \
    {SUDO}hopmesh doctor --json | jq .checks\n\n\
    The command changes nothing. It can check more as root, and also works without a running \
    daemon."))]
pub(crate) struct Doctor {}

impl Doctor {
    pub(crate) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let settings = ConfigFile::of(context)
            .read()
            .map(|configuration| configuration.settings);
        let findings = examine(context, &mut inputs(context, settings)?);
        context.print(
            &findings_json(&findings),
            lines(findings.clone(), context.screen),
        )?;
        if count(&findings, "failed") > 0 {
            Err(Failure::AlreadyReported)
        } else {
            Ok(())
        }
    }
}

/// A check with its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) check: &'static str,
    pub(crate) outcome: Outcome,
}

/// The input of all checks. Answers of the daemon are missing if it was not reached or did not
/// respond.
#[derive(Debug)]
pub(crate) struct Inputs {
    pub(crate) network: String,
    /// The command for this network: `hopmesh`, with `--network` if it is not the default network.
    pub(crate) program: String,
    pub(crate) paths: Paths,
    /// The configuration, or why it cannot be read.
    pub(crate) settings: Result<Settings, ConfigError>,
    /// Process ID and user ID of the daemon. `None` if it is not running or this user cannot reach
    /// its socket.
    pub(crate) daemon: Option<(u32, u32)>,
    /// Whether the daemon was reached, with its answers.
    pub(crate) reached: Reached,
    pub(crate) add_ons: AddOns,
}

/// The result of connecting to the daemon.
#[derive(Debug)]
pub(crate) enum Reached {
    /// The daemon responded.
    Up(Box<Answers>),
    /// No daemon is running.
    Down,
    /// This user may not control the daemon.
    NotPermitted,
    /// The daemon is running but did not respond, for this reason.
    Silent(String),
}

/// The daemon's responses.
#[derive(Debug)]
pub(crate) struct Answers {
    pub(crate) status: api::StatusReply,
    pub(crate) netcheck: api::NetcheckReply,
}

impl Inputs {
    /// Whether the node runs, or would run, without a TUN device.
    fn is_userspace(&self) -> bool {
        let mode = self
            .settings
            .as_ref()
            .ok()
            .and_then(|settings| settings.interface.mode);
        match (&self.reached, mode) {
            (Reached::Up(answers), _) => answers.status.is_userspace,
            (_, Some(mode)) => mode != config::Mode::Tun,
            (_, None) => self.paths.state_dir.join("userspace.state").exists(),
        }
    }

    /// The daemon's responses, or the outcome of a check that cannot run without them.
    pub(crate) fn answers(&self) -> Result<&Answers, Outcome> {
        match &self.reached {
            Reached::Up(answers) if answers.status.is_revoked => {
                Err(Outcome::skipped("this machine was revoked"))
            }
            Reached::Up(answers) => Ok(answers),
            Reached::Down => Err(Outcome::skipped("the daemon is not running")),
            Reached::NotPermitted => Err(Outcome::skipped("this user may not control the daemon")),
            Reached::Silent(_) => Err(Outcome::skipped("the daemon does not answer")),
        }
    }
}

/// Collects the input of the checks, including the daemon's responses.
pub(crate) fn inputs(
    context: &Context<'_>,
    settings: Result<Settings, ConfigError>,
) -> Result<Inputs, Failure> {
    Ok(Inputs {
        network: context.network().to_owned(),
        program: context.program(),
        paths: context.paths.clone(),
        settings,
        daemon: inspect::listener(&context.paths.socket),
        reached: reach(context)?,
        add_ons: AddOns::ask(context),
    })
}

fn reach(context: &Context<'_>) -> Result<Reached, Failure> {
    let daemon = match Daemon::connect(context)? {
        Ok(daemon) => daemon,
        Err(ConnectError::NoDaemon) => return Ok(Reached::Down),
        Err(ConnectError::NotPermitted) => return Ok(Reached::NotPermitted),
        Err(error @ ConnectError::Os(_)) => return Ok(Reached::Silent(error.to_string())),
    };
    let status = daemon.status();
    let netcheck =
        daemon.call(async |client| client.diagnosis().netcheck(api::NetcheckRequest {}).await);
    Ok(match (status, netcheck) {
        (Ok(status), Ok(netcheck)) => Reached::Up(Box::new(Answers { status, netcheck })),
        (Err(refusal), _) | (_, Err(refusal))
            if refusal.code() == tonic::Code::PermissionDenied =>
        {
            Reached::NotPermitted
        }
        (Err(refusal), _) | (_, Err(refusal)) => Reached::Silent(refusal.message().to_owned()),
    })
}

/// Runs all checks. They compare the machine with the daemon's earlier answers. If one fails, and
/// the daemon has changed its MTU, name or addresses meanwhile, they run once more with its new
/// answers.
pub(crate) fn examine(context: &Context<'_>, current: &mut Inputs) -> Vec<Finding> {
    let findings = run_checks(current);
    if count(&findings, "failed") > 0
        && let Reached::Up(old) = &current.reached
        && let Ok(fresh) = inputs(context, current.settings.clone())
        && let Reached::Up(new) = &fresh.reached
        && (old.status.interface != new.status.interface || old.status.node != new.status.node)
    {
        *current = fresh;
        return run_checks(current);
    }
    findings
}

/// Runs each check after those that it depends on. This takes a few seconds at most, because every
/// wait has a timeout.
fn run_checks(inputs: &Inputs) -> Vec<Finding> {
    let with_answers = |check: &dyn Fn(&Answers) -> Outcome| {
        inputs.answers().map_or_else(|skipped| skipped, check)
    };
    // These checks are about the machine's side of a TUN device.
    let with_tun = |check: &dyn Fn() -> Outcome| {
        if inputs.is_userspace() {
            Outcome::ok("not needed in userspace")
        } else {
            check()
        }
    };

    let (firewall, outside) = match inputs.answers() {
        Ok(answers) => {
            let firewall::Reading { outcome, outside } = firewall::check(&answers.status);
            let outside = daemon::judge_outside(outside.as_ref(), &inputs.program);
            (outcome, outside)
        }
        Err(skipped) => (skipped.clone(), skipped),
    };

    let outcomes = [
        (
            "daemon",
            daemon::judge(&inputs.reached, &inputs.network, &inputs.program),
        ),
        ("TUN", with_tun(&platform::doctor::check_tun)),
        ("capabilities", with_tun(&|| host::capabilities(inputs))),
        ("clock", clock::check(inputs)),
        ("state", host::state(inputs)),
        ("port", port::check(inputs)),
        ("firewall", firewall),
        (
            "routes",
            with_tun(&|| with_answers(&|answers| host::routes(&answers.status))),
        ),
        (
            "MTU",
            with_tun(&|| with_answers(&|answers| mtu::check(inputs, &answers.status))),
        ),
        (
            "names",
            with_tun(&|| with_answers(&|answers| dns::check(inputs, &answers.status))),
        ),
        ("outside", outside),
        (
            "DHT",
            with_answers(&|answers| daemon::judge_dht(answers.netcheck.dht.as_ref())),
        ),
        ("version", version::check(inputs)),
    ];

    let findings = outcomes.map(|(check, outcome)| Finding { check, outcome });
    findings
        .into_iter()
        .chain(inputs.add_ons.findings(&inputs.program))
        .collect()
}

/// The number of checks whose outcome has this name.
fn count(findings: &[Finding], outcome: &str) -> usize {
    findings
        .iter()
        .filter(|finding| finding.outcome.word() == outcome)
        .count()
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
    json!({
        "failed": count(findings, "failed"),
        "warnings": count(findings, "warning"),
        "skipped": count(findings, "skipped"),
        "checks": findings.iter().map(check).collect::<Vec<_>>(),
    })
}

/// Formats problems with their solutions first, then skipped checks, then passed ones.
fn lines(mut findings: Vec<Finding>, screen: Screen) -> Vec<Line> {
    let headline = headline(&findings);
    findings.sort_by_key(|finding| Reverse(finding.outcome.rank()));
    let mut table = Table::new();
    for row in rows(&findings) {
        let tone = match row[0].as_str() {
            "failed" => Tone::Bad,
            "warning" => Tone::Warning,
            "skipped" => Tone::Faint,
            _ => Tone::Good,
        };
        table.row(row);
        table.colour_at(0, tone);
    }
    [headline.into(), Line::default()]
        .into_iter()
        .chain(table.render(screen))
        .collect()
}

/// The output as one text without colours, for a file.
pub(crate) fn plain_text(findings: Vec<Finding>) -> String {
    lines(findings, Screen::default())
        .iter()
        .map(|line| format!("{line}\n"))
        .collect()
}

fn headline(findings: &[Finding]) -> String {
    let unseen = match count(findings, "skipped") {
        0 => String::new(),
        skipped => format!("; {skipped} of {} could not be checked", findings.len()),
    };
    match (count(findings, "failed"), count(findings, "warning")) {
        (0, 0) => format!("No problems found{unseen}."),
        (0, 1) => format!("1 warning{unseen}."),
        (0, warnings) => format!("{warnings} warnings{unseen}."),
        (failed, 0) => format!("{failed} failed{unseen}."),
        (failed, 1) => format!("{failed} failed, 1 warning{unseen}."),
        (failed, warnings) => format!("{failed} failed, {warnings} warnings{unseen}."),
    }
}

/// Rows of outcome, check and text. Checks that were skipped for the same reason share a row;
/// without a daemon, these are most of them.
fn rows(findings: &[Finding]) -> Vec<[String; 3]> {
    let mut problems = Vec::new();
    let mut skipped: Vec<(&str, Vec<&str>)> = Vec::new();
    let mut passed = Vec::new();
    for Finding { check, outcome } in findings {
        let row = [outcome.word(), check, outcome.reason()].map(str::to_owned);
        match outcome {
            Outcome::Ok(_) => passed.push(row),
            Outcome::Skipped(why) => match skipped.iter_mut().find(|(known, _)| known == why) {
                Some((_, checks)) => checks.push(check),
                None => skipped.push((why, vec![check])),
            },
            Outcome::Warning(trouble) | Outcome::Failed(trouble) => {
                problems.extend([row, ["", "to do", &trouble.to_do].map(str::to_owned)]);
            }
        }
    }

    let skipped = skipped.into_iter().map(|(why, checks)| match &checks[..] {
        [check] => ["skipped", check, why].map(str::to_owned),
        checks => [
            "skipped".to_owned(),
            format!("{} checks", checks.len()),
            format!("{}: {why}", checks.join(", ")),
        ],
    });
    problems.into_iter().chain(skipped).chain(passed).collect()
}
