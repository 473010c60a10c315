//! The admission of visitors, their log, and their sockets.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;

use anyhow::{Context, Result};
use data_encoding::HEXLOWER;
use quinn::Connection;
use rustix::process::{Resource, getrlimit};
use sdk::{BlockSize, Node};
use share_https::{Slot, Slots};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{PathKind, Shared, Shares, VisitEntry, now_unix};
use crate::limits::{FILE_DIVISORS, FILES_MAX, VISITS_MAX};
use crate::link::derive;

/// An admitted visitor. The log shows it as connected until this is dropped.
pub(crate) struct Visit {
    pub(crate) shared: Rc<Shared>,
    /// The visitor's address as the service sees it. A mesh address would give the visitor this
    /// node's identity.
    pub(crate) source: Ipv4Addr,
    /// Its slot among the visitors of the share.
    pub(crate) slot: Rc<Slot>,
    visitor: String,
    address: IpAddr,
    /// The ID of its QUIC connection. A browser has none.
    connection: Option<usize>,
    unsaved: Rc<Notify>,
    sockets: Rc<Sockets>,
}

/// Why a visitor is rejected or disconnected. The number is QUIC's error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("this link has expired: ask its owner for a new one")]
    Expired = 1,
    #[error("the owner has stopped sharing this service: ask for a new link")]
    Stopped,
    #[error(
        "this link is used up, because it admits only a few visitors: ask its owner for a new one"
    )]
    UsedUp,
    #[error("the owner cannot admit more visitors now, or its node is down: try again later")]
    Busy,
    #[error("the owner does not know this link: ask for a new one")]
    Unknown,
}

/// The sockets to services, grouped by share. Without a free file descriptor, the agent could
/// neither accept nor store a `share remove`.
pub(super) type Sockets = Slots;

impl Shares {
    /// Admits and logs an authenticated visitor. Equal values of `visitor` count as one use.
    pub(crate) fn admit(
        &self,
        shared: &Rc<Shared>,
        visitor: [u8; 16],
        from: IpAddr,
        way: PathKind,
    ) -> Result<Visit, Refusal> {
        let result = self.start_visit(shared, visitor, from, way);
        let counter = if result.is_ok() {
            &self.admitted
        } else {
            &self.refused
        };
        counter.update(|count| count + 1);
        result
    }

    fn start_visit(
        &self,
        shared: &Rc<Shared>,
        visitor: [u8; 16],
        from: IpAddr,
        way: PathKind,
    ) -> Result<Visit, Refusal> {
        shared.end().map_or(Ok(()), Err)?;
        let pseudonym = derive::<4>(&visitor, b"pseudonym");
        let name = HEXLOWER.encode(&pseudonym);
        let is_own = |entry: &VisitEntry| entry.visitor == name && entry.address == from;
        // A visitor without a use must not displace another one.
        if shared.is_used_up_for(visitor) {
            return Err(Refusal::UsedUp);
        }
        let slot = shared.take_slot(&name, from, way).ok_or(Refusal::Busy)?;
        self.count_use(shared, visitor)?;
        let mut history = shared.history.borrow_mut();
        if !history.visits.iter().any(is_own) {
            tracing::info!(
                "visitor {name} from {from} has opened {}",
                shared.share.name
            );
            if history.visits.len() >= VISITS_MAX {
                evict_visit(&mut history.visits);
            }
            let now = now_unix();
            history.visits.push(VisitEntry {
                visitor: name.clone(),
                address: from,
                way,
                first_unix: now,
                last_unix: now,
                connections: 0,
            });
        }
        drop(history);
        let visit = Visit {
            shared: shared.clone(),
            source: Ipv4Addr::new(127, 88, pseudonym[0], pseudonym[1]),
            slot,
            visitor: name,
            address: from,
            connection: None,
            unsaved: self.unsaved.clone(),
            sockets: self.sockets.clone(),
        };
        visit.update(|entry| {
            entry.way = way;
            entry.connections += 1;
        });
        Ok(visit)
    }

