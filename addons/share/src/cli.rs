//! `hopmesh share`.

use std::io::IsTerminal;

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand, value_parser};
use sdk::control::call;
use sdk::{Options, Screen, Table, print_line, unix_time};
use serde_json::json;
use tokio::time::timeout;

use crate::agent::{self, Settings};
use crate::commands::{CreateRequest, Request, ShareState, Summary};
use crate::directory::Listing;
use crate::limits::{LIFETIME_DEFAULT_S, LIFETIME_MAX_S, TARGET_TIMEOUT, USES_MAX};
use crate::link::{Protocol, rounded_duration};
use crate::{PROGRAM, web};

/// Share one service with people outside the network
#[derive(Debug, Parser)]
#[command(bin_name = "hopmesh share", version, arg_required_else_help = true)]
#[command(override_usage = "hopmesh share [OPTIONS] <NAME>\n       hopmesh share <COMMAND>")]
#[command(after_help = "Example:\n  \
        hopmesh share web --port 8080 --for 2h\n\n\
        Visitors use `hopmesh open`.")]
pub struct ShareCommand {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    create: Create,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, clap::Args)]
struct Create {
    /// A service that this machine publishes, or any name with --port
    #[arg(value_parser = name)]
    name: Option<String>,
    /// Share this port of localhost, which need not be published
    #[arg(long, requires = "name", value_parser = value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// The port is a UDP port
    #[arg(long, requires = "port")]
    udp: bool,
    /// Lifetime, like 30m, 7d or forever [default: 1d; forever if public]
    #[arg(long = "for", requires = "name", value_name = "DURATION", value_parser = lifetime)]
    lifetime: Option<Lifetime>,
    /// Number of visitors to admit; each may return any number of times
    #[arg(long, requires = "name", value_name = "COUNT", value_parser = value_parser!(u32).range(1..=USES_MAX))]
    uses: Option<u32>,
    #[command(flatten)]
    listing: Option<Listing>,
    /// Also print a link for browsers, served by a member that has run `hopmesh share certificate`
    #[arg(long, requires = "name", value_name = "DOMAIN", value_parser = web::domain)]
    https: Option<Option<String>>,
}

/// Seconds, or `None` for no limit.
#[derive(Debug, Clone, Copy)]
struct Lifetime(Option<u64>);

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the shares of this machine and their visitors
    List,
    /// Remove a share and disconnect its visitors
    Remove {
        /// Name of the service, or the ID of one of its links
        name: String,
    },
    /// Let this machine serve links to browsers, with a certificate from certbot
    Certificate(web::certificate::Install),
    /// Run the agent in the foreground
    #[command(
        after_help = "The service reads these variables from /etc/hopmesh/share-NETWORK.env."
    )]
    Run(Settings),
}

impl ShareCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// A sentence for the user.
    pub async fn run(self) -> Result<()> {
        let options = &self.options;
        ensure!(
            self.action.is_none() || self.create.name.is_none(),
            "put the command first, as in `hopmesh share remove web`"
        );
        let (json, text) = match self.action {
            Some(Action::Run(settings)) => return agent::run(options, settings).await,
            None => {
                let uses_dht = timeout(TARGET_TIMEOUT, node_uses_dht(options))
                    .await
                    .ok()
                    .flatten();
                let request = Request::Create(self.create.into_request(uses_dht)?.into());
                let (summary, _) = call(options, PROGRAM, &request).await?;
                (json!(summary), describe_new(&summary))
            }
            Some(Action::Certificate(install)) => install.run(options).await?,
            Some(Action::List) => {
                let (all, _): (Vec<Summary>, _) = call(options, PROGRAM, &Request::List).await?;
                let text = all.iter().map(|share| describe(share, options.screen()));
                let text = text.reduce(|text, next| format!("{text}\n\n{next}"));
                (
                    json!({ "shares": all }),
                    text.unwrap_or_else(|| "Nothing is shared.".into()),
                )
            }
            Some(Action::Remove { name }) => {
                let (ids, _): (Vec<String>, _) =
                    call(options, PROGRAM, &Request::Stop(name.clone())).await?;
                (
                    json!({ "stopped": ids }),
                    format!("Stopped {name} and disconnected its visitors."),
                )
            }
        };
        print_line(if options.json { json.to_string() } else { text })
    }
}

impl Create {
    fn into_request(self, node_uses_dht: Option<bool>) -> Result<CreateRequest> {
        let default_lifetime_s = self.listing.is_none().then_some(LIFETIME_DEFAULT_S);
        Ok(CreateRequest {
            name: self
                .name
                .context("name a service, as in `hopmesh share web`")?,
            port: self.port.map(|port| {
                (
                    port,
                    if self.udp {
                        Protocol::Udp
                    } else {
                        Protocol::Tcp
                    },
                )
            }),
            creator: creator(),
            lifetime_s: self
                .lifetime
                .map_or(default_lifetime_s, |lifetime| lifetime.0),
            uses_max: self.uses,
            wants_https: self.https.is_some(),
            domain: self.https.flatten(),
            listing: self.listing,
            node_uses_dht,
        })
    }
}

