//! `route`: manages routes to subnets behind nodes.

use clap::{Args, Subcommand};
use ipnet::IpNet;
use serde_json::json;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;
use super::text::Table;
use super::value;

/// Reach subnets behind machines: advertise, approve and list routes
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hopmesh route advertise 192.168.9.0/24\n  hopmesh route approve office 192.168.9.0/24\n  \
    hopmesh route list\n\nRun the first command on the machine in the subnet, and the second on an admin's machine."
)]
pub(super) struct Route {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Advertise a subnet behind this machine, now and after restarts; an admin must approve it
    Advertise(Advertise),
    /// Stop advertising a subnet
    Withdraw(Withdraw),
    /// Approve a machine as the router for a subnet that it advertises (admins only)
    Approve(Approve),
    /// Revoke an approval (admins only)
    Reject(Reject),
    /// List all subnets, their routers, and whether this machine uses them
    List(List),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh route advertise 192.168.1.0/24 --as 10.50.1.0/24")]
struct Advertise {
    /// The subnet
    #[arg(value_name = "PREFIX", value_parser = value::prefix)]
    subnet: IpNet,
    /// Prefix of the same length that others see instead, address for address; for subnets that exist more than once
    #[arg(long = "as", value_name = "PREFIX", value_parser = value::prefix)]
    known_as: Option<IpNet>,
    /// Replace members' source addresses with this machine's, so that the subnet needs no return route (default)
    #[arg(long, conflicts_with = "no_snat")]
    snat: bool,
    /// Keep members' source addresses; the subnet then needs a route to the mesh via this machine
    #[arg(long)]
    no_snat: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh route withdraw 192.168.9.0/24")]
struct Withdraw {
    /// The prefix of the subnet that others see
    #[arg(value_name = "PREFIX", value_parser = value::prefix)]
    prefix: IpNet,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh route approve office 192.168.9.0/24")]
struct Approve {
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh route reject office 192.168.9.0/24")]
struct Reject {
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
struct Target {
    /// Name, mesh address or ID prefix of a node
    #[arg(value_name = "NODE", value_parser = value::node)]
    node: String,
    /// The prefix of the subnet that others see
    #[arg(value_name = "PREFIX", value_parser = value::prefix)]
    prefix: IpNet,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh route list")]
struct List {}

impl Route {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self.action {
            Action::Advertise(advertise) => advertise.run(context),
            Action::Withdraw(Withdraw { prefix }) => withdraw(context, prefix),
            Action::Approve(Approve { target }) => target.approve(context),
            Action::Reject(Reject { target }) => target.reject(context),
            Action::List(List {}) => list(context),
        }
    }
}

impl Advertise {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::AdvertiseRouteRequest {
            prefix: self.known_as.unwrap_or(self.subnet).to_string(),
            behind: self.known_as.map(|_| self.subnet.to_string()),
            no_snat: self.no_snat,
        };
        let reply = Daemon::reach(context)?
            .ask(ANSWER_TIMEOUT, async |client| client.routes().advertise(request).await)?;
        if context.json() {
            return context.print_json(&reply);
        }
        let api::AdvertiseRouteReply { node, prefix, is_approved } = reply;
        if is_approved {
            return context.print_line(format!("{node} is a router for {prefix}"));
        }
        let command = context.command_line(&format!("route approve {node} {prefix}"));
        context.print_line(format!("{node} advertises {prefix}; an admin must approve it with `{command}`"))
    }
}

impl Target {
    fn approve(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let Self { node, prefix } = self;
        let request = api::ApproveRouteRequest { node, prefix: prefix.to_string() };
        let reply = Daemon::reach(context)?
            .ask(ANSWER_TIMEOUT, async |client| client.routes().approve(request).await)?;
        if context.json() {
            return context
                .print_json(&json!({ "node": reply.node, "id": reply.id, "prefix": prefix.to_string() }));
        }
        context.print_line(format!("{} is approved as a router for {prefix}", reply.node))
    }

    fn reject(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let Self { node, prefix } = self;
        let request = api::RejectRouteRequest { node, prefix: prefix.to_string() };
        let reply = Daemon::reach(context)?
            .ask(ANSWER_TIMEOUT, async |client| client.routes().reject(request).await)?;
        if context.json() {
            return context
                .print_json(&json!({ "node": reply.node, "id": reply.id, "prefix": prefix.to_string() }));
        }
        context.print_line(format!("{} is no longer a router for {prefix}", reply.node))
    }
}

fn withdraw(context: &mut Context<'_>, prefix: IpNet) -> Result<(), Failure> {
    let request = api::WithdrawRouteRequest { prefix: prefix.to_string() };
    let api::WithdrawRouteReply {} = Daemon::reach(context)?
        .ask(ANSWER_TIMEOUT, async |client| client.routes().withdraw(request).await)?;
    if context.json() {
        return context.print_json(&json!({ "ok": true, "prefix": prefix.to_string() }));
    }
    context.print_line(format!("{prefix} is no longer advertised"))
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let reply = Daemon::reach(context)?
        .ask(ANSWER_TIMEOUT, async |client| client.routes().list(api::ListRoutesRequest {}).await)?;
    if context.json() {
        return context.print_json(&reply);
    }
    if reply.routes.is_empty() {
        let command = context.command_line("route advertise PREFIX");
        return context.print_line(format!("no routes yet: run `{command}` on a machine in the subnet"));
    }
    context.print_lines(lines(&reply.routes))
}

/// A table with one row per subnet and router.
fn lines(routes: &[api::Route]) -> Vec<String> {
    let mut table = Table::with_headings(["PREFIX", "ROUTER", "ADVERTISED", "APPROVED", "MODE", "HERE"]);
    for route in routes {
        for router in &route.routers {
            let how = match (router.is_advertised, &router.behind, router.no_snat) {
                (false, _, _) => "-".to_owned(),
                (true, behind, no_snat) => {
                    let snat = if no_snat { "no snat" } else { "snat" };
                    behind.as_ref().map_or(snat.to_owned(), |behind| format!("{snat}, maps to {behind}"))
                }
            };
            let yes = |is: bool| if is { "yes" } else { "no" }.to_owned();
            table.row([
                route.prefix.clone(),
                router.node.clone(),
                yes(router.is_advertised),
                yes(router.is_approved),
                how,
                here(route, router),
            ]);
        }
    }
    table.lines()
}

/// The use of this router on this machine.
fn here(route: &api::Route, router: &api::SubnetRouter) -> String {
    match route.state() {
        api::RouteState::Active if route.via == router.node => "used".to_owned(),
        api::RouteState::Active if router.is_approved && router.is_advertised => "standby".to_owned(),
        api::RouteState::Serving => "served by this machine".to_owned(),
        api::RouteState::Rejected => format!("rejected: {}", route.reason),
        api::RouteState::PendingApproval if router.is_advertised && !router.is_approved => {
            "waiting for an admin's approval".to_owned()
        }
        api::RouteState::PendingApproval if !route.reason.is_empty() => route.reason.clone(),
        api::RouteState::Active | api::RouteState::PendingApproval | api::RouteState::Unspecified => {
            "-".to_owned()
        }
    }
}
