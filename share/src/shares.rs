//! The shares of an agent: their creation, the admission of visitors, and their end.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::rc::Rc;

use anyhow::{Context, Result};
use data_encoding::HEXLOWER;
use program::Node;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use crate::limits::{CHECK_INTERVAL, ENDED_KEPT_S, SAVE_INTERVAL, SHARES_MAX, VISITORS_MAX, VISITS_MAX};
use crate::link::derive;
use crate::message::RendezvousId;
use crate::store::{History, Share, Stored, VisitEntry, Way, write_atomically};
use crate::target::Target;

pub(crate) struct Shares {
    pub(crate) seed: [u8; 32],
    path: PathBuf,
    all: RefCell<Vec<Rc<Shared>>>,
    changes: watch::Sender<()>,
    unsaved: Rc<Notify>,
}

/// A share in a running agent.
pub(crate) struct Shared {
    pub(crate) share: Share,
    pub(crate) rendezvous: RendezvousId,
    pub(crate) history: RefCell<History>,
    pub(crate) target: Target,
    /// Whether the first attempt to store the location in the DHT has ended.
    pub(crate) has_tried_dht: Cell<bool>,
    /// Whether the last attempt to list a public share has succeeded; `None` until the first has ended.
    pub(crate) is_listed: Cell<Option<bool>>,
    ending: Notify,
}

/// An admitted visitor. The log shows it as connected until this is dropped.
pub(crate) struct Visit {
    pub(crate) shared: Rc<Shared>,
    /// The visitor's address as the service sees it. A mesh address would lend it the identity of this node.
    pub(crate) source: Ipv4Addr,
    visitor: String,
    address: IpAddr,
    unsaved: Rc<Notify>,
}

/// Why a visitor is rejected or disconnected. The number is QUIC's error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("this link has expired: ask its owner for a new one")]
    Expired = 1,
    #[error("the owner has stopped sharing this service: ask for a new link")]
    Stopped,
    #[error("this link is used up, because it admits only a few visitors: ask its owner for a new one")]
    UsedUp,
    #[error("the owner cannot admit more visitors now: try again later")]
    Busy,
    #[error("the owner does not know this link: ask for a new one")]
    Unknown,
}

impl Shares {
    pub(crate) fn open(path: PathBuf) -> Result<Self> {
        let Stored { seed, shares } = Stored::read(&path)?;
        let all =
            RefCell::new(shares.into_iter().map(|(share, history)| Shared::new(share, history)).collect());
        Ok(Self { seed, path, all, changes: watch::Sender::new(()), unsaved: Rc::default() })
    }

    /// All shares, including those that have ended lately. Oldest first.
    pub(crate) fn all(&self) -> Vec<Rc<Shared>> {
        self.all.borrow().clone()
    }

    pub(crate) fn find(&self, id: &str) -> Option<Rc<Shared>> {
        self.all.borrow().iter().find(|shared| shared.share.id() == id).cloned()
    }

    pub(crate) fn has_rendezvous(&self, id: RendezvousId) -> bool {
        self.all.borrow().iter().any(|shared| shared.rendezvous == id)
    }

