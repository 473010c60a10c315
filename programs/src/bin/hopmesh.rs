//! The `hopmesh` program. See `cli`.

use std::process::ExitCode;

fn main() -> ExitCode {
    let screen = sdk::Screen::of_stdout();
    ExitCode::from(cli::run(
        std::env::args_os(),
        screen,
        &mut std::io::stdout(),
        &mut std::io::stderr(),
    ))
}
