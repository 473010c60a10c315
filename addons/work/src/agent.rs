//! Starts the agent and keeps it running. Replicas keep running when the agent exits.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};

use anyhow::{Context, Result};
use data_encoding::HEXLOWER;
use sdk::link::Links;
use sdk::{Node, Notifier, Options, Peers, Records, Socket, control};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::spawn_local;
use work_kube::PodApi;
use work_model::{Key, Kind, NodeId, Offer, State};
use work_runtime::Runner;

use crate::access::Access;
use crate::backups::{self, Backups};
use crate::calls::{self, LINK};
use crate::fallback::Fallbacks;
use crate::images::Prefetch;
use crate::ingress::{self, Ingresses};
use crate::limits::{FETCHES_MAX, LINK_PORT, VWIRE_CALLS_MAX};
use crate::mirror::{self, Mirror};
use crate::offer::{self, Survey};
use crate::pod::Pod;
use crate::reconcile::Reconciler;
use crate::services::{self, Services};
use crate::store::{self, Store};
use crate::view::Network;
use crate::volumes::access::Users;
use crate::volumes::register::Register;
use crate::{PROGRAM, commands, report, volumes};

const SETTINGS: &str = "settings.json";

/// The parts that all tasks share.
pub(crate) struct Agent {
    this: Weak<Self>,
    pub(crate) options: Options,
    pub(crate) directory: PathBuf,
    pub(crate) settings: watch::Sender<Settings>,
    pub(crate) node: Node,
    pub(crate) records: watch::Receiver<Records>,
    /// The records in the namespace `replicas`, which the nodes read.
    pub(crate) replica_records: watch::Receiver<Records>,
    /// The records in the namespaces `volumes` and `losses`.
    pub(crate) volume_records: watch::Receiver<Records>,
    pub(crate) loss_records: watch::Receiver<Records>,
    pub(crate) mirror: watch::Sender<Mirror>,
    pub(crate) access: Access,
    pub(crate) links: Links,
    pub(crate) runner: Runner,
    pub(crate) services: Services,
    pub(crate) ingresses: Ingresses,
    pub(crate) store: watch::Sender<Store>,
    pub(crate) survey: watch::Sender<Survey>,
    pub(crate) pods: RefCell<BTreeMap<String, Rc<Pod>>>,
    pub(crate) fallbacks: RefCell<Fallbacks>,
    /// The volumes that operations use, by label.
    pub(crate) locks: RefCell<BTreeMap<String, Users>>,
    pub(crate) backups: Backups,
    /// The pulls of new revisions, by workload.
    pub(crate) prefetches: RefCell<BTreeMap<String, Prefetch>>,
    /// The input of the last plan.
    pub(crate) network: watch::Sender<Network>,
    pub(crate) state: watch::Sender<State>,
    kube_store: Rc<work_kube::Store>,
    pub(crate) pod_api: PodApi,
    /// Requests a plan.
    pub(crate) wake: Notify,
    pub(crate) vwire_calls: Semaphore,
    pub(crate) fetches: Semaphore,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) offer: Option<Offer>,
    /// The last offer that has ended. The next one keeps its limits.
    pub(crate) withdrawn_offer: Option<Offer>,
    /// [`work_placement::Offer::disk`].
    pub(crate) disk: u64,
    pub(crate) kube_port: u16,
    pub(crate) kube_secret: String,
    /// The slots, by `uid` and ordinal, that other machines claimed while they had the grant and
    /// that may have volumes. A volume claim has the ordinal 0.
    pub(crate) pins: BTreeSet<(NodeId, u64, u32)>,
    /// [`work_placement::Machine::claims`].
    #[serde(default)]
    pub(crate) claims: BTreeMap<u64, u64>,
    /// The services and workloads that existed when this machine was upgraded from version 0.2.0.
    /// `None` only in the file of that version.
    pub(crate) names_at_upgrade: Option<BTreeSet<Key>>,
    #[serde(default)]
    pub(crate) register: Register,
    /// The disk space for the copies of other machines.
    pub(crate) backup_bytes: Option<u64>,
    /// The LANs in which each LAN port was offered.
    #[serde(default)]
    pub(crate) lan_sites: Vec<(work_model::Share, BTreeSet<hub::Site>)>,
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let socket = Socket::bind(&options.socket(PROGRAM))?;
    // The socket queues connections until the node runs, which may be much later.
    Notifier::from_environment().ready("listening");
    let agent = Agent::open(options).await?;
    let kubectl = agent.listen_for_kubectl()?;
    let secret = agent.settings.borrow().kube_secret.clone();
    spawn_local(mirror::follow_daemon(agent.clone()));
    spawn_local(services::follow(agent.clone()));
    let reconciler = Reconciler::start(agent.clone()).await?;
    let for_links = agent.clone();
    let for_commands = agent.clone();
    let for_reports = agent.clone();
    let serve_link = async move |socket| calls::serve(for_links.clone(), socket).await;
    spawn_local(sdk::listen_on_mesh(
        agent.node.clone(),
        LINK_PORT,
        serve_link,
    ));
    spawn_local(work_kube::serve(
        agent.clone(),
        agent.kube_store.clone(),
        kubectl,
        secret,
    ));
    spawn_local(mirror::follow_runner(agent.clone()));
    spawn_local(crate::internet::follow_offer(agent.clone()));
    spawn_local(offer::survey(agent.clone()));
    spawn_local(volumes::sweep(agent.clone()));
    spawn_local(volumes::transfer::complete_interrupted(agent.clone()));
    spawn_local(backups::copy::follow_schedules(agent.clone()));
    spawn_local(crate::schedule::delete_expired(agent.clone()));
    spawn_local(crate::authors::take_over_after_rotation(agent.clone()));
    spawn_local(offer::renew(agent.clone()));
    spawn_local(reconciler.run());
    spawn_local(ingress::serve(agent.clone()));
    tracing::info!("the agent is ready");
    let answer =
        async move |request, caller| commands::answer(&for_commands, request, caller).await;
    tokio::select! {
        failure = agent.node.replaced() => failure,
        never = agent.links.peers().announce() => never,
        never = control::serve(&socket, answer) => never,
        never = sdk::report::serve(options, PROGRAM, move || report::report(&for_reports)) => never,
    }
}

