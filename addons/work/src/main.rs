//! The program behind `hopmesh work`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    program::run(work::WorkCommand::parse().run())
}
