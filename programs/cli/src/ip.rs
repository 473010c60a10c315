//! `ip`: prints one mesh address, for scripts.

use std::net::IpAddr;

use api::StatusReply;
use clap::Args;
use cmdline::{Context, Failure};
use serde_json::json;
use tonic::Code;

use super::client::Daemon;
use super::value;

/// Print the address of this machine, of another, or of a service
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
        hopmesh ip\n  \
        hopmesh ip -6 nas\n  \
        ssh \"$(hopmesh ip nas)\"\n\n\
        Prints exactly one address: IPv4 if there is one. For a service, it is that of the best \
        healthy instance. With --json, the output has all addresses.")]
pub(super) struct Ip {
    /// Name of a machine, a guest or a service (default: this machine)
    #[arg(value_name = "MACHINE|GUEST|SERVICE", value_parser = value::node)]
    name: Option<String>,
    /// Only IPv4
    #[arg(short = '4', conflicts_with = "ipv6")]
    ipv4: bool,
    /// Only IPv6
    #[arg(short = '6')]
    ipv6: bool,
}

impl Ip {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let (name, mut addresses) = find(self.name.as_deref(), &Daemon::reach(context)?, context)?;
        addresses.retain(|address| address.parse().is_ok_and(|address| self.wants(address)));
        let Some(first) = addresses.first() else {
            let family = if self.ipv6 { "IPv6" } else { "IPv4" };
            return Err(Failure::Failed(format!("{name} has no {family} address")));
        };
        context.print(
            &json!({ "name": name, "address": first, "addresses": addresses }),
            [first],
        )
    }

    fn wants(&self, address: IpAddr) -> bool {
        if address.is_ipv4() {
            !self.ipv6
        } else {
            !self.ipv4
        }
    }
}

/// The short name and the addresses of a machine or a service, or of this machine if there is no
/// `name`.
pub(super) fn find(
    name: Option<&str>,
    daemon: &Daemon,
    context: &Context<'_>,
) -> Result<(String, Vec<String>), Failure> {
    let status = daemon.status()?;
    let name = match name {
        Some(name) => short_name(name, &status),
        None => status.node.clone().unwrap_or_default().name,
    };
    let addresses = match machine(&name, daemon)? {
        Some(machine) => machine.addresses,
        None => service_addresses(&name, daemon, context)?,
    };
    Ok((name, addresses))
}

/// `nas` for `NAS` and for `nas.home.internal`.
fn short_name(name: &str, status: &StatusReply) -> String {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let short = status
        .dns
        .as_ref()
        .and_then(|dns| name.strip_suffix(&format!(".{}", dns.domain)));
    short.unwrap_or(&name).to_owned()
}

/// The node or guest with this current or former name, or the guest `NAME.HOST`.
fn machine(name: &str, daemon: &Daemon) -> Result<Option<api::Machine>, Failure> {
    let request = api::ListMachinesRequest {
        machine: Some(name.to_owned()),
        is_names_only: true,
    };
    // The daemon also accepts the beginning of an ID, which a member could choose to look like the
    // name of a service.
    let is_named = |machine: &api::Machine| {
        machine.name == name
            || machine.former_name == name
            || format!("{}.{}", machine.name, machine.host) == name
    };
    match daemon.call(async |client| client.machines().list(request).await) {
        Ok(reply) => Ok(reply.machines.into_iter().find(is_named)),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(status.into()),
    }
}

fn service_addresses(
    name: &str,
    daemon: &Daemon,
    context: &Context<'_>,
) -> Result<Vec<String>, Failure> {
    let request = api::ResolveRequest {
        name: name.to_owned(),
        ..api::ResolveRequest::default()
    };
    match daemon.call(async |client| client.services().resolve(request).await) {
        Ok(reply) => Ok(reply
            .instances
            .into_iter()
            .next()
            .unwrap_or_default()
            .addresses),
        Err(status) if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => {
            let [machines, services] =
                ["machines", "services"].map(|command| context.command_line(command));
            Err(Failure::Failed(format!(
                "no machine and no healthy service is called {name}: see `{machines}` and \
                 `{services}`"
            )))
        }
        Err(status) => Err(status.into()),
    }
}
