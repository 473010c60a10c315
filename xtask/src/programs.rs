//! Builds all test programs at once, and runs them by ring.
//!
//! Cargo selects the features of a dependency for all packages that are built together. Building only some packages
//! therefore compiles most dependencies again, so that a separate `cargo test` for each ring would repeat most of the
//! work.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use crate::privilege::Privilege;
use crate::process::{Failure, announce, cargo, not_started, output, words};
use crate::tally::TestCounts;

/// The environment variables that sudo preserves for test programs.
const KEPT: &str = "--preserve-env=HOPMESH_BIN,HOPMESH_SIM_SEEDS,CARGO,CI";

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
    let mut command =
        cargo(["test", "--workspace", "--locked", "--no-run", "--message-format=json-render-diagnostics"]);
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

/// Programs that share a limit on how many run in parallel.
pub(crate) struct Lane<'a> {
    pub(crate) programs: Vec<&'a Program>,
    pub(crate) at_a_time: usize,
    pub(crate) privilege: Option<Privilege>,
    /// Whether the programs only compute, so that they can wait while programs of other lanes need a core.
    pub(crate) is_patient: bool,
}

impl Program {
    /// Runs the program and prints its output at the end, so that the output of parallel programs is not mixed.
    fn run(&self, lane: &Lane<'_>, hopmesh: &Path) -> ProgramResult {
        let mut line: Vec<&OsStr> = vec![];
        if lane.is_patient {
            line.extend(["nice", "-n", "19"].map(OsStr::new));
        }
        if let Some(Privilege::Sudo) = lane.privilege {
            line.extend(["sudo", KEPT, "--"].map(OsStr::new));
        }
        line.extend([self.path.as_os_str(), OsStr::new("--skip"), OsStr::new(LONG_TESTS)]);
        let (program, arguments) = line.split_first().expect("it contains at least the path");
        let mut command = Command::new(program);
        command.args(arguments);
        command.current_dir(&self.folder).env("HOPMESH_BIN", hopmesh).env("CARGO_MANIFEST_DIR", &self.folder);
        command.env_remove("RUST_BACKTRACE").env_remove("RUST_LIB_BACKTRACE");
        let began = Instant::now();
        let done = command.stdin(Stdio::null()).output().map_err(|error| not_started(&command, &error))?;
        let text = String::from_utf8_lossy(&done.stdout);
        let mut tally = TestCounts::default();
        text.lines().for_each(|line| tally.read(line));
        let folder = self.folder.file_name().unwrap_or_default().to_string_lossy();
        println!(
            "\n     Ran {folder}: {} in {} s\n{text}{}",
            self.name,
            began.elapsed().as_secs(),
            String::from_utf8_lossy(&done.stderr)
        );
        Ok((tally, done.status.success()))
    }
}

/// The results that a program printed and whether it succeeded, or why it did not start.
pub(crate) type ProgramResult = Result<(TestCounts, bool), Failure>;

/// Runs the programs of all lanes in parallel, and returns their results.
pub(crate) fn run_all(lanes: &[Lane<'_>], hopmesh: &Path) -> Vec<(String, ProgramResult)> {
    let outcomes = Mutex::new(vec![]);
    std::thread::scope(|scope| {
        for lane in lanes {
            let waiting = Arc::new(Mutex::new(lane.programs.iter().collect::<VecDeque<_>>()));
            for _ in 0..lane.at_a_time {
                let (waiting, outcomes) = (waiting.clone(), &outcomes);
                let next = move || waiting.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
                scope.spawn(move || {
                    while let Some(program) = next() {
                        let outcome = program.run(lane, hopmesh);
                        let mut outcomes = outcomes.lock().unwrap_or_else(PoisonError::into_inner);
                        outcomes.push((program.name.clone(), outcome));
                    }
                });
            }
        }
    });
    outcomes.into_inner().unwrap_or_else(PoisonError::into_inner)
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
