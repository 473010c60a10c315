//! Builds all test programs at once, and runs them by ring.
//!
//! Cargo selects the features of a dependency for all packages that are built together. Building only some packages
//! therefore compiles most dependencies again, so that a separate `cargo test` for each ring would repeat most of the
//! work.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use crate::privilege::Privilege;
use crate::process::{Failure, WHEN_IDLE, announce, not_started, output, words, workspace};
use crate::tally::TestCounts;

/// The environment variables that sudo preserves for test programs.
const KEPT: &str =
    "--preserve-env=HOPMESH_BIN,HOPMESH_OLDEST_BIN,HOPMESH_POWER_CUTS,HOPMESH_SIM_SEEDS,CARGO,CI";

/// A compiled test program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Program {
    /// The folder of its package, which is its working directory.
    pub(crate) folder: PathBuf,
    /// The name of its target, such as `walk` for `tests/walk.rs`.
    pub(crate) name: String,
    path: PathBuf,
}

/// The results of a build.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Built {
    pub(crate) programs: Vec<Program>,
    /// The path of the `hopmesh` binary.
    pub(crate) hopmesh: PathBuf,
}

/// Builds all test programs and binaries of the workspace.
///
/// # Errors
/// If the build fails.
pub(crate) fn build() -> Result<Built, Failure> {
    // `cargo test --no-run` would omit the binaries of packages without integration tests.
    let mut command = workspace(
        "build",
        ["--profile=test", "--bins", "--tests", "--examples", "--message-format=json-render-diagnostics"],
    );
    announce(&words(&command));
    let told = output(&mut command).ok_or_else(|| Failure::Failed("cannot build the tests".to_owned()))?;
    Ok(Built::read(&told))
}

impl Built {
    /// Parses cargo's messages, one per line (<https://doc.rust-lang.org/cargo/reference/external-tools.html>).
    fn read(messages: &str) -> Self {
        let mut built = Self::default();
        for line in messages.lines() {
            let (Some(path), Some(manifest)) = (text(line, "executable"), text(line, "manifest_path")) else {
                continue;
            };
            let name = line.split_once(r#""target":"#).and_then(|(_, target)| text(target, "name"));
            let name = name.unwrap_or_default().to_owned();
            // Targets have a field `test` too: whether they contain tests.
            let profile = line.split_once(r#""profile":{"#).and_then(|(_, rest)| rest.split_once('}'));
            if profile.is_some_and(|(profile, _)| profile.contains(r#""test":true"#)) {
                let folder = Path::new(manifest).parent().unwrap_or(Path::new(".")).to_owned();
                built.programs.push(Program { folder, name, path: path.into() });
            } else if name == "hopmesh" {
                built.hopmesh = path.into();
            }
        }
        built
    }
}

/// The string value of a key in a JSON object. Does not handle escaped characters, which do not occur in the paths of a
/// repository.
fn text<'a>(json: &'a str, key: &str) -> Option<&'a str> {
    let (_, rest) = json.split_once(&format!(r#""{key}":""#))?;
    rest.split_once('"').map(|(text, _)| text)
}

/// Tests in modules with this name take minutes and rarely fail. Only `cargo xtask test long` runs them.
pub(crate) const LONG_TESTS: &str = "long::";

impl Program {
    /// The ring that the program belongs to.
    pub(crate) fn ring(&self) -> &'static str {
        match self.folder.file_name().and_then(OsStr::to_str) {
            Some("netns-tests") => "netns",
            Some("sim") => "sim",
            _ if self.folder.ends_with("addons/hub/sim") || self.folder.ends_with("addons/work/sim") => "sim",
            _ => "unit",
        }
    }

    /// Whether it has tests in a module called `long`. A program that cannot list its tests counts, so that it fails
    /// when it runs.
    pub(crate) fn has_long_tests(&self) -> bool {
        let listed = output(Command::new(&self.path).args(["--list", "--format=terse", LONG_TESTS]));
        listed.is_none_or(|tests| tests.contains(LONG_TESTS))
    }

    /// Whether its tests use sockets and real time: those of the ring netns, of NSM's transport, and of the root package.
    /// All others only compute, so the machine's load cannot change their result.
    pub(crate) fn uses_real_time(&self) -> bool {
        self.ring() == "netns"
            || self.folder.ends_with("addons/nsm/protocol")
            || self.folder.join("Cargo.lock").exists()
    }
}

/// The result of one program.
pub(crate) struct ProgramResult<'a> {
    pub(crate) program: &'a Program,
    pub(crate) counts: TestCounts,
    pub(crate) is_success: bool,
    /// The names of the tests that failed.
    pub(crate) failed: Vec<String>,
}

/// Runs test programs.
pub(crate) struct Runner<'a> {
    pub(crate) hopmesh: &'a Path,
    pub(crate) privilege: Option<Privilege>,
}

