//! Simulated nodes. Honest ones store like libtorrent or like the `mainline` crate. Liars share all
//! their knowledge.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::{Duration, Instant};

use rand_chacha::ChaCha12Rng;
use rand_chacha::rand_core::Rng;
use wire::bencode::{Value, Writer};

use crate::{Id, Item, krpc};

type Contact = (Id, SocketAddrV4);
const BUCKET: usize = 8;

pub(super) struct Node {
    pub(super) lies: bool,
    own: Contact,
    is_libtorrent: bool,
    table: Vec<Contact>,
    pub(super) items: BTreeMap<Id, Item>,
    peers: BTreeMap<Id, BTreeMap<Vec<u8>, SocketAddrV4>>,
    queries: BTreeMap<SocketAddrV4, Vec<Instant>>,
}

struct Answer {
    id: Id,
    nodes: Vec<Contact>,
    peers: Vec<SocketAddrV4>,
    item: Option<Item>,
}

impl Node {
    pub(super) fn new(
        number: usize,
        lies: bool,
        all: &[Contact],
        random: &mut ChaCha12Rng,
    ) -> Self {
        let own = all[number];
        let mut table = all.to_vec();
        let mut buckets = [0; 65];
        table.swap_remove(number);
        table.rotate_left(random.next_u32() as usize % all.len());
        table.retain(|(id, _)| {
            let bucket = &mut buckets[(id.prefix() ^ own.0.prefix()).leading_zeros() as usize];
            *bucket += 1;
            *bucket <= BUCKET
        });
        let (items, peers, queries) = Default::default();
        Self {
            lies,
            own,
            is_libtorrent: !lies && number.is_multiple_of(2),
            table,
            items,
            peers,
            queries,
        }
    }

    pub(super) fn respond(
        &mut self,
        from: SocketAddrV4,
        query: &[u8],
        conspiracy: &mut Conspiracy,
        random: &mut ChaCha12Rng,
        now: Instant,
    ) -> Vec<u8> {
        let recent = self.queries.entry(from).or_default();
        recent.retain(|time| *time + Duration::from_secs(10) > now);
        recent.push(now);
        assert!(
            !self.is_libtorrent || recent.len() < 50,
            "{from} must stay below libtorrent's rate limit"
        );
        assert_eq!(Value(query).field("ro").unwrap().integer(), Some(1));
        let arguments = Value(query).field("a").unwrap();
        let target = Id(arguments
            .field("target")
            .or(arguments.field("info_hash"))
            .unwrap()
            .array()
            .unwrap());
        let token = [&compact(from)[..4], &target.0[16..]].concat();
        if arguments.field("token").and_then(Value::bytes) == Some(&token) {
            self.store(from, target, arguments);
        }
        let mut peers: Vec<_> = self
            .peers
            .get(&target)
            .into_iter()
            .flat_map(BTreeMap::values)
            .copied()
            .collect();
        peers.sort_by_cached_key(|_| random.next_u32());
        peers.truncate(if self.is_libtorrent { 100 } else { 10 });
        let nodes = closest(&self.table, target, BUCKET);
        let item = self.items.get(&target).cloned();
        let mut answer = Answer {
            id: self.own.0,
            nodes,
            peers,
            item,
        };
        if self.lies {
            conspiracy.mislead(&mut answer, self.own, target, random);
            conspiracy.forge(&mut answer, target, random);
        }
        let head = Writer::default()
            .raw(b"d")
            .bytes("ip", &compact(if self.lies { self.own.1 } else { from }));
        let message = answer
            .encode(head, &token)
            .bytes("t", Value(query).field("t").unwrap().bytes().unwrap());
        message
            .bytes("v", if self.is_libtorrent { b"LT20" } else { b"RS08" })
            .raw(b"1:y1:re")
            .0
    }

    fn store(&mut self, from: SocketAddrV4, target: Id, arguments: Value) {
        let field = |name| arguments.field(name).unwrap();
        if let Some(item) = krpc::item(arguments) {
            self.items.insert(target, item);
            return;
        }
        let explicit = SocketAddrV4::new(*from.ip(), field("port").integer().unwrap() as u16);
        let peer = if field("implied_port").integer() == Some(1) {
            from
        } else {
            explicit
        };
        let key = if self.is_libtorrent {
            compact(peer)
        } else {
            field("id").bytes().unwrap().to_vec()
        };
        self.peers.entry(target).or_default().insert(key, peer);
    }
}

