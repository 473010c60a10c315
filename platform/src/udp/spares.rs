//! Spare sockets. Punching through a hard NAT opens hundreds of them and keeps at most one.
//!
//! Opening or closing a socket replaces the whole table, so senders and receivers read it without a
//! lock.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use wire::SocketId;

use super::pair::{PortUse, bind_socket};
use super::{BindError, Family, SOCKET_BUFFER_SIZE};
use crate::network::udp::FamilySocket;
use crate::poll::{SocketSet, Token};
use crate::sync::lock;

/// Maximum number of spare sockets: the 256 of a birthday attack on a NAT's ports, and some that
/// are in use. This is less than a third of the default `ulimit -n` of 1024.
pub const SPARES_MAX: usize = 300;
/// The lowest id of a spare socket. Lower ones belong to the main and the test pair.
pub const SPARE_FIRST: SocketId = SocketId(2);

/// Maximum number of sockets on the main port of single addresses, of each kind. Servers
/// are reached at only a few addresses.
const ADDRESSES_MAX: usize = 16;

/// Buffer size of a spare socket in bytes, for some dozens of probes. With the main socket's size,
/// hundreds of them would take a gigabyte.
const BUFFER_SIZE: usize = 64 << 10;

type Table = BTreeMap<SocketId, Arc<FamilySocket>>;

/// The table of spare sockets.
#[derive(Debug, Default)]
pub(super) struct Spares {
    table: ArcSwap<Table>,
    /// Held while the table is replaced.
    replacing: Mutex<()>,
}

impl Spares {
    /// See [`super::Udp::open_spare`].
    pub(super) fn open(&self, id: SocketId, set: &SocketSet) -> io::Result<()> {
        if id < SPARE_FIRST {
            return Err(io::ErrorKind::InvalidInput.into());
        }

        let _replacing = lock(&self.replacing);
        let now = self.table.load();
        if now.contains_key(&id) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if now.len() >= SPARES_MAX {
            return Err(io::ErrorKind::QuotaExceeded.into());
        }

        let half = open(
            id,
            (Ipv4Addr::UNSPECIFIED, 0).into(),
            PortUse::Alone,
            BUFFER_SIZE,
            None,
            set,
        )?;

        let mut table = Table::clone(&now);
        table.insert(id, half);
        self.table.store(Arc::new(table));
        Ok(())
    }

    /// Opens a socket on `port` for each of these addresses, and closes the others with these
    /// ids.
    pub(super) fn keep_at(
        &self,
        ids: Range<u16>,
        addresses: &[IpAddr],
        port: u16,
        set: &SocketSet,
    ) {
        let _replacing = lock(&self.replacing);

        let mut table = Table::clone(&self.table.load());
        let mut is_changed = false;
        table.retain(|id, half| {
            let stays = !ids.contains(&id.0) || addresses.contains(&half.local.ip());
            if !stays {
                set.remove(&half.socket);
                is_changed = true;
            }
            stays
        });

        for ip in addresses.iter().take(ADDRESSES_MAX) {
            let is_there = table
                .range(SocketId(ids.start)..SocketId(ids.end))
                .any(|(_, half)| half.local.ip() == *ip);
            if is_there {
                continue;
            }
            let is_free = |id: &SocketId| !table.contains_key(id);
            let Some(id) = ids.clone().map(SocketId).find(is_free) else {
                continue;
            };

            match open(
                id,
                (*ip, port).into(),
                PortUse::Shared,
                SOCKET_BUFFER_SIZE,
                None,
                set,
            ) {
                Ok(half) => {
                    table.insert(id, half);
                    is_changed = true;
                }
                Err(error) => {
                    tracing::debug!(%ip, %error, "cannot open a separate socket for an address")
                }
            }
        }

        if is_changed {
            self.table.store(Arc::new(table));
        }
    }

    /// See [`super::Udp::keep_uplinks`]. `indices` has the index of each interface, if it exists.
    pub(super) fn keep_uplinks(&self, indices: &[Option<u32>], set: &SocketSet) -> Vec<SocketId> {
        let _replacing = lock(&self.replacing);

        let mut wanted = BTreeMap::new();
        for (number, index) in (0..)
            .zip(indices)
            .filter_map(|(number, index)| Some((number, (*index)?)))
        {
            wanted.insert(
                SocketId::uplink(number, false),
                (IpAddr::V4(Ipv4Addr::UNSPECIFIED), index),
            );
            wanted.insert(
                SocketId::uplink(number, true),
                (IpAddr::V6(Ipv6Addr::UNSPECIFIED), index),
            );
        }

        let mut table = Table::clone(&self.table.load());
        // An interface that was created again has another index.
        let is_outdated = |id: &SocketId, half: &mut Arc<FamilySocket>| {
            id.is_uplink() && wanted.get(id).map(|(_, index)| *index) != half.interface
        };
        table
            .extract_if(.., is_outdated)
            .for_each(|(_, half)| set.remove(&half.socket));

        wanted.retain(|id, _| !table.contains_key(id));
        for (id, (any, index)) in wanted {
            match open(
                id,
                (any, 0).into(),
                PortUse::Alone,
                SOCKET_BUFFER_SIZE,
                Some(index),
                set,
            ) {
                Ok(half) => _ = table.insert(id, half),
                Err(error) => {
                    tracing::debug!(index, %any, %error, "cannot open a socket on an uplink")
                }
            }
        }

        let open = table.keys().copied().filter(|id| id.is_uplink()).collect();
        self.table.store(Arc::new(table));
        open
    }

    /// See [`super::Udp::close_spare`].
    pub(super) fn close(&self, id: SocketId, set: &SocketSet) {
        let _replacing = lock(&self.replacing);
        let mut table = Table::clone(&self.table.load());
        if let Some(half) = table.remove(&id) {
            // Remove it explicitly: if another thread is reading from the socket, its descriptor
            // closes only later.
            set.remove(&half.socket);
            self.table.store(Arc::new(table));
        }
    }

    /// Calls `act` with the socket, if it exists.
    pub(super) fn with<T>(&self, id: SocketId, act: impl FnOnce(&FamilySocket) -> T) -> Option<T> {
        self.table.load().get(&id).map(|half| act(half))
    }

    pub(super) fn count(&self) -> usize {
        self.table.load().len()
    }
}

/// Binds a socket, optionally to the interface with this index, and adds it to a set.
fn open(
    id: SocketId,
    local: SocketAddr,
    use_of_port: PortUse,
    buffer_size: usize,
    interface: Option<u32>,
    set: &SocketSet,
) -> io::Result<Arc<FamilySocket>> {
    let mut half = bind_socket(local, use_of_port, buffer_size).map_err(|error| match error {
        BindError::Os(error) => error,
        other @ (BindError::PortInUse { .. } | BindError::NotPermitted { .. }) => {
            io::Error::other(other)
        }
    })?;
    if let Some(index) = interface {
        half.pin(index)?;
    }
    set.add(
        &half.socket,
        Token::Udp(
            id,
            if local.is_ipv4() {
                Family::V4
            } else {
                Family::V6
            },
        ),
    )?;
    Ok(Arc::new(half))
}
