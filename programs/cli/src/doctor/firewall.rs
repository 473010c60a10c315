//! Checks whether this machine's firewall drops the traffic that the daemon needs.

use cmdline::Context;
use ipnet::IpNet;
use platform::firewall::{self, Audience, Findings, Needs};

use super::{Outcome, port};
use crate::client::Daemon;

/// The code of the problems that a firewall causes.
const FIREWALL_CODE: &str = "firewall-drops";

/// Everything that follows from one reading of the rules.
pub(super) struct Reading {
    pub(super) outcome: Outcome,
    /// Whether machines outside can reach the network.
    pub(super) outside: Option<api::OutsideAccess>,
}

/// Evaluates the rules as they are now. A user who may not read them gets the daemon's result.
pub(super) fn check(status: &api::StatusReply) -> Reading {
    let (outcome, problems) = match inspect(status) {
        Ok((found, audience)) => (found.outcome(audience), found.problems(audience)),
        Err(why) => (Outcome::skipped(why), vec![]),
    };
    if !matches!(outcome, Outcome::Skipped(_)) {
        return Reading {
            outcome,
            outside: status.outside_with_firewall(&problems),
        };
    }

    let outcome = match &status.firewall {
        Some(reported) if !reported.problems.is_empty() => Outcome::warning(
            reported.problems.join(" "),
            "follow the advice in the message",
        ),
        Some(_) | None => outcome,
    };
    Reading {
        outcome,
        outside: status.outside.clone(),
    }
}

/// Corrects the node's verdict, if it has given one, for the rules of iptables-legacy.
pub(crate) fn apply_legacy_rules(outside: &mut Option<api::OutsideAccess>, context: &Context<'_>) {
    if outside.is_some()
        && firewall::has_legacy_rules()
        && let Ok(daemon) = Daemon::reach(context)
        && let Ok(mut status) = daemon.status()
    {
        add_legacy_problems(&mut status);
        *outside = status.outside;
    }
}

/// Adds the problems that rules of iptables-legacy cause. Only root can read those, and the service
/// does not run as root.
pub(crate) fn add_legacy_problems(status: &mut api::StatusReply) {
    if firewall::has_legacy_rules()
        && let Ok((findings, audience)) = inspect(status)
        && let Some(reported) = &mut status.firewall
    {
        let found = findings.problems(audience);

        status
            .problems
            .retain(|problem| !reported.problems.contains(problem));
        reported.problems = found.iter().map(ToString::to_string).collect();
        status.problems.splice(..0, reported.problems.clone());

        status
            .problem_details
            .retain(|problem| problem.code != FIREWALL_CODE);
        status
            .problem_details
            .splice(..0, found.iter().map(api::Problem::from));

        status.outside = status.outside_with_firewall(&found);
    }
}

fn inspect(status: &api::StatusReply) -> Result<(Findings, Audience), String> {
    if status.is_userspace {
        return Err(
            "not checked in userspace; `hopmesh netcheck` shows whether UDP works".to_owned(),
        );
    }
    let (Some(reported), Some(port)) = (&status.firewall, port::listening_port(status)) else {
        return Err("the daemon does not report its ports".to_owned());
    };

    let prefix = |text: &String| text.parse::<IpNet>().ok();
    let needs = Needs {
        interface: status.interface.clone().unwrap_or_default().name,
        ranges: reported.ranges.iter().filter_map(prefix).collect(),
        two_way: reported.two_way.iter().filter_map(prefix).collect(),
        bridges: vec![],
        port,
        stream_port: reported.stream_port.and_then(|port| port.try_into().ok()),
        routes: reported
            .routes
            .iter()
            .filter_map(|(known, real)| prefix(known).zip(prefix(real)))
            .collect(),
    };

    let findings = firewall::inspect(&needs).map_err(|error| error.to_string())?;
    Ok((
        findings,
        Audience {
            is_dialled: reported.is_dialled,
            is_server: reported.is_server,
            expects_clients: false,
        },
    ))
}
