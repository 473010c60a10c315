//! Runs other programs, mostly cargo.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

/// Why a task failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The error has been printed already. Exit code 1.
    Reported,
    /// An error message. Exit code 1.
    Failed(String),
    /// An error in the command line. Exit code 2.
    Usage(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reported => Ok(()),
            Self::Failed(sentence) | Self::Usage(sentence) => f.write_str(sentence.trim_end()),
        }
    }
}

/// Creates a command for the cargo that runs this program.
pub(crate) fn cargo<const N: usize>(arguments: [&str; N]) -> Command {
    let mut command =
        plain_command(std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo")));
    command.args(arguments);
    if cfg!(target_os = "linux") {
        // rustc allocates with jemalloc, and is faster with huge pages.
        command.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    }
    command
}

/// Creates a command without the environment variables that would disturb builds and tests.
pub(crate) fn plain_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    // Backtraces slow down failing tests and cost a fifth of the CPU time in benchmarks. Enable
    // them manually if you need them.
    command
        .env_remove("RUST_BACKTRACE")
        .env_remove("RUST_LIB_BACKTRACE");
    // Cargo describes xtask itself in these variables. Some build scripts read them, and cargo
    // would build everything again after each change between `cargo` and `cargo xtask`.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"]
            .iter()
            .any(|prefix| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
        {
            command.env_remove(name);
        }
    }
    command
}

/// Creates a cargo command for all packages, with the features of a release. Commands with the
/// same selection share their builds.
pub(crate) fn workspace<const N: usize>(action: &str, arguments: [&str; N]) -> Command {
    let mut command = cargo([action, "--locked", "--workspace"]);
    command.args(arguments);
    command
}

/// The same command at a priority that gives way to every other process at once (`SCHED_IDLE`).
pub(crate) fn when_idle(command: &Command) -> Command {
    let mut idle = Command::new("chrt");
    idle.args(["--idle", "0"])
        .arg(command.get_program())
        .args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => idle.env(name, value),
            None => idle.env_remove(name),
        };
    }
    idle
}

/// Runs a command and passes its output through.
///
/// # Errors
/// If the command cannot be started or fails.
pub(crate) fn run(command: &mut Command) -> Result<(), Failure> {
    let status = command.status().map_err(|e| not_started(command, &e))?;
    if status.success() {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "`{}` failed ({status})",
        command_line(command)
    )))
}

/// Runs a command between a heading and its duration. Passes each line of its output, including
/// errors, to `read`.
///
/// # Errors
/// If the command cannot be started or fails.
pub(crate) fn run_step(
    step: &str,
    mut command: Command,
    mut read: impl FnMut(&str),
) -> Result<(), Failure> {
    announce(&format!("{step}: {}", command_line(&command)));
    let began = Instant::now();
    let mut start = || {
        let (reader, writer) = std::io::pipe()?;
        Ok((
            reader,
            command.stdout(writer.try_clone()?).stderr(writer).spawn()?,
        ))
    };
    let (reader, mut child) = start().map_err(|error| not_started(&command, &error))?;
    // The command holds the pipe open.
    drop(command);
    for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        println!("{line}");
        read(&line);
    }
    let status = child
        .wait()
        .map_err(|error| Failure::Failed(error.to_string()))?;
    println!("--- {step}: {} s", began.elapsed().as_secs());
    if status.success() {
        Ok(())
    } else {
        Err(Failure::Failed(status.to_string()))
    }
}

/// The standard output of a program; `None` if it fails.
pub(crate) fn output(command: &mut Command) -> Option<String> {
    let done = command.stderr(Stdio::inherit()).output().ok()?;
    done.status
        .success()
        .then(|| String::from_utf8_lossy(&done.stdout).into_owned())
}

/// The crates of `hopmesh` and `hopmeshd`.
pub(crate) const NODE_CRATES: &[&str] = &["hopmesh-programs"];

/// Builds `hopmesh` and `hopmeshd` with a cargo profile, and returns the path of `hopmesh`.
///
/// # Errors
/// If the build fails.
pub(crate) fn build_hopmesh(profile: &str) -> Result<PathBuf, Failure> {
    Ok(build_programs(NODE_CRATES, profile)?.join("hopmesh"))
}

/// Builds the binaries of crates with a cargo profile and returns their folder.
///
/// # Errors
/// If the build fails.
pub(crate) fn build_programs(packages: &[&str], profile: &str) -> Result<PathBuf, Failure> {
    let packages = packages.iter().flat_map(|package| ["--package", package]);
    run(cargo(["build", "--locked", "--bins", "--profile", profile]).args(packages))?;
    Ok(target_directory()?.join(profile_folder(profile)))
}

/// The name of the folder in which cargo puts the programs of a profile.
pub(crate) fn profile_folder(profile: &str) -> &str {
    if profile == "dev" { "debug" } else { profile }
}

/// Prints the beginning of a step.
pub(crate) fn announce(what: &str) {
    println!("\n=== {what}");
    // If standard output is closed, nobody can read the message anyway.
    let _ = std::io::stdout().flush();
}

/// The command line of a command, as a user would type it.
pub(crate) fn command_line(command: &Command) -> String {
    let program = PathBuf::from(command.get_program());
    let program = program.file_name().unwrap_or(command.get_program());
    let words = std::iter::once(program).chain(command.get_args());
    words
        .map(OsStr::to_string_lossy)
        .collect::<Vec<_>>()
        .join(" ")
}

/// Cargo's target directory, which depends on the environment and on `.cargo/config.toml`.
///
/// # Errors
/// If cargo does not report it.
pub(crate) fn target_directory() -> Result<PathBuf, Failure> {
    let mut command = cargo(["metadata", "--format-version", "1", "--no-deps", "--locked"]);
    let json = output(&mut command).unwrap_or_default();
    let quoted = json
        .split_once(r#""target_directory":""#)
        .and_then(|(_, rest)| rest.split_once('"'));
    let (path, _) = quoted.ok_or_else(|| {
        Failure::Failed("the output of `cargo metadata` contains no target directory".into())
    })?;
    Ok(PathBuf::from(path))
}

/// The top folder of the repository.
pub(crate) fn checkout() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("xtask is a folder of the workspace")
}

/// The error for a file or folder that cannot be used.
pub(crate) fn unusable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::Failed(format!("cannot use {}: {error}", path.display()))
}

fn not_started(command: &Command, error: &std::io::Error) -> Failure {
    Failure::Failed(format!(
        "`{}` cannot be run: {error}",
        command_line(command)
    ))
}
