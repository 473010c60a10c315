//! Application records: reads and writes them for programs, and streams their changes.
//!
//! The Node publishes immutable snapshots of all records that it holds, and every read uses the
//! latest one. A read waits for the next snapshot if the latest lacks changes that the Node already
//! has, so programs find what they have put. Each watch is a task that compares successive
//! snapshots.

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::RecordChangeKind;
use futures_util::stream::{iter, try_unfold};
use hopmesh::engine::{CallError, CallErrorKind, Driver, Effect};
use node::state::StateFile;
use node::{AppRecord, AppRecordError, AppRecords};
use platform::clock;
use tokio::sync::mpsc::{self, error::SendTimeoutError};
use tokio::sync::watch;
use tokio::time::{interval, timeout};
use tonic::{Request, Response, Status};
use wire::record::AppRecordName;

use super::convert::{invalid, shutting_down};
use super::{Replies, Reply};
use crate::control::Caller;
use crate::control_thread::ControlThread;

/// Maximum number of concurrent reads, including watches. In a large network, a program watches
/// each name separately.
const READERS_MAX: usize = 256;
/// Maximum number of records in one message of a list: 300 kB. Many gRPC clients reject messages of
/// more than 4 MB.
const LISTED_AT_ONCE: usize = 256;
/// Number of changes that a watch may have ready for its reader.
const UNREAD_MAX: usize = 64;
/// A watch ends if its reader accepts no change for this long, because it keeps old records in
/// memory.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the records of a name that other nodes hold. The Node queries them for two seconds,
/// and the next snapshot may take another second.
const FIND_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a watch looks its name up again. The Node keeps the records of a name for 30 s
/// after each lookup (`node::limits::LOOKUP_IDLE_TIMEOUT`).
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// The latest snapshot, and all later ones. The channel closes when the daemon stops.
type Snapshots = watch::Receiver<Arc<AppRecords>>;

/// The service for the calls of one user.
pub(super) struct Records {
    pub(super) thread: ControlThread,
    pub(super) caller: Caller,
}

#[tonic::async_trait]
impl api::records_server::Records for Records {
    async fn put(&self, call: Request<api::PutRecordRequest>) -> Reply<api::PutRecordReply> {
        let api::PutRecordRequest { name, value, ttl_s } = call.into_inner();
        let name = self.writable(&name)?;
        let ttl = ttl_s.map(|ttl_s| Duration::from_secs(ttl_s.into()));
        let put = self.thread.transact(move |driver| {
            match ttl {
                // Each put of a lease renews it.
                Some(_) => driver.note_effect(Effect::Changed),
                None if driver.directory().has_record(&name, &value) => {}
                None => driver.must_have_room(StateFile::AppRecords)?,
            }
            let mut directory = driver.directory_mut();
            let put = directory.put_record(&name, &value, ttl, clock::now());
            put.map_err(rejected)
        });
        put.await?;
        Ok(Response::new(api::PutRecordReply {}))
    }

    async fn delete(
        &self,
        call: Request<api::DeleteRecordRequest>,
    ) -> Reply<api::DeleteRecordReply> {
        let name = self.writable(&call.into_inner().name)?;
        let description = format!("record {name}");
        let deleted = self.thread.transact(move |driver| {
            let deleted = driver.directory_mut().delete_record(&name, clock::now());
            deleted.map_err(rejected)?;
            driver.note_effect(Effect::Changed);
            Ok(())
        });

        // Programs delete too many records to remember.
        if self.caller.program().is_some() {
            deleted.await?;
        } else {
            self.thread.remove_once(description, deleted).await?;
        }
        Ok(Response::new(api::DeleteRecordReply {}))
    }

    async fn get(&self, call: Request<api::GetRecordRequest>) -> Reply<api::GetRecordReply> {
        let name = parse_name(&call.into_inner().name)?;
        let snapshot = self.thread.find_records(&name).await?.borrow().clone();
        Ok(Response::new(with_name(&snapshot, &name)?))
    }

    type ListStream = Replies<api::ListRecordsReply>;

    async fn list(&self, call: Request<api::ListRecordsRequest>) -> Reply<Self::ListStream> {
        let snapshot = self.thread.read_records().await?.borrow().clone();
        let list = list(snapshot, call.into_inner().prefix);
        Ok(Response::new(Box::pin(iter(list.map(Ok)))))
    }

    type WatchStream = Replies<api::WatchRecordsReply>;

    async fn watch(&self, call: Request<api::WatchRecordsRequest>) -> Reply<Self::WatchStream> {
        let selection = Selection::parse(call.into_inner())?;
        let snapshots = match &selection {
            Selection::Name(name) => self.thread.find_records(name).await?,
            Selection::Prefix(_) => self.thread.read_records().await?,
        };
        let watcher = Watcher {
            snapshots,
            selection,
            thread: self.thread.clone(),
            read_timeout: READ_TIMEOUT,
        };
        Ok(Response::new(watcher.stream()))
    }
}

