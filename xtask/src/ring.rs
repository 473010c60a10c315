//! `cargo xtask test`: the checks that every change must pass, in four rings.
//!
//! 1. lint: formatting, clippy and documentation, with warnings as errors.
//! 2. unit: tests next to the code.
//! 3. sim: many nodes in virtual time.
//! 4. netns: the real binary in network namespaces, as root.
//!
//! Two rings only run on request: `quick` after a small change, and `long` before a release, with many more seeds in the
//! simulator and the tests in modules called `long`. Such a module may be in any ring, also in netns.
//!
//! All rings run even if one fails. The last line of the output is the number of passed and failed tests. A step that
//! fails without naming a test counts as one failure, and so does a ring that ran no test.
//!
//! Tests in real time share the cores with other tests. If a few of them fail, each runs alone again. One that then passes
//! twice counts as passed and is listed as `flaky`. With `long`, every failure is final.

use std::process::Command;
use std::time::Instant;

use crate::formats::{self, Fingerprint};
use crate::package;
use crate::privilege::Privilege;
use crate::process::{Failure, announce, cargo, run, run_counting, when_idle, words, workspace};
use crate::programs::{self, Built, LONG_TESTS, Program, ProgramResult, Runner};
use crate::quick;
use crate::tally::TestCounts;

const RINGS: [&str; 4] = ["lint", "unit", "sim", "netns"];
const LONG: &str = "long";
const QUICK: &str = "quick";
/// Programs of the ring netns that measure time, and would be disturbed by others on the same cores.
const TIMED: [&str; 10] =
    ["faults", "five", "hops", "nat", "nats", "roaming", "rolling", "share", "share_paths", "walk"];
/// The slowest program, which starts first.
const SLOWEST: &str = "machines";
/// With more failures than this, the cause is not the machine's load, and no test runs again.
const FLAKY_MAX: u64 = 4;
/// Number of seeds of each kind for `long`, which take half an hour on two cores.
const LONG_SEEDS: &str = "3000";

/// The results of all steps so far.
#[derive(Default)]
struct RingResults {
    tally: TestCounts,
    /// The failed commands and programs.
    failed: Vec<String>,
    /// Tests that failed beside others, and passed alone.
    flaky: Vec<String>,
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
    let is_long = names.iter().any(|name| name == LONG);
    let mut outcome = RingResults::default();
    if names.iter().any(|name| name == QUICK) {
        outcome.check(&mut workspace("check", ["--all-targets"]));
        quick::tests()?.iter_mut().for_each(|test| outcome.count_any(test));
    }
    // Report missing privileges before the first ring, not before the last.
    let privilege = (is_long || wanted("netns")).then(|| Privilege::find("testing in network namespaces"));
    let privilege = privilege.transpose()?;
    if privilege.is_some() {
        package::install()?;
    }
    let built = if is_long || ["unit", "sim", "netns"].into_iter().any(wanted) {
        programs::build()
    } else {
        Ok(Built::default())
    };
    let built = built.inspect_err(|failure| outcome.fail("the build".into(), failure)).unwrap_or_default();
    let runner = Runner { hopmesh: &built.hopmesh, privilege };
    let selected = built.programs.iter().filter(|program| wanted(program.ring())).collect();
    let results = run_programs(&runner, selected, || {
        if wanted("lint") {
            lint(&mut outcome);
        }
    });
    for ring in ["unit", "sim", "netns"].into_iter().filter(|ring| wanted(ring)) {
        let mut of_ring =
            results.iter().filter(|result| result.program.ring() == ring).map(|result| result.counts);
        outcome.expect_tests(ring, of_ring.find(|counts| !counts.is_empty()).unwrap_or_default());
    }
    let may_repeat = !is_long && results.iter().map(|result| result.counts.failed).sum::<u64>() <= FLAKY_MAX;
    for mut result in results {
        if may_repeat && passes_alone(&runner, &result) {
            outcome.flaky.append(&mut result.failed);
            result.counts.passed += std::mem::take(&mut result.counts.failed);
            result.is_success = true;
        }
        outcome.add(result.program.name.clone(), result.counts, result.is_success);
    }
    if wanted("unit") {
        outcome.count(&mut workspace("test", ["--no-fail-fast", "--doc"]));
    }
    if wanted("netns") {
        changed_formats(&runner, &built.programs, &mut outcome);
    }
    if is_long {
        long(&runner, &built.programs, &mut outcome);
    }
    outcome.report()
}

