//! `cargo xtask test`: the checks that every change must pass.
//!
//! 1. Builds all tests once, and meanwhile installs the programs that they need.
//! 2. Runs the groups `unit` and `netns`, whose tests use real time. `.config/nextest.toml` schedules them.
//! 3. Meanwhile runs `sim`, `lint` and the doctests at idle priority. They only compute, so load cannot fail them.
//! 4. Tests mixed networks if a format has changed, and runs `long` and `platforms` on request.
//!
//! All steps run even if one fails. The last line of the output is the number of passed and failed tests.

mod documents;
mod formats;
mod nextest;
mod platforms;
mod portable;
mod quick;
mod summary;

use std::thread;

use crate::privilege::Privilege;
use crate::process::{Failure, cargo, when_idle, workspace};
use crate::setup::{packages, tools};
use formats::Fingerprint;
use nextest::Nextest;
use summary::Summary;

/// Number of seeds of each kind for `long`, which take 30 to 90 minutes on two cores.
const LONG_SEEDS: &str = "3000";
/// Selects the tests of `long` that need root.
const IN_NAMESPACES: &str = "package(hopmesh-netns-tests)";

/// Debian packages that unit tests need, each with a filter for those tests.
const UNIT_TEST_PACKAGES: [(&str, &str); 9] = [
    ("apt-utils", "binary(sign)"),
    ("bind9-dnsutils", "test(/^dns::tests::/)"),
    ("fish", "test(each_shell_takes_its_completions)"),
    ("gpg", "binary(sign)"),
    ("gpg-agent", "binary(sign)"),
    ("man-db", "test(every_manual_page)"),
    ("python3-libtorrent", "test(libtorrent::)"),
    ("systemd-container", "test(the_unit_is_hardened) | test(the_units_have_a_low_exposure_score)"),
    ("zsh", "test(each_shell_takes_its_completions)"),
];

/// A group of checks that can be named on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Group {
    Lint,
    Unit,
    Sim,
    Netns,
    Long,
    Platforms,
    Quick,
}

/// The checks that the user has asked for.
struct Selection<'a> {
    groups: Vec<Group>,
    /// Arguments for nextest, such as parts of test names.
    filters: &'a [String],
}

/// Runs the named groups, or all that CI runs.
///
/// # Errors
/// If the arguments are invalid, or a named group needs root and cannot get it. Otherwise if something failed, after
/// printing the summary.
pub(crate) fn run(arguments: &[String]) -> Result<(), Failure> {
    let mut parts = arguments.splitn(2, |argument| argument == "--");
    let names = parts.next().unwrap_or_default();
    let mut selection = Selection::parse(names, parts.next().unwrap_or_default())?;
    let mut summary = Summary::default();
    let root = match selection.needs_root().then(|| Privilege::find("testing in network namespaces")) {
        Some(Err(failure)) if names.is_empty() => {
            summary.skip("the group `netns`", &failure.to_string());
            selection.groups.retain(|group| *group != Group::Netns);
            None
        }
        found => found.transpose()?,
    };
    if let Some(root) = root {
        root.keep_alive();
    }
    if selection.has(Group::Quick) {
        summary.check("check", workspace("check", ["--all-targets"]));
        quick::tests()?.into_iter().for_each(|test| summary.cargo_test("quick", test));
    }
    match prepare(&selection, root) {
        Ok(Some(nextest)) => run_tests(&selection, &nextest, root, &mut summary),
        Ok(None) => summary.merge(lint(&selection)),
        Err(failure) => summary.fail("preparation", &failure),
    }
    summary.report()
}

impl<'a> Selection<'a> {
    fn parse(names: &[String], filters: &'a [String]) -> Result<Self, Failure> {
        let group = |name: &String| match name.as_str() {
            "lint" => Ok(Group::Lint),
            "unit" => Ok(Group::Unit),
            "sim" => Ok(Group::Sim),
            "netns" => Ok(Group::Netns),
            "long" => Ok(Group::Long),
            "platforms" => Ok(Group::Platforms),
            "quick" => Ok(Group::Quick),
            _ => Err(Failure::Usage(format!(
                "there is no test group `{name}`: use lint, unit, sim, netns, long, platforms or quick"
            ))),
        };
        let groups = match (names, filters) {
            ([], []) => vec![Group::Lint, Group::Unit, Group::Sim, Group::Netns],
            ([], _) => {
                return Err(Failure::Usage("name a group before `--`: `test netns -- roaming`".into()));
            }
            _ => names.iter().map(group).collect::<Result<_, _>>()?,
        };
        Ok(Self { groups, filters })
    }

    fn has(&self, group: Group) -> bool {
        self.groups.contains(&group)
    }

    /// Whether the group is selected without filters, and so with its additional steps.
    fn has_all_of(&self, group: Group) -> bool {
        self.has(group) && self.filters.is_empty()
    }

    fn needs_root(&self) -> bool {
        self.has(Group::Netns) || self.has(Group::Long) || self.has(Group::Platforms)
    }

    fn needs_nextest(&self) -> bool {
        self.needs_root() || self.has(Group::Unit) || self.has(Group::Sim)
    }
}

