//! `hopmesh share`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    sdk::run(share::ShareCommand::parse().run())
}
