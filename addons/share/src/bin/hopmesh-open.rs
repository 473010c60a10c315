//! `hopmesh open`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    program::run(share::cli::OpenCommand::parse().run())
}
