//! Calls between agents. The agent that answers checks the caller's grants.
//!
//! All calls to one agent share a link, which closes when it is idle. A call is a stream of
//! [`sdk::link`]. The request and its reply are each a 32-bit big-endian length and JSON. After
//! that, the stream may carry frames.

use std::rc::Rc;

use anyhow::{Context, Result};
use sdk::Peer;
use sdk::control::{error_text, read, write};
use sdk::link::{self, Keepalive, LinkOptions, StreamOptions, Timeouts};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Duration, Instant, timeout, timeout_at};
use work_consensus::owner;
use work_model::{Attach, Cluster, Content, Error, Key, Manifest, Replica, State, Stream};
use work_placement::{Head, Rollout};

use crate::access::{ALL, DEPLOY, HOST, scope};
use crate::agent::Agent;
use crate::backups::repository;
use crate::limits::{
    CALL_MAX, CALL_TIMEOUT, DIAL_TIMEOUT, LINK_IDLE, LINK_PORT, LINK_STREAMS_MAX, REPLY_MAX,
    STREAM_WINDOW,
};
use crate::objects::{Change, workload_key};
use crate::operation::{self, Operation};
use crate::store::Store;
use crate::volumes::transfer;
use crate::{pod, validation};

const PROTOCOL: &str = "work:1";
pub(crate) const LINK: LinkOptions = LinkOptions {
    port: LINK_PORT,
    ack_timeout: LINK_IDLE.saturating_mul(2),
    // A quiet `logs -f` must end when the other machine is gone.
    keepalive: Some(Keepalive {
        idle: LINK_IDLE,
        interval: DIAL_TIMEOUT,
    }),
    stream_window: Some(STREAM_WINDOW),
    connection_window: Some(LINK_STREAMS_MAX * STREAM_WINDOW),
};
const STREAMS: StreamOptions<&str> = StreamOptions {
    protocols: &[PROTOCOL],
    streams_max: LINK_STREAMS_MAX,
    grace: Duration::ZERO,
    idle_timeout: LINK_IDLE,
};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Call {
    /// Returns the current manifest.
    Fetch(Key),
    /// Waits until this version or a later one is on disk, and returns its author.
    Confirm(Key, Head),
    /// Returns the reason why the runtime cannot start a workload.
    Explain(String),
    /// Replaces the replica with this workload and ordinal.
    Restart(String, u32),
    /// Attaches to a replica. Frames follow the reply.
    Attach(String, u32, Attach),
    /// Returns the volumes that the caller may see, as JSON.
    Volumes,
    /// Deletes the volume with this label.
    DeleteVolume(String),
    /// Starts an operation. Its chunks follow the reply.
    Operate(Operation),
    /// Returns the result of the move with this ID and these labels.
    Arrival(u64, Vec<String>),
    /// Connects to an open repository. HTTP follows the reply.
    Repository(String),
}

/// The reply, and the stream for frames.
pub(crate) type Answer = Result<(String, Option<Stream>), Error>;

impl Cluster for Agent {
    fn state(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    async fn check(&self, key: &Key, content: Option<&Content>) -> Result<(), Error> {
        self.load_grants().await.map_err(unavailable)?;
        if !key.name.is_empty() || !self.access.has_any(&self.node.id, &[DEPLOY]) {
            self.access.require(&self.node.id, DEPLOY, scope(key))?;
        }
        let checked = content.map_or(Ok(()), |content| validation::check_submitted(key, content));
        checked.map_err(|error| Error::Invalid(error.to_string()))?;
        content.map_or(Ok(()), |content| self.require_feasible(key, content))
    }

    async fn put(&self, key: &Key, manifest: Option<Manifest>) -> Result<(), Error> {
        self.submit(key, manifest, Change::Edit).await.map(drop)
    }

    async fn restart(&self, replica: &Replica) -> Result<(), Error> {
        self.call_holder(
            replica,
            Call::Restart(replica.workload.clone(), replica.ordinal),
        )
        .await
        .map(drop)
    }

    async fn attach(&self, replica: &Replica, request: Attach) -> Result<Stream, Error> {
        let call = Call::Attach(replica.workload.clone(), replica.ordinal, request);
        let (_, stream) = self.call_holder(replica, call).await?;
        stream.ok_or_else(|| not_running(&replica.workload, replica.ordinal))
    }
}

impl Agent {
    async fn call_holder(&self, replica: &Replica, call: Call) -> Answer {
        self.access
            .require(&self.node.id, DEPLOY, owner(&replica.workload))?;
        let is_holder =
            |machine: &&work_model::Machine| replica.node.as_ref() == Some(&machine.name);
        let holder = self
            .state
            .borrow()
            .machines
            .iter()
            .find(is_holder)
            .map(|machine| machine.id.clone());
        self.call(
            &holder.ok_or_else(|| not_running(&replica.workload, replica.ordinal))?,
            call,
        )
        .await
    }

