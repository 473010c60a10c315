//! `hopmesh open`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    sdk::run(share::OpenCommand::parse().run())
}
