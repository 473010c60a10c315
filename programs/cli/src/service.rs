//! `services`: lists, resolves and follows services and their instances.

use api::{ChangeKind, Instance, Named, OwnershipBasis, Service, WatchReply};
use clap::{Args, Subcommand};
use cmdline::{Context, Failure};

use super::client::{self, Daemon};
use super::publish::{Unpublish, labels};
use super::text::{self, Line, Table, Tone};
use super::{swarm, value};

/// List, resolve, watch or remove services
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
        hopmesh services\n  \
        hopmesh services resolve web\n  \
        hopmesh services watch\n  \
        hopmesh services --json | jq '.services[].instances'\n\n\
        If an owner is marked as unconfirmed, no admin has confirmed its claim to the name yet.")]
pub(super) struct Services {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the services with their health, nearest instance and owner (default)
    List,
    Resolve(Resolve),
    Watch(Watch),
    Remove(Unpublish),
}

/// Print the healthy instances of a service, one ADDRESS:PORT per line, best first
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    hopmesh services resolve web\n  \
    hopmesh services resolve db --version 16 --label zone=eu --nearest\n\n\
    An instance that this machine already uses comes first while it is healthy, then the nearest. \
    The exit code is 1 if there is none.")]
pub(super) struct Resolve {
    /// Name of the service
    #[arg(value_name = "SERVICE", value_parser = value::label)]
    name: String,
    /// Only instances with this label; can be repeated
    #[arg(long, value_name = "K=V", value_parser = value::pair)]
    label: Vec<(String, String)>,
    /// Only this version
    #[arg(long, value_name = "V", value_parser = value::version)]
    version: Option<String>,
    /// Nearest first, regardless of the instance in use
    #[arg(long)]
    nearest: bool,
}

/// Print the current instances, then each change
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
        hopmesh services watch\n  \
        hopmesh services watch chess --rtt --json\n\n\
        Runs until you interrupt it.")]
pub(super) struct Watch {
    /// Only this service (default: all)
    #[arg(value_name = "SERVICE", value_parser = value::label)]
    name: Option<String>,
    /// Also measure the round-trip time to up to 64 of its machines, every 10 seconds
    #[arg(long, requires = "name")]
    rtt: bool,
}

impl Services {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self.action.unwrap_or(Action::List) {
            Action::List => list(context),
            Action::Resolve(resolve) => resolve.run(context),
            Action::Watch(watch) => watch.run(context),
            Action::Remove(service) => service.run(context),
        }
    }
}

impl Resolve {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let Self {
            name,
            label,
            version,
            nearest,
        } = self;
        let request = api::ResolveRequest {
            name,
            labels: labels(label)?,
            version,
            nearest,
        };
        let reply = client::call(context, async |client| {
            client.services().resolve(request).await
        })?;
        context.print(&reply, reply.instances.iter().map(socket))
    }
}

impl Watch {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = match self.name {
            Some(name) if self.rtt => return swarm::run(name, context),
            name => api::WatchRequest { name },
        };
        let daemon = Daemon::reach(context)?;
        let changes = daemon.call(async |client| client.services().watch(request).await)?;
        daemon.print_stream(changes, change_line, context)?;
        Err(Failure::Failed(
            "the daemon ended the stream: run the command again".to_owned(),
        ))
    }
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::ListServicesRequest {};
    let reply = client::call(context, async |client| {
        client.services().list(request).await
    })?;
    if reply.shards == 1 && reply.services.is_empty() {
        let publish = context.command_line("publish NAME --port P");
        return context.print(
            &reply,
            [format!("No services yet: publish one with `{publish}`.")],
        );
    }
    let mut lines = service_table(&reply.services).render(context.screen);
    lines.extend(target_lines(&reply.services).map(Line::from));
    lines.extend((reply.shards != 1).then(|| part_line(reply.shards).into()));
    context.print(&reply, lines)
}

/// Explains that the list of services is incomplete.
fn part_line(shards: u32) -> String {
    let what = match shards {
        0 => "This machine does not know the services yet".to_owned(),
        shards => {
            format!("This machine stores 1/{shards} of the services, and recently requested ones")
        }
    };
    format!("{what}; `hopmesh services resolve NAME` also queries other machines.")
}

