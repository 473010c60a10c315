//! The program behind `hopmesh hub`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    sdk::run(hub::HubCommand::parse().run())
}