    /// Counts a use. It is on disk before the visitor is admitted, so that a crash cannot undo it.
    fn count_use(&self, shared: &Shared, visitor: [u8; 16]) -> Result<(), Refusal> {
        let users =
            || std::cell::RefMut::map(shared.history.borrow_mut(), |history| &mut history.users);
        if shared.share.uses_max.is_none() || !users().insert(visitor) {
            return Ok(());
        }
        self.save().map_err(|error| {
            tracing::warn!("{error:#}");
            users().remove(&visitor);
            Refusal::Busy
        })
    }
}

impl Shared {
    fn is_used_up_for(&self, visitor: [u8; 16]) -> bool {
        let users = &self.history.borrow().users;
        let is_reached = |maximum| users.len() >= maximum as usize;
        self.share.uses_max.is_some_and(is_reached) && !users.contains(&visitor)
    }

    fn take_slot(&self, pseudonym: &str, from: IpAddr, way: PathKind) -> Option<Rc<Slot>> {
        let take = || self.visitors.take(from, &CancellationToken::new());
        if way != PathKind::Browser {
            return take().map(Rc::new);
        }

        let mut browsers = self.browsers.borrow_mut();
        browsers.retain(|_, slot| slot.strong_count() > 0);
        let known = browsers.entry((pseudonym.into(), from)).or_default();
        let slot = known.upgrade().or_else(|| take().map(Rc::new))?;
        *known = Rc::downgrade(&slot);
        Some(slot)
    }
}

/// Removes the oldest ended visit of the subscriber with the most visits, so that one visitor
/// cannot erase the others.
fn evict_visit(visits: &mut Vec<VisitEntry>) {
    let mut by_source = BTreeMap::<_, Vec<_>>::new();
    for (index, entry) in visits
        .iter()
        .enumerate()
        .filter(|(_, entry)| entry.connections == 0)
    {
        by_source
            .entry(BlockSize::SUBSCRIBER.block_of(entry.address))
            .or_default()
            .push(index);
    }
    if let Some(indices) = by_source
        .values()
        .max_by_key(|indices| (indices.len(), Reverse(indices[0])))
    {
        visits.remove(indices[0]);
    }
}

/// The number of open files that this process plans with.
pub(crate) fn files_max() -> u64 {
    getrlimit(Resource::Nofile)
        .current
        .map_or(FILES_MAX, |files| files.min(FILES_MAX))
}

pub(super) fn sockets() -> Sockets {
    let [total, source] = FILE_DIVISORS.map(|divisor| (files_max() / divisor) as usize);
    Slots::new(source, total)
}

impl Visit {
    /// Makes the visit's connection known to [`Shares::has_visitor`].
    pub(crate) fn attach(&mut self, connection: &Connection) {
        self.connection = Some(connection.stable_id());
        self.shared
            .connections
            .borrow_mut()
            .insert(connection.stable_id(), connection.clone());
    }

    /// Opens a connection to the shared service.
    pub(crate) async fn connect(&self, node: &Node) -> Result<(TcpStream, Slot)> {
        let slot = self
            .reserve_socket()
            .context("visitors have too many connections")?;
        Ok((self.shared.connect(node, self.source).await?, slot))
    }

    /// The slot for one socket to the service. It also ends if the visitor is displaced.
    pub(crate) fn reserve_socket(&self) -> Option<Slot> {
        let end = self.slot.end().child_token();
        self.sockets
            .take_in(&self.shared.share.id(), self.address, &end)
    }

    /// Changes the visitor's entry in the log.
    pub(crate) fn update(&self, change: impl FnOnce(&mut VisitEntry)) {
        let visits = &mut self.shared.history.borrow_mut().visits;
        if let Some(entry) = visits
            .iter_mut()
            .find(|entry| entry.visitor == self.visitor && entry.address == self.address)
        {
            entry.last_unix = now_unix();
            change(entry);
            self.unsaved.notify_one();
        }
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        if let Some(id) = self.connection {
            self.shared.connections.borrow_mut().remove(&id);
        }
        self.update(|entry| entry.connections -= 1);
    }
}
