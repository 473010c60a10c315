//! `hopmesh work`: the commands, and the agent that runs on each machine. `addons/work/README.md` describes them for users.
//!
//! 1. `cli` sends a request, which `commands` answers. kubectl uses `calls` instead.
//! 2. `objects` puts the manifest into the `store`, and `records` publishes its head.
//! 3. Other agents fetch the manifest with `calls`.
//! 4. `reconcile` gives the planner a `view` of all records, and derives the state that people see.
//! 5. Each replica of this machine has a task in `pod`, and `guest` keeps it on the mesh.

mod access;
mod agent;
mod calls;
mod cli;
mod commands;
mod guest;
mod imports;
mod jobs;
mod limits;
mod mirror;
mod objects;
mod offer;
mod pod;
mod reconcile;
mod records;
mod store;
mod validation;
mod view;

/// The name of the socket, the state directory and the namespace of records.
const PROGRAM: &str = "work";

fn main() -> std::process::ExitCode {
    sdk::run(sdk::parse::<cli::WorkCommand>().run())
}
