//! `hopmesh share`.

fn main() -> std::process::ExitCode {
    sdk::run(sdk::parse::<share::ShareCommand>().run())
}
