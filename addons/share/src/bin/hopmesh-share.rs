//! `hopmesh share`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    program::run(share::cli::ShareCommand::parse().run())
}