/// Installs the missing programs while the tests are built. Returns `None` if no selected group uses nextest.
fn prepare<'a>(selection: &Selection<'a>, root: Option<Privilege>) -> Result<Option<Nextest<'a>>, Failure> {
    let install = || {
        if let Some(root) = root {
            packages::install_for_tests(root)?;
            tools::NODE.provide()?;
            tools::KUBECTL.provide()?;
            tools::HELM.provide()?;
            tools::K9S.provide()?;
            if selection.has(Group::Platforms) {
                packages::install(root, packages::FOR_PLATFORMS)?;
            }
        }
        if selection.needs_nextest() {
            tools::NEXTEST.provide()?;
        }
        if selection.has(Group::Lint) {
            tools::DENY.provide()?;
            tools::MDBOOK.provide()?;
            tools::LYCHEE.provide()?;
        }
        Ok(())
    };
    if !selection.needs_nextest() {
        return install().map(|()| None);
    }
    thread::scope(|scope| {
        let installation = scope.spawn(install);
        nextest::build()?;
        if selection.has(Group::Netns) {
            portable::build()?;
        }
        installation.join().expect("the installation does not panic")
    })?;
    Nextest::new(selection.filters).map(Some)
}

fn run_tests(
    selection: &Selection<'_>,
    nextest: &Nextest<'_>,
    root: Option<Privilege>,
    summary: &mut Summary,
) {
    thread::scope(|scope| {
        let idle = scope.spawn(|| compute(selection, nextest));
        if selection.has(Group::Unit) {
            unit(nextest, summary);
        }
        if selection.has(Group::Netns) {
            summary.nextest("netns", nextest.command("netns", None, root));
        }
        summary.merge(idle.join().expect("no step panics"));
    });
    if selection.has_all_of(Group::Netns) {
        mixed_networks(nextest, root, summary);
    }
    if selection.has(Group::Long) {
        long(nextest, root, summary);
    }
    if selection.has(Group::Platforms) {
        platforms::run(nextest, root, summary);
    }
}

/// Runs the unit tests, except those whose Debian packages are missing.
fn unit(nextest: &Nextest<'_>, summary: &mut Summary) {
    let missing = packages::missing_for_tests();
    let mut filter = "all()".to_owned();
    for (package, tests) in UNIT_TEST_PACKAGES.iter().filter(|(package, _)| missing.contains(package)) {
        summary
            .skip(tests, &format!("the Debian package {package} is missing, and installing it needs root"));
        filter += &format!(" & not ({tests})");
    }
    summary.nextest("unit", nextest.command("unit", Some(&filter), None));
}

/// Runs the steps whose results do not depend on the machine's load, in the processor time that other tests leave.
fn compute(selection: &Selection<'_>, nextest: &Nextest<'_>) -> Summary {
    let mut summary = Summary::default();
    if selection.has(Group::Sim) {
        summary.nextest("sim", when_idle(&nextest.command("sim", None, None)));
    }
    summary.merge(lint(selection));
    if selection.has_all_of(Group::Unit) {
        summary.cargo_test("doctests", when_idle(&workspace("test", ["--no-fail-fast", "--doc"])));
    }
    summary
}

fn lint(selection: &Selection<'_>) -> Summary {
    let mut summary = Summary::default();
    if !selection.has(Group::Lint) {
        return summary;
    }
    summary.check("fmt", when_idle(&cargo(["fmt", "--all", "--check"])));
    documents::check(&mut summary);
    // The check `advisories` is left out: its result changes without a change of ours.
    let mut deny = tools::command("cargo-deny");
    deny.args(["--workspace", "--locked", "check", "--hide-inclusion-graph", "bans", "licenses", "sources"]);
    summary.check("deny", when_idle(&deny));
    summary.check("clippy", when_idle(&workspace("clippy", ["--all-targets", "--", "--deny", "warnings"])));
    summary
        .check("clippy portable", when_idle(portable::command("clippy").args(["--", "--deny", "warnings"])));
    let mut doc = workspace("doc", ["--no-deps"]);
    summary.check("doc", when_idle(doc.env("RUSTDOCFLAGS", "--deny warnings")));
    summary
}

/// Runs the tests of mixed networks if a format has changed since they last passed.
fn mixed_networks(nextest: &Nextest<'_>, root: Option<Privilege>, summary: &mut Summary) {
    const STEP: &str = "mixed networks";
    let Some(fingerprint) = Fingerprint::untested() else { return };
    println!("\nA format may have changed: testing networks with the oldest supported version.");
    if let Err(failure) = formats::build_oldest() {
        return summary.fail(STEP, &failure);
    }
    let filter = format!("binary({})", formats::PROGRAM);
    if summary.nextest(STEP, nextest.command("long", Some(&filter), root))
        && let Err(failure) = fingerprint.save()
    {
        summary.fail(STEP, &failure);
    }
}

/// Runs the tests in modules called `long`, and the simulator with many seeds.
fn long(nextest: &Nextest<'_>, root: Option<Privilege>, summary: &mut Summary) {
    if let Err(failure) = formats::build_oldest() {
        summary.fail("the oldest version", &failure);
    }
    summary.nextest("long netns", nextest.command("long", Some(IN_NAMESPACES), root));
    let mut simulated = nextest.command("long", Some(&format!("not {IN_NAMESPACES}")), None);
    simulated.env("HOPMESH_SIM_SEEDS", LONG_SEEDS);
    summary.nextest("long sim", simulated);
}
