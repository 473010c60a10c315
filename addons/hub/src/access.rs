//! Identifies the remote end of a connection, and asks the access policy for its grants.

use std::io;
use std::net::{IpAddr, SocketAddr};

use anyhow::Result;
use bytes::{Buf, BufMut};
use hub_engine::{Action, DEVICE, Grants, MACHINE, USER};
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, socket_with,
};
use sdk::{GrantCache, Node};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::limits::GRANTS_RETRY;

/// The user or machine whose grants apply to a connection.
#[derive(Debug, Clone)]
pub(crate) enum Subject {
    /// A user of this machine.
    User(u32),
    /// An unknown user of the node or guest with this address.
    Machine {
        address: String,
        /// `node:ID` or `guest:NAME@ID`.
        owner: String,
    },
    /// A device on the LAN, with the grants of its own rules.
    Device { name: String, grants: Grants },
    /// The hub of the node with this ID.
    Hub(String),
}

impl Subject {
    /// The owner of sessions and quotas.
    pub(crate) fn owner(&self) -> String {
        match self {
            Self::User(uid) => format!("{USER}{uid}"),
            Self::Device { name, .. } => device_owner(name),
            Self::Machine { owner, .. } | Self::Hub(owner) => owner.clone(),
        }
    }
}

/// The [`Subject::owner`] of a device.
pub(crate) fn device_owner(name: &str) -> String {
    format!("{DEVICE}{name}")
}

pub(crate) struct Access {
    pub(crate) node: Node,
    pub(crate) cache: GrantCache,
}

impl Access {
    /// Fails for a client that is neither a local user nor a machine of the network.
    pub(crate) async fn identify(&self, stream: &TcpStream) -> Result<Subject> {
        let client = stream.peer_addr()?;
        let server = stream.local_addr()?;
        if !server.ip().is_loopback() && client.ip() != server.ip() {
            let address = client.ip().to_string();
            let request = api::WhoIsRequest {
                address: address.clone(),
                ..Default::default()
            };
            let machine = self
                .node
                .client()?
                .identity()
                .who_is(request)
                .await?
                .into_inner();
            let owner = match machine.guest {
                Some(guest) => format!("guest:{guest}@{}", machine.host_id),
                None => format!("{MACHINE}{}", machine.id),
            };
            return Ok(Subject::Machine { address, owner });
        }
        Ok(Subject::User(socket_owner(client, server)?))
    }

    /// Fails with `NOT_FOUND` if the subject is no longer a member.
    pub(crate) async fn grants(&self, subject: &Subject) -> Result<Grants, Status> {
        match subject {
            Subject::User(user) => self.select("", |uid| uid == *user).await,
            Subject::Hub(node) => self.select(node, |_| true).await,
            // Other hubs would refuse anything beyond this machine's own grants.
            Subject::Device { grants, .. } => Ok(grants.within(&self.select("", |_| true).await?)),
            Subject::Machine { address, .. } => Ok(self
                .select(address, |_| false)
                .await?
                .within(&self.select("", |_| true).await?)),
        }
    }

    /// Waits for a change, and returns the grants after it. `None` if the subject is no longer a
    /// member.
    pub(crate) async fn next_grants(
        &self,
        subject: &Subject,
        changes: &mut watch::Receiver<u64>,
    ) -> Option<Grants> {
        changes.changed().await.ok()?;
        loop {
            match self.grants(subject).await {
                Err(error) if error.code() != Code::NotFound => {
                    tokio::time::sleep(GRANTS_RETRY).await
                }
                grants => return grants.ok(),
            }
        }
    }

    /// The grants of a whole machine, and those of its users for which `includes` is true.
    async fn select(
        &self,
        machine: &str,
        includes: impl Fn(u32) -> bool,
    ) -> Result<Grants, Status> {
        let reply = self.cache.current(machine).await?;
        let grants = reply
            .grants
            .iter()
            .filter(|grant| grant.uid.is_none_or(&includes));
        Ok(Grants(
            grants
                .filter_map(|grant| Some((action(&grant.action)?, grant.pattern.clone())))
                .collect(),
        ))
    }
}

fn action(name: &str) -> Option<Action> {
    match name {
        "publish" => Some(Action::Publish),
        "subscribe" => Some(Action::Subscribe),
        "channel" => Some(Action::Channel),
        _ => None,
    }
}

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
/// Size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_SIZE: u32 = 72;
/// Offsets in the reply: `nlmsg_type`, `idiag_state`, and `idiag_uid`, which `idiag_inode` follows.
const TYPE: usize = 4;
const STATE: usize = 17;
const UID: usize = 80;

/// Asks the kernel for the user whose socket at `client` is connected to `server` (sock_diag(7)).
/// Fails if no process holds such a socket.
fn socket_owner(client: SocketAddr, server: SocketAddr) -> io::Result<u32> {
    let protocol = Some(netlink::SOCK_DIAG);
    let socket = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        protocol,
    )?;
    rustix::net::send(
        &socket,
        &diagnosis_request(client, server),
        SendFlags::empty(),
    )?;
    let mut reply = [0; UID + 8];
    rustix::net::recv(&socket, &mut reply, RecvFlags::DONTWAIT)?;
    let mut owner = &reply[UID..];
    let uid = owner.get_u32_ne();
    let inode = owner.get_u32_ne();
    // The kernel reports a closed socket as root's, and falls back to a listener on the same port.
    let is_open = (&reply[TYPE..]).get_u16_ne() == SOCK_DIAG_BY_FAMILY
        && reply[STATE] != TCP_LISTEN
        && inode != 0;
    is_open
        .then_some(uid)
        .ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn diagnosis_request(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let family = if client.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let mut request = vec![];
    request.put_u32_ne(REQUEST_SIZE);
    request.put_u16_ne(SOCK_DIAG_BY_FAMILY);
    request.put_u16_ne(NLM_F_REQUEST);
    request.put_u64(0); // sequence number and port ID
    request.put_slice(&[family.as_raw() as u8, IPPROTO_TCP, 0, 0]);
    request.put_u32(u32::MAX); // all states
    request.put_u16(client.port());
    request.put_u16(server.port());
    for address in [client.ip(), server.ip()] {
        request.put_u128(match address {
            IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
            IpAddr::V6(address) => address.to_bits(),
        });
    }
    request.put_u32(0); // any interface
    request.put_u64(u64::MAX); // no cookie
    request
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_closed_socket_is_not_attributed_to_root() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let client = stream.local_addr().unwrap();
        assert_eq!(
            socket_owner(client, server).unwrap(),
            rustix::process::geteuid().as_raw()
        );
        drop(stream);
        assert!(socket_owner(client, server).is_err());
        assert!(socket_owner(server, "127.0.0.1:1".parse().unwrap()).is_err());
    }
}
