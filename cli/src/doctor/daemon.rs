//! Checks that the daemon is running, and repeats the problems that it reports.

use platform::doctor::advice;

use super::{Inputs, Outcome, Reached};
use crate::client::not_permitted;

/// Maximum number of the daemon's problems to repeat. `status` shows all of them.
const PROBLEMS_MAX: usize = 3;

pub(super) fn check(around: &Inputs) -> Outcome {
    judge(&around.reached, &around.network, &around.program)
}

fn judge(reached: &Reached, network: &str, program: &str) -> Outcome {
    match reached {
        Reached::Down => Outcome::failed(
            format!("no daemon is running for network {network}"),
            format!(
                "start it with `{program} up`; on a machine that is not a member yet, use `{program} join`"
            ),
        ),
        Reached::NotPermitted => Outcome::skipped(not_permitted(network)),
        Reached::Silent(why) => Outcome::failed(
            format!("the daemon of network {network} does not answer: {why}"),
            format!("check its log with `{}`", advice::show_log(network)),
        ),
        Reached::Up(answers) if answers.status.problems.is_empty() => {
            Outcome::ok(format!("running, version {}", answers.status.version))
        }
        // The daemon's messages already contain solutions.
        Reached::Up(answers) => {
            let problems = &answers.status.problems;
            let shown = problems.iter().take(PROBLEMS_MAX).map(|problem| problem.trim_end_matches('.'));
            let shown = shown.collect::<Vec<_>>().join("; ");
            let more = match problems.len().saturating_sub(PROBLEMS_MAX) {
                0 => String::new(),
                more => format!("; and {more} more"),
            };
            Outcome::warning(
                format!("the daemon reports: {shown}{more}"),
                format!("follow the advice in the message; `{program} status` shows more"),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Answers;

    fn up(problems: &[&str]) -> Reached {
        let problems = problems.iter().map(|&problem| problem.to_owned()).collect();
        let status = api::StatusReply { problems, version: "0.1.0".to_owned(), ..<_>::default() };
        Reached::Up(Box::new(Answers { status, netcheck: <_>::default() }))
    }

    #[test]
    fn a_stopped_daemon_fails_the_check_but_denied_access_does_not() {
        assert_eq!(judge(&up(&[]), "home", "hopmesh"), Outcome::ok("running, version 0.1.0"));
        let down = judge(&Reached::Down, "lab", "hopmesh --network lab");
        assert!(down.rank() == 3 && down.to_do().unwrap().contains("`hopmesh --network lab up`"), "{down:?}");
        assert_eq!(judge(&Reached::NotPermitted, "home", "hopmesh").word(), "skipped");
        let silent = judge(&Reached::Silent("late".to_owned()), "lab", "hopmesh --network lab");
        assert!(silent.to_do().unwrap().contains("hopmesh@lab.service"), "{silent:?}");
    }

    #[test]
    fn the_daemons_problems_are_repeated_up_to_a_limit() {
        let outcome = judge(&up(&["UDP is blocked: open a port.", "b", "c", "d"]), "home", "hopmesh");
        let words = "the daemon reports: UDP is blocked: open a port; b; c; and 1 more";
        assert_eq!((outcome.word(), outcome.reason()), ("warning", words));
    }
}