    /// Changes when a share is added, ends or is removed.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub(crate) fn add(&self, share: Share) -> Result<Rc<Shared>> {
        let (shared, mut all) = (Shared::new(share, History::default()), self.all());
        if all.len() >= SHARES_MAX {
            let ended = all.iter().position(|shared| shared.end().is_some());
            all.remove(ended.context("this machine has too many shares: end one with `hopmesh share stop`")?);
        }
        all.push(shared.clone());
        let previous = self.all.replace(all);
        self.save().inspect_err(|_| drop(self.all.replace(previous)))?;
        self.changes.send_replace(());
        Ok(shared)
    }

    /// Admits and logs a visitor that has proved its right. Equal values of `visitor` are one use.
    pub(crate) fn admit(
        &self,
        shared: &Rc<Shared>,
        visitor: [u8; 16],
        from: IpAddr,
        way: Way,
    ) -> Result<Visit, Refusal> {
        shared.end().map_or(Ok(()), Err)?;
        let pseudonym = derive::<4>(&visitor, b"pseudonym");
        let name = HEXLOWER.encode(&pseudonym);
        let is_own = |entry: &VisitEntry| entry.visitor == name && entry.address == from;
        let is_other = |entry: &&VisitEntry| entry.connections > 0 && !is_own(entry);
        if shared.history.borrow().visits.iter().filter(is_other).count() >= VISITORS_MAX {
            return Err(Refusal::Busy);
        }
        self.count_use(shared, visitor)?;
        let mut history = shared.history.borrow_mut();
        if !history.visits.iter().any(is_own) {
            tracing::info!("visitor {name} from {from} has opened {}", shared.share.name);
            let oldest = history.visits.iter().position(|entry| entry.connections == 0);
            if let Some(oldest) = oldest.filter(|_| history.visits.len() >= VISITS_MAX) {
                history.visits.remove(oldest);
            }
            let (visitor, now) = (name.clone(), now_unix());
            history.visits.push(VisitEntry {
                visitor,
                address: from,
                way,
                first_unix: now,
                last_unix: now,
                connections: 0,
            });
        }
        drop(history);
        let source = Ipv4Addr::new(127, 88, pseudonym[0], pseudonym[1]);
        let visit = Visit {
            shared: shared.clone(),
            source,
            visitor: name,
            address: from,
            unsaved: self.unsaved.clone(),
        };
        visit.update(|entry| (entry.way, entry.connections) = (way, entry.connections + 1));
        Ok(visit)
    }

    /// A use is on disk before the visitor is admitted, so that a crash cannot return it.
    fn count_use(&self, shared: &Shared, visitor: [u8; 16]) -> Result<(), Refusal> {
        let Some(maximum) = shared.share.uses_max else { return Ok(()) };
        let users = || std::cell::RefMut::map(shared.history.borrow_mut(), |history| &mut history.users);
        if users().contains(&visitor) {
            return Ok(());
        }
        if users().len() >= maximum as usize {
            return Err(Refusal::UsedUp);
        }
        users().insert(visitor);
        self.save().map_err(|error| {
            tracing::warn!("{error:#}");
            users().remove(&visitor);
            Refusal::Busy
        })
    }

    /// Ends a share and its connections. The file follows soon, or with [`Shares::save`].
    pub(crate) fn stop(&self, shared: &Shared) {
        shared.history.borrow_mut().ended_unix.get_or_insert(now_unix());
        tracing::info!("the share {} of {} has ended", shared.share.id(), shared.share.name);
        shared.ending.notify_waiters();
        self.changes.send_replace(());
        self.unsaved.notify_one();
    }

    /// Ends the share when it expires, and returns when it has been removed.
    pub(crate) async fn retire(&self, shared: &Rc<Shared>) {
        while self.all.borrow().iter().any(|other| Rc::ptr_eq(other, shared)) {
            let ended = shared.history.borrow().ended_unix;
            if ended.is_none() && shared.end().is_some() {
                self.stop(shared);
            } else if ended.is_some_and(|time| now_unix() >= time + ENDED_KEPT_S) {
                self.all.borrow_mut().retain(|other| !Rc::ptr_eq(other, shared));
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
        let shares =
            self.all().iter().map(|shared| (shared.share.clone(), shared.history.borrow().clone())).collect();
        write_atomically(&self.path, &serde_json::to_vec(&Stored { seed: self.seed, shares })?)
            .with_context(|| format!("cannot write {}; check the disk", self.path.display()))
    }
}

impl Shared {
    fn new(share: Share, mut history: History) -> Rc<Self> {
        history.visits.iter_mut().for_each(|entry| entry.connections = 0);
        Rc::new(Self {
            rendezvous: share.rendezvous.id(),
            target: Target::new(&share),
            history: history.into(),
            has_tried_dht: Cell::new(false),
            is_listed: Cell::new(None),
            ending: Notify::new(),
            share,
        })
    }

    /// Why the share has ended, if it has.
    pub(crate) fn end(&self) -> Option<Refusal> {
        let ended = self.history.borrow().ended_unix;
        let has_expired = self.share.expires_unix.is_some_and(|time| time <= ended.unwrap_or_else(now_unix));
        if has_expired { Some(Refusal::Expired) } else { ended.map(|_| Refusal::Stopped) }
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

impl Visit {
    /// Opens a connection to the shared service.
    pub(crate) async fn connect(&self, node: &Node) -> Result<TcpStream> {
        self.shared.target.connect(node, self.source).await
    }

    /// Changes the visitor's entry in the log.
    pub(crate) fn update(&self, change: impl FnOnce(&mut VisitEntry)) {
        let visits = &mut self.shared.history.borrow_mut().visits;
        if let Some(entry) =
            visits.iter_mut().find(|entry| entry.visitor == self.visitor && entry.address == self.address)
        {
            entry.last_unix = now_unix();
            change(entry);
            self.unsaved.notify_one();
        }
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.update(|entry| entry.connections -= 1);
    }
}

fn now_unix() -> u64 {
    program::unix_time().as_secs()
}
