//! `hopmesh find`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    sdk::run(share::FindCommand::parse().run())
}
