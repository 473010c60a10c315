//! `route`: manages routes to subnets behind nodes.

use clap::{Args, Subcommand};
use cmdline::{Context, Failure};
use ipnet::IpNet;
use serde_json::json;

use super::text::{self, Table, Tone};
use super::{client, value};

/// Reach subnets behind machines: advertise, approve and list routes
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
        hopmesh route advertise 192.168.9.0/24\n  \
        hopmesh route approve office 192.168.9.0/24\n  \
        hopmesh route list\n\n\
        Run the first command on the machine in the subnet, and the second on an admin's machine.")]
pub(super) enum Route {
    /// Advertise a subnet behind this machine, now and after restarts; an admin must approve it
    #[command(after_help = "Example:\n  hopmesh route advertise 192.168.1.0/24 --as 10.50.1.0/24")]
    Advertise {
        /// The subnet
        #[arg(value_name = "PREFIX", value_parser = value::prefix)]
        subnet: IpNet,
        /// Prefix of the same length that others see instead, address for address; for subnets that
        /// exist more than once
        #[arg(long = "as", value_name = "PREFIX", value_parser = value::prefix)]
        known_as: Option<IpNet>,
        /// Replace members' source addresses with this machine's, so that the subnet needs no
        /// return route (default)
        #[arg(long, conflicts_with = "no_snat")]
        snat: bool,
        /// Keep members' source addresses; the subnet then needs a route to the mesh via this
        /// machine
        #[arg(long)]
        no_snat: bool,
    },
    /// Approve a machine as the router for a subnet that it advertises (admins only)
    #[command(after_help = "Example:\n  hopmesh route approve office 192.168.9.0/24")]
    Approve(Target),
    /// Stop advertising a subnet; or take a route from a machine, or decline it (admins only)
    #[command(after_help = "Example:\n  \
        hopmesh route remove 192.168.9.0/24\n  \
        hopmesh route remove office 192.168.9.0/24\n\n\
        The first undoes `route advertise`. The second undoes `route approve`, and declines the \
        route, so that it does not wait for an approval.")]
    #[command(allow_missing_positional = true)]
    Remove {
        /// Name, mesh address or ID prefix of the router
        #[arg(value_name = "MACHINE", value_parser = value::node)]
        node: Option<String>,
        /// The prefix of the subnet that others see
        #[arg(value_name = "PREFIX", value_parser = value::prefix)]
        prefix: IpNet,
    },
    /// Make all members prefer some routers of a subnet, instead of the nearest (admins only)
    #[command(after_help = "Example:\n  hopmesh route prefer 192.168.9.0/24 office spare")]
    Prefer {
        /// The prefix of the subnet that others see
        #[arg(value_name = "PREFIX", value_parser = value::prefix)]
        prefix: IpNet,
        /// Approved routers, the best first; without any, each member uses the nearest again
        #[arg(value_name = "MACHINE", value_parser = value::node)]
        nodes: Vec<String>,
    },
    /// List all subnets, their routers, and whether this machine uses them
    #[command(after_help = "Example:\n  hopmesh route list")]
    List,
}

#[derive(Debug, Args)]
pub(super) struct Target {
    /// Name, mesh address or ID prefix of a machine
    #[arg(value_name = "MACHINE", value_parser = value::node)]
    node: String,
    /// The prefix of the subnet that others see
    #[arg(value_name = "PREFIX", value_parser = value::prefix)]
    prefix: IpNet,
}

impl Route {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Advertise {
                subnet,
                known_as,
                no_snat,
                ..
            } => {
                // The API calls the prefix that members use `prefix`, and the real one `behind`.
                let prefix = known_as.unwrap_or(subnet).to_string();
                let behind = known_as.map(|_| subnet.to_string());
                advertise(
                    api::AdvertiseRouteRequest {
                        prefix,
                        behind,
                        no_snat,
                        must_be_new: false,
                    },
                    context,
                )
            }
            Self::Remove { node: None, prefix } => {
                let request = api::WithdrawRouteRequest {
                    prefix: prefix.to_string(),
                };
                client::call(context, async |client| {
                    client.routes().withdraw(request).await
                })?;
                let json = json!({ "ok": true, "prefix": prefix.to_string() });
                context.print(&json, [format!("{prefix} is no longer advertised.")])
            }
            Self::Approve(Target { node, prefix }) => {
                let request = api::ApproveRouteRequest {
                    node,
                    prefix: prefix.to_string(),
                };
                let reply = client::call(context, async |client| {
                    client.routes().approve(request).await
                })?;

                let line = format!("{} is approved as a router for {prefix}.", reply.node);
                let json = json!({
                    "node": reply.node, "id": reply.id, "prefix": prefix.to_string(),
                    "warnings": reply.warnings, "warning_details": reply.warning_details,
                });
                context.print(&json, text::with_warnings(line, &reply.warnings))
            }
            Self::Remove {
                node: Some(node),
                prefix,
            } => {
                let request = api::RejectRouteRequest {
                    node,
                    prefix: prefix.to_string(),
                };
                let reply = client::call(context, async |client| {
                    client.routes().reject(request).await
                })?;

                let line = format!("{} is not a router for {prefix}.", reply.node);
                let json = json!({
                    "node": reply.node, "id": reply.id, "prefix": prefix.to_string(),
                    "warnings": reply.warnings, "warning_details": reply.warning_details,
                });
                context.print(&json, text::with_warnings(line, &reply.warnings))
            }
            Self::Prefer { prefix, nodes } => prefer(prefix, nodes, context),
            Self::List => list(context),
        }
    }
}

