//! The program behind `hopmesh hub`.

fn main() -> std::process::ExitCode {
    sdk::run(sdk::parse::<hub::HubCommand>().run())
}
