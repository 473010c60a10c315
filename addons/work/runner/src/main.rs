//! `hopmesh-work-runner`: runs the pods of `hopmesh-work`, as root.
//!
//! ```text
//! server ─▶ check ─▶ pods ─▶ network, fence, offer (disk), storage, volumes, shares
//!    ├─▶ attach       └─▶ supervisor ─▶ health (the rules), probe (dialogue)
//!    └─▶ transfer (jail)       └─ runtime ─▶ systemd (sandbox, launch), podman (specification, layer, images, registry, proxy, libpod)
//! ```
//!
//! Must never: trust a request, or open a path that a pod can change.

mod attach;
mod dialogue;
mod disk;
mod fence;
mod health;
mod images;
mod jail;
mod launch;
mod layer;
mod libpod;
mod limits;
mod name;
mod network;
mod offer;
mod podman;
mod pods;
mod probe;
mod proxy;
mod registry;
mod reservation;
mod resolver;
mod rootfs;
mod runtime;
mod sandbox;
mod seed;
mod server;
mod shares;
mod specification;
mod storage;
mod stream;
mod supervisor;
mod systemd;
mod task;
mod transfer;
mod version_0_2;
mod vetting;
mod volumes;
mod wires;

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
    #[command(hide = true)]
    Probe,
    #[command(hide = true)]
    Jail,
}

fn main() -> ExitCode {
    match sdk::parse() {
        Command::Serve => sdk::run(sdk::serve(server::serve())),
        Command::Stop => sdk::run(pods::stop_all()),
        Command::Fence { network, pod } => {
            sdk::run(async { fence::guard(&name::Name::new(&network, &pod)?) })
        }
        Command::Probe => sdk::run(dialogue::run()),
        Command::Jail => jail::run(),
        Command::Launch { command } => launch::run(command.as_deref()),
    }
}