impl Records {
    /// Parses the name of a record that the caller may write.
    fn writable(&self, name: &str) -> Result<AppRecordName, Status> {
        let name = parse_name(name)?;
        self.caller.check_record(name.as_str())?;
        Ok(name)
    }
}

fn rejected(error: AppRecordError) -> CallError {
    let kind = match error {
        AppRecordError::TooLong | AppRecordError::Ttl => CallErrorKind::InvalidArgument,
        AppRecordError::NotFound(_) => CallErrorKind::NotFound,
        AppRecordError::Revoked
        | AppRecordError::Public
        | AppRecordError::NamespaceFull(_)
        | AppRecordError::TooManyNames => CallErrorKind::Precondition,
    };
    CallError::new(kind, error.to_string())
}

fn parse_name(text: &str) -> Result<AppRecordName, Status> {
    text.parse().map_err(invalid)
}

impl ControlThread {
    /// The records that this node holds, with all changes until now.
    async fn read_records(&self) -> Result<Snapshots, Status> {
        let (mut snapshots, is_current) = self.run(|driver| subscribe(driver)).await?;
        if !is_current {
            snapshots.changed().await.map_err(|_| shutting_down())?;
        }
        Ok(snapshots)
    }

    /// The records that this node holds, with all records of a name. Asks other nodes for them if
    /// necessary.
    async fn find_records(&self, name: &AppRecordName) -> Result<Snapshots, Status> {
        let wanted = name.clone();
        self.run(move |driver| start_lookup(driver, &wanted))
            .await?;
        let mut snapshots = self.read_records().await?;
        let found = snapshots.wait_for(|snapshot| snapshot.is_complete_for(name));
        let late = |_| {
            Status::deadline_exceeded(format!(
                "other machines hold the records called {name}, and none of them answers: try \
                 again in a moment"
            ))
        };
        timeout(FIND_TIMEOUT, found)
            .await
            .map_err(late)?
            .map_err(|_| shutting_down())?;
        Ok(snapshots)
    }
}

/// Starts to look up a name on other nodes if this one does not hold it. The result is in a later
/// snapshot.
fn start_lookup(driver: &mut Driver, name: &AppRecordName) -> Result<(), Status> {
    let busy =
        || Status::resource_exhausted("too many names are looked up now: try again in a moment");
    driver
        .directory_mut()
        .find_record(name, clock::now())
        .then_some(())
        .ok_or_else(busy)
}

/// The snapshots, and whether the latest one has all changes until now.
fn subscribe(driver: &Driver) -> Result<(Snapshots, bool), Status> {
    if driver.snapshots.app_record_subscribers() >= READERS_MAX {
        let message = format!("{READERS_MAX} programs read records already: end a watch first");
        return Err(Status::resource_exhausted(message));
    }
    Ok((
        driver.snapshots.subscribe_app_records(),
        driver.directory().has_current_app_records(),
    ))
}

/// A record as a message of the API.
fn message(record: &AppRecord, now: Instant) -> api::Record {
    let left_s = |expires: Instant| expires.saturating_duration_since(now).as_secs();
    api::Record {
        name: record.name().to_owned(),
        owner: record.owner_name.to_string(),
        owner_id: record.owner().to_string(),
        value: record.value().to_vec(),
        expires_s: record
            .expires
            .map(|expires| u32::try_from(left_s(expires)).unwrap_or(u32::MAX)),
    }
}

fn messages(records: &[AppRecord]) -> Vec<api::Record> {
    let now = clock::now();
    records.iter().map(|record| message(record, now)).collect()
}

fn with_name(snapshot: &AppRecords, name: &AppRecordName) -> Result<api::GetRecordReply, Status> {
    let records = messages(snapshot.with_name(name));
    if records.is_empty() {
        let message = format!(
            "no machine has a record {name}: `hopmesh record list {}` lists those there are",
            name.namespace()
        );
        return Err(Status::not_found(message));
    }
    Ok(api::GetRecordReply { records })
}

/// The records whose names start with `prefix`, in at least one message.
fn list(
    snapshot: Arc<AppRecords>,
    prefix: String,
) -> impl Iterator<Item = api::ListRecordsReply> + Send {
    let count = snapshot
        .with_prefix(&prefix)
        .len()
        .div_ceil(LISTED_AT_ONCE)
        .max(1);
    (0..count).map(move |number| {
        let part = snapshot
            .with_prefix(&prefix)
            .chunks(LISTED_AT_ONCE)
            .nth(number);
        api::ListRecordsReply {
            records: part.map(messages).unwrap_or_default(),
            is_complete: snapshot.is_complete(),
        }
    })
}

/// The records that a client watches.
#[derive(Debug, PartialEq, Eq)]
enum Selection {
    /// Those whose names start with this text.
    Prefix(String),
    /// Those with this name, including the ones that only other nodes hold.
    Name(AppRecordName),
}