impl Agent {
    async fn open(options: &Options) -> Result<Rc<Self>> {
        let directory = options.create_directory(PROGRAM)?;
        let node = Node::connect(options).await?;
        let store = Store::open(&directory)?;
        let settings = Settings::open(&directory.join(SETTINGS), &store)?;
        let state = watch::Sender::default();
        let kube_store = Rc::new(work_kube::Store::new(state.subscribe()));

        let agent = Self {
            this: Weak::new(),
            options: options.clone(),
            settings: watch::Sender::new(settings),
            records: node.records(&format!("{PROGRAM}/")).await?,
            replica_records: node.records("replicas/").await?,
            volume_records: node.records("volumes/").await?,
            loss_records: node.records("losses/").await?,
            mirror: watch::Sender::default(),
            access: Access::new(node.clone()),
            links: Links::new(Peers::new(node.clone(), PROGRAM).await?, LINK),
            runner: Runner {
                network: options.network.clone(),
            },
            services: Services::new(),
            ingresses: Ingresses::new(),
            store: watch::Sender::new(store),
            survey: watch::Sender::default(),
            pods: RefCell::default(),
            fallbacks: Fallbacks::open(&directory)?.into(),
            locks: RefCell::default(),
            backups: Backups::default(),
            prefetches: RefCell::default(),
            network: watch::Sender::default(),
            pod_api: PodApi::new(state.subscribe(), kube_store.clone()),
            kube_store,
            state,
            wake: Notify::new(),
            vwire_calls: Semaphore::new(VWIRE_CALLS_MAX),
            fetches: Semaphore::new(FETCHES_MAX),
            directory,
            node,
        };
        Ok(Rc::new_cyclic(|this| Self {
            this: this.clone(),
            ..agent
        }))
    }

    /// A handle for a new task.
    pub(crate) fn handle(&self) -> Rc<Self> {
        self.this.upgrade().expect("the caller has a reference")
    }

    /// Whether the machine with this name or ID is no member. False if the node does not answer.
    pub(crate) async fn is_revoked(&self, machine: &str) -> bool {
        let grants = self.node.grants(machine).await;
        grants.is_err_and(|error| error.code() == tonic::Code::NotFound)
    }

    /// A program that has taken our port may have received the secret, so a new port gets a new
    /// secret.
    fn listen_for_kubectl(&self) -> Result<TcpListener> {
        let old = self.settings.borrow().kube_port;
        let bind = |port| sdk::bind((Ipv4Addr::LOCALHOST, port).into());
        let warn = |error: &_| tracing::warn!(%error, "cannot use port {old}: run `hopmesh work kubeconfig` again");
        let listener = bind(old)
            .inspect_err(warn)
            .or_else(|_| bind(0))
            .context("cannot listen on loopback")?;
        let port = listener.local_addr()?.port();
        if port != old {
            let secret = HEXLOWER.encode(&sdk::random::<16>());
            self.change_settings(|settings| {
                settings.kube_port = port;
                settings.kube_secret = secret;
            })?;
        }
        Ok(listener)
    }

    pub(crate) fn change_settings(&self, change: impl FnOnce(&mut Settings)) -> Result<()> {
        let mut settings = self.settings.borrow().clone();
        change(&mut settings);
        store::write(
            &self.directory.join(SETTINGS),
            &serde_json::to_vec(&settings)?,
        )?;
        self.settings.send_replace(settings);
        self.wake.notify_one();
        Ok(())
    }
}

impl Settings {
    fn open(path: &Path, store: &Store) -> Result<Self> {
        let mut settings = store::read(path)?.unwrap_or_else(|| Self {
            disk: u64::from_be_bytes(sdk::random()),
            ..Self::default()
        });
        if settings.names_at_upgrade.is_none() {
            let has_hosts = |key: &&Key| {
                [Kind::Service, Kind::Workload].contains(&key.kind) && store.exists(key)
            };
            let keys = store.heads.keys().filter(has_hosts).cloned();
            settings.names_at_upgrade = Some(keys.collect());
            let _saved_with_the_next_change = store::write(path, &serde_json::to_vec(&settings)?);
        }
        Ok(settings)
    }
}

/// Sets the value, and wakes the receivers only if it has changed. Returns whether it has changed.
pub(crate) fn update<T: PartialEq>(sender: &watch::Sender<T>, value: T) -> bool {
    sender.send_if_modified(|current| std::mem::replace(current, value) != *current)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_offer_and_workload_of_the_oldest_version() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../tests/compatibility/3b3775b/host/work");
        let settings: Settings = store::read(&directory.join(SETTINGS)).unwrap().unwrap();
        let offer = settings.offer.unwrap();
        assert_eq!((offer.memory_bytes, offer.millicpus), (4 << 30, 2000));
        assert_eq!(offer.labels["gpu"], "yes");

        let store = Store::open(&directory).unwrap();
        let key = crate::objects::workload_key("db");
        let version = store.current(&key).unwrap();
        assert_eq!(version.workload().unwrap().etcd_members, 3);
        assert_eq!(version.manifest.encode(), version.text);
        assert!(store.submitted.contains(&key));
        assert!(
            version
                .head
                .founders
                .iter()
                .any(|founder| founder.disk == settings.disk)
        );
    }
}
