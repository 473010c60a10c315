//! Stores the encrypted copies of other machines.
//!
//! It speaks version 2 of restic's REST backend (<https://restic.readthedocs.io/en/stable/100_references.html>),
//! and keeps the files in restic's own layout. A repository is named after the digest of its
//! password, so only the readers of a backup can name it, and this machine need not be one.

mod files;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, RANGE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::sync::{Semaphore, watch};
use tokio::task::{spawn_blocking, spawn_local};
use work_model::{Backup, NodeId, Stream};
use work_runtime::channel::Output;
use work_runtime::limits::CHUNK_BYTES;

use crate::access::{DEPLOY, HOST};
use crate::agent::Agent;
use crate::limits::{
    BACKUP_DISK_RESERVE, BACKUP_FILE_MAX, REPOSITORY_CONNECTIONS_MAX, REPOSITORY_SESSIONS_MAX,
};
use crate::operation::announce_ready;
use crate::store::digest;
use files::{Repository, Target};

/// [`open`] announces this if the repository does not exist yet.
pub(super) const NEW: &str = "new";
const DIRECTORY: &str = "backups";
const LIST_TYPE: &str = "application/vnd.x.restic.rest.v2";

type Response = hyper::Response<Full<Bytes>>;

#[derive(Default)]
pub(crate) struct Repositories {
    /// By the ID of the repository.
    sessions: watch::Sender<BTreeMap<String, Rc<Session>>>,
    /// The size of all repositories.
    bytes: Cell<u64>,
}

/// The use of a repository by one machine.
struct Session {
    node: NodeId,
    repository: Repository,
    /// The reason for which it has ended.
    end: watch::Sender<Option<String>>,
    connections: Semaphore,
}

/// Ends a session when it is dropped.
struct Reservation<'a> {
    repositories: &'a Repositories,
    session: Rc<Session>,
}

pub(super) fn id(backup: &Backup) -> String {
    digest(&backup.password)
}

/// Whether this machine stores any copies.
pub(crate) fn exists(agent: &Agent) -> bool {
    let entries = agent.directory.join(DIRECTORY).read_dir();
    entries.is_ok_and(|mut entries| entries.next().is_some())
}

/// See [`crate::operation::Operation::OpenRepository`].
pub(crate) async fn open(agent: &Agent, caller: &str, id: &str, client: &Output) -> Result<String> {
    let reservation = reserve(agent, caller, id).await?;
    let session = &reservation.session;
    let is_new = !session.repository.exists();
    if is_new {
        require_offer(agent)?;
    }
    let all = agent.directory.join(DIRECTORY);
    let repository = session.repository.clone();
    let bytes = spawn_blocking(move || {
        repository.remove_unfinished();
        files::measure(&all)
    });
    agent.backups.repositories.bytes.set(bytes.await?);

    announce_ready(client, if is_new { NEW } else { "" }).await?;
    bail!(session.ended().await)
}

/// See [`crate::operation::Operation::DeleteRepository`].
pub(crate) async fn delete(agent: &Agent, caller: &str, id: &str) -> Result<String> {
    let reservation = reserve(agent, caller, id).await?;
    let repository = reservation.session.repository.clone();
    spawn_blocking(move || repository.delete()).await??;
    Ok(String::new())
}

/// Returns a connection to the HTTP server of a repository that the caller has opened.
pub(crate) fn connect(agent: Rc<Agent>, caller: &str, id: &str) -> Result<Stream> {
    let session = agent
        .backups
        .repositories
        .sessions
        .borrow()
        .get(id)
        .cloned();
    let session = session.filter(|session| session.node == caller);
    let session = session.context("the repository is not open")?;

    let (near, far) = tokio::io::duplex(CHUNK_BYTES);
    spawn_local(async move {
        let Ok(_permit) = session.connections.try_acquire() else {
            return;
        };
        let service = service_fn(|request| async {
            let response = session.answer(&agent, request).await;
            Ok::<_, Infallible>(response.unwrap_or_else(|error| session.fail(&error)))
        });
        let mut server = http1::Builder::new();
        server.header_read_timeout(None);
        tokio::select! {
            _ = server.serve_connection(TokioIo::new(far), service) => {}
            _ = session.ended() => {}
        }
    });
    Ok(Box::new(near))
}

/// Waits until no other machine uses the repository. A machine gets one at a time.
async fn reserve<'a>(agent: &'a Agent, caller: &str, id: &str) -> Result<Reservation<'a>> {
    ensure!(
        agent.access.has_any(caller, &[DEPLOY, HOST]),
        "only machines with a `deploy` or `host` grant may store copies"
    );
    ensure!(files::is_digest(id), "{id:?} is not a repository");
    let repositories = &agent.backups.repositories;
    let session = Rc::new(Session {
        node: caller.into(),
        repository: Repository(agent.directory.join(DIRECTORY).join(id)),
        end: watch::Sender::default(),
        connections: Semaphore::new(REPOSITORY_CONNECTIONS_MAX),
    });

    // A machine that has lost power must not wait for its own earlier session.
    let is_free = |all: &BTreeMap<String, Rc<Session>>| match all.get(id) {
        Some(other) => other.node == caller,
        None => all.len() < REPOSITORY_SESSIONS_MAX && all.values().all(|it| it.node != caller),
    };
    drop(repositories.sessions.subscribe().wait_for(is_free).await);
    repositories.sessions.send_modify(|all| {
        if let Some(earlier) = all.insert(id.into(), session.clone()) {
            earlier.close("another command has taken over the repository".into());
        }
    });
    Ok(Reservation {
        repositories,
        session,
    })
}

