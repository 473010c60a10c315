//! The program behind `hopmesh topic`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    sdk::run(hub::TopicCommand::parse().run())
}
