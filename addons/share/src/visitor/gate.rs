//! Decides who may use the local port. A link is a secret of the user who has opened it.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Instant;

use lru::LruCache;
use platform::listeners;
use wire::service::Protocol;

use crate::limits::TARGET_TTL;
use crate::tunnel;

/// Admits root, our own user, and the user who has run sudo.
pub(super) struct Gate {
    /// The address of the port.
    address: SocketAddr,
    /// `None` admits everybody.
    users: Option<[u32; 3]>,
    /// When each UDP client was last checked, and whether it was admitted.
    senders: RefCell<LruCache<SocketAddr, (Instant, bool)>>,
    has_warned: Cell<bool>,
}

impl Gate {
    pub(super) fn new(address: SocketAddr, admits_all: bool) -> Self {
        let own = rustix::process::geteuid().as_raw();
        let caller = if own == 0 { crate::cli::creator() } else { own };
        Self {
            address,
            users: (!admits_all).then_some([0, own, caller]),
            senders: tunnel::flows().into(),
            has_warned: Cell::new(false),
        }
    }

    pub(super) fn admits_connection(&self, client: SocketAddr) -> bool {
        self.admits(Protocol::Tcp, client)
    }

    /// Checks a sender again after a while, because another user may have its port by then.
    pub(super) fn admits_datagram(&self, client: SocketAddr) -> bool {
        let mut senders = self.senders.borrow_mut();
        match senders.get(&client) {
            Some((checked, is_admitted)) if checked.elapsed() < TARGET_TTL => *is_admitted,
            Some(_) | None => {
                let is_admitted = self.admits(Protocol::Udp, client);
                senders.put(client, (Instant::now(), is_admitted));
                is_admitted
            }
        }
    }

    fn admits(&self, protocol: Protocol, client: SocketAddr) -> bool {
        let is_admitted = self.users.is_none_or(|users| {
            listeners::owner(protocol, client, self.address).is_ok_and(|uid| users.contains(&uid))
        });
        if !is_admitted && !self.has_warned.replace(true) {
            eprintln!("Refused a program of another or unknown user: --all-users admits it.");
        }
        is_admitted
    }
}
