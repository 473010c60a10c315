//! `hopmeshd` with the network code of Windows and macOS, for the tests in
//! `netns-tests/tests/host/portable.rs`. It is an example so that its build does not replace the
//! ordinary `hopmeshd`.

fn main() -> std::process::ExitCode {
    daemon::main()
}
