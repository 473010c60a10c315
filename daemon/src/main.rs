//! The program `hopmeshd`. See `command`.

mod command;

use std::process::ExitCode;

fn main() -> ExitCode {
    ExitCode::from(command::run(std::env::args_os(), &mut std::io::stdout(), &mut std::io::stderr()))
}