    /// Calls the agent of any node, including this one.
    pub(crate) async fn call(&self, node: &str, call: Call) -> Answer {
        if node == self.node.id {
            return self.answer_call(node, call).await;
        }
        let peer = self.links.peers().find(node);
        let peer = peer.ok_or_else(|| {
            Error::Unavailable("the agent of that machine does not run: start it".into())
        })?;
        self.call_peer(&peer, &call).await
    }

    pub(crate) async fn call_peer(&self, peer: &Peer, call: &Call) -> Answer {
        let dial_deadline = Instant::now() + DIAL_TIMEOUT;
        let exchange = async |sender| {
            let opened = timeout_at(dial_deadline, link::open_stream(sender, PROTOCOL)).await??;
            let mut stream: Stream = Box::new(opened.context("it has another version")?);
            write(&mut stream, call).await?;
            let reply: Result<String, Error> = read(&mut stream, REPLY_MAX).await?;
            Ok(reply.map(|reply| (reply, Some(stream))))
        };
        let timeouts = Timeouts {
            dial: DIAL_TIMEOUT,
            call: CALL_TIMEOUT,
        };
        self.links
            .call(&peer.id, timeouts, exchange)
            .await
            .map_err(|error| {
                self.links.close(&peer.id);
                let name = &peer.name;
                Error::Unavailable(format!(
                    "the agent of {name} does not answer ({error}): try `hopmesh ping {name}`"
                ))
            })?
    }

    async fn answer_call(&self, caller: &str, call: Call) -> Answer {
        self.load_grants().await.map_err(unavailable)?;
        let require_reader = |key: &Key| {
            let text = format!(
                "the access policy does not let this machine read {}: ask an admin",
                key.name
            );
            self.may_read(caller, key)
                .then_some(())
                .ok_or(Error::Forbidden(text))
        };
        let find = |workload: &str, ordinal| {
            self.access.require(caller, DEPLOY, owner(workload))?;
            let pod = self
                .pods
                .borrow()
                .get(&pod::name(workload, ordinal))
                .cloned();
            pod.ok_or_else(|| not_running(workload, ordinal))
        };
        let mut reply = String::new();
        let mut stream = None;
        match call {
            Call::Fetch(key) => {
                require_reader(&key)?;
                let text = self
                    .store
                    .borrow()
                    .current(&key)
                    .map(|version| version.text.clone());
                reply = text
                    .ok_or_else(|| Error::Unavailable("switch on a machine that has it".into()))?;
            }
            Call::Confirm(key, head) => {
                // A former reader asks before it erases its copy. It may not make us wait.
                let is_kept = self.may_read(&self.node.id, &key)
                    && self.is_complete(&self.store.borrow(), &key, &head);
                if !is_kept {
                    require_reader(&key)?;
                }
                drop(
                    self.store
                        .subscribe()
                        .wait_for(|store| self.is_complete(store, &key, &head))
                        .await,
                );
                reply = self.store.borrow().heads[&key].author.clone();
            }
            Call::Explain(workload) => {
                require_reader(&workload_key(owner(&workload)))?;
                let problem = self
                    .survey
                    .borrow()
                    .checks
                    .get(&workload)
                    .and_then(|check| check.problem.clone());
                reply = problem.unwrap_or_default();
            }
            Call::Restart(workload, ordinal) => self.replace(&*find(&workload, ordinal)?),
            Call::Volumes => {
                reply = serde_json::json!(self.local_volumes(caller).await?).to_string()
            }
            Call::DeleteVolume(label) => {
                let deleted = self.delete_local_volume(caller, &label).await;
                deleted.map_err(unavailable)?;
            }
            Call::Operate(operation) => {
                // A machine without any grant must not take the places of the others.
                if !self.access.has_any(caller, &[DEPLOY, HOST]) {
                    self.access.require(caller, DEPLOY, ALL)?;
                }
                stream = Some(operation::serve(self.handle(), caller.into(), operation));
            }
            Call::Arrival(id, labels) => {
                reply = transfer::arrival(self, id, &labels).map_err(unavailable)?;
            }
            Call::Repository(id) => {
                let connected = repository::connect(self.handle(), caller, &id);
                stream = Some(connected.map_err(unavailable)?);
            }
            Call::Attach(workload, ordinal, request) => {
                let pod = find(&workload, ordinal)?;
                stream = Some(
                    self.runner
                        .attach(&pod.name, request)
                        .await
                        .map_err(unavailable)?,
                );
            }
        }
        Ok((reply, stream))
    }