/// Returns the bytes that this machine offers for copies.
fn require_offer(agent: &Agent) -> Result<u64> {
    let machine = &agent.mirror.borrow().node_name;
    let offered = agent.settings.borrow().backup_bytes;
    offered.with_context(|| {
        format!("{machine} stores no copies: run `hopmesh work offer --backups SIZE` there")
    })
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.session.close(String::new());
        let sessions = &self.repositories.sessions;
        sessions.send_modify(|all| all.retain(|_, other| !Rc::ptr_eq(other, &self.session)));
    }
}

impl Session {
    fn close(&self, reason: String) {
        self.end
            .send_modify(|end| *end = end.take().or(Some(reason)));
    }

    async fn ended(&self) -> String {
        drop(self.end.subscribe().wait_for(Option::is_some).await);
        self.end.borrow().clone().unwrap_or_default()
    }

    /// restic would repeat the request for minutes, and then hide the reason. So the session ends.
    fn fail(&self, error: &anyhow::Error) -> Response {
        self.close(format!("{error:#}"));
        empty(StatusCode::INTERNAL_SERVER_ERROR)
    }

    async fn answer(&self, agent: &Agent, request: Request<Incoming>) -> Result<Response> {
        let (head, body) = request.into_parts();
        let Some(target) = Target::parse(head.uri.path()) else {
            return Ok(empty(StatusCode::NOT_FOUND));
        };
        let used = &agent.backups.repositories.bytes;
        let repository = self.repository.clone();
        match (head.method, target) {
            (Method::POST, Target::Top) => spawn_blocking(move || repository.create()).await??,
            (Method::GET, Target::Kind(kind)) => {
                let list = spawn_blocking(move || repository.list(kind)).await??;
                let response = hyper::Response::builder().header(CONTENT_TYPE, LIST_TYPE);
                return Ok(response.body(serde_json::to_vec(&list)?.into())?);
            }
            (Method::HEAD, Target::File(file)) => {
                let Some(size) = repository.size(&file)? else {
                    return Ok(empty(StatusCode::NOT_FOUND));
                };
                let response = hyper::Response::builder().header(CONTENT_LENGTH, size);
                return Ok(response.body(Full::default())?);
            }
            (Method::GET, Target::File(file)) => {
                let range = head.headers.get(RANGE);
                let range = range.and_then(|value| files::parse_range(value.to_str().ok()?));
                let status = range
                    .as_ref()
                    .map_or(StatusCode::OK, |_| StatusCode::PARTIAL_CONTENT);
                let Some(bytes) = spawn_blocking(move || repository.read(&file, range)).await??
                else {
                    return Ok(empty(StatusCode::NOT_FOUND));
                };
                return Ok(hyper::Response::builder()
                    .status(status)
                    .body(bytes.into())?);
            }
            (Method::POST, Target::File(file)) => {
                let body = Limited::new(body, BACKUP_FILE_MAX).collect().await;
                let bytes = body.map_err(|error| anyhow!("{error}"))?.to_bytes();
                require_room(agent, &file, bytes.len() as u64)?;
                used.update(|used| used + bytes.len() as u64);
                spawn_blocking(move || repository.write(&file, &bytes)).await??;
            }
            (Method::DELETE, Target::File(file)) => {
                let freed = spawn_blocking(move || repository.remove(&file)).await??;
                used.update(|used| used.saturating_sub(freed));
            }
            _ => return Ok(empty(StatusCode::METHOD_NOT_ALLOWED)),
        }
        Ok(empty(StatusCode::OK))
    }
}

/// Locks and indexes may exceed the offer a little, because restic needs them to delete copies.
fn require_room(agent: &Agent, file: &files::File, bytes: u64) -> Result<()> {
    let margin = if file.is_data() {
        0
    } else {
        BACKUP_FILE_MAX as u64
    };
    let used = agent.backups.repositories.bytes.get();
    ensure!(
        used + bytes <= require_offer(agent)?.saturating_add(margin),
        "its space for copies is full: raise `hopmesh work offer --backups` there, or lower --keep"
    );
    let disk = rustix::fs::statvfs(&agent.directory)?;
    ensure!(
        disk.f_bavail.saturating_mul(disk.f_frsize) + margin >= BACKUP_DISK_RESERVE + bytes,
        "its disk is nearly full: free some space"
    );
    Ok(())
}

fn empty(status: StatusCode) -> Response {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}
