//! `cargo xtask test`: the tests of the VPN, or the named groups.
//!
//! 1. Builds all tests once, and meanwhile installs the programs that the selected ones need.
//! 2. Runs the unit tests and those in namespaces, which use real time. `.config/nextest.toml`
//!    schedules them.
//! 3. Meanwhile runs the simulators, clippy and the doctests at idle priority. They only compute,
//!    so load cannot fail them.
//! 4. Runs `doc`, `mixed`, `long`, `long-sim`, `seeds`, `platforms` and `soak` on request.
//!
//! All steps run even if one fails. The last line of the output is the number of passed and failed
//! tests.

pub(crate) mod add_on;
mod documents;
mod lint;
mod nextest;
mod oldest;
mod platforms;
mod portable;
mod quick;
mod scripts;
mod selection;
mod summary;

use std::thread;

use crate::privilege::Privilege;
use crate::process::{Failure, when_idle, workspace};
use crate::setup::{packages, tools};
use nextest::Nextest;
use selection::{Group, Selection};
use summary::Summary;

/// Number of seeds of each kind for the group `seeds`.
const SEEDS: &str = "3000";
/// Selects the tests of `long` that need root.
const IN_NAMESPACES: &str = "package(/-netns-tests$/)";
/// Selects its other tests, which build packages.
const OF_PACKAGES: &str = "package(xtask)";

/// Runs the named groups, or all tests of the VPN.
///
/// # Errors
/// If the arguments are invalid, or a named group needs root and cannot get it. Otherwise if
/// something failed, after printing the summary.
pub(crate) fn run(arguments: &[String]) -> Result<(), Failure> {
    let mut parts = arguments.splitn(2, |argument| argument == "--");
    let names = parts.next().unwrap_or_default();
    let mut selection = Selection::parse(names, parts.next().unwrap_or_default())?;
    let mut summary = Summary::default();
    let root = match selection
        .needs_root()
        .then(|| Privilege::find("testing in network namespaces"))
    {
        Some(Err(failure)) if selection.is_default => {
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
        quick::tests()?
            .into_iter()
            .for_each(|test| summary.cargo_test("quick", test));
    }
    if selection.has(Group::Doc) {
        let mut doc = workspace("doc", ["--no-deps"]);
        doc.env("RUSTDOCFLAGS", "--deny warnings");
        summary.check("doc", doc);
    }
    match prepare(&selection, root) {
        Ok(Some(nextest)) => run_tests(&selection, &nextest, root, &mut summary),
        Ok(None) => summary.merge(lint::run(&selection)),
        Err(failure) => summary.fail("preparation", &failure),
    }
    if !selection.filters.is_empty() && summary.is_empty() {
        let advice = "no test of these groups matches; those of an add-on are in its own group, \
            such as `hub`";
        summary.fail("selection", &Failure::Failed(advice.into()));
    }
    summary.report()
}

/// Installs the missing programs while the tests are built. Returns `None` if no selected group
/// uses nextest.
fn prepare<'a>(
    selection: &Selection<'a>,
    root: Option<Privilege>,
) -> Result<Option<Nextest<'a>>, Failure> {
    if !selection.needs_nextest() {
        return install(selection, root).map(|()| None);
    }
    thread::scope(|scope| {
        // The build may take many more minutes, so a failure is also reported at once.
        let installation = scope.spawn(|| {
            install(selection, root).inspect_err(|failure| eprintln!("xtask: {failure}"))
        });
        nextest::build()?;
        installation
            .join()
            .expect("the installation does not panic")
    })?;
    Nextest::new(selection.filters).map(Some)
}

fn install(selection: &Selection<'_>, root: Option<Privilege>) -> Result<(), Failure> {
    if let Some(root) = root {
        packages::UNIT.provide(root)?;
        packages::LAB.provide(root)?;
        tools::NODE.provide()?;
        for add_on in &selection.add_ons {
            add_on.provide(root)?;
        }
        if selection.has(Group::Long) {
            packages::LONG.provide(root)?;
        }
        if selection.has(Group::Platforms) {
            packages::PLATFORMS.provide(root)?;
        }
    }
    if selection.needs_nextest() {
        tools::NEXTEST.provide()?;
    }
    if selection.has(Group::Lint) {
        tools::DENY.provide()?;
        tools::MDBOOK.provide()?;
        tools::LYCHEE.provide()?;
        scripts::TOOLS.iter().try_for_each(tools::Tool::provide)?;
    }
    Ok(())
}

