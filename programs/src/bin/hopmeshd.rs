//! The program `hopmeshd`. See `daemon`.

#[global_allocator]
static ALLOCATOR: daemon::Allocator = daemon::Allocator;

fn main() -> std::process::ExitCode {
    daemon::main()
}
