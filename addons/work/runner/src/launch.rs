//! The first program in a sandbox, which already runs as the pod's user. It reads the command and
//! the variables from a file, because every user of the machine can read a unit's properties, and
//! systemd expands `$` and `%` in them.

use std::convert::Infallible;
use std::fs;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result};
use data_encoding::BASE64;
use work_model::Container;

/// The [`Container`] as JSON.
pub(crate) const FILE: &str = "/.container";
pub(crate) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin";
const DEFAULT_ENVIRONMENT: [(&str, &str); 4] = [
    ("PATH", PATH),
    ("HOME", "/tmp"),
    ("USER", "work"),
    ("LANG", "C.UTF-8"),
];
/// The link targets of `/etc/passwd` and `/etc/group`. A dynamic user's ID is not known before the
/// start, and PostgreSQL needs the user's name.
pub(crate) const ACCOUNTS: [&str; 2] = ["/dev/shm/.passwd", "/dev/shm/.group"];
/// The exit code that a shell uses for a missing command.
pub(crate) const NOT_FOUND: u8 = 127;

/// Replaces this process with the container's command, or with `command`, which is JSON in base64.
pub(crate) fn run(command: Option<&str>) -> ExitCode {
    let Err(error) = execute(command);
    eprintln!("error: {error:#}");
    NOT_FOUND.into()
}

fn execute(command: Option<&str>) -> Result<Infallible> {
    let container: Container = serde_json::from_slice(&fs::read(FILE)?)?;
    let line: Vec<String> = match command {
        Some(command) => serde_json::from_slice(&BASE64.decode(command.as_bytes())?)?,
        None => [container.command, container.arguments].concat(),
    };
    let (program, arguments) = line.split_first().context("the command is empty")?;
    let id = rustix::process::getuid().as_raw();
    let group = rustix::process::getgid().as_raw();
    fs::write(
        ACCOUNTS[0],
        format!("root:x:0:0::/:/bin/sh\nwork:x:{id}:{group}::/tmp:/bin/sh\n"),
    )?;
    fs::write(ACCOUNTS[1], format!("root:x:0:\nwork:x:{group}:\n"))?;
    let directory = container.directory.as_deref().unwrap_or("/tmp");
    std::env::set_current_dir(directory).with_context(|| format!("cannot enter {directory}"))?;

    let mut command = Command::new(program);
    command
        .args(arguments)
        .env_clear()
        .envs(DEFAULT_ENVIRONMENT);
    if rustix::process::ioctl_tiocsctty(std::io::stdin()).is_ok() {
        command.env("TERM", "xterm");
    }
    Err(command.envs(container.environment).exec()).with_context(|| format!("cannot run {program}"))
}
