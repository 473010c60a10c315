//! The user to whom the port of each published server belongs: the one whom its publisher names,
//! or else that of the first server there.
//!
//! The system gives a free port to any user, so another one could listen while the server is down,
//! and receive its clients. Root and the node's own user can serve any port.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use platform::listeners::{self, ServerSocket};
use platform::process;
use platform::sync::lock;
use wire::service::Protocol;

use super::gateway::is_own;

const ROOT: u32 = 0;

/// A port of this machine.
pub(crate) type Port = (Protocol, u16);
/// The user ID for each port at which a server was seen, as it is saved.
pub(crate) type SavedOwners = Vec<(Protocol, u16, u32)>;

/// The owner of each port of a published server, or `None` before the first server. Clones share
/// them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Owners(Arc<Mutex<BTreeMap<Port, Option<u32>>>>);

impl Owners {
    pub(crate) fn restore(&self, saved: &SavedOwners) {
        let entry = |(protocol, port, uid): &(_, _, u32)| ((*protocol, *port), Some(*uid));
        lock(&self.0).extend(saved.iter().map(entry));
    }

    pub(crate) fn to_saved(&self) -> SavedOwners {
        let known = |(port, uid): (&Port, &Option<u32>)| Some((port.0, port.1, (*uid)?));
        lock(&self.0).iter().filter_map(known).collect()
    }

    /// Forgets all other ports, with their owners.
    pub(crate) fn keep(&self, ports: &BTreeSet<Port>) {
        lock(&self.0).retain(|port, _| ports.contains(port));
    }

    /// Adds the port of a published server, if it is new.
    pub(crate) fn add(&self, port: Port) {
        lock(&self.0).entry(port).or_default();
    }

    /// Gives a port to a user, whoever has had it.
    pub(crate) fn assign(&self, port: Port, uid: u32) {
        lock(&self.0).insert(port, Some(uid));
    }

    /// The user who was assigned to a port, or else that of its first server.
    pub(crate) fn owner(&self, port: Port) -> Option<u32> {
        lock(&self.0).get(&port).copied().flatten()
    }

    /// The users who may serve a port.
    pub(crate) fn users(&self, port: Port) -> BTreeSet<u32> {
        let always = [ROOT, process::effective_uid()];
        always.into_iter().chain(self.owner(port)).collect()
    }

    /// Gives a port without an owner to the user of its servers. If they have several users, any of
    /// them may be an intruder, so root gets the port.
    pub(crate) fn note_servers(&self, port: Port, servers: &[ServerSocket]) {
        let users: BTreeSet<u32> = servers.iter().map(|socket| socket.uid).collect();
        if let Some(owner @ None) = lock(&self.0).get_mut(&port) {
            *owner = if users.len() > 1 {
                Some(ROOT)
            } else {
                users.first().copied()
            };
        }
    }

    /// The sockets at a port that belong to its users.
    pub(crate) fn trusted(&self, port: Port, at_port: &[ServerSocket]) -> Vec<ServerSocket> {
        let users = self.users(port);
        let trusted = at_port.iter().filter(|socket| users.contains(&socket.uid));
        trusted.copied().collect()
    }

    /// Whether our socket at `own` may carry a client's data to `server`. It has just connected.
    pub(super) fn admits(&self, protocol: Protocol, own: SocketAddr, server: SocketAddr) -> bool {
        let port = (protocol, server.port());
        if !lock(&self.0).contains_key(&port) || matches!(is_own(server), Ok(false)) {
            return true;
        }
        let Ok(receivers) = listeners::receivers(protocol, server) else {
            // Without a list of sockets, no port can have an owner.
            return true;
        };

        if !receivers.is_empty() {
            self.note_servers(port, &receivers);
            return self.trusted(port, &receivers).len() == receivers.len();
        }
        // A firewall rule forwards the port, or the server has stopped listening after it accepted.
        match listeners::owner(protocol, server, own) {
            Ok(uid) => self.owner(port).is_none() || self.users(port).contains(&uid),
            Err(_) => self.owner(port).is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORT: Port = (Protocol::Tcp, 3000);
    /// No test runs as one of these users.
    const OWNER: u32 = 70_001;
    const THIEF: u32 = 70_002;

    fn socket(address: &str, uid: u32) -> ServerSocket {
        let address = address.parse().unwrap();
        ServerSocket {
            address,
            uid,
            is_restricted: false,
            is_dual_stack: false,
        }
    }

    #[test]
    fn a_port_stays_with_its_first_user_across_a_restart_until_it_is_withdrawn() {
        let server = socket("127.0.0.1:3000", OWNER);
        let thief = socket("0.0.0.0:3000", THIEF);
        let root = socket("[::1]:3000", 0);
        let before = Owners::default();
        before.add(PORT);
        before.note_servers(PORT, &[server]);
        assert_eq!(before.trusted(PORT, &[thief, server]), [server]);

        let owners = Owners::default();
        owners.restore(&before.to_saved());
        owners.keep(&[PORT].into());
        owners.note_servers(PORT, &[thief]);
        assert_eq!(owners.trusted(PORT, &[thief, root]), [root]);

        owners.keep(&[].into());
        owners.add(PORT);
        owners.note_servers(PORT, &[thief]);
        assert_eq!(owners.trusted(PORT, &[thief]), [thief]);
    }

    #[test]
    fn a_port_with_servers_of_two_users_goes_to_neither_even_if_one_stops() {
        let owners = Owners::default();
        owners.add(PORT);
        let sockets = [socket("[::1]:3000", THIEF), socket("0.0.0.0:3000", OWNER)];
        owners.note_servers(PORT, &sockets);
        owners.note_servers(PORT, &sockets[..1]);
        assert_eq!(owners.owner(PORT), Some(ROOT));
    }
}
