//! `cargo xtask bench`: measures the performance of Hopmesh, alone and compared with other programs. It is not a test.

use std::process::Command;

use crate::privilege::Privilege;
use crate::process::{Failure, build_hopmesh, build_programs, cargo, run};
use crate::setup::{packages, tools};

/// Runs the benchmarks of all crates, then compares the tunnels. If the first argument names a measurement (`tunnels`,
/// `paths`, `names`, or one that `netns-tests/bench --help` lists), runs only that one.
///
/// # Errors
/// If something cannot be built or run.
pub(crate) fn run_all(arguments: &[String]) -> Result<(), Failure> {
    let privilege = Privilege::find("measuring in network namespaces")?;
    for packages in [packages::UNIT, packages::LAB, packages::BENCH] {
        packages.provide(privilege)?;
    }
    let (program, arguments) = match arguments.first().map_or("-", String::as_str) {
        "paths" => {
            build_programs(&["hopmesh-share"], "release")?;
            ("paths", &arguments[1..])
        }
        "names" => ("names", &arguments[1..]),
        "tunnels" => ("bench", &arguments[1..]),
        "topics" => {
            build_programs(&["hopmesh-hub"], "release")?;
            ("bench", arguments)
        }
        "wires" => {
            build_programs(&["hopmesh-nsm", "hopmesh-nsm-vwire", "hopmesh-nsm-helper"], "release")?;
            ("bench", arguments)
        }
        "work" => {
            build_programs(&["hopmesh-work", "hopmesh-work-runner", "xtask"], "release")?;
            ("bench", arguments)
        }
        "hop" => {
            run(release("build").args(["--package", "hopmesh-netns-tests", "--example", "forwarder"]))?;
            ("bench", arguments)
        }
        option if option.starts_with('-') => {
            run(release("bench").args(["--workspace", "--exclude", "hopmesh-netns-tests"]))?;
            ("bench", arguments)
        }
        _ => ("bench", arguments),
    };
    let binary = build_hopmesh("release")?;
    run(release("build").args(["--package", "hopmesh-netns-tests", "--bin", program]))?;
    let path = std::env::var("PATH").unwrap_or_default();
    let path = format!("PATH={}:{path}:/usr/sbin:/sbin", tools::newest_tunnels().display());
    // The variables go through `env`, because sudo clears the environment.
    let mut command = privilege.command("env");
    command.args(["-u", "RUST_BACKTRACE", &path, &format!("HOPMESH_BIN={}", binary.display())]);
    run(command.arg(binary.with_file_name(program)).args(arguments))
}

/// A cargo command with the profile of a release.
fn release(action: &str) -> Command {
    cargo([action, "--locked", "--profile", "release"])
}
