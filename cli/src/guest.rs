//! `guest add`, `guest list` and `guest remove`: WireGuard clients behind this machine, such as phones.

mod configuration;

use std::net::IpAddr;
use std::time::Duration;

use boringtun::x25519::{PublicKey, StaticSecret};
use clap::{Args, Subcommand};
use sdk::qr;
use serde_json::json;
use zeroize::Zeroizing;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;
use super::text::{self, Table};
use super::value;
pub(super) use configuration::Configuration;
use platform::entropy;

/// Timeout for adding a guest. The daemon may have to find an admin first.
const ADD_TIMEOUT: Duration = Duration::from_secs(15);

/// Add, list or remove guests: WireGuard clients without Hopmesh, such as phones
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hopmesh guest add phone\n  hopmesh guest add phone > phone.conf\n  hopmesh guest add phone --full-tunnel\n  \
    hopmesh guest list\n  hopmesh guest remove phone\n\n\
    A guest connects through the machine on which it was added. Choose one that is always up and reachable from outside."
)]
pub(super) struct Guest {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Add a guest and print its configuration, for wg-quick and as a QR code for the WireGuard app
    Add(Add),
    /// List the guests of all machines
    List,
    /// Remove a guest of this machine at once
    Remove(Remove),
}

#[derive(Debug, Args)]
struct Add {
    /// Name of the guest
    #[arg(value_name = "NAME", value_parser = value::label)]
    name: String,
    /// IPv4 mesh address of the guest (default: a free one)
    #[arg(long, value_name = "A")]
    address: Option<IpAddr>,
    /// Public key of the guest, from `wg pubkey` (default: create a key pair and print it once)
    #[arg(long, value_name = "K", value_parser = value::guest_key, allow_hyphen_values = true)]
    public_key: Option<[u8; 32]>,
    /// Route all traffic of the guest through this machine, which must be an exit or use one
    #[arg(long)]
    full_tunnel: bool,
}

#[derive(Debug, Args)]
struct Remove {
    /// Name of the guest
    #[arg(value_name = "NAME", value_parser = value::label)]
    name: String,
}

impl Guest {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self.action {
            Action::Add(add) => add.run(context),
            Action::List => list(context),
            Action::Remove(remove) => remove.run(context),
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
        };
        let reply =
            Daemon::reach(context)?.ask(ADD_TIMEOUT, async |client| client.guests().add(request).await)?;
        let configuration = Configuration::new(&reply, secret.as_deref());
        if context.json() {
            return context.print_json(&json!({
                "guest": reply.guest,
                "configuration": *configuration.text(),
                "endpoints": reply.endpoints,
                "warning": reply.warning,
            }));
        }
        let text = configuration.text();
        context.print_lines(configuration.remarks())?;
        context.print_lines(text.lines())?;
        if configuration.is_whole() {
            // The QR code is commented out, so that the complete output is a valid file for wg-quick.
            let code = qr::exact_lines(&text).into_iter().map(|line| format!("# {line}"));
            context.print_lines(std::iter::once(String::new()).chain(code))?;
        }
        Ok(())
    }
}

/// Creates the secret and the public key of a guest. The daemon never sees the secret key: it exists only in the output.
pub(super) fn create_keys() -> (Zeroizing<[u8; 32]>, [u8; 32]) {
    let secret = StaticSecret::from(entropy::seed());
    (Zeroizing::new(secret.to_bytes()), PublicKey::from(&secret).to_bytes())
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let reply = Daemon::reach(context)?
        .ask(ANSWER_TIMEOUT, async |client| client.guests().list(api::ListGuestsRequest {}).await)?;
    if context.json() {
        return context.print_json(&reply);
    }
    if reply.guests.is_empty() {
        let add = context.command_line("guest add phone");
        return context
            .print_line(format!("no guests yet: `{add}` prints a configuration for the WireGuard app"));
    }
    context.print_lines(table(&reply.guests))
}

/// A table with one row per guest.
pub(super) fn table(guests: &[api::Guest]) -> Vec<String> {
    let mut table =
        Table::with_headings(["GUEST", "HOST", "LAST HANDSHAKE", "FROM", "RECEIVED", "SENT", "ADDRESSES"]);
    for guest in guests {
        let handshake = guest.last_handshake_s.and_then(|s| Duration::try_from_secs_f64(s).ok());
        let figure = |count| if guest.is_local { text::bytes(count) } else { "-".to_owned() };
        table.row([
            guest.name.clone(),
            guest.host.clone(),
            handshake.map_or("-".to_owned(), |ago| format!("{} ago", text::duration(ago))),
            guest.remote.clone().unwrap_or_else(|| "-".to_owned()),
            figure(guest.rx_bytes),
            figure(guest.tx_bytes),
            guest.addresses.join(" "),
        ]);
    }
    table.lines()
}

impl Remove {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::RemoveGuestRequest { name: self.name };
        let reply = Daemon::reach(context)?
            .ask(ANSWER_TIMEOUT, async |client| client.guests().remove(request).await)?;
        if context.json() {
            return context.print_json_ok(&reply);
        }
        context.print_line(format!("removed guest {}", reply.name))
    }
}
