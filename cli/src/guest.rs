//! `guest add`, `guest list` and `guest remove`: WireGuard clients behind this machine, such as
//! phones.

mod configuration;

use std::net::IpAddr;
use std::time::Duration;

use boringtun::x25519::{PublicKey, StaticSecret};
use clap::{Args, Subcommand};
use cmdline::{Context, Failure};
use platform::entropy;
use sdk::qr;
use serde_json::json;
use zeroize::Zeroizing;

use super::client::{self, Daemon};
use super::text::{self, Line, Screen, Table};
use super::value;

pub(super) use configuration::Configuration;

/// Timeout for adding a guest. The daemon waits up to 10 s for each of four steps.
const ADD_TIMEOUT: Duration = Duration::from_secs(45);

/// Add, list or remove guests: WireGuard clients without Hopmesh, such as phones
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
        hopmesh guest add phone\n  \
        hopmesh guest add phone > phone.conf\n  \
        hopmesh guest add phone --full-tunnel\n  \
        hopmesh guest add phone --host gateway\n  \
        hopmesh guest list\n  \
        hopmesh guest remove phone\n\n\
        A guest connects through the machine on which it was added. Choose one that is always up \
        and reachable from outside.")]
pub(super) enum Guest {
    /// Add a guest and print its configuration, for wg-quick and as a QR code for the WireGuard app
    Add(Add),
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
    /// User to whom the guest belongs (default: the user of this machine, if it has one)
    #[arg(long, value_name = "USER", value_parser = value::label)]
    user: Option<String>,
    /// Machine through which a user's guest connects; it must have set `guests.for_users` (default:
    /// this machine)
    #[arg(long, value_name = "MACHINE", value_parser = value::node, conflicts_with = "address")]
    host: Option<String>,
}

impl Guest {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Add(add) => add.run(context),
            Self::List => list(context),
            Self::Remove { name } => {
                let request = api::RemoveGuestRequest { name };
                let reply = client::call(context, async |client| {
                    client.guests().remove(request).await
                })?;
                let lines =
                    text::with_warnings(format!("Removed guest {}.", reply.name), &reply.warnings);
                context.print_ok(&reply, &lines)
            }
        }
    }
}

impl Add {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let (secret, public_key) = match self.public_key {
            Some(public_key) => (None, public_key),
            None => {
                let (secret, public_key) = create_keys();
                (Some(secret), public_key)
            }
        };

        let request = api::AddGuestRequest {
            name: self.name,
            public_key: public_key.to_vec(),
            address: self.address.map(|address| address.to_string()),
            full_tunnel: self.full_tunnel,
            user: self.user,
            host: self.host,
        };
        let mut reply = Daemon::reach(context)?.call_within(ADD_TIMEOUT, async |client| {
            client.guests().add(request).await
        })?;

        if let Some(endpoint) = self.endpoint {
            // The warning is about the addresses that the daemon has detected.
            reply = api::AddGuestReply {
                endpoints: vec![endpoint.to_string()],
                warning: None,
                warning_details: vec![],
                ..reply
            };
        }

        let configuration = Configuration {
            reply: &reply,
            secret: secret.as_deref(),
        };
        if context.json() {
            return context.print_json(&json!({
                "guest": reply.guest,
                "configuration": *configuration.text(),
                "endpoints": reply.endpoints,
                "warning": reply.warning,
                "warning_details": reply.warning_details,
            }));
        }

        let text = configuration.text();
        for remark in configuration.remarks() {
            let lines = text::wrap(
                remark.trim_start_matches("# "),
                context.screen.columns.saturating_sub(2),
            );
            context.print_lines(lines.iter().map(|line| format!("# {line}")))?;
        }
        context.print_lines(text.lines())?;

        if configuration.is_complete() {
            // The QR code is commented out, so that the complete output is a valid file for
            // wg-quick.
            let code = qr::exact_lines(&text)
                .into_iter()
                .map(|line| format!("# {line}"));
            context.print_lines(std::iter::once(String::new()).chain(code))?;
        }
        Ok(())
    }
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
