//! `guest add`, `renew`, `list` and `remove`: WireGuard clients behind this machine, such as phones.

mod configuration;

use std::net::IpAddr;
use std::time::Duration;

use boringtun::x25519::{PublicKey, StaticSecret};
use clap::{Args, Subcommand};
use cmdline::{Context, Failure, hint};
use platform::entropy;
use sdk::qr;
use serde_json::json;
use zeroize::Zeroizing;

use super::client::{self, Daemon};
use super::text::{self, Line, Screen, Table};
use super::value;

pub(super) use configuration::Configuration;

/// Timeout for adding a guest. The daemon waits up to 10 s for each of five steps.
const ADD_TIMEOUT: Duration = Duration::from_secs(55);

/// Add, list or remove guests: WireGuard clients without Hopmesh, such as phones
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
        hopmesh guest add phone\n  \
        hopmesh guest add phone > phone.conf\n  \
        hopmesh guest add phone --full-tunnel\n  \
        hopmesh guest add phone --host gateway\n  \
        hopmesh guest renew phone --endpoint home.example.org:41820\n  \
        hopmesh guest list\n  \
        hopmesh guest remove phone\n\n\
        A guest connects through the machine on which it was added. Choose one that is always up \
        and reachable from outside.")]
pub(super) enum Guest {
    /// Add a guest and print its configuration, for wg-quick and as a QR code for the WireGuard app
    Add(Add),
    /// Print a new code for a guest of this machine, for example with another endpoint; the former
    /// one stops working
    Renew(Renew),
    /// List the guests of all machines
    List,
    /// Remove a guest at once; admins can remove any, and users their own
    Remove {
        /// Name of the guest, also as NAME.HOST
        #[arg(value_name = "GUEST", value_parser = value::node)]
        name: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct Add {
    /// Name of the guest
    #[arg(value_name = "NAME", value_parser = value::label)]
    name: String,
    /// IPv4 mesh address of the guest (default: a free one)
    #[arg(long, value_name = "A")]
    address: Option<IpAddr>,
    #[command(flatten)]
    options: Options,
    /// User to whom the guest belongs (default: the user of this machine, if it has one)
    #[arg(long, value_name = "USER", value_parser = value::label)]
    user: Option<String>,
    /// Machine through which a user's guest connects; it must have set `guests.for_users` (default:
    /// this machine)
    #[arg(long, value_name = "MACHINE", value_parser = value::node, conflicts_with = "address")]
    host: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Renew {
    /// Name of the guest
    #[arg(value_name = "GUEST", value_parser = value::node)]
    name: String,
    #[command(flatten)]
    options: Options,
}

/// The options that shape a configuration.
#[derive(Debug, Args)]
struct Options {
    /// Public key of the guest, from `wg pubkey` (default: create a key pair and print it once)
    #[arg(long, value_name = "K", value_parser = value::guest_key, allow_hyphen_values = true)]
    public_key: Option<[u8; 32]>,
    /// DNS name or address at which the guest reaches this machine (default: from
    /// `addresses.advertise`, or detected)
    #[arg(long, value_name = "HOST:PORT")]
    endpoint: Option<config::HostPort>,
    /// Route all traffic of the guest through this machine, which must be an exit or use one
    #[arg(long)]
    full_tunnel: bool,
    /// DNS server that the guest asks while its tunnel is down, or `none` (default: this machine's
    /// router)
    #[arg(long, value_name = "ADDRESS", value_parser = fallback, conflicts_with = "full_tunnel")]
    fallback_dns: Option<Fallback>,
}

/// The value of `--fallback-dns`.
#[derive(Debug, Clone, Copy)]
struct Fallback(Option<IpAddr>);

fn fallback(text: &str) -> Result<Fallback, &'static str> {
    if text == "none" {
        return Ok(Fallback(None));
    }
    let address = text
        .parse()
        .map_err(|_| "expected an IP address, or none")?;
    Ok(Fallback(Some(address)))
}

impl Guest {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Add(add) => add.run(context),
            Self::Renew(renew) => renew.run(context),
            Self::List => list(context),
            Self::Remove { name } => {
                let request = api::RemoveGuestRequest { name };
                let reply = client::call(context, async |client| {
                    client.guests().remove(request).await
                })?;
                let lines = text::with_warnings(
                    text::removed(&format!("guest {}", reply.name), context),
                    &reply.warnings,
                );
                context.print_ok(&reply, &lines)
            }
        }
    }
}

impl Add {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let (secret, public_key) = self.options.keys();
        let request = api::AddGuestRequest {
            name: self.name,
            public_key: public_key.to_vec(),
            address: self.address.map(|address| address.to_string()),
            full_tunnel: self.options.full_tunnel,
            user: self.user,
            host: self.host,
            endpoint: self.options.endpoint.as_ref().map(ToString::to_string),
        };
        let reply = Daemon::reach(context)?.call_within(ADD_TIMEOUT, async |client| {
            client.guests().add(request).await
        })?;
        self.options.print(reply, secret.as_deref(), context)
    }
}

