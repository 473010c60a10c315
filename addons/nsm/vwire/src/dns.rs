//! The DNS server in the router of a built-in service.

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;

use anyhow::{Result, ensure};
use hickory_proto::op::{Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::{RData, Record};
use sdk::{Permit, Quota};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::limits::{
    ALL_QUERIES_MAX, DNS_CONNECTION_TIMEOUT, DNS_DATAGRAM_MAX, QUERIES_MAX, QUERY_TIMEOUT, TTL_S,
};
use crate::namespace::Namespace;
use crate::pool::Pool;

const PORT: u16 = 53;

/// The source of answers.
#[derive(Clone)]
pub(crate) enum Resolver {
    /// The names of the clients below a domain. Other queries are refused.
    Clients(String, Rc<RefCell<Pool>>),
    /// This machine's DNS servers, except for private names such as those of the mesh.
    Internet,
}

/// Whether the text can be one part of a host name.
pub(crate) fn is_label(text: &str) -> bool {
    (1..64).contains(&text.len())
        && text
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

impl Resolver {
    /// Serves UDP and TCP in the router, in the address family of `family`.
    pub(crate) fn start(
        self,
        router: &Namespace,
        family: IpAddr,
        pool: &Rc<RefCell<Pool>>,
    ) -> Result<()> {
        let address = SocketAddr::new(unspecified(family), PORT);
        let (udp, tcp) =
            router.enter(|| Ok((std::net::UdpSocket::bind(address)?, sdk::bind(address)?)))?;
        udp.set_nonblocking(true)?;
        spawn_local(
            self.clone()
                .serve_datagrams(Rc::new(UdpSocket::from_std(udp)?), Queries::new(pool)),
        );
        let quota = Rc::new(Queries::new(pool));
        spawn_local(sdk::accept(tcp, async move |stream: TcpStream| {
            if let Some(_permit) = stream
                .peer_addr()
                .ok()
                .and_then(|client| quota.acquire(client.ip()))
            {
                let _ended = timeout(DNS_CONNECTION_TIMEOUT, self.serve_stream(stream)).await;
            }
        }));
        Ok(())
    }

    async fn serve_datagrams(self, socket: Rc<UdpSocket>, quota: Queries) {
        let mut buffer = [0; DNS_DATAGRAM_MAX];
        loop {
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else {
                continue;
            };
            let Some(permit) = quota.acquire(client.ip()) else {
                continue;
            };
            let resolver = self.clone();
            let socket = socket.clone();
            let query = buffer[..length].to_vec();
            spawn_local(async move {
                if let Ok(reply) = resolver.answer(&query, false).await {
                    let _gone = socket.send_to(&reply, client).await;
                }
                drop(permit);
            });
        }
    }

    async fn serve_stream(&self, mut stream: TcpStream) -> Result<()> {
        loop {
            let reply = self.answer(&read(&mut stream).await?, true).await?;
            write(&mut stream, &reply).await?;
        }
    }

    async fn answer(&self, bytes: &[u8], is_tcp: bool) -> Result<Vec<u8>> {
        let Message {
            metadata, queries, ..
        } = Message::from_vec(bytes)?;
        ensure!(metadata.message_type == MessageType::Query && metadata.op_code == OpCode::Query);
        ensure!(queries.len() == 1);
        let query = &queries[0];
        let mut reply = Message::new(metadata.id, MessageType::Response, OpCode::Query);
        let name = query.name().to_lowercase().to_ascii();
        reply.metadata.response_code = match self {
            Self::Clients(domain, pool)
                if let Some(host) = name.strip_suffix(&format!(".{domain}.")) =>
            {
                let addresses = pool.borrow().resolve(host).map(Vec::from);
                let all = addresses.iter().flatten().copied().map(RData::from);
                let data = all.filter(|data| data.record_type() == query.query_type());
                reply.add_answers(
                    data.map(|data| Record::from_rdata(query.name().clone(), TTL_S, data)),
                );
                if addresses.is_some() {
                    ResponseCode::NoError
                } else {
                    ResponseCode::NXDomain
                }
            }
            Self::Clients(..) => ResponseCode::Refused,
            Self::Internet if is_private(query.name()) => ResponseCode::Refused,
            Self::Internet => match forward(bytes, is_tcp).await {
                Some(reply) => return Ok(reply),
                None => ResponseCode::ServFail,
            },
        };
        reply.metadata.recursion_desired = metadata.recursion_desired;
        reply.metadata.recursion_available = true;
        reply.queries = queries;
        Ok(reply.to_vec()?)
    }
}

/// The queries in progress. Each also counts for its machine, because that can have many vwires.
struct Queries {
    pool: Rc<RefCell<Pool>>,
    by_client: Quota<IpAddr>,
    by_machine: Quota<String>,
}

impl Queries {
    fn new(pool: &Rc<RefCell<Pool>>) -> Self {
        Self {
            pool: pool.clone(),
            by_client: Quota::new(QUERIES_MAX),
            by_machine: Quota::new(ALL_QUERIES_MAX),
        }
    }

    fn acquire(&self, client: IpAddr) -> Option<[Permit; 2]> {
        let client = client.to_canonical();
        let permit = self.by_client.acquire(client)?;
        let machine = self.pool.borrow().machine_of(client).to_owned();
        let free = ALL_QUERIES_MAX - self.by_machine.taken();
        if self.by_machine.taken_by(&machine) >= free {
            return None;
        }
        Some([permit, self.by_machine.acquire(machine)?])
    }
}

fn is_private(name: &hickory_proto::rr::Name) -> bool {
    let text = name.to_lowercase().to_ascii();
    [".internal.", ".local.", ".home.arpa."]
        .iter()
        .any(|suffix| text.ends_with(suffix))
        || name.parse_arpa_name().is_ok_and(|reverse| {
            sdk::NOT_INTERNET
                .iter()
                .any(|prefix| prefix.contains(&reverse))
        })
}

async fn forward(query: &[u8], is_tcp: bool) -> Option<Vec<u8>> {
    let configuration = std::fs::read_to_string("/etc/resolv.conf").ok()?;
    for server in configuration
        .lines()
        .filter_map(|line| line.strip_prefix("nameserver")?.trim().parse().ok())
    {
        if let Ok(Ok(reply)) = timeout(QUERY_TIMEOUT, exchange(server, query, is_tcp)).await {
            return Some(reply);
        }
    }
    None
}

async fn exchange(server: IpAddr, query: &[u8], is_tcp: bool) -> Result<Vec<u8>> {
    if is_tcp {
        let mut stream = TcpStream::connect((server, PORT)).await?;
        write(&mut stream, query).await?;
        return read(&mut stream).await;
    }
    let socket = UdpSocket::bind((unspecified(server), 0)).await?;
    let mut reply = Vec::with_capacity(DNS_DATAGRAM_MAX);
    socket.connect((server, PORT)).await?;
    socket.send(query).await?;
    socket.recv_buf(&mut reply).await?;
    Ok(reply)
}

async fn read(stream: &mut TcpStream) -> Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write(stream: &mut TcpStream, message: &[u8]) -> Result<()> {
    Ok(stream
        .write_all(&[&u16::try_from(message.len())?.to_be_bytes(), message].concat())
        .await?)
}

fn unspecified(family: IpAddr) -> IpAddr {
    if family.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::pool::Claim;

    #[test]
    fn a_machine_with_many_wires_leaves_queries_for_others() {
        let pool = Rc::new(RefCell::new(Pool::new(
            vec!["10.0.0.0/24".parse().unwrap()],
            vec![],
        )));
        let connect = |machine: &str, number: usize| {
            let claim = Claim {
                vwire: &format!("{machine}-{number}"),
                client: &format!("{machine}/uid/{number}"),
                ..Claim::default()
            };
            pool.borrow_mut()
                .lease(&claim, Duration::ZERO)
                .unwrap()
                .addresses[0]
        };
        let queries = Queries::new(&pool);
        let flood = |client| Vec::from_iter(std::iter::from_fn(|| queries.acquire(client)));
        let hostile = (0..32).flat_map(|number| flood(connect("mallory", number)));
        let hostile = Vec::from_iter(hostile);
        assert_eq!(hostile.len(), ALL_QUERIES_MAX / 2);
        assert_eq!(flood(connect("ana", 0)).len(), QUERIES_MAX);
    }
}
