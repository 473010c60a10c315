//! The program behind `hopmesh nsm`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    program::run(nsm::NsmCommand::parse().run())
}
