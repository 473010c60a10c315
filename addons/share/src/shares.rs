//! The shares of an agent: their creation, their rendezvous keys, and their end.
//!
//! The state on disk is one JSON file with the agent's seed, its shares and their visits.

mod visit;

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::time::Instant;

use anyhow::{Context, Result};
use ed25519_dalek::SigningKey;
use quinn::Connection;
use sdk::durable;
use serde::{Deserialize, Serialize};
use share_https::{Slot, Slots};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use crate::directory::Listing;
use crate::limits::{
    CHECK_INTERVAL, ENDED_REGISTERED_S, ENDED_RETENTION_S, PRIVATE_RENDEZVOUS_MAX, RENDEZVOUS_MAX,
    SAVE_INTERVAL, SHARES_MAX, VISITORS_MAX,
};
use crate::link::{Protocol, share_id};
use crate::message::RendezvousId;
use crate::target::TargetCache;
use crate::web::WebLink;
use visit::Sockets;
pub(crate) use visit::{Refusal, Visit, files_max};

pub(crate) struct Shares {
    pub(crate) seed: [u8; 32],
    path: PathBuf,
    /// The ID of the node that the shares belong to.
    node: Option<String>,
    all: RefCell<Vec<Rc<Shared>>>,
    changes: watch::Sender<()>,
    unsaved: Rc<Notify>,
    sockets: Rc<Sockets>,
    /// The results of [`Shares::admit`] since the start.
    pub(crate) admitted: Cell<u64>,
    pub(crate) refused: Cell<u64>,
}

/// A share in a running agent.
pub(crate) struct Shared {
    pub(crate) share: Share,
    pub(crate) rendezvous: RendezvousId,
    pub(crate) history: RefCell<History>,
    pub(crate) target: TargetCache,
    /// The time and the result of the last check of a UDP port's user.
    pub(crate) udp_server: Cell<Option<(Instant, bool)>>,
    /// Whether the first attempt to store the location in the DHT has ended.
    pub(crate) has_tried_dht: Cell<bool>,
    /// Whether the last attempt to list a public share has succeeded; `None` until the first has
    /// ended.
    pub(crate) is_listed: Cell<Option<bool>>,
    /// The state of the tunnel for browsers after its first attempt. An error is a sentence for the
    /// user.
    pub(crate) tunnel: RefCell<Option<Result<(), String>>>,
    /// The QUIC connections of the current visits, by their stable IDs.
    connections: RefCell<BTreeMap<usize, Connection>>,
    /// The connected visitors, by subscriber.
    visitors: Slots,
    /// The slots of browsers, by pseudonym and address. All connections of a browser share one.
    browsers: RefCell<BTreeMap<(String, IpAddr), Weak<Slot>>>,
    ending: Notify,
}

