//! `cargo xtask test`: the checks that every change must pass, in rings from fast to slow.
//!
//! 1. lint: formatting, clippy and documentation, with warnings as errors.
//! 2. unit: tests next to the code.
//! 3. sim: many nodes in virtual time.
//! 4. netns: the real binary in network namespaces, as root.
//!
//! Two rings only run on request: `quick` after a small change, and `long` before a release, with many more seeds in the
//! simulator and the tests in modules called `long`.
//!
//! All rings run even if one fails. The last line of the output is the number of passed and failed tests. A step that
//! fails without naming a test counts as one failure, and so does a ring that ran no test.

use std::ffi::OsStr;
use std::process::Command;
use std::time::Instant;

use crate::package;
use crate::privilege::Privilege;
use crate::process::{Failure, announce, cargo, run, run_counting, words};
use crate::programs::{self, Built, LONG_TESTS, Lane, Program};
use crate::quick;
use crate::tally::TestCounts;

const RINGS: [&str; 4] = ["lint", "unit", "sim", "netns"];
const LONG: &str = "long";
const QUICK: &str = "quick";
/// Programs of the ring netns that measure time, and would be disturbed by others on the same cores.
const TIMED: [&str; 8] = ["faults", "five", "hops", "nat", "nats", "roaming", "rolling", "walk"];
/// Number of seeds of each kind for `long`, which take half an hour on two cores.
const LONG_SEEDS: &str = "3000";

/// The results of all steps so far.
#[derive(Default)]
struct RingResults {
    tally: TestCounts,
    /// The failed commands and programs.
    failed: Vec<String>,
}

/// Runs the given rings, or all if there are none.
///
/// # Errors
/// If something failed, after printing the summary.
pub(crate) fn run_rings(names: &[String]) -> Result<(), Failure> {
    let is_known = |name: &str| [LONG, QUICK].contains(&name) || RINGS.contains(&name);
    if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
        return Err(Failure::Usage(format!(
            "there is no test group `{unknown}`: use {}, {LONG} or {QUICK}",
            RINGS.join(", ")
        )));
    }
    let wanted = |ring: &str| names.is_empty() || names.iter().any(|name| name == ring);
    let mut outcome = RingResults::default();
    if names.iter().any(|name| name == QUICK) {
        outcome.check(&mut cargo(["check", "--locked", "--workspace", "--all-targets"]));
        quick::tests()?.iter_mut().for_each(|test| outcome.count_any(test));
    }
    // Report missing privileges before the first ring, not before the last.
    let privilege = if wanted("netns") { Some(Privilege::find("the test group netns")?) } else { None };
    if privilege.is_some() {
        package::install()?;
    }
    if wanted("lint") {
        lint(&mut outcome);
    }
    let is_wanted = |program: &Program| wanted(ring_of(program));
    if ["unit", "sim", "netns"].into_iter().any(wanted) {
        match programs::build() {
            Ok(built) => run_programs(&built, is_wanted, privilege, &mut outcome),
            Err(failure) => outcome.fail("cargo test --workspace --no-run".into(), &failure),
        }
    }
    if wanted("unit") {
        outcome.count(&mut cargo(["test", "--workspace", "--locked", "--no-fail-fast", "--doc"]));
    }
    if names.iter().any(|name| name == LONG) {
        outcome.count(&mut cargo(["test", "--workspace", "--locked", "--lib", "--tests", LONG_TESTS]));
        let mut seeds = cargo(["test", "--workspace", "--locked", "--test", "seeds"]);
        outcome.count(seeds.env("HOPMESH_SIM_SEEDS", LONG_SEEDS));
    }
    outcome.report()
}

fn lint(outcome: &mut RingResults) {
    outcome.check(&mut cargo(["fmt", "--all", "--check"]));
    outcome.check(&mut cargo([
        "clippy",
        "--locked",
        "--workspace",
        "--all-targets",
        "--",
        "--deny",
        "warnings",
    ]));
    let mut doc = cargo(["doc", "--locked", "--workspace", "--no-deps"]);
    outcome.check(doc.env("RUSTDOCFLAGS", "--deny warnings"));
}

