//! Builds all tests once, and runs them with cargo-nextest.
//!
//! Cargo selects the features of a dependency for all packages that are built together, so a
//! separate build for each group would repeat most of the work. nextest gets a description of the
//! one build instead. It then never calls cargo, so it can run as root, and beside a cargo that
//! holds the lock of the target directory.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::privilege::Privilege;
use crate::process::{Failure, cargo, checkout, run, run_step, unusable, workspace};
use crate::setup::tools;

/// The description of the workspace, in the folder of [`Nextest`].
const PACKAGES: &str = "packages.json";
/// The list of test programs, in the same folder.
const PROGRAMS: &str = "programs.json";

/// Builds all test programs and binaries of the workspace.
///
/// # Errors
/// If the build fails.
pub(super) fn build() -> Result<(), Failure> {
    // nextest's own build would omit the binaries of packages without integration tests.
    run_step(
        "build",
        workspace(
            "build",
            ["--profile=test", "--bins", "--tests", "--examples"],
        ),
        |_| {},
    )
    .map_err(|_| Failure::Failed("cannot build the tests".into()))
}

/// Whether the tests that `cargo test` ignores run too.
#[derive(Clone, Copy)]
enum Ignored {
    Run,
    Skip,
}

/// The result of a run that selects no test.
#[derive(Clone, Copy)]
enum IfEmpty {
    Fail,
    Pass,
}

/// Runs the tests of a finished build.
pub(super) struct Nextest<'a> {
    folder: PathBuf,
    /// The user's arguments for every run.
    filters: &'a [String],
}

impl<'a> Nextest<'a> {
    /// Describes the result of [`build`].
    ///
    /// # Errors
    /// If cargo or nextest fails, or the description cannot be written.
    pub(super) fn new(filters: &'a [String]) -> Result<Self, Failure> {
        let folder = checkout().join("target/nextest");
        fs::create_dir_all(&folder).map_err(|error| unusable(&folder, &error))?;
        let create =
            |name| File::create(folder.join(name)).map_err(|error| unusable(&folder, &error));
        run(cargo(["metadata", "--format-version=1", "--locked"]).stdout(create(PACKAGES)?))?;
        let mut list = tools::command("cargo-nextest");
        list.args(["nextest", "list", "--locked", "--workspace"]);
        run(list
            .args(["--list-type=binaries-only", "--message-format=json"])
            .stdout(create(PROGRAMS)?))?;
        Ok(Self { folder, filters })
    }

    /// Creates the command that runs a profile of `.config/nextest.toml`. `filter` selects some of
    /// its tests. With `root`, they run as root.
    pub(super) fn command(
        &self,
        profile: &str,
        filter: Option<&str>,
        root: Option<Privilege>,
    ) -> Command {
        self.create(profile, filter, root, Ignored::Run, IfEmpty::Fail)
    }

    /// Like [`Nextest::command`], but the command succeeds if it selects no test.
    pub(super) fn optional(
        &self,
        profile: &str,
        filter: Option<&str>,
        root: Option<Privilege>,
    ) -> Command {
        self.create(profile, filter, root, Ignored::Run, IfEmpty::Pass)
    }

    /// Like [`Nextest::command`], without the tests that `cargo test` ignores.
    pub(super) fn without_ignored(
        &self,
        profile: &str,
        filter: Option<&str>,
        root: Option<Privilege>,
    ) -> Command {
        self.create(profile, filter, root, Ignored::Skip, IfEmpty::Fail)
    }

    fn create(
        &self,
        profile: &str,
        filter: Option<&str>,
        root: Option<Privilege>,
        ignored: Ignored,
        if_empty: IfEmpty,
    ) -> Command {
        let run_ignored = match ignored {
            Ignored::Run => "--run-ignored=all",
            Ignored::Skip => "--run-ignored=default",
        };
        let no_tests = match if_empty {
            // The user's filters may match tests in only one of several groups.
            _ if !self.filters.is_empty() => "--no-tests=warn",
            IfEmpty::Fail => "--no-tests=fail",
            IfEmpty::Pass => "--no-tests=pass",
        };

        let mut command = tools::command("cargo-nextest");
        command.args([
            "nextest",
            "run",
            "--color=never",
            "--profile",
            profile,
            run_ignored,
            no_tests,
        ]);
        command
            .arg("--cargo-metadata")
            .arg(self.folder.join(PACKAGES));
        command
            .arg("--binaries-metadata")
            .arg(self.folder.join(PROGRAMS));
        command.args(filter.map(|filter| format!("--filterset={filter}")));
        command.args(self.filters);

        if let Some(root) = root {
            command = root.elevate(command);
        }
        command.stdin(Stdio::null());
        command
    }
}