impl Renew {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let (secret, public_key) = self.options.keys();
        let request = api::RenewGuestRequest {
            name: self.name,
            public_key: public_key.to_vec(),
            full_tunnel: self.options.full_tunnel.then_some(true),
            endpoint: self.options.endpoint.as_ref().map(ToString::to_string),
        };
        let reply = Daemon::reach(context)?.call_within(ADD_TIMEOUT, async |client| {
            client.guests().renew(request).await
        })?;

        if !context.json() {
            let remark = "The former code no longer works: delete its tunnel in the app.";
            print_comment(remark, context)?;
        }
        self.options.print(reply, secret.as_deref(), context)
    }
}

impl Options {
    /// The guest's secret key, unless the user has it, and its public key.
    fn keys(&self) -> (Option<Zeroizing<[u8; 32]>>, [u8; 32]) {
        match self.public_key {
            Some(public_key) => (None, public_key),
            None => {
                let (secret, public_key) = create_keys();
                (Some(secret), public_key)
            }
        }
    }

    /// Prints everything but the configuration as comments, so that the output is a valid file for
    /// wg-quick.
    fn print(
        &self,
        mut reply: api::AddGuestReply,
        secret: Option<&[u8; 32]>,
        context: &mut Context<'_>,
    ) -> Result<(), Failure> {
        if let Some(Fallback(server)) = self.fallback_dns {
            reply.fallback_dns = server.map(|address| address.to_string());
        }
        let configuration = Configuration {
            reply: &reply,
            secret,
        };
        let (text, home) = (configuration.text(), configuration.home_text());
        if context.json() {
            return context.print_json(&json!({
                "guest": reply.guest,
                "configuration": *text,
                "home_configuration": home.as_deref(),
                "endpoints": reply.endpoints,
                "warning": reply.warning,
                "warning_details": reply.warning_details,
            }));
        }

        context.print_lines(text.lines())?;
        if configuration.is_complete() {
            print_code(&text, context)?;
        }
        if let Some(remark) = configuration.home_remark() {
            context.print_line("")?;
            print_comment(&remark, context)?;
        }
        if let Some(home) = home.filter(|_| configuration.is_complete()) {
            print_code(&home, context)?;
        }

        // A code fills the screen, so the user would not see anything above it.
        context.print_line("")?;
        if configuration.is_complete() && !context.screen.has_colour {
            print_comment("Without colours, a code needs a dark background.", context)?;
        }
        let remarks = configuration.remarks();
        (remarks.iter()).try_for_each(|remark| print_comment(remark, context))
    }
}

fn print_code(text: &str, context: &mut Context<'_>) -> Result<(), Failure> {
    context.print_line("")?;
    context.print_lines(qr::exact_lines(text, "# ", context.screen))
}

fn print_comment(remark: &str, context: &mut Context<'_>) -> Result<(), Failure> {
    let remark = hint::adapt(remark, &context.program());
    let lines = text::wrap(&remark, context.screen.columns.saturating_sub(2));
    context.print_lines(lines.iter().map(|line| format!("# {line}")))
}

/// Creates the secret and the public key of a guest. The daemon never sees the secret key: it
/// exists only in the output.
pub(super) fn create_keys() -> (Zeroizing<[u8; 32]>, [u8; 32]) {
    let secret = StaticSecret::from(entropy::seed());
    (
        Zeroizing::new(secret.to_bytes()),
        PublicKey::from(&secret).to_bytes(),
    )
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let reply = client::call(context, async |client| {
        client.guests().list(api::ListGuestsRequest {}).await
    })?;
    if reply.guests.is_empty() {
        let add = context.command_line("guest add phone");
        return context.print(
            &reply,
            [format!(
                "No guests yet: `{add}` prints a configuration for the WireGuard app."
            )],
        );
    }
    context.print(&reply, table(&reply.guests, context.screen))
}

/// A table with one row per guest.
pub(super) fn table(guests: &[api::Guest], screen: Screen) -> Vec<Line> {
    let headings = [
        "GUEST",
        "ADDRESS",
        "HOST",
        "LAST HANDSHAKE",
        "FROM",
        "RECEIVED",
        "SENT",
        "OTHER ADDRESSES",
    ];
    let mut table =
        Table::with_headings(headings).wide_only(&["FROM", "RECEIVED", "SENT", "OTHER ADDRESSES"]);

    for guest in guests {
        let figure = |count| {
            if guest.is_local {
                text::bytes(count)
            } else {
                "-".to_owned()
            }
        };
        table.row([
            guest.name.clone(),
            text::cell(guest.addresses.first()),
            guest.host.clone(),
            text::ago(guest.last_handshake_s),
            text::cell(guest.remote.as_ref()),
            figure(guest.rx_bytes),
            figure(guest.tx_bytes),
            guest.addresses.get(1..).unwrap_or_default().join(" "),
        ]);
    }

    table.render(screen)
}
