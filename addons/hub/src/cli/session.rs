//! `hopmesh hub session`.

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};
use hub_broker::SessionSummary;
use sdk::Options;
use sdk::control::call;
use sdk::report::count;
use serde_json::{Value, json};

use crate::PROGRAM;
use crate::commands::Request;
use crate::sessions::Selection;

/// The units of an age, each with its seconds, largest first.
const UNITS: [(char, u64); 4] = [('d', 86_400), ('h', 3600), ('m', 60), ('s', 1)];

#[derive(Debug, Subcommand)]
pub(super) enum SessionAction {
    /// List your sessions; root and operators see those of everyone
    List {
        /// Only the sessions of this owner, such as uid:1000 or device:plug
        #[arg(long)]
        owner: Option<String>,
    },
    /// Delete sessions with their subscriptions and queued messages
    #[command(after_help = "\
A connected client is disconnected, and its will is published.

Examples:
  hopmesh hub session remove logger
  hopmesh hub session remove --abandoned 7d --owner uid:1000")]
    Remove(Remove),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("selection").required(true)))]
pub(super) struct Remove {
    /// Client ID of the session
    #[arg(group = "selection")]
    client_id: Option<String>,
    /// All sessions that have had no connection for this long, such as 0s, 30m, 12h or 7d
    #[arg(long, group = "selection", value_name = "AGE", value_parser = parse_age)]
    abandoned: Option<u64>,
    /// Only the sessions of this owner, such as uid:1000 or device:plug
    #[arg(long)]
    owner: Option<String>,
}

impl SessionAction {
    /// Returns the output for programs and for people.
    pub(super) async fn run(self, options: &Options) -> Result<(Value, String)> {
        match self {
            Self::List { owner } => list(owner, options).await,
            Self::Remove(remove) => remove.run(options).await,
        }
    }
}

async fn list(owner: Option<String>, options: &Options) -> Result<(Value, String)> {
    let request = Request::Sessions { owner };
    let (sessions, _): (Vec<_>, _) = call(options, PROGRAM, &request).await?;
    Ok((json!({ "sessions": sessions }), table(&sessions, options)))
}

impl Remove {
    async fn run(self, options: &Options) -> Result<(Value, String)> {
        let selection = match self.abandoned {
            Some(age_s_min) => Selection::Abandoned { age_s_min },
            None => Selection::ClientId(self.client_id.unwrap_or_default()),
        };
        let request = Request::RemoveSessions {
            owner: self.owner,
            selection,
        };
        let (removed, _): (Vec<SessionSummary>, _) = call(options, PROGRAM, &request).await?;
        let text = format!("Removed {}.", count(removed.len(), "session"));
        Ok((json!({ "removed": removed }), text))
    }
}

fn table(sessions: &[SessionSummary], options: &Options) -> String {
    if sessions.is_empty() {
        return "There are no sessions.".into();
    }
    let headings = ["CLIENT ID", "OWNER", "STATE", "FILTERS", "QUEUED BYTES"];
    let mut table = sdk::Table::with_headings(headings);
    for session in sessions {
        let state = match session.disconnected_s {
            Some(age_s) => format!("abandoned for {}", format_age(age_s)),
            None => "connected".into(),
        };
        table.row([
            session.client_id.clone(),
            session.owner.clone(),
            state,
            session.subscriptions.to_string(),
            session.queued_bytes.to_string(),
        ]);
    }
    let lines = table.render(options.screen());
    let lines: Vec<_> = lines.iter().map(ToString::to_string).collect();
    lines.join("\n")
}

/// Returns the seconds of a text such as `12h`.
fn parse_age(text: &str) -> Result<u64, &'static str> {
    let parse = |(unit, unit_s): (char, u64)| {
        let number: u64 = text.strip_suffix(unit)?.parse().ok()?;
        number.checked_mul(unit_s)
    };
    let age_s = UNITS.into_iter().find_map(parse);
    age_s.ok_or("give a number and one of the units s, m, h and d, such as 12h")
}

/// Rounds down to the largest unit that fits.
fn format_age(age_s: u64) -> String {
    let largest = UNITS.into_iter().find(|(_, unit_s)| age_s >= *unit_s);
    let (unit, unit_s) = largest.unwrap_or(('s', 1));
    format!("{}{unit}", age_s / unit_s)
}
