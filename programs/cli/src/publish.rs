//! `publish` and `services remove`: manage the services of this machine.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, ValueEnum};
use cmdline::{Context, Failure};
use platform::advice::privileged;
use wire::service::{HealthCheck, Target};

use super::{client, text, value};

/// Allows all members to publish under a name.
const ANY: &str = "any";
/// The default of `--https-port`.
const HTTPS_PORT: u16 = 443;

/// Publish a service of this machine, or of a host next to it, by name
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    hopmesh publish web --port 8080\n  \
    hopmesh publish app --port 3000 --https --health http:/healthz\n  \
    hopmesh publish db --port 5432 --version 16 --allow-publisher laptop\n  \
    hopmesh publish printer --port 631 --to 192.168.1.9:631\n\n\
    It stays published until `hopmesh services remove`, even after a restart. The name resolves only \
    while a server listens on the port. If that listens only on 127.0.0.1 or ::1, this machine \
    proxies to it, and all callers look local to it. With --to, this machine proxies connections \
    to a host without Hopmesh, such as a printer. Health checks then go to that host, and other \
    machines do not learn its address.")]
pub(super) struct Publish {
    /// Name of the service
    #[arg(value_name = "NAME", value_parser = value::label)]
    name: String,
    /// Port of the server; with --to, the port at this machine's mesh address
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Proxy connections to this host: 192.168.1.9:631, [fd00::9]:631, nas.office:445
    #[arg(long, value_name = "HOST:PORT")]
    to: Option<Target>,
    /// Serve the full name with HTTPS, and forward requests to the port on this machine, or to --to
    #[arg(long)]
    https: bool,
    /// Port for HTTPS, if another program uses 443
    #[arg(long, value_name = "P", requires = "https", value_parser = clap::value_parser!(u16).range(1..))]
    https_port: Option<u16>,
    /// Tell the server each caller's address in a header of the PROXY protocol, version 2
    #[arg(long)]
    proxy_protocol: bool,
    /// With --https or --proxy-protocol, leave the server's own port open to other machines and users
    #[arg(long)]
    keep_port_open: bool,
    /// Send Hopmesh-User and the other identity headers even if callers can reach the server directly
    #[arg(long, requires = "https")]
    identity_headers: bool,
    /// Local user who runs the server, besides root (default: the user of the first server)
    #[arg(long, value_name = "USER", value_parser = user_id)]
    user: Option<u32>,
    /// Protocol of the service
    #[arg(long, value_enum, ignore_case = true, default_value_t = Protocol::Tcp)]
    protocol: Protocol,
    /// Version of the service, to distinguish several
    #[arg(long, value_name = "V", value_parser = value::version)]
    version: Option<String>,
    /// Attribute for `services resolve --label`; can be repeated
    #[arg(long, value_name = "K=V", value_parser = value::pair)]
    label: Vec<(String, String)>,
    /// Health check: listening, tcp, http:PATH or none (default: listening; with --to: tcp, or none
    /// for UDP)
    #[arg(long, value_name = "CHECK")]
    health: Option<HealthCheck>,
    /// How long others keep the service if this machine stops renewing it: 30s, 5m
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = value::ttl)]
    ttl: Duration,
    /// Machine that may also publish under this name if this machine owns it, or any; can be repeated
    #[arg(long, value_name = "MACHINE|any", value_parser = value::node)]
    allow_publisher: Vec<String>,
}

/// Transport protocol of a service.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Protocol {
    Tcp,
    Udp,
}

impl From<Protocol> for api::Protocol {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::Tcp => Self::Tcp,
            Protocol::Udp => Self::Udp,
        }
    }
}

/// Remove a service that this machine publishes
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hopmesh services remove web\n  hopmesh services remove db --version 16"
)]
pub(super) struct Unpublish {
    /// Name of the service
    #[arg(value_name = "SERVICE", value_parser = value::label)]
    name: String,
    /// Only this version (default: all versions)
    #[arg(long, value_name = "V", value_parser = value::version)]
    version: Option<String>,
}

impl Publish {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = self.request()?;
        let is_https = request.https_port.is_some();
        let reply = client::call(context, async |client| {
            client.services().publish(request).await
        })?;

