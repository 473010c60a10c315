//! The program behind `hopmesh topic`.

use clap::Parser;

fn main() -> std::process::ExitCode {
    program::run(hub::TopicCommand::parse().run())
}
