//! The program `hopmesh-nsm`. Its modules and commands are in `lib.rs`, so that the fuzz targets
//! can use them.

fn main() -> std::process::ExitCode {
    nsm::main()
}
