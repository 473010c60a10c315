//! `record put`, `get`, `list`, `watch` and `delete`: small facts that programs share with all
//! nodes.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Read};
use std::time::Duration;

use api::{Record, RecordChangeKind, WatchRecordsReply};
use clap::Subcommand;
use cmdline::{Context, Failure};
use data_encoding::HEXLOWER;
use serde_json::json;
use wire::record::APP_RECORD_LENGTH_MAX;

use super::client::{self, Daemon};
use super::text::{self, Line, Screen, Table};
use super::value;

/// Maximum number of bytes that are read of a value. The daemon rejects a value of this length, so
/// none is cut off.
const READ_MAX: u64 = APP_RECORD_LENGTH_MAX as u64 + 1;
/// Maximum number of characters of a value in tables and lines.
const SHOWN_MAX: usize = 60;

/// Share small facts with the programs on all machines: put, get, list, watch or delete records
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
        hopmesh record put notes/door open\n  \
        hopmesh record put notes/backup running --ttl 10m\n  \
        hopmesh record get notes/door\n  \
        hopmesh record list notes\n  \
        hopmesh record watch notes --json\n  \
        hopmesh record remove notes/door\n\n\
        The name of a record is a namespace, a slash and a name. Each machine has its own record \
        for a name, and only that machine changes it. Name and value have at most 1040 bytes \
        together.")]
pub(super) enum Records {
    /// Put a record of this machine, or replace it
    #[command(after_help = "Example:\n  \
        hopmesh record put notes/door open\n  \
        hopmesh record put notes/backup running --ttl 10m\n  \
        hopmesh record put notes/key < key.pub\n\n\
        Without --ttl, the record stays until it is removed, also after a restart.")]
    Put {
        /// Name of the record, such as notes/door
        #[arg(value_name = "NAME", value_parser = value::record)]
        name: String,
        /// Value (default: all of standard input, unchanged)
        #[arg(value_name = "VALUE", allow_negative_numbers = true)]
        value: Option<OsString>,
        /// End the record after this time, 5 seconds to 24 hours, unless it is put again: 60, 10m,
        /// 1h
        #[arg(long, value_name = "SECONDS", value_parser = value::seconds)]
        ttl: Option<u32>,
    },
    /// Print the value of a record
    #[command(after_help = "Example:\n  \
        hopmesh record get notes/door\n  \
        hopmesh record get notes/key --owner laptop > key.pub\n\n\
        A file or a pipe gets exactly the bytes of the value. Ends with code 1 when there is no \
        such record.")]
    Get {
        /// Name of the record
        #[arg(value_name = "NAME", value_parser = value::record)]
        name: String,
        /// Machine that has put the record; needed if several machines have a record with this name
        #[arg(long, value_name = "MACHINE", value_parser = value::label)]
        owner: Option<String>,
    },
    /// List the records of all machines
    #[command(after_help = "Example:\n  \
            hopmesh record list\n  \
            hopmesh record list notes --json | jq .records")]
    List {
        /// Only this namespace (default: all)
        #[arg(value_name = "NAMESPACE", value_parser = value::label)]
        namespace: Option<String>,
    },
    /// Print each change of records, after what there is now
    #[command(after_help = "Example:\n  \
            hopmesh record watch notes\n  \
            hopmesh record watch notes/door --json\n\n\
            Goes on until it is interrupted.")]
    Watch {
        /// Only this record or namespace (default: all)
        #[arg(value_name = "NAME|NAMESPACE", value_parser = value::record_or_namespace)]
        name: Option<String>,
    },
    /// Remove a record of this machine
    #[command(after_help = "Example:\n  hopmesh record remove notes/door")]
    Remove {
        /// Name of the record
        #[arg(value_name = "NAME", value_parser = value::record)]
        name: String,
    },
}

impl Records {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Put { name, value, ttl } => {
                let daemon = Daemon::reach(context)?;
                let value =
                    value.map_or_else(read_value, |value| Ok(value.into_encoded_bytes()))?;
                let request = api::PutRecordRequest {
                    name: name.clone(),
                    value,
                    ttl_s: ttl,
                };
                daemon.call(async |client| client.records().put(request).await)?;
                context.print(
                    &json!({ "ok": true, "name": name }),
                    [format!("Stored the record {name}.")],
                )
            }
            Self::Get { name, owner } => get(&name, owner, context),
            Self::List { namespace } => list(namespace, context),
            Self::Watch { name } => watch(name, context),
            Self::Remove { name } => {
                let request = api::DeleteRecordRequest { name: name.clone() };
                client::call(context, async |client| {
                    client.records().delete(request).await
                })?;
                let line = text::removed(&format!("the record {name}"), context);
                context.print(&json!({ "ok": true, "name": name }), [line])
            }
        }
    }
}