        let trust = context.command_line("trust");
        let here = context
            .is_users_own()
            .then(|| format!(" On this one, that is `{}`.", context.sudo_line("trust")));
        let here = here.unwrap_or_default();
        let hint = (is_https && !reply.is_own_domain).then(|| match &reply.name_without_record {
            Some(name) => format!(
                "To use your own certificate, run `{}` on an admin's machine.",
                context.sudo_line(&format!("dns add {name} CNAME {}", reply.name))
            ),
            None => format!(
                "On each machine that opens it, run {} once.{here}",
                privileged(&trust)
            ),
        });

        let warning = reply
            .warning
            .as_ref()
            .map(|warning| format!("Warning: {warning}"));
        context.print(
            &reply,
            std::iter::once(published(&reply))
                .chain(warning)
                .chain(hint),
        )
    }

    fn request(self) -> Result<api::PublishRequest, Failure> {
        let (sharing, sharing_nodes) = match self.allow_publisher {
            nobody if nobody.is_empty() => (api::Sharing::Owner, nobody),
            with if with.iter().any(|node| node == ANY) => (api::Sharing::Members, vec![]),
            nodes => (api::Sharing::Nodes, nodes),
        };
        Ok(api::PublishRequest {
            must_be_new: false,
            name: self.name,
            version: self.version,
            protocol: api::Protocol::from(self.protocol).into(),
            port: self.port.into(),
            labels: labels(self.label)?,
            health: self
                .health
                .map_or_else(String::new, |health| health.to_string()),
            ttl_s: u32::try_from(self.ttl.as_secs())
                .expect("the parser allows no more than an hour"),
            sharing: sharing.into(),
            sharing_nodes,
            to: self.to.map(|to| to.to_string()),
            proxy_loopback: !self.https,
            proxy_protocol: self.proxy_protocol,
            keep_port_open: self.keep_port_open,
            identity_headers: self.identity_headers,
            server_uid: self.user,
            https_port: self
                .https
                .then(|| self.https_port.unwrap_or(HTTPS_PORT).into()),
        })
    }
}

/// Parses the name or the ID of a user. `id` also knows the users of a directory service.
pub(super) fn user_id(user: &str) -> Result<u32, String> {
    let look_up = || {
        let mut id = std::process::Command::new("id");
        let output = id.args(["-u", "--", user]).output().ok()?;
        String::from_utf8_lossy(&output.stdout).trim().parse().ok()
    };
    let found = user.parse().ok().or_else(look_up);
    found.ok_or_else(|| "this machine has no such user".to_owned())
}

impl Unpublish {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::UnpublishRequest {
            name: self.name,
            version: self.version,
        };
        let reply = client::call(context, async |client| {
            client.services().unpublish(request).await
        })?;

        let api::UnpublishReply {
            name,
            withdrawn,
            is_configured,
        } = &reply;
        let versions = if *withdrawn > 1 {
            format!(" ({withdrawn} versions)")
        } else {
            String::new()
        };
        let mut lines = vec![text::removed(
            &format!("the service {name}{versions}"),
            context,
        )];
        if *is_configured {
            lines.push(
                "It is also in the configuration: remove it there, or the next start publishes it \
                 again."
                    .to_owned(),
            );
        }

        context.print(&reply, lines)
    }
}

/// Example: `web version 2 is published at web.home.internal:80`. It has no full stop, because
/// people copy the address at its end.
fn published(reply: &api::PublishReply) -> String {
    let version = text::optional(" version ", &reply.version);
    let to = text::optional(", proxied to ", &reply.to);
    let at = reply.url.clone();
    let at = at.unwrap_or_else(|| format!("{}:{}", reply.dns_name, reply.port));
    format!("{}{version} is published at {at}{to}", reply.name)
}

/// Converts pairs to labels. Each key may occur only once.
pub(super) fn labels(pairs: Vec<(String, String)>) -> Result<BTreeMap<String, String>, Failure> {
    let mut labels = BTreeMap::new();
    for (key, value) in pairs {
        if labels.insert(key.clone(), value).is_some() {
            return Err(Failure::Usage(format!(
                "label {key} is given twice: use it only once"
            )));
        }
    }
    Ok(labels)
}