fn ring_of(program: &Program) -> &'static str {
    match program.folder.file_name().and_then(OsStr::to_str) {
        Some("netns-tests") => "netns",
        Some("sim") => "sim",
        _ => "unit",
    }
}

/// Runs the programs of the selected rings. Programs of the ring netns mostly wait for packets and timeouts, so two run
/// in parallel, and unit tests and simulations compute in the meantime. Programs that measure time run alone at the end.
fn run_programs(
    built: &Built,
    is_wanted: impl Fn(&Program) -> bool,
    privilege: Option<Privilege>,
    outcome: &mut RingResults,
) {
    let wanted: Vec<&Program> = built.programs.iter().filter(|program| is_wanted(program)).collect();
    let (netns, computing): (Vec<_>, Vec<_>) =
        wanted.into_iter().partition(|program| ring_of(program) == "netns");
    let (timed, waiting): (Vec<_>, Vec<_>) =
        netns.into_iter().partition(|program| TIMED.contains(&program.name.as_str()));
    let computing = Lane { programs: computing, at_a_time: 2, privilege: None, is_patient: true };
    let waiting = Lane { programs: waiting, at_a_time: 2, privilege, is_patient: false };
    let timed = Lane { programs: timed, at_a_time: 1, privilege, is_patient: false };
    for (what, lanes) in
        [("all tests that do not measure time", vec![computing, waiting]), ("the others", vec![timed])]
    {
        if lanes.iter().all(|lane| lane.programs.is_empty()) {
            continue;
        }
        announce(what);
        let began = Instant::now();
        let mut all = TestCounts::default();
        for (name, done) in programs::run_all(&lanes, &built.hopmesh) {
            match done {
                Ok((tally, success)) => {
                    all += tally;
                    outcome.add(name, tally, success);
                }
                Err(failure) => outcome.fail(name, &failure),
            }
        }
        outcome.expect_tests(what, all);
        end(began);
    }
}

impl RingResults {
    /// Runs a step that succeeds or fails as a whole.
    fn check(&mut self, command: &mut Command) {
        let began = begin(command);
        if let Err(failure) = run(command) {
            self.fail(words(command), &failure);
        }
        end(began);
    }

    /// Runs a step with tests.
    fn count(&mut self, command: &mut Command) {
        let before = self.tally;
        self.count_any(command);
        if self.tally == before {
            self.expect_tests(&words(command), TestCounts::default());
        }
    }

    /// Runs a step that may have tests.
    fn count_any(&mut self, command: &mut Command) {
        let began = begin(command);
        match run_counting(command) {
            Ok((tally, success)) => self.add(words(command), tally, success),
            Err(failure) => self.fail(words(command), &failure),
        }
        end(began);
    }

    /// Counts a step without tests as a failure.
    fn expect_tests(&mut self, what: &str, tally: TestCounts) {
        if tally.is_empty() {
            self.tally.failed += 1;
            self.failed.push(format!("{what} (ran no test)"));
        }
    }

    /// Adds the test results of a program or step.
    fn add(&mut self, what: String, tally: TestCounts, success: bool) {
        self.tally += tally;
        if !success {
            self.tally.failed += u64::from(tally.failed == 0);
            self.failed.push(what);
        }
    }

    /// Adds a failure that no test has counted.
    fn fail(&mut self, what: String, why: &Failure) {
        println!("{why}");
        self.tally.failed += 1;
        self.failed.push(what);
    }

    /// Prints the summary. Its last line is the count.
    fn report(self) -> Result<(), Failure> {
        println!();
        for what in &self.failed {
            println!("failed: {what}");
        }
        if self.tally.ignored > 0 {
            println!("{} ignored: ignored tests prove nothing", self.tally.ignored);
        }
        println!("{}", self.tally);
        if self.tally.failed == 0 && self.failed.is_empty() { Ok(()) } else { Err(Failure::Reported) }
    }
}

fn begin(command: &Command) -> Instant {
    announce(&words(command));
    Instant::now()
}

fn end(began: Instant) {
    println!("--- {} s", began.elapsed().as_secs());
}
