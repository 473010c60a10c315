//! `hopmesh open`.

fn main() -> std::process::ExitCode {
    sdk::run(sdk::parse::<share::OpenCommand>().run())
}
