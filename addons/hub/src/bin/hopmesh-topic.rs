//! The program behind `hopmesh topic`.

fn main() -> std::process::ExitCode {
    sdk::run(sdk::parse::<hub::TopicCommand>().run())
}
