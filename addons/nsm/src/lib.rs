//! The manager of network services: it implements the API of Network Service Mesh on the node's
//! virtual wires (vwires).
//!
//! Each part owns its state, and calls only parts in the rows below it. `manager` creates and
//! connects them.
//!
//! ```text
//! grpc                  the NSM socket: identifies the caller and checks its path
//! client::driver        Request and Close: drives the state machine in `client`, which sets up the client's end
//! gateway               SERVICE@NETWORK
//! lease                 renews ends in the node and at other managers, and closes expired ones
//! link                  carries calls to the manager of the endpoint
//! endpoint              sets up the endpoint's end
//! registry    server    Register, Unregister and Find, and this node's records; the program behind an endpoint
//! table                 all ends of this machine; its `Output` is the only path upwards
//! monitor     lock      events for local programs and for the managers of clients; one change of an end at a time
//! device      policy    the end in the node and its device; the access policy
//! ```
//!
//! `directory`, `end` and `message` are data. `client`, `search`, `request`, `selection` and `plan`
//! have no I/O.
//!
//! The manager never sees a packet, and keeps no namespace descriptor beyond a request.

mod annotation;
mod client;
mod device;
mod directory;
mod end;
mod endpoint;
#[doc(hidden)]
pub mod fuzz;
mod gateway;
mod grpc;
mod lease;
mod limits;
mod link;
mod lock;
mod manager;
mod message;
mod monitor;
mod plan;
mod policy;
mod registry;
mod report;
mod request;
mod search;
mod selection;
mod server;
mod table;

use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use ipnet::IpNet;
use nsm_protocol::connection::MonitorScopeSelector;
use nsm_protocol::connection::monitor_connection_client::MonitorConnectionClient;
use nsm_protocol::registry::NetworkServiceEndpointQuery;
use nsm_protocol::registry::network_service_endpoint_registry_client::NetworkServiceEndpointRegistryClient;
use sdk::{Options, print_line};
use serde_json::json;
use tokio::time::timeout;

use crate::limits::CALL_TIMEOUT;
use crate::message::excerpt;

/// The name of the program's socket, directory and namespace of records.
const PROGRAM: &str = "nsm";
/// The name of our segment in a path.
const SEGMENT: &str = "hopmesh-nsm";

/// Manage network services, with the API of Network Service Mesh
#[derive(Debug, Parser)]
#[command(name = "hopmesh-nsm", bin_name = "hopmesh nsm", version)]
struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Run the manager in the foreground
    Run {
        /// Prefix in which no client of this machine accepts addresses or routes; a shorter route
        /// still applies
        #[arg(
            long,
            env = "HOPMESH_NSM_EXCLUDE",
            value_name = "PREFIX",
            value_delimiter = ','
        )]
        exclude: Vec<IpNet>,
    },
    /// Show the manager's sockets, its number of wires, and the endpoints of the network
    Status,
}

/// Runs the command in the arguments of the process.
pub fn main() -> ExitCode {
    let Arguments { action, options } = sdk::parse();
    sdk::run(async {
        match action {
            Action::Run { exclude } => sdk::serve(manager::run(options, exclude)).await,
            Action::Status => timeout(CALL_TIMEOUT, status(&options)).await.context(
                "the manager does not answer; check that the node runs with `hopmesh status`",
            )?,
        }
    })
}

async fn status(options: &Options) -> Result<()> {
    let socket = options.socket(PROGRAM);
    let workloads = manager::workload_socket(options);
    let channel = gateway::dial(options, options.not_running(PROGRAM))
        .await?
        .channel;
    let mut monitor =
        MonitorConnectionClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let mut events = monitor
        .monitor_connections(MonitorScopeSelector::default())
        .await?
        .into_inner();
    let ends = events
        .message()
        .await?
        .unwrap_or_default()
        .connections
        .len();
    let mut registry = NetworkServiceEndpointRegistryClient::new(channel);
    let mut found = registry
        .find(NetworkServiceEndpointQuery::default())
        .await?
        .into_inner();
    let mut table = sdk::Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    row("NSM API:", format!("unix://{}", socket.display()));
    row("Workload API:", format!("unix://{}", workloads.display()));
    row("Wire ends:", ends.to_string());
    let mut endpoints = vec![];
    while let Some(endpoint) = found
        .message()
        .await?
        .and_then(|reply| reply.network_service_endpoint)
    {
        let name = endpoint.name;
        let services = endpoint.network_service_names;
        let node = endpoint.url.trim_start_matches("hopmesh://");
        row(
            "Endpoint:",
            format!("{name} on {node} offers {}", excerpt(&services.join(", "))),
        );
        endpoints.push(json!({"name": name, "node": node, "services": services}));
    }
    let json =
        json!({"socket": socket, "spiffe_socket": workloads, "ends": ends, "endpoints": endpoints});
    if options.json {
        return print_line(json.to_string());
    }
    table
        .render(options.screen())
        .iter()
        .try_for_each(|line| print_line(line.to_string()))
}
