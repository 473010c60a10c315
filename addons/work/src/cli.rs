//! The command line. Each command is a request to the agent of this machine.

mod attach;
mod backup;
mod definition;
mod offer;
mod operation;
mod project;
mod quantity;
mod volumes;

use anyhow::Result;
use sdk::{Options, control, print_line};

use crate::commands::{Report, Request, Task};
use crate::project::Volumes;
use crate::replacement::name_for;
use crate::{PROGRAM, agent};
use definition::Definition;
use project::Selection;

/// Run programs on the machines of the network
#[derive(Debug, clap::Parser)]
#[command(name = "hopmesh-work", bin_name = "hopmesh work", version)]
pub(crate) struct WorkCommand {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Start a workload, or replace its definition
    Run {
        /// Its name in DNS
        name: String,
        #[command(flatten)]
        definition: Definition,
    },
    /// Run a command for each message of a topic
    On {
        /// MQTT topic filter
        topic: String,
        /// Name of the workload [default: on-TOPIC]
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        definition: Definition,
    },
    /// Start or update the services of a Compose file
    Up(Selection),
    /// Fetch the current images of a Compose file, for the next `up`
    Pull(Selection),
    /// Delete the services of a Compose file
    Down {
        #[command(flatten)]
        project: Selection,
        /// Also delete the project's volumes, with their data
        #[arg(long)]
        volumes: bool,
    },
    /// Show workloads, replicas and machines
    List,
    /// Print the output of replicas
    Logs(attach::Logs),
    /// Run a command in a replica
    Exec(attach::Exec),
    /// Change the number of replicas
    Scale {
        /// The workload
        name: String,
        /// The new number
        replicas: u32,
    },
    /// Replace the replicas of a workload, with the current images of its tags
    Restart {
        /// The workload
        name: String,
    },
    /// Show, export, import, move or delete volumes
    Volumes(volumes::Arguments),
    /// Copy volumes to another machine on a schedule, or show their copies
    Backup(backup::Backup),
    /// Bring volumes back from their copies
    Restore(backup::Restore),
    /// Delete a workload; its volumes remain
    Stop {
        /// The workload
        name: String,
    },
    /// Move the replicas and volumes of a machine to others
    Drain {
        /// Name of the machine
        node: String,
        /// Let it take replicas again
        #[arg(long)]
        undo: bool,
        /// Leave its volumes there, with their replicas
        #[arg(long, conflicts_with = "undo")]
        keep_volumes: bool,
    },
    /// Show which machines run a workload, and why the others do not
    Why {
        /// The workload
        name: String,
    },
    /// Let workloads use a share of this machine
    Offer(offer::Arguments),
    /// Print a configuration for kubectl
    Kubeconfig,
    /// Run the agent in the foreground, as its service does
    Agent,
}

impl WorkCommand {
    pub(crate) async fn run(self) -> Result<()> {
        let options = &self.options;
        let ask = |request| call(options, request);
        let follow = |task| operation::run(options, task);
        let Report { text, json } = match self.command {
            Command::Agent => return sdk::serve(agent::run(options)).await,
            Command::Logs(logs) => return logs.run(options).await,
            Command::Exec(exec) => return exec.run(options).await,
            Command::Run { name, definition } => {
                ask(Request::Run(name, definition.read(None)?)).await
            }
            Command::On {
                topic,
                name,
                definition,
            } => {
                let name = name.unwrap_or_else(|| name_for(&topic));
                ask(Request::Run(name, definition.read(Some(topic))?)).await
            }
            Command::Up(project) => project.up(options).await,
            Command::Pull(project) => follow(Task::Pull(project.load()?)).await,
            Command::Down { project, volumes } => {
                let volumes = if volumes {
                    Volumes::Delete
                } else {
                    Volumes::Keep
                };
                follow(Task::Down(project.locate()?, volumes)).await
            }
            Command::List => ask(Request::List(options.screen())).await,
            Command::Scale { name, replicas } => ask(Request::Scale(name, replicas)).await,
            Command::Restart { name } => follow(Task::Restart(name)).await,
            Command::Volumes(arguments) => arguments.run(options).await,
            Command::Backup(arguments) => follow(arguments.task()?).await,
            Command::Restore(arguments) => follow(arguments.task()).await,
            Command::Stop { name } => ask(Request::Stop(name)).await,
            Command::Drain {
                node, undo: true, ..
            } => ask(Request::Undrain(node)).await,
            Command::Drain {
                node, keep_volumes, ..
            } => {
                let moves_volumes = !keep_volumes;
                follow(Task::Drain {
                    node,
                    moves_volumes,
                })
                .await
            }
            Command::Why { name } => ask(Request::Why(name, options.screen())).await,
            Command::Offer(arguments) => arguments.run(options).await,
            Command::Kubeconfig => ask(Request::Kubeconfig).await,
        }?;
        print_line(if options.json {
            json.to_string()
        } else {
            text.trim_end().into()
        })
    }
}

async fn call(options: &Options, request: Request) -> Result<Report> {
    Ok(control::call(options, PROGRAM, &request).await?.0)
}
