//! Checks that the daemon is running, and repeats the problems that it reports, including those of
//! the DHT.

use api::OutsideVerdict;
use cmdline::hint;
use platform::service;

use super::{Outcome, Reached};
use crate::client::not_permitted;

/// Maximum number of the daemon's problems to repeat. `status` shows all of them.
const PROBLEMS_MAX: usize = 3;

pub(super) fn judge(reached: &Reached, network: &str, program: &str) -> Outcome {
    match reached {
        Reached::Down => Outcome::failed(
            format!("no daemon is running for network {network}"),
            format!(
                "start it with `{program} up`; on a machine that is not a member yet, use \
                 `{program} join`"
            ),
        ),
        Reached::NotPermitted => Outcome::skipped(not_permitted(network)),
        Reached::Silent(why) => Outcome::failed(
            format!("the daemon of network {network} does not answer: {why}"),
            format!("check its log with `{}`", service::show_log(network)),
        ),
        Reached::Up(answers) if answers.status.is_revoked => Outcome::failed(
            "this machine was revoked",
            format!(
                "ask an admin to approve it again; otherwise run `{program} leave`, then \
                 `{program} join` with a new invite"
            ),
        ),
        // The daemon's messages already contain solutions.
        Reached::Up(answers) => {
            // The firewall has its own check.
            let firewall = answers.status.firewall.clone().unwrap_or_default().problems;
            let problems: Vec<String> = answers
                .status
                .problems
                .iter()
                .filter(|it| !firewall.contains(it))
                .cloned()
                .collect();

            if problems.is_empty() {
                return Outcome::ok(format!("running, version {}", answers.status.version));
            }
            repeat_problems("daemon", &problems, program)
        }
    }
}

/// The warning for the problems that a daemon or a service reports.
pub(crate) fn repeat_problems(reporter: &str, problems: &[String], program: &str) -> Outcome {
    let shown = problems
        .iter()
        .take(PROBLEMS_MAX)
        .map(|problem| problem.trim_end_matches('.'));
    let shown = shown.collect::<Vec<_>>().join("; ");
    let more = match problems.len().saturating_sub(PROBLEMS_MAX) {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    Outcome::warning(
        format!("the {reporter} reports: {shown}{more}"),
        format!("follow the advice in the message; `{program} status` shows more"),
    )
}

/// Repeats the verdict on reachability. A network that is used only at home needs none.
pub(super) fn judge_outside(access: Option<&api::OutsideAccess>, program: &str) -> Outcome {
    let Some(access) = access else {
        return Outcome::skipped("the daemon is too old to tell");
    };
    let adapted = |text: &str| hint::adapt(text, program);
    match access.verdict() {
        OutsideVerdict::Reachable => Outcome::ok(&access.summary),
        OutsideVerdict::Unreachable => {
            Outcome::warning(&access.summary, adapted(&access.next_step))
        }
        OutsideVerdict::DhtOnly => Outcome::ok(adapted(&access.text())),
        OutsideVerdict::Unspecified => Outcome::skipped(adapted(&access.text())),
    }
}

/// Members find each other through the DHT after all their addresses have changed.
pub(super) fn judge_dht(dht: Option<&api::Dht>) -> Outcome {
    let Some(dht) = dht else {
        return Outcome::skipped("the daemon does not report the state of the DHT");
    };
    if !dht.enabled {
        return Outcome::ok("disabled in the configuration");
    }
    if !dht.bootstrapped && !dht.is_silent {
        return Outcome::skipped("the node has just started");
    }
    if !dht.bootstrapped || dht.nodes == 0 {
        return Outcome::warning(
            "the DHT does not answer, so members cannot find each other if all their addresses \
             change",
            "allow outgoing UDP to all ports; if the network forbids this, set `[dht] bootstrap` \
             to a node of your own",
        );
    }
    Outcome::ok(format!("answers, {} nodes known", dht.nodes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Answers;

    fn up(problems: &[&str]) -> Reached {
        let problems = problems.iter().map(|&problem| problem.to_owned()).collect();
        let status = api::StatusReply {
            problems,
            version: "0.1.0".to_owned(),
            ..<_>::default()
        };
        Reached::Up(Box::new(Answers {
            status,
            netcheck: <_>::default(),
        }))
    }

    #[test]
    fn a_stopped_daemon_fails_the_check_but_denied_access_does_not() {
        assert_eq!(
            judge(&up(&[]), "home", "hopmesh"),
            Outcome::ok("running, version 0.1.0")
        );
        let down = judge(&Reached::Down, "lab", "hopmesh --network lab");
        assert!(
            down.rank() == 3 && down.to_do().unwrap().contains("`hopmesh --network lab up`"),
            "{down:?}"
        );
        assert_eq!(
            judge(&Reached::NotPermitted, "home", "hopmesh").word(),
            "skipped"
        );
        let silent = judge(
            &Reached::Silent("late".to_owned()),
            "lab",
            "hopmesh --network lab",
        );
        assert!(
            silent.to_do().unwrap().contains("hopmesh@lab.service"),
            "{silent:?}"
        );
    }

    #[test]
    fn the_daemons_problems_are_repeated_up_to_a_limit() {
        let outcome = judge(
            &up(&["UDP is blocked: open a port.", "b", "c", "d"]),
            "home",
            "hopmesh",
        );
        let expected_text = "the daemon reports: UDP is blocked: open a port; b; c; and 1 more";
        assert_eq!(
            (outcome.word(), outcome.reason()),
            ("warning", expected_text)
        );
    }

    #[test]
    fn a_disabled_dht_passes_and_an_unreachable_one_warns() {
        let dht = |enabled, bootstrapped, nodes| api::Dht {
            enabled,
            bootstrapped,
            is_silent: !bootstrapped,
            nodes,
            ..<_>::default()
        };
        assert_eq!(judge_dht(Some(&dht(true, true, 120))).word(), "ok");
        assert_eq!(judge_dht(Some(&dht(false, false, 0))).word(), "ok");
        assert_eq!(judge_dht(Some(&dht(true, false, 3))).word(), "warning");
        assert_eq!(judge_dht(Some(&dht(true, true, 0))).word(), "warning");
        assert_eq!(judge_dht(None).word(), "skipped");
    }
}