impl Shares {
    /// Reads the file, or starts with a new seed if there is none.
    pub(crate) fn open(path: PathBuf) -> Result<Self> {
        let name = path.display();
        let Stored { seed, shares, node } = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Stored {
                seed: sdk::random(),
                shares: vec![],
                node: None,
            },
            bytes => serde_json::from_slice(&bytes.with_context(|| format!("cannot read {name}"))?)
                .with_context(|| {
                    format!("{name} is damaged: restore it, or delete it to give up all links")
                })?,
        };
        let all = Vec::from_iter(
            shares
                .into_iter()
                .map(|(share, history)| Shared::new(share, history)),
        );
        let changes = watch::Sender::new(());
        let sockets = Rc::new(visit::sockets());
        Ok(Self {
            seed,
            path,
            node,
            all: all.into(),
            changes,
            unsaved: Rc::default(),
            sockets,
            admitted: Cell::new(0),
            refused: Cell::new(0),
        })
    }

    /// Ends the shares of an earlier node, because this machine has since left the network or
    /// replaced its keys.
    pub(crate) fn bind_to_node(&mut self, node: &str) {
        match self.node.replace(node.to_owned()) {
            Some(earlier) if earlier == node => {}
            Some(_) => self
                .all()
                .iter()
                .filter(|shared| shared.end().is_none())
                .for_each(|old| self.stop(old)),
            None => self.unsaved.notify_one(),
        }
    }

    /// All shares, including recently ended ones, oldest first.
    pub(crate) fn all(&self) -> Vec<Rc<Shared>> {
        self.all.borrow().clone()
    }

    pub(crate) fn find(&self, id: &str) -> Option<Rc<Shared>> {
        self.all
            .borrow()
            .iter()
            .find(|shared| shared.share.id() == id)
            .cloned()
    }

    pub(crate) fn has_rendezvous(&self, id: RendezvousId) -> bool {
        self.all
            .borrow()
            .iter()
            .any(|shared| shared.rendezvous == id)
    }

    /// Whether a share with this ID has not ended.
    pub(crate) fn is_open(&self, id: RendezvousId) -> bool {
        self.all
            .borrow()
            .iter()
            .any(|shared| shared.rendezvous == id && shared.end().is_none())
    }

    /// Whether the connection of an admitted visitor to a share with this ID now uses this address
    /// or alias.
    pub(crate) fn has_visitor(&self, id: RendezvousId, path: SocketAddr) -> bool {
        let uses_path = |connection: &Connection| connection.remote_address() == path;
        let all = self.all.borrow();
        all.iter().any(|shared| {
            shared.rendezvous == id && shared.connections.borrow().values().any(uses_path)
        })
    }

    /// The key for a new share. A link locates the owner while its key is in use, so a private
    /// share gets a new key if the budget for idle traffic allows it. Otherwise it reuses the key
    /// of the newest private share.
    pub(crate) fn choose_rendezvous(&self, is_public: bool) -> RendezvousKey {
        let mut siblings = self.all();
        siblings
            .retain(|other| other.end().is_none() && other.share.listing.is_some() == is_public);
        let ids: BTreeSet<_> = siblings.iter().map(|other| other.rendezvous).collect();
        let sibling = siblings
            .last()
            .filter(|_| is_public || ids.len() >= PRIVATE_RENDEZVOUS_MAX);
        sibling.map_or_else(
            || RendezvousKey(sdk::random()),
            |sibling| sibling.share.rendezvous,
        )
    }

    /// The keys to register at gateways, first those of open shares. The keys of ended shares
    /// remain for a while, so that late visitors get the reason.
    pub(crate) fn rendezvous_keys(&self) -> Vec<(RendezvousId, RendezvousKey)> {
        let end = |shared: &Shared| shared.history.borrow().ended_unix.unwrap_or(u64::MAX);
        let mut all = self.all();
        let mut ids = BTreeSet::new();
        all.sort_by_key(|shared| Reverse(end(shared)));
        all.retain(|shared| {
            now_unix().saturating_sub(end(shared)) < ENDED_REGISTERED_S
                && ids.insert(shared.rendezvous)
        });
        let keys = all.iter().map(|it| (it.rendezvous, it.share.rendezvous));
        keys.take(RENDEZVOUS_MAX).collect()
    }

    /// Changes when a share is added, ends or is removed.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub(crate) fn add(&self, share: Share) -> Result<Rc<Shared>> {
        let shared = Shared::new(share, History::default());
        let mut all = self.all();
        if all.len() >= SHARES_MAX {
            let ended = all.iter().position(|shared| shared.end().is_some());
            all.remove(ended.context(
                "this machine has too many shares: end one with `hopmesh share remove`",
            )?);
        }
        all.push(shared.clone());
        let previous = self.all.replace(all);
        self.save()
            .inspect_err(|_| drop(self.all.replace(previous)))?;
        self.changes.send_replace(());
        Ok(shared)
    }

    /// Ends a share and its connections. The file is written soon afterwards, or by
    /// [`Shares::save`].
    pub(crate) fn stop(&self, shared: &Shared) {
        shared
            .history
            .borrow_mut()
            .ended_unix
            .get_or_insert(now_unix());
        tracing::info!(
            "the share {} of {} has ended",
            shared.share.id(),
            shared.share.name
        );
        shared.ending.notify_waiters();
        self.changes.send_replace(());
        self.unsaved.notify_one();
    }

    /// Ends the share when it expires, and returns when it has been removed.
    pub(crate) async fn retire(&self, shared: &Rc<Shared>) {
        while self
            .all
            .borrow()
            .iter()
            .any(|other| Rc::ptr_eq(other, shared))
        {
            let ended = shared.history.borrow().ended_unix;
            if ended.is_none() && shared.end().is_some() {
                self.stop(shared);
            } else if ended.is_some_and(|time| now_unix().saturating_sub(time) >= ENDED_RETENTION_S)
            {
                self.all
                    .borrow_mut()
                    .retain(|other| !Rc::ptr_eq(other, shared));
                self.changes.send_replace(());
                self.unsaved.notify_one();
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    pub(crate) async fn keep_saved(&self) -> ! {
        loop {
            self.unsaved.notified().await;
            if let Err(error) = self.save() {
                tracing::warn!("{error:#}");
                self.unsaved.notify_one();
            }
            sleep(SAVE_INTERVAL).await;
        }
    }

    pub(crate) fn save(&self) -> Result<()> {
        let shares = self
            .all()
            .iter()
            .map(|shared| (shared.share.clone(), shared.history.borrow().clone()))
            .collect();
        let json = serde_json::to_vec(&Stored {
            seed: self.seed,
            shares,
            node: self.node.clone(),
        })?;
        durable::write(&self.path, &json, durable::PRIVATE)
            .with_context(|| format!("cannot write {}; check the disk", self.path.display()))
    }
}

impl Shared {
    fn new(share: Share, mut history: History) -> Rc<Self> {
        share.learn_user();
        history
            .visits
            .iter_mut()
            .for_each(|entry| entry.connections = 0);
        Rc::new(Self {
            rendezvous: share.rendezvous.id(),
            target: TargetCache::default(),
            udp_server: Cell::new(None),
            history: history.into(),
            has_tried_dht: Cell::new(false),
            is_listed: Cell::new(None),
            tunnel: RefCell::default(),
            connections: RefCell::default(),
            visitors: Slots::new(VISITORS_MAX, VISITORS_MAX),
            browsers: RefCell::default(),
            ending: Notify::new(),
            share,
        })
    }

    /// Why the share has ended, if it has.
    pub(crate) fn end(&self) -> Option<Refusal> {
        let ended = self.history.borrow().ended_unix;
        let has_expired = self
            .share
            .expires_unix
            .is_some_and(|time| time <= ended.unwrap_or_else(now_unix));
        if has_expired {
            Some(Refusal::Expired)
        } else {
            ended.map(|_| Refusal::Stopped)
        }
    }

    /// Waits for the stop or the expiry.
    pub(crate) async fn ended(&self) -> Refusal {
        loop {
            match self.end() {
                Some(reason) => return reason,
                None => self.ending.notified().await,
            }
        }
    }
}

fn now_unix() -> u64 {
    sdk::unix_time().as_secs()
}

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct Stored {
    /// The seed from which the keys of public shares are derived.
    seed: [u8; 32],
    shares: Vec<(Share, History)>,
    /// The ID of the node that the shares belong to. Older versions did not store it.
    #[serde(default)]
    node: Option<String>,
}

/// The part of a share that never changes once it is set.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Share {
    pub(crate) name: String,
    /// A port on loopback. `None`: the service that this node publishes as `name`.
    pub(crate) port: Option<u16>,
    /// The user who may serve the port, besides root. A share of version 0.2.0 has none until its
    /// first server is seen.
    #[serde(default)]
    pub(crate) user: Cell<Option<u32>>,
    pub(crate) protocol: Protocol,
    /// The private key.
    pub(crate) seed: [u8; 32],
    pub(crate) secret: [u8; 16],
    pub(crate) rendezvous: RendezvousKey,
    /// The entry of a public share.
    pub(crate) listing: Option<Listing>,
    pub(crate) expires_unix: Option<u64>,
    pub(crate) uses_max: Option<u32>,
    pub(crate) web: Option<WebLink>,
    /// Whether the node had the DHT disabled when the share was created.
    #[serde(default)]
    pub(crate) no_dht: bool,
}

/// The private key behind a [`RendezvousId`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct RendezvousKey(pub(crate) [u8; 32]);

/// The part of a share that changes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct History {
    /// The time of the stop or the expiry. It is stored, so that setting the clock back cannot
    /// revive a share.
    pub(crate) ended_unix: Option<u64>,
    /// The admitted visitors, if their number is limited.
    pub(crate) users: BTreeSet<[u8; 16]>,
    /// The log of visits, oldest first.
    pub(crate) visits: Vec<VisitEntry>,
}

/// The connections of one visitor from one address.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct VisitEntry {
    /// A pseudonym, which differs from share to share.
    pub(crate) visitor: String,
    pub(crate) address: IpAddr,
    pub(crate) way: PathKind,
    pub(crate) first_unix: u64,
    pub(crate) last_unix: u64,
    /// The number of open connections.
    pub(crate) connections: usize,
}

/// How a visitor is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PathKind {
    Direct,
    Relayed,
    Browser,
}

impl Share {
    pub(crate) fn id(&self) -> String {
        share_id(&self.secret)
    }

    pub(crate) fn key(&self) -> SigningKey {
        SigningKey::from_bytes(&self.seed)
    }
}

impl RendezvousKey {
    pub(crate) fn public(&self) -> [u8; 32] {
        SigningKey::from_bytes(&self.0).verifying_key().to_bytes()
    }

    pub(crate) fn id(&self) -> RendezvousId {
        self.public().as_chunks().0[0]
    }
}

impl PathKind {
    pub(crate) fn of(path: SocketAddr) -> Self {
        if crate::socket::is_relayed(path) {
            Self::Relayed
        } else {
            Self::Direct
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Relayed => "relayed",
            Self::Browser => "browser",
        }
    }
}