fn get(name: &str, owner: Option<String>, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::GetRecordRequest {
        name: name.to_owned(),
    };
    let reply = client::call(context, async |client| client.records().get(request).await)?;

    let owners: Vec<&str> = reply
        .records
        .iter()
        .map(|record| record.owner.as_str())
        .collect();
    let owners = owners.join(" and ");
    let is_wanted = |record: &&Record| owner.as_ref().is_none_or(|owner| record.owner == *owner);
    let wanted: Vec<&Record> = reply.records.iter().filter(is_wanted).collect();
    if let (Some(owner), []) = (&owner, &wanted[..]) {
        return Err(Failure::Failed(format!(
            "{owner} has no record {name}: there are records of {owners}"
        )));
    }

    // JSON can hold the records of several owners. The plain output is a single value.
    if context.json() {
        return context.print_json(&json!({ "name": name, "records": wanted }));
    }
    let [record] = wanted[..] else {
        let message =
            format!("{owners} each have a record {name}: choose one with --owner MACHINE");
        return Err(Failure::Failed(message));
    };

    // A pipe gets the exact bytes. A terminal gets only printable text.
    if !io::stdout().is_terminal() {
        return context.write_raw(&record.value);
    }
    match as_text(&record.value) {
        Some(text) => context.print_lines(text.lines()),
        None => context.print_line(shown(&record.value)),
    }
}

fn list(namespace: Option<String>, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::ListRecordsRequest {
        prefix: prefix(namespace),
    };
    let daemon = Daemon::reach(context)?;
    let mut parts = daemon.call(async |client| client.records().list(request).await)?;

    let mut records = vec![];
    let mut is_complete = true;
    while let Some(part) = daemon.next(&mut parts)? {
        records.extend(part.records);
        is_complete &= part.is_complete;
    }

    let mut lines = if records.is_empty() {
        vec![]
    } else {
        table(&records, context.screen)
    };
    if !is_complete {
        let get = context.command_line("record get NAME");
        lines.push(
            format!("This machine holds only a part of all records: `{get}` finds the others.")
                .into(),
        );
    } else if records.is_empty() {
        let put = context.command_line("record put NAMESPACE/NAME VALUE");
        lines.push(format!("No records yet: `{put}` makes one.").into());
    }

    context.print(
        &api::ListRecordsReply {
            records,
            is_complete,
        },
        lines,
    )
}

fn watch(name: Option<String>, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = match name {
        Some(name) if name.contains('/') => api::WatchRecordsRequest {
            prefix: String::new(),
            name: Some(name),
        },
        namespace => api::WatchRecordsRequest {
            prefix: prefix(namespace),
            name: None,
        },
    };
    let daemon = Daemon::reach(context)?;
    let changes = daemon.call(async |client| client.records().watch(request).await)?;
    daemon.print_stream(changes, change_line, context)?;
    Err(Failure::Failed(
        "the daemon has ended the watch: watch again".to_owned(),
    ))
}

fn read_value() -> Result<Vec<u8>, Failure> {
    let mut value = vec![];
    let read = io::stdin().lock().take(READ_MAX).read_to_end(&mut value);
    read.map_err(|error| {
        Failure::Failed(format!("cannot read a value from standard input: {error}"))
    })?;
    Ok(value)
}

/// The beginning of all names in a namespace, or in any.
fn prefix(namespace: Option<String>) -> String {
    namespace.map_or_else(String::new, |namespace| format!("{namespace}/"))
}

fn table(records: &[Record], screen: Screen) -> Vec<Line> {
    let mut table =
        Table::with_headings(["NAME", "OWNER", "EXPIRES", "VALUE"]).abbreviating(&["VALUE"]);
    for record in records {
        let expires = record
            .expires_s
            .map(|s| text::duration(Duration::from_secs(s.into())));
        table.row([
            record.name.clone(),
            record.owner.clone(),
            text::cell(expires),
            shown(&record.value),
        ]);
    }
    table.render(screen)
}

/// Example: `+ notes/door of laptop: open`.
fn change_line(change: &WatchRecordsReply) -> String {
    let record = change.record.as_ref();
    let record = record
        .map(|r| format!("{} of {}: {}", r.name, r.owner, shown(&r.value)))
        .unwrap_or_default();
    match change.change() {
        RecordChangeKind::Added => format!("+ {record}"),
        RecordChangeKind::Changed => format!("~ {record}"),
        RecordChangeKind::Removed => format!("- {record}"),
        RecordChangeKind::Present => "-- that is what there is; changes follow --".to_owned(),
        RecordChangeKind::Unspecified => {
            format!("? {record}: this version of hopmesh does not know this change")
        }
    }
}

/// A value on one line: the beginning of a text, or the length and first bytes of other data.
fn shown(value: &[u8]) -> String {
    let line = match as_text(value) {
        Some(text) => text.trim_end().replace(char::is_whitespace, " "),
        None => format!(
            "{}: {}",
            text::bytes(value.len() as u64),
            HEXLOWER.encode(value)
        ),
    };
    text::abbreviate(&line, SHOWN_MAX)
}

/// The value as text, unless it contains control characters other than line breaks and tabs.
fn as_text(value: &[u8]) -> Option<&str> {
    let is_binary = |c: char| c.is_control() && !c.is_whitespace();
    std::str::from_utf8(value)
        .ok()
        .filter(|text| !text.contains(is_binary))
}