impl Answer {
    fn encode(&self, head: Writer, token: &[u8]) -> Writer {
        let nodes: Vec<_> = self
            .nodes
            .iter()
            .map(|(id, node)| [&id.0[..], &compact(*node)].concat())
            .collect();
        let mut body = head
            .raw(b"1:rd")
            .bytes("id", &self.id.0)
            .bytes("nodes", &nodes.concat())
            .bytes("token", token);
        if let Some(item) = &self.item {
            body = body.bytes("k", &item.key).integer("seq", item.sequence);
            body = body.bytes("sig", &item.signature).bytes("v", &item.value);
        }
        self.peers
            .iter()
            .fold(body.raw(b"6:valuesl"), |list, peer| {
                list.string(&compact(*peer))
            })
            .raw(b"ee")
    }
}

/// The shared knowledge of the liars.
#[derive(Default)]
pub(super) struct Conspiracy {
    /// Each liar with all eight positions that BEP 42 allows to its address.
    aliases: Vec<Contact>,
    closest: BTreeMap<u64, Vec<Contact>>,
    /// For each target: outdated items, and items that the liars have signed themselves.
    pub(super) items: BTreeMap<Id, Vec<Item>>,
    /// Invented announcements.
    pub(super) peers: BTreeMap<Id, Vec<SocketAddrV4>>,
}

impl Conspiracy {
    pub(super) fn new(liars: &[Contact]) -> Self {
        Self {
            aliases: liars.iter().flat_map(|liar| aliases(liar.1)).collect(),
            ..Self::default()
        }
    }

    /// Refers only to accomplices, under their closest valid IDs or under invented ones next to the
    /// target.
    fn mislead(&mut self, answer: &mut Answer, own: Contact, target: Id, random: &mut ChaCha12Rng) {
        answer.id = closest(&aliases(own.1), target, 1)[0].0;
        answer.nodes = self
            .closest
            .entry(target.prefix())
            .or_insert_with(|| closest(&self.aliases, target, 40))
            .clone();
        answer.nodes.retain(|_| random.next_u32().is_multiple_of(2));
        if random.next_u32().is_multiple_of(4) {
            answer.id = target;
            answer.nodes.iter_mut().for_each(|(id, _)| *id = target);
            answer
                .nodes
                .insert(0, (target, "192.168.1.1:53".parse().unwrap()));
        }
    }

    /// Withholds, replaces or alters the stored data.
    fn forge(&self, answer: &mut Answer, target: Id, random: &mut ChaCha12Rng) {
        let choice = random.next_u32() as usize;
        match random.next_u32() % 4 {
            0 => {
                answer.item = None;
                answer.peers = Vec::new();
            }
            1 => {
                answer
                    .peers
                    .iter_mut()
                    .for_each(|peer| peer.set_port(peer.port() ^ 1));
                if let Some(item) = &mut answer.item {
                    item.sequence += 1;
                    let at = choice % item.value.len();
                    item.value[at] ^= 1;
                }
            }
            _ => {
                answer.item = self
                    .items
                    .get(&target)
                    .map(|items| items[choice % items.len()].clone());
                answer.peers = self.peers.get(&target).cloned().unwrap_or_default();
            }
        }
    }
}

fn aliases(node: SocketAddrV4) -> [Contact; 8] {
    std::array::from_fn(|number| (Id([number as u8; 20]).bound_to(*node.ip()), node))
}

fn closest(contacts: &[Contact], target: Id, count: usize) -> Vec<Contact> {
    let mut contacts = contacts.to_vec();
    contacts.sort_unstable_by_key(|(id, _)| id.prefix() ^ target.prefix());
    contacts.into_iter().take(count).collect()
}

fn compact(address: SocketAddrV4) -> Vec<u8> {
    [&address.ip().octets()[..], &address.port().to_be_bytes()].concat()
}

pub(super) fn random_id(random: &mut ChaCha12Rng) -> Id {
    Id(std::array::from_fn(|_| random.next_u32() as u8))
}