/// A table with one row per service and version.
fn service_table(services: &[Service]) -> Table<7> {
    let headings = [
        "NAME", "VERSION", "HEALTHY", "NEAREST", "ON", "OWNER", "RTT",
    ];
    let mut table = Table::with_headings(headings)
        .abbreviating(&["OWNER"])
        .wide_only(&["RTT"]);

    for service in services {
        let owner = match service.owner.as_str() {
            "" => "former member".to_owned(),
            // Until an admin has confirmed the owner, an older member could still claim the name.
            owner if service.ownership_basis() == OwnershipBasis::Claimed => {
                format!("{owner} (unconfirmed)")
            }
            owner => owner.to_owned(),
        };

        let mut versions: Vec<_> = service
            .instances
            .iter()
            .map(|instance| &instance.version)
            .collect();
        versions.sort();
        versions.dedup();
        if versions.is_empty() {
            let cells = [service.name.as_str(), "-", "0/0", "-", "-", &owner, "-"];
            table.row(cells.map(str::to_owned));
        }

        for version in versions {
            let all: Vec<_> = service
                .instances
                .iter()
                .filter(|i| i.version == *version)
                .collect();
            let healthy: Vec<_> = all
                .iter()
                .copied()
                .filter(|instance| instance.is_healthy)
                .collect();
            // Instances without a measurement rank behind all others.
            let far = |instance: &Instance| instance.rtt_ms.unwrap_or(f64::INFINITY);
            let nearest = healthy
                .iter()
                .copied()
                .min_by(|a, b| far(a).total_cmp(&far(b)));

            let (health, tone) = health_of(&all);
            table.row([
                service.name.clone(),
                text::cell(version.as_ref()),
                health,
                text::cell(nearest.map(socket)),
                text::cell(nearest.map(|instance| &instance.node)),
                owner.clone(),
                text::cell(
                    nearest
                        .and_then(|instance| instance.rtt_ms)
                        .map(text::milliseconds),
                ),
            ]);
            table.colour("HEALTHY", tone);
        }
    }
    table
}

/// How many instances pass a health check, such as `1/2`.
fn health_of(instances: &[&Instance]) -> (String, Tone) {
    let count = |health| instances.iter().filter(|it| it.health() == health).count();
    let (healthy, all) = (count(api::Health::Healthy), instances.len());
    let text = format!("{healthy}/{all}");
    match count(api::Health::NotChecked) {
        0 if healthy == all => (text, Tone::Good),
        0 if healthy == 0 => (text, Tone::Bad),
        0 => (text, Tone::Warning),
        unchecked if unchecked == all => ("not checked".to_owned(), Tone::Plain),
        unchecked => (format!("{text}, {unchecked} not checked"), Tone::Plain),
    }
}

/// Example: `web 2 on this machine is proxied to 192.168.1.9:80`. One line per proxied instance.
fn target_lines(services: &[Service]) -> impl Iterator<Item = String> {
    let instances = services
        .iter()
        .flat_map(|service| service.instances.iter().map(move |i| (service, i)));
    instances.filter_map(|(Service { name, .. }, instance)| {
        let version = text::optional(" ", &instance.version);
        let to = text::target(instance.to.as_ref()?);
        Some(text::clean(&format!(
            "{name}{version} on this machine is proxied to {to}."
        )))
    })
}

/// `ADDRESS:PORT` with the first address.
fn socket(instance: &Instance) -> String {
    let address = instance.addresses.first().map_or("", String::as_str);
    let port = instance.port;
    if address.contains(':') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}

/// Example: `+ web 2 on b at 10.7.0.2:8080 tcp, healthy, zone=eu`.
pub(super) fn change_line(change: &WatchReply) -> String {
    let service = &change.service;
    let instance = change
        .instance
        .as_ref()
        .map(|instance| described(service, instance))
        .unwrap_or_default();
    match change.change() {
        ChangeKind::Owned if change.owner.is_empty() => {
            format!("= {service} belongs to a former member")
        }
        ChangeKind::Owned => format!("= {service} belongs to {}", change.owner),
        ChangeKind::Released => format!("= {service} no longer has an owner"),
        ChangeKind::Added => format!("+ {instance}"),
        ChangeKind::Changed => format!("~ {instance}"),
        ChangeKind::Removed => format!("- {instance}"),
        ChangeKind::Present => "-- end of current services; changes follow --".to_owned(),
        ChangeKind::Unspecified => {
            format!("? {service}: this version of hopmesh does not know this change")
        }
    }
}

fn described(service: &str, instance: &Instance) -> String {
    let version = text::optional(" ", &instance.version);
    let health = instance.health().name().replace('-', " ");
    let labels = instance
        .labels
        .iter()
        .map(|(key, value)| format!(", {key}={value}"))
        .collect::<String>();
    let node = &instance.node;
    let at = socket(instance);
    let protocol = instance.protocol().name();
    format!("{service}{version} on {node} at {at} {protocol}, {health}{labels}")
}
