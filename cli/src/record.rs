//! `record put`, `get`, `list`, `watch` and `delete`: small facts that programs share with all nodes.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Read};
use std::time::Duration;

use api::{Record, RecordChangeKind, WatchRecordsReply};
use clap::{Args, Subcommand};
use data_encoding::HEXLOWER;
use serde_json::json;
use wire::record::APP_RECORD_LENGTH_MAX;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;
use super::text::{self, Table};
use super::value;

/// Maximum number of bytes that are read of a value. The daemon rejects a value of this length, so none is cut off.
const READ_MAX: u64 = APP_RECORD_LENGTH_MAX as u64 + 1;
/// Maximum number of characters of a value in tables and lines.
const SHOWN_MAX: usize = 60;

/// Share small facts with the programs on all machines: put, get, list, watch or delete records
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hopmesh record put notes/door open\n  hopmesh record put notes/backup running --ttl 10m\n  \
    hopmesh record get notes/door\n  hopmesh record list notes\n  hopmesh record watch notes --json\n  \
    hopmesh record delete notes/door\n\n\
    The name of a record is a namespace, a slash and a name. Each machine has its own record for a name, and only that \
    machine changes it. Name and value have at most 1040 bytes together."
)]
pub(super) struct Records {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Put(Put),
    Get(Get),
    List(List),
    Watch(Watch),
    Delete(Delete),
}

/// Put a record of this machine, or replace it
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh record put notes/door open\n  \
    hopmesh record put notes/backup running --ttl 10m\n  hopmesh record put notes/key < key.pub\n\n\
    Without --ttl, the record stays until it is deleted, also after a restart.")]
struct Put {
    /// Name of the record, such as notes/door
    #[arg(value_name = "NAME", value_parser = value::record)]
    name: String,
    /// Value (default: all of standard input, unchanged)
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    value: Option<OsString>,
    /// End the record after this time, 5 seconds to 24 hours, unless it is put again: 60, 10m, 1h
    #[arg(long, value_name = "SECONDS", value_parser = value::seconds)]
    ttl: Option<u32>,
}

/// Print the value of a record
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh record get notes/door\n  \
    hopmesh record get notes/key --owner laptop > key.pub\n\n\
    A file or a pipe gets exactly the bytes of the value. Ends with code 1 when there is no such record.")]
struct Get {
    /// Name of the record
    #[arg(value_name = "NAME", value_parser = value::record)]
    name: String,
    /// Machine that has put the record; needed if several machines have a record with this name
    #[arg(long, value_name = "NODE", value_parser = value::label)]
    owner: Option<String>,
}

/// List the records of all machines
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh record list\n  hopmesh record list notes --json | jq .records")]
struct List {
    /// Only this namespace (default: all)
    #[arg(value_name = "NAMESPACE", value_parser = value::label)]
    namespace: Option<String>,
}

/// Print each change of records, after what there is now
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hopmesh record watch notes\n  hopmesh record watch notes/door --json\n\n\
    Goes on until it is interrupted."
)]
struct Watch {
    /// Only this record or namespace (default: all)
    #[arg(value_name = "NAME|NAMESPACE", value_parser = value::record_or_namespace)]
    name: Option<String>,
}

/// Delete a record of this machine
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh record delete notes/door")]
struct Delete {
    /// Name of the record
    #[arg(value_name = "NAME", value_parser = value::record)]
    name: String,
}

impl Records {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self.action {
            Action::Put(put) => put.run(context),
            Action::Get(get) => get.run(context),
            Action::List(list) => list.run(context),
            Action::Watch(watch) => watch.run(context),
            Action::Delete(delete) => delete.run(context),
        }
    }
}

impl Put {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let mut daemon = Daemon::reach(context)?;
        let value = self.value.map_or_else(read_value, |value| Ok(value.into_encoded_bytes()))?;
        let request = api::PutRecordRequest { name: self.name.clone(), value, ttl_s: self.ttl };
        daemon.ask(ANSWER_TIMEOUT, async |client| client.records().put(request).await)?;
        done(context, &self.name, "is put")
    }
}

fn read_value() -> Result<Vec<u8>, Failure> {
    let mut value = vec![];
    let read = io::stdin().lock().take(READ_MAX).read_to_end(&mut value);
    read.map_err(|error| Failure::Failed(format!("cannot read a value from standard input: {error}")))?;
    Ok(value)
}

