//! `hopmesh wire`: ordinary clients and endpoints of the manager's NSM API (addons/nsm/README.md).

mod agent;
mod client;
mod close;
mod connect;
mod dns;
mod endpoint;
mod exit;
mod hop;
mod limits;
mod list;
mod manager;
mod namespace;
mod offer;
mod original;
mod permanent;
mod pool;

use std::process::ExitCode;

use clap::Parser;
use sdk::{Options, printable};

/// Connect containers and namespaces to network services on any machine
#[derive(Parser)]
#[command(name = "hopmesh-wire", bin_name = "hopmesh wire", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Provide a network service
    Offer(offer::Offer),
    /// Add an interface that leads to a network service
    Connect(connect::Connect),
    /// Show this machine's wires and the network's services
    List,
    /// Remove wires or offers of this machine, including permanent ones
    Remove {
        /// The ID of a wire, an interface, the name of an endpoint, or a service
        name: String,
    },
    /// Print this machine's wires, and then each change
    Watch,
}

fn main() -> ExitCode {
    let Arguments { command, options } = sdk::parse();
    sdk::run(async {
        match command {
            Command::Offer(offer) if offer.lifetime.needs_unit() => {
                offer.make_permanent(&options).await
            }
            Command::Offer(offer) => {
                agent::run(&options, &offer.lifetime, offer.run(&options)).await
            }
            Command::Connect(connect) if connect.lifetime.needs_unit() => {
                connect.make_permanent(&options).await
            }
            Command::Connect(connect) => {
                agent::run(&options, &connect.lifetime, connect.run(&options)).await
            }
            Command::List => list::list(&options).await,
            Command::Remove { name } => close::close(&options, &name).await,
            Command::Watch => list::watch(&options).await,
        }
    })
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text
        .split_once('=')
        .filter(|(key, value)| !key.is_empty() && !value.is_empty())
        .ok_or("write KEY=VALUE")?;
    Ok((key.into(), value.into()))
}

/// Whether a name is safe in a path, a shell command and a configuration file.
fn is_plain(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Eight random hexadecimal digits, which fit into the name of an interface.
fn new_id() -> String {
    format!("{:08x}", u32::from_ne_bytes(sdk::random()))
}

fn error_text(error: &anyhow::Error) -> String {
    printable(&sdk::control::error_text(error))
}
