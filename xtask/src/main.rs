//! The task runner: `cargo xtask up`, `join`, `test`, `bench`, `deb`, `dist` and `sign`. It needs
//! only cargo, so it has no dependencies.
//!
//! Must never: install, change or run anything that the command does not need. Commands that need
//! root run individually through sudo, and cargo itself always runs as the user.

mod bench;
mod deb;
mod dist;
mod node;
mod privilege;
mod process;
mod setup;
mod test;

use std::process::ExitCode;

use process::Failure;

const HELP: &str = "\
Usage: cargo xtask COMMAND

  up [ARGUMENTS]     builds hopmesh and runs `hopmesh up ARGUMENTS` as root
  join [ARGUMENTS]   builds hopmesh and runs `hopmesh join ARGUMENTS` as root, which asks for the invite
  test               installs the programs that the VPN's tests need, then runs these tests
  test GROUP...      unit, sim, netns: one kind of them; `test netns -- roaming` selects by name;
                     hub, nsm, share, work: the tests of an add-on;
                     lint: formatting, licences, linters, types, the book and links;
                     doc: rustdoc of all crates, for releases;
                     quick: compiles everything, and tests the packages that you have changed;
                     mixed: networks with the programs of the oldest supported version;
                     long: the slow tests of real programs, for releases;
                     long-sim: the slow simulations, for releases;
                     seeds: thousands of simulated networks with random faults, for releases;
                     platforms: builds for other systems, tested in emulators and containers;
                     soak: eight nodes for two hours, with several admins and with faults
  bench [ARGUMENTS]  runs the benchmarks, and compares Hopmesh with other tunnels;
                     `bench compare`: all comparisons with Tailscale, wireguard-go and Nebula;
                     `bench NAME`: one of the measurements in CONTRIBUTING.md
  deb [PACKAGE...]   builds the Debian packages and prints their paths;
                     `--profile release` takes longer, and gives smaller programs
  dist [PART...]     builds a release in target/dist: programs, packages, a container image, a bill of
                     materials and checksums; PART is x86_64, aarch64, armv7, windows, python or macos;
                     `--key FILE`: signs it with an OpenPGP secret key, and makes it an apt repository;
                     `--passphrase-file FILE`: does not ask for the key's passphrase
  sign FOLDER        signs a finished release, with the same two options

Example: cargo xtask up --network home
";

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let command = arguments.next().unwrap_or_default();
    let rest: Vec<String> = arguments.collect();
    let done = match command.as_str() {
        "up" | "join" => node::run(&command, &rest),
        "test" => test::run(&rest),
        "bench" => bench::run_all(&rest),
        "deb" => deb::build(&rest),
        "dist" => dist::build(&rest),
        "sign" => dist::sign(&rest),
        "help" | "--help" | "-h" => {
            print!("{HELP}");
            return ExitCode::SUCCESS;
        }
        "" => Err(Failure::Usage(format!("a command is missing\n\n{HELP}"))),
        unknown => Err(Failure::Usage(format!(
            "unknown command `{unknown}`\n\n{HELP}"
        ))),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure::Reported) => ExitCode::from(1),
        Err(failure) => {
            eprintln!("xtask: {failure}");
            ExitCode::from(if matches!(failure, Failure::Usage(_)) {
                2
            } else {
                1
            })
        }
    }
}
