//! `log`: who changed what in the network, and when.

use clap::Args;
use cmdline::{Context, Failure};
use platform::clock;
use time::{Date, Month};

use super::text::{self, Line, Screen, Table, Tone};
use super::{client, value};

/// Number of events that are shown by default: one screen.
const COUNT_DEFAULT: u32 = 20;

/// Show who admitted, revoked or changed what, and when
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hopmesh log\n  hopmesh log laptop --since 7d\n\n\
    BY is the machine that signed an entry. ASKED BY is the account there that ran the command, or \
    another machine. An entry that is marked [void] does not count."
)]
pub(super) struct Log {
    /// Only events in which this machine acted or was affected, also if it is gone
    #[arg(value_name = "MACHINE", value_parser = value::node)]
    machine: Option<String>,
    /// Only events of the last 12h or 7d, or since a date such as 2026-12-01 (UTC)
    #[arg(long, value_name = "TIME", value_parser = since)]
    since: Option<u64>,
    /// Show the latest COUNT events, or all with 0 [default: 20; all with --since]
    #[arg(long, short = 'n')]
    count: Option<u32>,
}

impl Log {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let count = self.count.unwrap_or(if self.since.is_some() {
            0
        } else {
            COUNT_DEFAULT
        });
        let request = api::LogRequest {
            machine: self.machine,
            since_unix: self.since.unwrap_or(0),
            count,
        };
        let reply = client::call(context, async |client| client.log().list(request).await)?;
        context.print(&reply, lines(&reply, context.screen))
    }
}

fn lines(reply: &api::LogReply, screen: Screen) -> Vec<Line> {
    let mut lines = if reply.events.is_empty() {
        vec!["No events match.".into()]
    } else {
        table(&reply.events, screen).render(screen)
    };
    if reply.earlier > 0 {
        lines.push(screen.line(
            Tone::Faint,
            &format!("({} earlier; --count 0 shows all)", reply.earlier),
        ));
    }
    lines
}

/// Times are in UTC, so that all machines print the same log.
fn table(events: &[api::LogEvent], screen: Screen) -> Table<8> {
    let headings = [
        "TIME (UTC)",
        "ENTRY",
        "BY",
        "BY ID",
        "KEY",
        "ASKED BY",
        "MACHINE ID",
        "EVENT",
    ];
    let mut table = Table::with_headings(headings).wide_only(&["BY ID", "KEY", "MACHINE ID"]);

    let short = |id: Option<&str>| text::cell(id.filter(|id| !id.is_empty()).map(text::short_id));
    for event in events {
        let key = if event.is_of_root { "root" } else { "own" };
        let mark = if event.is_void { "[void] " } else { "" };
        table.row([
            text::utc(event.time_unix, screen.is_wide),
            short(Some(&event.entry_id)),
            text::cell(event.by.as_ref()),
            short(event.by_id.as_deref()),
            key.to_owned(),
            text::cell(asker(event)),
            short(event.subject_id.as_deref()),
            format!("{mark}{}", event.text),
        ]);
        if event.is_void {
            table.colour("EVENT", Tone::Warning);
        }
    }
    table
}

/// An account on the machine that signed, another machine as `node:NAME`, or a user of the network
/// as `user:NAME on MACHINE`.
fn asker(event: &api::LogEvent) -> Option<String> {
    match (&event.asked_by_owner, &event.asked_by_machine) {
        (Some(user), Some(machine)) => Some(format!("user:{user} on {machine}")),
        (None, Some(machine)) => Some(format!("node:{machine}")),
        (_, None) => event.asked_by_user.clone(),
    }
}

/// A duration before now, or the start of a day in UTC, as seconds since 1970.
fn since(text: &str) -> Result<u64, String> {
    let ago = value::duration(text).map(|ago| clock::unix_s().saturating_sub(ago.as_secs()));
    let time = ago.ok().or_else(|| start_of_day(text));
    time.ok_or_else(|| "expected a duration like 12h or 7d, or a date like 2026-12-01".to_owned())
}

fn start_of_day(text: &str) -> Option<u64> {
    let (year, rest) = text.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let month = Month::try_from(month.parse::<u8>().ok()?).ok()?;
    let date = Date::from_calendar_date(year.parse().ok()?, month, day.parse().ok()?).ok()?;
    date.midnight()
        .assume_utc()
        .unix_timestamp()
        .try_into()
        .ok()
}
