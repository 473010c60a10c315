//! `hopmesh find`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    program::run(share::cli::FindCommand::parse().run())
}