/// The user who has run this command, or sudo.
pub(crate) fn creator() -> u32 {
    let sudo = std::env::var("SUDO_UID").ok();
    let sudo = sudo.and_then(|uid| uid.parse().ok());
    sudo.unwrap_or_else(|| rustix::process::getuid().as_raw())
}

/// Whether the node uses the DHT; `None` if it does not answer.
async fn node_uses_dht(options: &Options) -> Option<bool> {
    let client = api::connect(&options.daemon_socket()).await.ok()?;
    Some(
        client
            .diagnosis()
            .netcheck(api::NetcheckRequest::default())
            .await
            .ok()?
            .into_inner()
            .dht?
            .enabled,
    )
}

fn describe_new(share: &Summary) -> String {
    let mut parts = vec![];
    if std::io::stdout().is_terminal() {
        // Capital letters make the code a third smaller.
        let screen = Screen::of_stdout();
        let code = match &share.url {
            Some(url) => sdk::qr::exact_lines(url, "", screen),
            None => sdk::qr::lines(&share.link, "", screen),
        };
        let rows: Vec<String> = code.iter().map(ToString::to_string).collect();
        parts.push(rows.join("\n"));
    }
    parts.push(format!(
        "Sharing {} ({}). On any other machine, run:",
        share.name,
        terms(share)
    ));
    parts.push(format!("  hopmesh open {}", share.link));
    if let Some((url, gateway)) = share.url.as_ref().zip(share.url_gateway.as_ref()) {
        parts.push(format!(
            "Or open this in a browser (served by {gateway}):\n\n  {url}"
        ));
    }
    parts.push(format!(
        "Anyone with this link can use the service. End it with `sudo hopmesh share remove {}`.",
        share.name
    ));
    parts.extend(
        share
            .public
            .iter()
            .map(|listing| format!("The link is public, as {listing}.")),
    );
    parts.extend(
        share
            .problems
            .iter()
            .map(|problem| format!("warning: {}", problem.text)),
    );
    parts.join("\n\n")
}

fn describe(share: &Summary, screen: Screen) -> String {
    let ago = |time| rounded_duration(unix_time().as_secs().saturating_sub(time));
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([format!("  {what}"), value]);
    if share.state == ShareState::Open {
        row("link", share.link.clone());
        share
            .public
            .iter()
            .for_each(|listing| row("public", listing.to_string()));
        share.url.iter().for_each(|url| row("browser", url.clone()));
    }
    for visit in &share.visits {
        let state = if visit.connections > 0 {
            "connected".into()
        } else {
            format!("left {} ago", ago(visit.last_unix))
        };
        let way = visit.way.name();
        let first = ago(visit.first_unix);
        row(
            "visitor",
            format!(
                "{}  {}  {way}  arrived {first} ago, {state}",
                visit.visitor, visit.address
            ),
        );
    }
    share
        .problems
        .iter()
        .for_each(|problem| row("problem", problem.text.clone()));
    let headline = format!("{}  {}  {}", share.name, share.id, terms(share));
    table
        .render(screen)
        .iter()
        .fold(headline, |text, line| format!("{text}\n{line}"))
}

fn terms(share: &Summary) -> String {
    let time = match (share.state, share.expires_unix) {
        (ShareState::Expired, _) => "expired".into(),
        (ShareState::Stopped, _) => "stopped".into(),
        (ShareState::Open, None) => "does not expire".into(),
        (ShareState::Open, Some(time)) => {
            format!(
                "expires in {}",
                rounded_duration(time.saturating_sub(unix_time().as_secs()))
            )
        }
    };
    match share.uses.zip(share.uses_max) {
        Some((uses, maximum)) => format!("{time}, {uses} of {maximum} uses"),
        None => time,
    }
}

fn name(text: &str) -> Result<String, &'static str> {
    let is_label = (1..64).contains(&text.len())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_label
        .then(|| text.to_owned())
        .ok_or("use up to 63 letters, digits and hyphens")
}

fn lifetime(text: &str) -> Result<Lifetime, &'static str> {
    let in_unit = |(unit, seconds)| {
        text.strip_suffix(unit)?
            .parse::<u64>()
            .ok()?
            .checked_mul(seconds)
    };
    match [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)]
        .into_iter()
        .find_map(in_unit)
    {
        Some(seconds @ 1..=LIFETIME_MAX_S) => Ok(Lifetime(Some(seconds))),
        None if text == "forever" => Ok(Lifetime(None)),
        Some(_) | None => {
            Err("expected a duration from 1s to 3650d, like 30m, 2h or 7d, or the word forever")
        }
    }
}
