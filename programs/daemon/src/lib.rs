//! The daemon: runs a node of the library `hopmesh`, and serves its API.
//!
//! ```text
//!  commands, add-ons ─▶ control ─▶ grpc ─jobs─▶ daemon ⇄ hopmesh::engine::run
//!                                                ▲   │
//!                                         signals    └─▶ vwires, telemetry, supervisor, rego
//! ```
//!
//! [`main`] parses the arguments in `command`. A node starts in `launch`, and `daemon` extends the
//! library's control loop. `grpc` has one file for each service of the API.

mod command;
mod control;
mod control_thread;
mod daemon;
#[doc(hidden)]
pub mod fuzz;
mod grpc;
mod history;
mod launch;
mod local_proxy;
mod metrics;
mod rego;
mod reload;
mod ssh_client;
mod sso;
mod supervisor;
mod telemetry;
mod vwires;

/// The global allocator for the program.
pub use platform::allocator::Erasing as Allocator;

use std::io::{stderr, stdout};
use std::process::ExitCode;

/// Runs `hopmeshd` with the arguments and the standard streams of this process.
pub fn main() -> ExitCode {
    let run = || command::run(std::env::args_os(), &mut stdout(), &mut stderr());
    ExitCode::from(platform::service::host(run))
}