fn prefer(prefix: IpNet, nodes: Vec<String>, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::PreferRoutersRequest {
        prefix: prefix.to_string(),
        nodes,
    };
    let reply = client::call(context, async |client| {
        client.routes().prefer(request).await
    })?;
    let line = if reply.nodes.is_empty() {
        format!("Each member uses the nearest router for {prefix}.")
    } else {
        format!(
            "Members prefer {} for {prefix}.",
            reply.nodes.join(", then ")
        )
    };
    context.print(&reply, text::with_warnings(line, &reply.warnings))
}

fn advertise(
    request: api::AdvertiseRouteRequest,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let reply = client::call(context, async |client| {
        client.routes().advertise(request).await
    })?;
    let api::AdvertiseRouteReply {
        node,
        prefix,
        is_approved,
    } = &reply;
    if *is_approved {
        return context.print(&reply, [format!("{node} is a router for {prefix}.")]);
    }
    let command = context.command_line(&format!("route approve {node} {prefix}"));
    context.print(
        &reply,
        [format!(
            "{node} advertises {prefix}; an admin must approve it with `{command}`."
        )],
    )
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let reply = client::call(context, async |client| {
        client.routes().list(api::ListRoutesRequest {}).await
    })?;
    if reply.routes.is_empty() {
        let command = context.command_line("route advertise PREFIX");
        return context.print(
            &reply,
            [format!(
                "No routes yet: run `{command}` on a machine in the subnet."
            )],
        );
    }
    let mut lines = table(&reply.routes).render(context.screen);
    let routers = reply.routes.iter().flat_map(|route| &route.routers);
    lines.extend(text::problems(
        routers.map(|router| &router.problem),
        context,
    ));
    context.print(&reply, lines)
}

/// A table with one row per subnet and router.
fn table(routes: &[api::Route]) -> Table<6> {
    let headings = ["PREFIX", "ROUTER", "ADVERTISED", "APPROVED", "MODE", "HERE"];
    let mut table = Table::with_headings(headings).wide_only(&["ADVERTISED", "MODE"]);
    for route in routes {
        for router in &route.routers {
            let snat = if router.no_snat { "no snat" } else { "snat" };
            let mode = format!("{snat}{}", text::optional(", maps to ", &router.behind));
            let yes = |is: bool| if is { "yes" } else { "no" }.to_owned();
            let rank = router.rank.map(|rank| rank.to_string());

            table.row([
                route.prefix.clone(),
                router.node.clone(),
                yes(router.is_advertised),
                yes(router.is_approved) + &text::optional(", rank ", &rank),
                text::cell(router.is_advertised.then_some(mode)),
                here(route, router),
            ]);
            table.colour(
                "APPROVED",
                if router.is_approved {
                    Tone::Good
                } else if router.is_declined {
                    Tone::Plain
                } else {
                    Tone::Warning
                },
            );
        }
    }
    table
}

/// The use of this router on this machine.
fn here(route: &api::Route, router: &api::SubnetRouter) -> String {
    let is_covered = route.routers.iter().all(|router| router.node != route.via);
    match route.state() {
        _ if router.is_declined => "declined by an admin".to_owned(),
        api::RouteState::Active if route.is_denied && router.is_approved => {
            "denied by the access policy".to_owned()
        }
        api::RouteState::Active if is_covered && router.is_approved && router.is_advertised => {
            format!("does not answer; {} stands in", route.via)
        }
        api::RouteState::Active if !router.problem.is_empty() => {
            let role = if route.via == router.node {
                "used, but "
            } else {
                ""
            };
            format!("{role}cannot forward")
        }
        api::RouteState::Active if route.via == router.node => "used".to_owned(),
        api::RouteState::Active if router.is_approved && router.is_advertised => {
            "standby".to_owned()
        }
        api::RouteState::Serving => "served by this machine".to_owned(),
        api::RouteState::Rejected => format!("rejected: {}", route.reason),
        api::RouteState::PendingApproval if router.is_advertised && !router.is_approved => {
            "waiting for an admin's approval".to_owned()
        }
        api::RouteState::PendingApproval if !route.reason.is_empty() => route.reason.clone(),
        api::RouteState::Active | api::RouteState::PendingApproval if !router.is_advertised => {
            "not advertised".to_owned()
        }
        api::RouteState::Active
        | api::RouteState::PendingApproval
        | api::RouteState::Unspecified => "-".to_owned(),
    }
}