impl Runner<'_> {
    /// Runs programs in their order, several at a time.
    pub(crate) fn run_all<'p>(&self, programs: &[&'p Program], at_a_time: usize) -> Vec<ProgramResult<'p>> {
        let waiting = Mutex::new(programs.iter());
        let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
        let work = || {
            std::iter::from_fn(next)
                .map(|program| self.run(program, &["--skip", LONG_TESTS]))
                .collect::<Vec<_>>()
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..at_a_time).map(|_| scope.spawn(work)).collect();
            threads.into_iter().flat_map(|thread| thread.join().expect("`run` does not panic")).collect()
        })
    }

    /// Runs a program and prints its output at the end, so that the output of parallel programs is not mixed.
    pub(crate) fn run<'p>(&self, program: &'p Program, arguments: &[&str]) -> ProgramResult<'p> {
        let wrapper: &[&str] = match self.privilege {
            Some(Privilege::Sudo) if program.ring() == "netns" => &["sudo", KEPT, "--"],
            Some(_) | None if program.uses_real_time() => &["env"],
            Some(_) | None => &WHEN_IDLE,
        };
        let mut command = Command::new(wrapper[0]);
        command.args(&wrapper[1..]).arg(&program.path).args(arguments).current_dir(&program.folder);
        command.env("HOPMESH_BIN", self.hopmesh).env("CARGO_MANIFEST_DIR", &program.folder);
        command.env_remove("RUST_BACKTRACE").env_remove("RUST_LIB_BACKTRACE").stdin(Stdio::null());
        let began = Instant::now();
        let (text, errors, is_success) = match command.output() {
            Ok(done) => (done.stdout, done.stderr, done.status.success()),
            Err(error) => (vec![], not_started(&command, &error).to_string().into_bytes(), false),
        };
        let (text, errors) = (String::from_utf8_lossy(&text), String::from_utf8_lossy(&errors));
        let folder = program.folder.file_name().unwrap_or_default().to_string_lossy();
        println!("\n     Ran {folder}: {} in {} s\n{text}{errors}", program.name, began.elapsed().as_secs());
        let mut counts = TestCounts::default();
        text.lines().for_each(|line| counts.read(line));
        let failed = text.lines().filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
        ProgramResult { program, counts, is_success, failed: failed.map(str::to_owned).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cargo_tells_programs_by_package_and_target() {
        let messages = concat!(
            r#"{"reason":"compiler-artifact","manifest_path":"/c/wire/Cargo.toml","target":{"kind":["lib"],"name":"wire","doctest":true,"test":true},"profile":{"opt_level":"1","test":false},"executable":null}"#,
            "\n",
            r#"{"reason":"compiler-artifact","manifest_path":"/c/wire/Cargo.toml","target":{"kind":["lib"],"name":"wire","doctest":true,"test":true},"profile":{"opt_level":"1","test":true},"executable":"/c/t/wire-1"}"#,
            "\n",
            r#"{"reason":"compiler-artifact","manifest_path":"/c/Cargo.toml","target":{"kind":["bin"],"name":"hopmesh","doctest":false,"test":true},"profile":{"opt_level":"1","test":false},"executable":"/c/t/hopmesh"}"#,
            "\n",
            r#"{"reason":"build-finished","success":true}"#,
        );
        let wire = Program { folder: "/c/wire".into(), name: "wire".into(), path: "/c/t/wire-1".into() };
        assert_eq!(Built::read(messages), Built { programs: vec![wire], hopmesh: "/c/t/hopmesh".into() });
    }
}
