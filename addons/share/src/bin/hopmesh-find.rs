//! `hopmesh find`.

fn main() -> std::process::ExitCode {
    sdk::run(sdk::parse::<share::FindCommand>().run())
}
