//! Queries the name servers of the local network directly: past our own DNS server, an exit and its
//! kill switch.
//!
//! This is only for the names that lead to the mesh, when the usual way would itself need the mesh.
//! **Must never** carry a query of another program.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use platform::{entropy, mark, resolver};
use tokio::net::UdpSocket;

use crate::socket::unspecified;

/// Maximum number of servers: the C library's three, and ours before them.
const SERVERS_MAX: usize = 4;
/// Timeout for one server. The caller tries again later, and then finds the answer in the server's
/// cache.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum length of a response without EDNS, in bytes (RFC 1035 section 2.3.4).
const RESPONSE_LENGTH_MAX: usize = 512;

/// The IPv4 and IPv6 addresses of a name, from the first server that answers. `None` if none does.
pub(crate) async fn lookup(name: &str) -> Option<Vec<IpAddr>> {
    let mut name = Name::from_ascii(name).ok()?;
    name.set_fqdn(true);
    let settings = resolver::settings();
    let servers = settings.behind_stub.unwrap_or(settings.servers);
    for server in servers
        .into_iter()
        .filter(|server| !server.ip().is_loopback())
        .take(SERVERS_MAX)
    {
        let ask = async |kind| {
            let asking = exchange(server, Query::query(name.clone(), kind));
            tokio::time::timeout(TIMEOUT, asking).await.ok()?.ok()
        };
        let (v4, v6) = tokio::join!(ask(RecordType::A), ask(RecordType::AAAA));
        let is_complete = v4.is_some() && v6.is_some();
        let addresses: Vec<IpAddr> = v4.into_iter().chain(v6).flatten().collect();
        if is_complete || !addresses.is_empty() {
            return Some(addresses);
        }
    }
    None
}

/// Sends one query. Has no timeout of its own.
async fn exchange(server: SocketAddr, question: Query) -> io::Result<Vec<IpAddr>> {
    let socket = UdpSocket::bind((unspecified(server), 0)).await?;
    // The mark lets the query bypass an exit and its kill switch.
    mark::mark(&socket)?;
    socket.connect(server).await?;

    // For a destination on this machine, the kernel chooses that same address as the source.
    if socket.local_addr()?.ip() == server.ip() {
        return Err(io::Error::other(
            "the server is on this machine, and may forward into the mesh",
        ));
    }

    let [high, low, ..] = entropy::seed();
    let mut query = Message::new(
        u16::from_be_bytes([high, low]),
        MessageType::Query,
        OpCode::Query,
    );
    query.metadata.recursion_desired = true;
    query.add_query(question);
    socket
        .send(&query.to_vec().map_err(io::Error::other)?)
        .await?;

    let mut bytes = [0; RESPONSE_LENGTH_MAX];
    let length = socket.recv(&mut bytes).await?;
    let response = Message::from_vec(&bytes[..length]).map_err(io::Error::other)?;

    let is_answer = response.metadata.id == query.metadata.id
        && response.queries == query.queries
        && matches!(
            response.metadata.response_code,
            ResponseCode::NoError | ResponseCode::NXDomain
        );
    if !is_answer {
        return Err(io::ErrorKind::InvalidData.into());
    }

    Ok(response
        .answers
        .iter()
        .filter_map(|record| record.data.ip_addr())
        .collect())
}
