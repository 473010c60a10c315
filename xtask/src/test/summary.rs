//! Runs the steps of `cargo xtask test`, and adds up their results.

use std::process::Command;

use crate::process::{Failure, run_step};

/// The results of steps. A step that fails without naming a test counts as one failed test.
#[derive(Debug, Default)]
pub(super) struct Summary {
    passed: u64,
    failed: u64,
    /// Lines about tests and steps that failed or were skipped.
    notes: Vec<String>,
}

impl Summary {
    /// Runs a step that succeeds or fails as a whole.
    pub(super) fn check(&mut self, step: &str, command: Command) {
        self.run(step, command, |_, _| {});
    }

    /// Runs `cargo test`.
    pub(super) fn cargo_test(&mut self, step: &str, command: Command) {
        self.run(step, command, Self::read_cargo_test);
    }

    /// Runs nextest, and returns whether it succeeded. nextest fails if no test is selected.
    pub(super) fn nextest(&mut self, step: &str, command: Command) -> bool {
        self.run(step, command, Self::read_nextest)
    }

    /// Records a failure that no test has counted.
    pub(super) fn fail(&mut self, step: &str, failure: &Failure) {
        self.failed += 1;
        self.notes.push(format!("failed: {step}: {failure}"));
    }

    /// Records tests that cannot run on this machine. In CI, that is a failure.
    pub(super) fn skip(&mut self, tests: &str, reason: &str) {
        self.failed += u64::from(std::env::var_os("CI").is_some());
        self.notes.push(format!("skipped: {tests}: {reason}"));
    }

    /// Whether no test has run, and no step has failed.
    pub(super) fn is_empty(&self) -> bool {
        self.passed + self.failed == 0
    }

    /// Adds the results of other steps.
    pub(super) fn merge(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.notes.extend(other.notes);
    }

    /// Prints the notes, and then the totals.
    ///
    /// # Errors
    /// If anything has failed.
    pub(super) fn report(self) -> Result<(), Failure> {
        println!();
        self.notes.iter().for_each(|note| println!("{note}"));
        println!("{} passed, {} failed", self.passed, self.failed);
        if self.failed == 0 {
            Ok(())
        } else {
            Err(Failure::Reported)
        }
    }

    fn run(&mut self, step: &str, command: Command, read: fn(&mut Self, &str)) -> bool {
        let mut own = Self::default();
        let result = run_step(step, command, |line| read(&mut own, line));
        if let Err(failure) = &result {
            own.failed = own.failed.max(1);
            own.notes.push(format!("failed: {step}: {failure}"));
        }
        self.merge(own);
        result.is_ok()
    }

    /// Reads lines such as `test result: ok. 13 passed; 0 failed; 0 ignored`.
    fn read_cargo_test(&mut self, line: &str) {
        if line.starts_with("test result: ") {
            self.passed += number_before("passed", line);
            self.failed += number_before("failed", line);
        }
    }

    /// Reads `Summary [ 1.5s] 13 tests run: 12 passed (1 slow), 1 timed out`, and the tests that
    /// are listed after it.
    fn read_nextest(&mut self, line: &str) {
        let line = line.trim();
        if line.starts_with("Summary [") {
            let run = number_before("test", line);
            let passed = number_before("passed", line);
            *self = Self {
                passed,
                failed: run.saturating_sub(passed),
                notes: vec![],
            };
        } else if !self.is_empty() && line.contains("s] ") {
            self.notes.push(line.to_owned());
        }
    }
}

/// The number before the first word that starts with `word`, or 0. Of `3/13`, it is the first part.
fn number_before(word: &str, line: &str) -> u64 {
    let words: Vec<&str> = line.split_whitespace().collect();
    let number = |pair: &[&str]| {
        pair[0]
            .split('/')
            .next()?
            .parse()
            .ok()
            .filter(|_| pair[1].starts_with(word))
    };
    words.windows(2).find_map(number).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A command that prints `text` and exits with `code`.
    fn printing(text: &str, code: u8) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo "$0" >&2; exit $1"#, text, &code.to_string()]);
        command
    }

    #[test]
    fn adds_up_the_results_of_cargo_test() {
        let mut summary = Summary::default();
        let output = "test result: ok. 13 passed; 0 failed; 1 ignored\ntest 5 passed ... ok\n\
            test result: FAILED. 12 passed; 2 failed; 0 ignored";
        summary.cargo_test("doctests", printing(output, 101));
        assert_eq!((summary.passed, summary.failed), (25, 2));
    }

    #[test]
    fn counts_timeouts_as_failures_and_lists_the_failed_tests() {
        let mut summary = Summary::default();
        let output = "  PASS [   0.1s] (1/9) a b\n    test result: FAILED. 0 passed; 1 failed\n\
              Summary [  12.5s] 9 tests run: 7 passed (1 slow), 1 failed, 1 timed out, 3 skipped\n\
              FAIL [   1.0s] (2/9) a c\nerror: test run failed";
        assert!(!summary.nextest("netns", printing(output, 100)));
        assert_eq!((summary.passed, summary.failed), (7, 2));
        assert_eq!(summary.notes[0], "FAIL [   1.0s] (2/9) a c");
        assert_eq!(summary.notes.len(), 2);
    }

    #[test]
    fn a_step_that_fails_without_a_test_counts_as_one_failure() {
        let mut summary = Summary::default();
        summary.nextest("unit", printing("error: no tests to run", 4));
        summary.check("clippy", Command::new("/nonexistent"));
        summary.check("fmt", printing("", 0));
        assert_eq!((summary.passed, summary.failed), (0, 2));
        assert!(summary.report().is_err());
    }
}
