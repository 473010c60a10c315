//! The command line. Each command is a request to the agent of this machine.

mod attach;
mod definition;
mod offer;
mod quantity;

use anyhow::Result;
use sdk::{Options, control, print_line};

use crate::commands::{Report, Request};
use crate::project::{Selection, Volumes};
use crate::{PROGRAM, agent};
use definition::Definition;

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
    /// Show the volumes of all machines, or delete one
    Volumes {
        /// Delete this volume, with its data
        #[arg(long, value_name = "VOLUME")]
        delete: Option<String>,
        /// The machine of that volume, if several have one
        #[arg(long, value_name = "NAME", requires = "delete")]
        machine: Option<String>,
    },
    /// Delete a workload; its volumes remain
    Stop {
        /// The workload
        name: String,
    },
    /// Move the replicas of a machine to others
    Drain {
        /// Name of the machine
        node: String,
        /// Let it take replicas again
        #[arg(long)]
        undo: bool,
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
        let request = match self.command {
            Command::Agent => return sdk::serve(agent::run(options)).await,
            Command::Logs(logs) => return logs.run(options).await,
            Command::Exec(exec) => return exec.run(options).await,
            Command::Run { name, definition } => {
                Request::Run(name, definition.into_workload(None)?.into())
            }
            Command::On {
                topic,
                name,
                definition,
            } => {
                let name = name.unwrap_or_else(|| name_for(&topic));
                Request::Run(name, definition.into_workload(Some(topic))?.into())
            }
            Command::Up(project) => project.up()?,
            Command::Down { project, volumes } => project.down(if volumes {
                Volumes::Delete
            } else {
                Volumes::Keep
            })?,
            Command::List => Request::List(options.screen()),
            Command::Scale { name, replicas } => Request::Scale(name, replicas),
            Command::Restart { name } => Request::Restart(name),
            Command::Volumes { delete: None, .. } => Request::Volumes(options.screen()),
            Command::Volumes {
                delete: Some(name),
                machine,
            } => Request::DeleteVolume { name, machine },
            Command::Stop { name } => Request::Stop(name),
            Command::Drain { node, undo } => Request::Drain {
                node,
                is_drained: !undo,
            },
            Command::Why { name } => Request::Why(name, options.screen()),
            Command::Offer(arguments) => Request::Offer(arguments.terms()),
            Command::Kubeconfig => Request::Kubeconfig,
        };
        let (Report { text, json }, _) = control::call(options, PROGRAM, &request).await?;
        print_line(if options.json {
            json.to_string()
        } else {
            text.trim_end().into()
        })
    }
}

fn name_for(topic: &str) -> String {
    let text = format!("on/{topic}")
        .to_lowercase()
        .replace('+', "any")
        .replace('#', "all");
    let parts = text.split(|character: char| !character.is_ascii_alphanumeric());
    parts
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("-")
}