/// Runs the tests of mixed networks if a format has changed since they last passed.
fn changed_formats(runner: &Runner<'_>, programs: &[Program], outcome: &mut RingResults) {
    let Some(fingerprint) = Fingerprint::untested() else { return };
    let Some(program) = programs.iter().find(|program| program.name == formats::PROGRAM) else { return };
    announce("a format may have changed: testing networks with the oldest supported version");
    if let Err(failure) = formats::build_oldest() {
        return outcome.fail(program.name.clone(), &failure);
    }
    let result = runner.run(program, &[LONG_TESTS]);
    outcome.expect_tests(formats::PROGRAM, result.counts);
    outcome.add(program.name.clone(), result.counts, result.is_success);
    if result.is_success
        && !result.counts.is_empty()
        && let Err(failure) = fingerprint.save()
    {
        outcome.fail(program.name.clone(), &failure);
    }
}

/// Runs the tests in modules called `long`, one program at a time, and then the simulator with many seeds.
fn long(runner: &Runner<'_>, programs: &[Program], outcome: &mut RingResults) {
    if let Err(failure) = formats::build_oldest() {
        outcome.fail(formats::PROGRAM.into(), &failure);
    }
    let mut total = TestCounts::default();
    for program in programs.iter().filter(|program| program.has_long_tests()) {
        let result = runner.run(program, &[LONG_TESTS]);
        total += result.counts;
        outcome.add(program.name.clone(), result.counts, result.is_success);
    }
    outcome.expect_tests(LONG, total);
    outcome.count(workspace("test", ["--test", "networks", "seeds::"]).env("HOPMESH_SIM_SEEDS", LONG_SEEDS));
}

fn lint(outcome: &mut RingResults) {
    outcome.check(&mut when_idle(&cargo(["fmt", "--all", "--check"])));
    outcome.check(&mut when_idle(&workspace("clippy", ["--all-targets", "--", "--deny", "warnings"])));
    outcome.check(when_idle(&workspace("doc", ["--no-deps"])).env("RUSTDOCFLAGS", "--deny warnings"));
}

/// Programs in real time mostly wait for packets and timeouts, so three run in parallel, and then those that measure time
/// one by one. The other programs, and `afterwards`, use the processor time that is left meanwhile.
fn run_programs<'p>(
    runner: &Runner<'_>,
    mut programs: Vec<&'p Program>,
    afterwards: impl FnOnce(),
) -> Vec<ProgramResult<'p>> {
    programs.sort_by_key(|program| program.name != SLOWEST);
    let (real, computing): (Vec<_>, Vec<_>) =
        programs.into_iter().partition(|program| program.uses_real_time());
    let (timed, waiting): (Vec<_>, Vec<_>) =
        real.into_iter().partition(|program| TIMED.contains(&program.name.as_str()));
    std::thread::scope(|scope| {
        let real = scope.spawn(|| [runner.run_all(&waiting, 3), runner.run_all(&timed, 1)]);
        let mut results = runner.run_all(&computing, 2);
        afterwards();
        results.extend(real.join().expect("the runner does not panic").into_iter().flatten());
        results
    })
}

/// Whether a program in real time has failed tests, and each of them passes twice when nothing else runs.
fn passes_alone(runner: &Runner<'_>, result: &ProgramResult<'_>) -> bool {
    let passes = |test: &str| {
        let again = runner.run(result.program, &["--exact", test]);
        again.is_success && again.counts.passed > 0
    };
    result.program.uses_real_time()
        && !result.failed.is_empty()
        && result.failed.len() as u64 == result.counts.failed
        && result.failed.iter().all(|test| passes(test) && passes(test))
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
        for test in &self.flaky {
            println!(
                "flaky: {test} failed beside other tests and passed alone: find the cause in its output above"
            );
        }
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
