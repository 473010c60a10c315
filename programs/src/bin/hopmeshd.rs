//! The program `hopmeshd`. See `daemon`.

fn main() -> std::process::ExitCode {
    daemon::main()
}
