//! The `hopmesh` program. See `cli`.

use std::process::ExitCode;

fn main() -> ExitCode {
    ExitCode::from(cli::run(std::env::args_os(), &mut std::io::stdout(), &mut std::io::stderr()))
}
