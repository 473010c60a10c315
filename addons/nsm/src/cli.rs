//! The command line.

use anyhow::{Context, Result};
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
use crate::{PROGRAM, gateway, manager};

/// Manage network services, with the API of Network Service Mesh
#[derive(Debug, clap::Parser)]
#[command(name = "hopmesh-nsm", bin_name = "hopmesh nsm", version)]
pub struct NsmCommand {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Run the manager in the foreground
    Run {
        /// Prefix in which no client of this machine accepts addresses or routes; a shorter route still applies
        #[arg(long, env = "HOPMESH_NSM_EXCLUDE", value_name = "PREFIX", value_delimiter = ',')]
        exclude: Vec<IpNet>,
    },
    /// Show the manager's sockets, its number of wires, and the endpoints of the network
    Status,
}

impl NsmCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// A sentence for the user.
    pub async fn run(self) -> Result<()> {
        match self.action {
            Action::Run { exclude } => sdk::serve(manager::run(self.options, exclude)).await,
            Action::Status => timeout(CALL_TIMEOUT, status(&self.options))
                .await
                .context("the manager does not answer; check that the node runs with `hopmesh status`")?,
        }
    }
}

async fn status(options: &Options) -> Result<()> {
    let socket = options.socket(PROGRAM);
    let workloads = manager::workload_socket(options);
    let channel = gateway::dial(options).await?.channel;
    let mut monitor = MonitorConnectionClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let mut events = monitor.monitor_connections(MonitorScopeSelector::default()).await?.into_inner();
    let ends = events.message().await?.unwrap_or_default().connections.len();
    let mut registry = NetworkServiceEndpointRegistryClient::new(channel);
    let mut found = registry.find(NetworkServiceEndpointQuery::default()).await?.into_inner();
    let mut text = format!(
        "NSM API:      unix://{}\nWorkload API: unix://{}\nWire ends:    {ends}",
        socket.display(),
        workloads.display()
    );
    let mut endpoints = vec![];
    while let Some(endpoint) = found.message().await?.and_then(|reply| reply.network_service_endpoint) {
        let name = endpoint.name;
        let services = endpoint.network_service_names;
        let node = endpoint.url.trim_start_matches("hopmesh://");
        text += &format!("\nEndpoint:     {name} on {node} offers {}", excerpt(&services.join(", ")));
        endpoints.push(json!({"name": name, "node": node, "services": services}));
    }
    let json = json!({"socket": socket, "spiffe_socket": workloads, "ends": ends, "endpoints": endpoints});
    print_line(if options.json { json.to_string() } else { text })
}
