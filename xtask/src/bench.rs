//! `cargo xtask bench`: measures the performance of Hopmesh, alone and compared with other
//! programs. It is not a test.

use std::process::Command;

use crate::privilege::Privilege;
use crate::process::{Failure, build_hopmesh, build_programs, cargo, run};
use crate::setup::{packages, tools};
use crate::test::add_on::{self, AddOn};

/// Runs the benchmarks of all crates, then compares the tunnels. If the first argument names a
/// measurement (`tunnels`, `paths`, `names`, `meeting`, that of an add-on, or one that
/// `netns-tests/bench --help` lists), runs only that one.
///
/// # Errors
/// If something cannot be built or run.
pub(crate) fn run_all(arguments: &[String]) -> Result<(), Failure> {
    if let Some((first, rest)) = arguments.split_first()
        && first == "meeting"
    {
        let example = ["--package", "hopmesh-sim", "--example", "meeting", "--"];
        return run(release("run").args(example).args(rest));
    }

    let privilege = Privilege::find("measuring in network namespaces")?;
    for packages in [packages::UNIT, packages::LAB, packages::BENCH] {
        packages.provide(privilege)?;
    }

    let name = arguments.first().map_or("-", String::as_str);
    let (program, arguments) = match add_on::ALL
        .iter()
        .find(|add_on| add_on.benchmark.name == name)
    {
        Some(add_on) => (build_for_add_on(add_on)?, &arguments[1..]),
        None => build_for_vpn(name, arguments)?,
    };
    let binary = build_hopmesh("release")?;

    let path = std::env::var("PATH").unwrap_or_default();
    let path = format!(
        "PATH={}:{path}:/usr/sbin:/sbin",
        tools::newest_tunnels().display()
    );
    // The variables go through `env`, because sudo clears the environment.
    let mut command = privilege.command("env");
    command.args([
        "-u",
        "RUST_BACKTRACE",
        &path,
        &format!("HOPMESH_BIN={}", binary.display()),
    ]);
    run(command.arg(binary.with_file_name(program)).args(arguments))
}

/// Builds the benchmark of an add-on and the programs that it runs. Returns the name of the
/// benchmark's program.
fn build_for_add_on(add_on: &AddOn) -> Result<String, Failure> {
    build_programs(add_on.benchmark.crates, "release")?;

    let package = format!("hopmesh-{}-netns-tests", add_on.name);
    let program = format!("bench-{}", add_on.benchmark.name);
    run(release("build").args(["--package", &package, "--bin", &program]))?;
    Ok(program)
}

/// Builds the program of a measurement of the VPN, and returns its name and its arguments. If
/// `name` is an option of a measurement, first runs the benchmarks of all crates.
fn build_for_vpn<'a>(
    name: &str,
    arguments: &'a [String],
) -> Result<(String, &'a [String]), Failure> {
    let (program, arguments) = match name {
        "paths" | "names" => (name, &arguments[1..]),
        "tunnels" => ("bench", &arguments[1..]),
        "--help" | "-h" => ("bench", arguments),
        "hop" => {
            run(release("build").args([
                "--package",
                "hopmesh-netns-tests",
                "--example",
                "forwarder",
            ]))?;
            ("bench", arguments)
        }
        option if option.starts_with('-') => {
            run(release("bench").args(["--workspace", "--exclude", "hopmesh-*netns-tests"]))?;
            ("bench", arguments)
        }
        _ => ("bench", arguments),
    };

    run(release("build").args(["--package", "hopmesh-netns-tests", "--bin", program]))?;
    Ok((program.to_owned(), arguments))
}

/// A cargo command with the profile of a release.
fn release(action: &str) -> Command {
    cargo([action, "--locked", "--profile", "release"])
}