impl Get {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::GetRecordRequest { name: self.name.clone() };
        let reply = Daemon::reach(context)?
            .ask(ANSWER_TIMEOUT, async |client| client.records().get(request).await)?;
        let owners: Vec<&str> = reply.records.iter().map(|record| record.owner.as_str()).collect();
        let is_wanted = |record: &&Record| self.owner.as_ref().is_none_or(|owner| record.owner == *owner);
        let wanted: Vec<&Record> = reply.records.iter().filter(is_wanted).collect();
        if let (Some(owner), []) = (&self.owner, &wanted[..]) {
            let others = owners.join(" and ");
            let message = format!("{owner} has no record {}: there are records of {others}", self.name);
            return Err(Failure::Failed(message));
        }
        if context.json() {
            return context.print_json(&json!({ "name": self.name, "records": wanted }));
        }
        let [record] = wanted[..] else {
            let message = format!(
                "{} each have a record {}: choose one with --owner NODE",
                owners.join(" and "),
                self.name
            );
            return Err(Failure::Failed(message));
        };
        if !io::stdout().is_terminal() {
            return context.write_raw(&record.value);
        }
        match as_text(&record.value) {
            Some(text) => context.print_lines(text.lines()),
            None => context.print_line(shown(&record.value)),
        }
    }
}

impl List {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request =
            api::ListRecordsRequest { prefix: self.namespace.as_deref().map_or_else(String::new, prefix) };
        let mut daemon = Daemon::reach(context)?;
        let mut parts = daemon.ask(ANSWER_TIMEOUT, async |client| client.records().list(request).await)?;
        let mut records = vec![];
        let mut is_complete = true;
        while let Some(part) = daemon.next(&mut parts)? {
            records.extend(part.records);
            is_complete &= part.is_complete;
        }
        if context.json() {
            return context.print_json(&api::ListRecordsReply { records, is_complete });
        }
        if !records.is_empty() {
            context.print_lines(table(&records))?;
        }
        if !is_complete {
            let get = context.command_line("record get NAME");
            return context
                .print_line(format!("this node holds only a part of all records: `{get}` finds the others"));
        }
        if records.is_empty() {
            let put = context.command_line("record put NAMESPACE/NAME VALUE");
            return context.print_line(format!("no records yet: `{put}` makes one"));
        }
        Ok(())
    }
}

impl Watch {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = match self.name {
            Some(name) if name.contains('/') => {
                api::WatchRecordsRequest { name: Some(name), ..api::WatchRecordsRequest::default() }
            }
            namespace => {
                let prefix = namespace.as_deref().map_or_else(String::new, prefix);
                api::WatchRecordsRequest { prefix, name: None }
            }
        };
        let mut daemon = Daemon::reach(context)?;
        let mut changes = daemon.ask(ANSWER_TIMEOUT, async |client| client.records().watch(request).await)?;
        while let Some(change) = daemon.next(&mut changes)? {
            if context.json() {
                context.print_json(&change)?;
            } else {
                context.print_line(change_line(&change))?;
            }
        }
        Err(Failure::Failed("the daemon has ended the watch: watch again".to_owned()))
    }
}

impl Delete {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::DeleteRecordRequest { name: self.name.clone() };
        Daemon::reach(context)?.ask(ANSWER_TIMEOUT, async |client| client.records().delete(request).await)?;
        done(context, &self.name, "is deleted")
    }
}

fn done(context: &mut Context<'_>, name: &str, what: &str) -> Result<(), Failure> {
    if context.json() {
        return context.print_json(&json!({ "ok": true, "name": name }));
    }
    context.print_line(format!("{name} {what}"))
}

/// The beginning of all names in a namespace.
fn prefix(namespace: &str) -> String {
    format!("{namespace}/")
}

fn table(records: &[Record]) -> Vec<String> {
    let mut table = Table::with_headings(["NAME", "OWNER", "EXPIRES", "VALUE"]);
    for record in records {
        let expires = record.expires_s.map(|s| text::duration(Duration::from_secs(s.into())));
        table.row([
            record.name.clone(),
            record.owner.clone(),
            expires.unwrap_or_else(|| "-".to_owned()),
            shown(&record.value),
        ]);
    }
    table.lines()
}

/// Example: `+ notes/door of laptop: open`.
fn change_line(change: &WatchRecordsReply) -> String {
    let record = change.record.as_ref();
    let record =
        record.map(|r| format!("{} of {}: {}", r.name, r.owner, shown(&r.value))).unwrap_or_default();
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
        None => format!("{}: {}", text::bytes(value.len() as u64), HEXLOWER.encode(value)),
    };
    text::shorten(&line, SHOWN_MAX)
}

/// The value as text, unless it contains control characters other than line breaks and tabs.
fn as_text(value: &[u8]) -> Option<&str> {
    let is_binary = |c: char| c.is_control() && !c.is_whitespace();
    std::str::from_utf8(value).ok().filter(|text| !text.contains(is_binary))
}
