//! The program behind `hopmesh work`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    sdk::run(work::WorkCommand::parse().run())
}
