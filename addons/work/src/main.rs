//! `hopmesh work`: the commands, and the agent that runs on each machine. `addons/work/README.md`
//! describes them for users.
//!
//! 1. `cli` sends a request, which `commands` answers. kubectl uses `calls` instead.
//! 2. `objects` puts the manifest into the `store`, and `records` publishes its head.
//! 3. Other agents fetch the manifest with `calls`.
//! 4. `reconcile` gives the planner a `view` of all records, and derives the `state` that people
//!    see.
//! 5. Each replica of this machine has a task in `pod`. It gets its `images`, `imports` and
//!    `volumes`, and `guest` keeps it on the mesh.
//! 6. `services` turns the `names` of all replicas into a `catalog` for DNS, cluster addresses and
//!    `node_ports`.
//! 7. Moves of `volumes` and `backups` take long, so each is an `operation` with progress.

mod access;
mod account;
mod agent;
mod authors;
mod backups;
mod calls;
mod catalog;
mod cli;
mod commands;
mod fallback;
mod feasibility;
mod guest;
mod images;
mod imports;
mod ingress;
mod internet;
mod isolation;
mod jobs;
mod lan;
mod limits;
mod mirror;
mod names;
mod node_ports;
mod objects;
mod offer;
mod operation;
mod pod;
mod program;
mod project;
mod pull;
mod reach;
mod reconcile;
mod records;
mod replacement;
mod report;
mod schedule;
mod services;
mod state;
mod store;
mod terms;
mod validation;
mod view;
mod volumes;
mod wires;

/// The name of the socket, the state directory and the namespace of records.
const PROGRAM: &str = "work";

fn main() -> std::process::ExitCode {
    sdk::run(sdk::parse::<cli::WorkCommand>().run())
}
