//! The program behind `hopmesh nsm`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    sdk::run(nsm::NsmCommand::parse().run())
}
