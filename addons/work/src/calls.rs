//! The requests between agents. The agent that answers checks the caller's grants.

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use work_model::{Attach, Cluster, Error, Key, Manifest, Replica, State, Stream};
use work_placement::Head;

use crate::agent::Agent;
use crate::objects::workload_key;
use crate::store::Store;
use crate::{consensus, pod};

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
}

/// The reply, and the stream for frames.
pub(crate) type Answer = Result<(String, Option<Stream>), Error>;

impl Cluster for Agent {
    fn state(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    async fn put(&self, key: &Key, manifest: Option<Manifest>) -> Result<(), Error> {
        self.submit(key, manifest).await.map(drop)
    }

    async fn restart(&self, replica: &Replica) -> Result<(), Error> {
        self.call_holder(replica, Call::Restart(replica.workload.clone(), replica.ordinal)).await.map(drop)
    }

    async fn attach(&self, replica: &Replica, request: Attach) -> Result<Stream, Error> {
        let (_, stream) = self
            .call_holder(replica, Call::Attach(replica.workload.clone(), replica.ordinal, request))
            .await?;
        stream.ok_or_else(|| not_running(&replica.workload, replica.ordinal))
    }
}

impl Agent {
    async fn call_holder(&self, replica: &Replica, call: Call) -> Answer {
        self.access.require_deploy(&self.node.id, consensus::owner(&replica.workload))?;
        let is_holder = |machine: &&work_model::Machine| replica.node.as_ref() == Some(&machine.name);
        let holder = self.state.borrow().machines.iter().find(is_holder).map(|machine| machine.id.clone());
        self.call(&holder.ok_or_else(|| not_running(&replica.workload, replica.ordinal))?, call).await
    }

    /// Calls the agent of any node, including this one.
    pub(crate) async fn call(&self, node: &str, call: Call) -> Answer {
        if node == self.node.id {
            return self.answer_call(node, call).await;
        }
        let peer = self.links.peers().find(node);
        let peer = peer
            .ok_or_else(|| Error::Unavailable("the agent of that machine does not run: start it".into()))?;
        self.links.call(&peer, &call).await.map(|(reply, stream)| (reply, Some(stream)))
    }

    pub(crate) async fn answer_call(&self, caller: &str, call: Call) -> Answer {
        self.load_grants().await.map_err(unavailable)?;
        let require_reader = |key: &Key| {
            let text = format!("the access policy does not let this machine read {}: ask an admin", key.name);
            self.may_read(caller, key).then_some(()).ok_or(Error::Forbidden(text))
        };
        let find = |workload: &str, ordinal| {
            self.access.require_deploy(caller, consensus::owner(workload))?;
            self.pods
                .borrow()
                .get(&pod::name(workload, ordinal))
                .cloned()
                .ok_or_else(|| not_running(workload, ordinal))
        };
        let mut reply = String::new();
        let mut stream = None;
        match call {
            Call::Fetch(key) => {
                require_reader(&key)?;
                let text = self.store.borrow().current(&key).map(|version| version.text.clone());
                reply = text.ok_or_else(|| Error::Unavailable("switch on a machine that has it".into()))?;
            }
            Call::Confirm(key, head) => {
                require_reader(&key)?;
                drop(self.store.subscribe().wait_for(|store| self.is_complete(store, &key, &head)).await);
                reply = self.store.borrow().heads[&key].author.clone();
            }
            Call::Explain(workload) => {
                require_reader(&workload_key(consensus::owner(&workload)))?;
                reply = self
                    .survey
                    .borrow()
                    .checks
                    .get(&workload)
                    .and_then(|check| check.problem.clone())
                    .unwrap_or_default();
            }
            Call::Restart(workload, ordinal) => find(&workload, ordinal)?.stop(),
            Call::Attach(workload, ordinal, request) => {
                stream = Some(
                    self.runner
                        .attach(&find(&workload, ordinal)?.name, request)
                        .await
                        .map_err(unavailable)?,
                );
            }
        }
        Ok((reply, stream))
    }

    /// A host may read a secret only once a workload imports it, so its copy of the workload includes the imports.
    fn is_complete(&self, store: &Store, key: &Key, head: &Head) -> bool {
        let is_host = self.access.allows(&self.node.id, crate::access::HOST, &key.name);
        let imports =
            store.current(key).filter(|_| is_host).into_iter().flat_map(|version| version.imports());
        store.heads.get(key).is_some_and(|known| work_placement::winner([known, head]) == Some(known))
            && imports.chain([key]).all(|key| !store.exists(key) || store.current(key).is_some())
    }
}

fn not_running(workload: &str, ordinal: u32) -> Error {
    Error::Unavailable(format!("{ordinal}.{workload} is not running: see `hopmesh work why {workload}`"))
}

pub(crate) fn unavailable(error: impl Into<anyhow::Error>) -> Error {
    Error::Unavailable(crate::error_text(&error.into()))
}
