//! The program `hopmeshd`. See `daemon`.

use std::process::ExitCode;

fn main() -> ExitCode {
    let run = || daemon::run(std::env::args_os(), &mut std::io::stdout(), &mut std::io::stderr());
    ExitCode::from(platform::service::host(run))
}
