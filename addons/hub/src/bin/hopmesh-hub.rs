//! The program behind `hopmesh hub`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    program::run(hub::HubCommand::parse().run())
}