    fn replace(&self, pod: &pod::Pod) {
        pod.give(pod::Order::Stop);

        // Deleting a pod is the way to push a StatefulSet past a stuck update.
        let workload = &pod.context.slot.workload;
        let view = &self.network.borrow().view;
        let rollout = view.workloads.get(workload).map(|spec| spec.rollout);
        if rollout == Some(Rollout::Descending) {
            self.fallbacks.borrow_mut().forget(workload);
        }
    }

    /// A host may read a secret only once a workload imports it, so its copy of the workload
    /// includes the imports.
    fn is_complete(&self, store: &Store, key: &Key, head: &Head) -> bool {
        let is_host = self.access.allows(&self.node.id, HOST, &key.name);
        let imports = store
            .current(key)
            .filter(|_| is_host)
            .into_iter()
            .flat_map(|version| version.imports());
        store
            .heads
            .get(key)
            .is_some_and(|known| work_placement::winner([known, head]) == Some(known))
            && imports
                .chain([key])
                .all(|key| !store.exists(key) || store.current(key).is_some())
    }
}

fn not_running(workload: &str, ordinal: u32) -> Error {
    Error::Unavailable(format!(
        "{ordinal}.{workload} is not running: see `hopmesh work why {workload}`"
    ))
}

pub(crate) fn unavailable(error: impl Into<anyhow::Error>) -> Error {
    Error::Unavailable(error_text(&error.into()))
}

/// Serves a connection to the link port.
pub(crate) async fn serve(agent: Rc<Agent>, socket: TcpStream) {
    let links = &agent.clone().links;
    let serve = move |peer, _protocol, stream| serve_call(agent.clone(), peer, Box::new(stream));
    let _closed = links.serve_streams(socket, &STREAMS, serve).await;
}

async fn serve_call(agent: Rc<Agent>, peer: Peer, mut stream: Stream) -> Result<()> {
    let exchange = async {
        let answer = agent
            .answer_call(&peer.id, read(&mut stream, CALL_MAX).await?)
            .await;
        write(&mut stream, &answer.as_ref().map(|(reply, _)| reply)).await?;
        anyhow::Ok(answer.ok().and_then(|(_, replica)| replica))
    };
    let replica = timeout(CALL_TIMEOUT, exchange).await??;
    splice(
        stream,
        replica.unwrap_or_else(|| Box::new(tokio::io::empty())),
    )
    .await;
    Ok(())
}

/// Copies both ways until the caller closes. Closing first could discard output that the caller has
/// not read yet.
pub(crate) async fn splice(caller: Stream, replica: Stream) {
    let (mut from_caller, mut to_caller) = tokio::io::split(caller);
    let (mut from_replica, mut to_replica) = tokio::io::split(replica);
    let input = async {
        let _unread = tokio::io::copy(&mut from_caller, &mut to_replica).await;
        tokio::io::copy(&mut from_caller, &mut tokio::io::sink()).await
    };
    let output = async {
        let _ended = tokio::io::copy(&mut from_replica, &mut to_caller).await;
        to_caller.shutdown().await
    };
    tokio::select! {
        _ = input => {}
        Err(_) = output => {}
    }
}