impl Selection {
    fn parse(request: api::WatchRecordsRequest) -> Result<Self, Status> {
        match request.name {
            None => Ok(Self::Prefix(request.prefix)),
            Some(name) if request.prefix.is_empty() => parse_name(&name).map(Self::Name),
            Some(_) => Err(invalid("watch either a name or a prefix, not both")),
        }
    }

    fn of<'a>(&self, snapshot: &'a AppRecords) -> &'a [AppRecord] {
        match self {
            Self::Prefix(prefix) => snapshot.with_prefix(prefix),
            Self::Name(name) => snapshot.with_name(name),
        }
    }
}

/// One watch.
struct Watcher {
    snapshots: Snapshots,
    selection: Selection,
    /// Looks the name up again.
    thread: ControlThread,
    /// Maximum time until the reader accepts the next change.
    read_timeout: Duration,
}

impl Watcher {
    /// Starts the watch in a task of its own, which also ends if the client stops reading.
    fn stream(self) -> Replies<api::WatchRecordsReply> {
        let (sender, replies) = mpsc::channel(UNREAD_MAX);
        let ended = tokio::spawn(self.run(sender));
        Box::pin(try_unfold((replies, ended), |(mut replies, ended)| async {
            if let Some(reply) = replies.recv().await {
                return Ok(Some((reply, (replies, ended))));
            }
            let Err(end) = ended.await.map_err(|_| shutting_down())?;
            Err(end)
        }))
    }

    /// Sends the current records and then every change. Returns the reason why the watch ends.
    async fn run(
        mut self,
        replies: mpsc::Sender<api::WatchRecordsReply>,
    ) -> Result<Infallible, Status> {
        let mut again = interval(LOOKUP_INTERVAL);
        let mut before = self.snapshots.borrow_and_update().clone();
        for (kind, record) in changes(&[], self.selection.of(&before)) {
            self.send(kind, Some(record), &replies).await?;
        }
        self.send(RecordChangeKind::Present, None, &replies).await?;
        loop {
            tokio::select! {
                changed = self.snapshots.changed() => changed.map_err(|_| shutting_down())?,
                _ = again.tick() => {
                    self.find_again(&before).await;
                    continue;
                }
                () = replies.closed() => return Err(gone()),
            }
            let after = self.snapshots.borrow_and_update().clone();
            for (kind, record) in changes(self.selection.of(&before), self.selection.of(&after)) {
                self.send(kind, Some(record), &replies).await?;
            }
            before = after;
        }
    }

    async fn send(
        &self,
        kind: RecordChangeKind,
        record: Option<&AppRecord>,
        replies: &mpsc::Sender<api::WatchRecordsReply>,
    ) -> Result<(), Status> {
        let record = record.map(|record| message(record, clock::now()));
        let reply = api::WatchRecordsReply {
            change: kind.into(),
            record,
        };
        replies
            .send_timeout(reply, self.read_timeout)
            .await
            .map_err(|error| match error {
                SendTimeoutError::Timeout(_) => {
                    Status::resource_exhausted("the client reads changes too slowly: watch again")
                }
                SendTimeoutError::Closed(_) => gone(),
            })
    }

    /// Looks the name up again if other nodes may hold it. The result is in a later snapshot.
    async fn find_again(&self, latest: &AppRecords) {
        if let Selection::Name(name) = &self.selection
            && !latest.is_complete()
        {
            let name = name.clone();
            let _in_a_snapshot = self
                .thread
                .run(move |driver| start_lookup(driver, &name))
                .await;
        }
    }
}

/// The final status of a watch whose client has disconnected. It is never delivered.
fn gone() -> Status {
    Status::cancelled("the client has disconnected")
}

/// The differences between two lists that are ordered by name and owner. Removed records come
/// first.
fn changes<'a>(
    before: &'a [AppRecord],
    after: &'a [AppRecord],
) -> Vec<(RecordChangeKind, &'a AppRecord)> {
    let removed = before.iter().filter(|record| find(after, record).is_none());
    let removed = removed.map(|record| (RecordChangeKind::Removed, record));
    let others = after
        .iter()
        .filter_map(|record| match find(before, record) {
            None => Some((RecordChangeKind::Added, record)),
            Some(earlier) if is_same(earlier, record) => None,
            Some(_) => Some((RecordChangeKind::Changed, record)),
        });
    removed.chain(others).collect()
}

/// The record with the name and owner of another.
fn find<'a>(records: &'a [AppRecord], like: &AppRecord) -> Option<&'a AppRecord> {
    let wanted = (like.name(), like.owner());
    let found = records.binary_search_by(|record| (record.name(), record.owner()).cmp(&wanted));
    found.ok().map(|at| &records[at])
}

/// Whether two versions of a record differ at most in the time at which they expire.
fn is_same(one: &AppRecord, other: &AppRecord) -> bool {
    (&one.owner_name, one.value(), one.expires.is_some())
        == (&other.owner_name, other.value(), other.expires.is_some())
}
