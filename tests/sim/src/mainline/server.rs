//! One node's answers to queries (BEP 5 and 44), with its store and its bans.

use super::population::{Id, Kind, Node, Population, hash};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;
use wire::bencode::{Value, Writer};

/// A node with this limit also says that it is libtorrent, and binds its tokens to the infohash.
pub(super) const LIBTORRENT_QUERIES_MAX: usize = 50;
const BAN_WINDOW: Duration = Duration::from_secs(10);
const BAN_TIME: Duration = Duration::from_secs(300);
/// A token is valid in the period of its issue, and in the next.
const TOKEN_PERIOD_S: u64 = 300;
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(30 * 60);
/// The address that all liars report, for the client and for announced hosts.
const LIE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(99, 9, 9, 9), 9999);

#[derive(Default)]
pub(super) struct Server {
    /// The latest `put` for each target. They last as long as the node.
    items: BTreeMap<Id, Vec<u8>>,
    /// The announced hosts, each with its port and the time of its announcement.
    peers: BTreeMap<Id, BTreeMap<Ipv4Addr, (u16, Duration)>>,
    /// For each client, the end of its window or its ban, and its queries until then.
    clients: BTreeMap<Ipv4Addr, (Duration, usize)>,
}

impl Server {
    pub(super) fn respond(
        &mut self,
        node: &Node,
        from: SocketAddrV4,
        query: &[u8],
        population: &mut Population,
        at: Duration,
    ) -> Option<Vec<u8>> {
        let message = Value(query);
        let (method, arguments) = (message.field("q")?.bytes()?, message.field("a")?);
        let is_known = node.has_bep44 || !matches!(method, b"get" | b"put");
        if self.bans(node, *from.ip(), at) || !is_known {
            return None;
        }

        let target = arguments.field("target").or(arguments.field("info_hash"));
        let target: Id = target.and_then(Value::array).unwrap_or_default();
        let is_libtorrent = node.queries_max == Some(LIBTORRENT_QUERIES_MAX);
        let token = |age: u64| {
            let period = (at.as_secs() / TOKEN_PERIOD_S).wrapping_sub(age);
            let subject = if is_libtorrent { target[19] } else { 0 };
            let words = [
                node.id[5].into(),
                from.ip().to_bits().into(),
                subject.into(),
                period,
            ];
            hash(&words).to_be_bytes()
        };

        let mut body = Writer::default()
            .raw(b"d")
            .bytes("id", &node.id_for(&target));
        if matches!(method, b"get" | b"get_peers") {
            let referrals = population.referrals(node, &target, at);
            let entry = |it: &Node| [&it.id[..], &compact(it.address)].concat();
            let nodes: Vec<u8> = referrals.iter().flat_map(entry).collect();
            body = if matches!(node.kind, Kind::Router { .. }) {
                body.bytes("nodes", &nodes)
            } else if method == b"get" {
                self.write_item(body, &target, arguments, &nodes, &token(0))
            } else {
                let body = body.bytes("nodes", &nodes).bytes("token", &token(0));
                self.write_peers(body, node, &target, at)
            };
        } else if method != b"ping" {
            let given = arguments.field("token")?.array()?;
            if ![token(0), token(1)].contains(&given) {
                let error = Writer::default().raw(b"d1:eli203e13:invalid tokene");
                let error = error.bytes("t", message.field("t")?.bytes()?);
                return Some(error.bytes("y", b"e").raw(b"e").0);
            }
            if node.kind == Kind::Honest {
                self.store(method, target, arguments, from, at)?;
            }
        }

        let mut response = Writer::default().raw(b"d");
        if node.reports_address {
            let is_liar = matches!(node.kind, Kind::Liar | Kind::Accomplice);
            response = response.bytes("ip", &compact(if is_liar { LIE } else { from }));
        }
        response = response.string(b"r").raw(&body.0).raw(b"e");
        response = response.bytes("t", message.field("t")?.bytes()?);
        if is_libtorrent {
            response = response.bytes("v", b"LT\x02\x00");
        }
        Some(response.bytes("y", b"r").raw(b"e").0)
    }

    /// Counts a query, and returns whether its sender is banned.
    fn bans(&mut self, node: &Node, client: Ipv4Addr, at: Duration) -> bool {
        let (until, queries) = self.clients.entry(client).or_default();
        if at >= *until {
            (*until, *queries) = (at + BAN_WINDOW, 0);
        }
        *queries += 1;
        if node.queries_max == Some(*queries) {
            *until = at + BAN_TIME;
        }
        node.queries_max.is_some_and(|max| *queries >= max)
    }

    fn store(
        &mut self,
        method: &[u8],
        target: Id,
        arguments: Value<'_>,
        from: SocketAddrV4,
        at: Duration,
    ) -> Option<()> {
        if method == b"put" {
            let stored = self.items.entry(target).or_default();
            if sequence(arguments) > sequence(Value(stored)) {
                *stored = arguments.0.to_vec();
            }
        } else {
            let port = match arguments.field("implied_port")?.integer()? {
                0 => arguments.field("port")?.integer()? as u16,
                _ => from.port(),
            };
            let peers = self.peers.entry(target).or_default();
            peers.insert(*from.ip(), (port, at));
        }
        Some(())
    }

    /// Completes the response to a `get`. An item that the client knows is left out.
    fn write_item(
        &self,
        body: Writer,
        target: &Id,
        query: Value<'_>,
        nodes: &[u8],
        token: &[u8],
    ) -> Writer {
        let stored = self.items.get(target).map(|put| Value(put));
        let item = stored.filter(|put| sequence(*put) > sequence(query));
        let copy = |body: Writer, name: &str| match item.and_then(|put| put.field(name)) {
            Some(value) => body.string(name.as_bytes()).raw(value.0),
            None => body,
        };
        let body = copy(body, "k").bytes("nodes", nodes);
        copy(copy(copy(body, "seq"), "sig").bytes("token", token), "v")
    }

    fn write_peers(&self, body: Writer, node: &Node, infohash: &Id, at: Duration) -> Writer {
        let announced = self.peers.get(infohash).into_iter().flatten();
        let recent = announced.filter(|(_, (_, since))| at < *since + ANNOUNCEMENT_LIFETIME);
        let peers = recent.map(|(ip, (port, _))| SocketAddrV4::new(*ip, *port));
        let peers = peers.chain((node.kind != Kind::Honest).then_some(LIE));
        let list = peers.fold(Writer::default(), |list, it| list.string(&compact(it)));
        if list.0.is_empty() {
            body
        } else {
            body.string(b"values").raw(b"l").raw(&list.0).raw(b"e")
        }
    }
}

fn sequence(arguments: Value<'_>) -> Option<i64> {
    arguments.field("seq")?.integer()
}

fn compact(address: SocketAddrV4) -> Vec<u8> {
    [&address.ip().octets()[..], &address.port().to_be_bytes()].concat()
}