fn run_tests(
    selection: &Selection<'_>,
    nextest: &Nextest<'_>,
    root: Option<Privilege>,
    summary: &mut Summary,
) {
    // The portable daemon's crates compile one after the other, so the unit tests run beside them.
    thread::scope(|scope| {
        let portable = scope.spawn(|| {
            if selection.has(Group::Netns) {
                portable::build()
            } else {
                Ok(())
            }
        });
        if let Some(filter) = selection.filter(Group::Unit) {
            unit(selection, nextest, &filter, summary);
        }
        if let Err(failure) = portable.join().expect("the build does not panic") {
            summary.fail("build portable", &failure);
        }
    });

    thread::scope(|scope| {
        let idle = scope.spawn(|| compute(selection, nextest));
        if let Some(filter) = selection.filter(Group::Netns) {
            summary.nextest("netns", nextest.command("netns", Some(&filter), root));
        }
        summary.merge(idle.join().expect("no step panics"));
    });

    if selection.has(Group::Mixed) {
        mixed_networks(nextest, root, summary);
    }
    if selection.has(Group::Long) {
        long(nextest, root, summary);
    }
    if selection.has(Group::LongSim) {
        let filter = format!("not ({IN_NAMESPACES} | {OF_PACKAGES})");
        summary.nextest("long-sim", nextest.command("long", Some(&filter), None));
    }
    if selection.has(Group::Seeds) {
        let mut seeds = nextest.command("seeds", None, None);
        seeds.env("HOPMESH_SIM_SEEDS", SEEDS);
        summary.nextest("seeds", seeds);
    }
    if selection.has(Group::Platforms) {
        platforms::run(nextest, root, summary);
    }
    if selection.has(Group::Soak) {
        summary.nextest("soak", nextest.command("soak", None, root));
    }
}

/// Runs the unit tests. Those that need other programs run only if these are installed.
fn unit(selection: &Selection<'_>, nextest: &Nextest<'_>, filter: &str, summary: &mut Summary) {
    let missing = packages::UNIT.missing();
    let command = if missing.is_empty() || !selection.has(Group::Unit) {
        nextest.command("unit", Some(filter), None)
    } else {
        let reason = format!(
            "`cargo xtask test` installs the missing packages as root: {}",
            missing.join(" ")
        );
        summary.skip("the unit tests that need other programs", &reason);
        nextest.without_ignored("unit", Some(filter), None)
    };
    summary.nextest("unit", command);
}

/// Runs the steps whose results do not depend on the machine's load, in the processor time that
/// other tests leave.
fn compute(selection: &Selection<'_>, nextest: &Nextest<'_>) -> Summary {
    let mut summary = Summary::default();
    if let Some(filter) = selection.filter(Group::Sim) {
        let sim = if selection.has(Group::Sim) {
            nextest.command("sim", Some(&filter), None)
        } else {
            // Not every add-on has a simulator.
            nextest.optional("sim", Some(&filter), None)
        };
        summary.nextest("sim", when_idle(&sim));
    }
    summary.merge(lint::run(selection));
    if selection.has_all_of(Group::Unit) {
        summary.cargo_test(
            "doctests",
            when_idle(&workspace("test", ["--no-fail-fast", "--doc"])),
        );
    }
    summary
}

/// Runs the part of `long` in which the oldest supported version runs next to this one.
fn mixed_networks(nextest: &Nextest<'_>, root: Option<Privilege>, summary: &mut Summary) {
    const STEP: &str = "mixed networks";
    if let Err(failure) = oldest::build() {
        return summary.fail(STEP, &failure);
    }
    let filter = format!("binary({})", oldest::PROGRAM);
    summary.nextest(STEP, nextest.command("long", Some(&filter), root));
}

/// Runs the tests of real programs in modules called `long`.
fn long(nextest: &Nextest<'_>, root: Option<Privilege>, summary: &mut Summary) {
    if let Err(failure) = oldest::build() {
        summary.fail("the oldest version", &failure);
    }
    summary.nextest(
        "long netns",
        nextest.command("long", Some(IN_NAMESPACES), root),
    );
    let packages = nextest.command("long", Some(OF_PACKAGES), None);
    summary.nextest("long packages", packages);
}
