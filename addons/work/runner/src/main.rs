//! `hopmesh-work-runner`: runs the pods of `hopmesh-work`, as root.
//!
//! ```text
//! server ─▶ check ─▶ pods ─▶ network, fence, offer
//!                     └─▶ supervisor ─ Runtime ─▶ systemd (sandbox, launch), podman (images)
//! ```
//!
//! Must never: trust a request, or open a path that a pod can change.

mod fence;
mod images;
mod launch;
mod libpod;
mod limits;
mod name;
mod network;
mod offer;
mod podman;
mod pods;
mod registry;
mod sandbox;
mod server;
mod stream;
mod supervisor;
mod systemd;

use std::process::ExitCode;

use clap::Parser;

/// The installed path of this program, also inside a sandbox.
const PROGRAM: &str = "/usr/bin/hopmesh-work-runner";

/// Run the replicas of workloads; normally started by hopmesh-work-runner.socket
#[derive(Parser)]
#[command(version)]
enum Command {
    /// Answer requests on the listening socket that is standard input
    Serve,
    /// Stop all replicas on this machine, after the units of hopmesh-work have been stopped
    Stop,
    #[command(hide = true)]
    Fence { network: String, pod: String },
    #[command(hide = true)]
    Launch { command: Option<String> },
}

fn main() -> ExitCode {
    match sdk::parse() {
        Command::Serve => sdk::run(sdk::serve(server::serve())),
        Command::Stop => sdk::run(pods::stop_all()),
        Command::Fence { network, pod } => {
            sdk::run(async { fence::guard(&name::Name::new(&network, &pod)?) })
        }
        Command::Launch { command } => launch::run(command.as_deref()),
    }
}
