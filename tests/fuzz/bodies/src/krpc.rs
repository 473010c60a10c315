//! Fuzzes bencode, and the DHT client with the responses of lying nodes.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use dht::{Client, Entries, Entry, Event, Id, Item, Output, Topic, is_krpc, is_public};
use ed25519_dalek::{Signer, SigningKey};
use wire::bencode::{Value, Writer};

use crate::corpus::Seed;
use crate::steps::{join, split};

const ROUTER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(8, 8, 8, 8), 6881);
/// The body replaces this with the transaction ID of the query, which an input cannot guess.
const TRANSACTION: &[u8] = b"TTTT";
const GET: u8 = 0;
const PUT: u8 = 1;
const WATCH: u8 = 2;
const SEARCH: u8 = 3;
const ANNOUNCE: u8 = 4;
const GET_VERSIONS: u8 = 5;
const GET_PEERS: u8 = 6;
const UNIX_SECONDS: u64 = 1_800_000_000;

static KEY: LazyLock<SigningKey> = LazyLock::new(|| SigningKey::from_bytes(&[7; 32]));
static ITEM: LazyLock<Item> = LazyLock::new(|| Item::sign(&KEY, b"", 1, b"value".to_vec()));

/// The kind of the first step selects an operation. Each message answers the oldest query. Returns
/// whether the client has accepted a response, or the first message is a directory entry.
pub(crate) fn krpc(bytes: &[u8]) -> bool {
    let Some((operation, first)) = split(bytes).next() else {
        return false;
    };
    let mut now = Instant::now();
    let mut client = Client::new([1; 32]);
    client.add_nodes(&[ROUTER]);
    match operation % 7 {
        GET => client.get(&ITEM.key, b""),
        PUT => client.put(ITEM.clone()),
        WATCH => client.watch(Id([2; 20]), UNIX_SECONDS, now),
        SEARCH => client.search(Topic::new("games"), UNIX_SECONDS),
        GET_VERSIONS => client.get_versions(&ITEM.key),
        GET_PEERS => client.get_peers(Id([2; 20])),
        _ => client.announce(Id([2; 20]), UNIX_SECONDS),
    };
    let mut queries = VecDeque::new();
    let mut is_accepted = entry(first);
    drain(&mut client, &mut queries, now);
    for (pause, message) in split(bytes) {
        if Value(message).is_canonical(8) {
            assert_eq!(
                encode(Value(message)),
                message,
                "a canonical value must have one encoding"
            );
        }
        if let Some((node, transaction)) = queries.pop_front() {
            let mut datagram = message.to_vec();
            if let Some(at) = message
                .windows(TRANSACTION.len())
                .position(|window| window == TRANSACTION)
            {
                datagram[at..][..TRANSACTION.len()].copy_from_slice(&transaction);
            }
            client.handle_datagram(node, &datagram, now);
        }
        is_accepted |= !client.nodes().is_empty();
        now += Duration::from_millis(20) * pause.into();
        drain(&mut client, &mut queries, now);
    }
    is_accepted
}

fn drain(client: &mut Client, queries: &mut VecDeque<(SocketAddrV4, [u8; 4])>, now: Instant) {
    loop {
        match client.poll_output(now) {
            Output::Send { to, datagram } => {
                assert!(
                    is_public(to),
                    "a node on the internet has directed us to {to}"
                );
                assert!(
                    is_krpc(&datagram) && Value(&datagram).is_canonical(2),
                    "{datagram:02x?}"
                );
                let transaction = Value(&datagram).field("t").and_then(Value::array);
                queries.push_back((to, transaction.expect("a query has a transaction")));
            }
            Output::Event(_, Event::Item(item)) => assert_eq!(item, *ITEM, "the item is forged"),
            Output::Event(_, Event::Visitor(address)) | Output::Reflexive(address) => {
                assert!(is_public(address))
            }
            Output::Event(_, Event::Peers(addresses)) => {
                assert!(addresses.into_iter().all(is_public))
            }
            Output::Event(_, Event::Done { .. }) => {}
            Output::Wait(_) => return,
        }
    }
}

/// Reads the bytes as the value of an item in the directory.
fn entry(value: &[u8]) -> bool {
    let mut item = ITEM.clone();
    item.value = value.to_vec();
    let mut entries = Entries::default();
    entries.update(&item, UNIX_SECONDS);
    let Some(entry) = entries.0.get(&item.key) else {
        return false;
    };
    assert!(entry.expires > UNIX_SECONDS);
    let again = minicbor::to_vec(entry).expect("an entry can be encoded");
    assert_eq!(minicbor::decode::<Entry>(&again).ok().as_ref(), Some(entry));
    true
}

/// Encodes a value again from what its accessors return.
fn encode(value: Value) -> Vec<u8> {
    if let Some(number) = value.integer() {
        return format!("i{number}e").into();
    }
    if let Some(bytes) = value.bytes() {
        return [format!("{}:", bytes.len()).as_bytes(), bytes].concat();
    }
    // A dictionary is a list of keys and values with another first letter.
    let list = [b"l", &value.0[1..]].concat();
    [value.0[0]]
        .into_iter()
        .chain(Value(&list).list().flat_map(encode))
        .chain(*b"e")
        .collect()
}

pub(crate) fn seeds() -> Vec<Seed> {
    let head = || {
        Writer::default()
            .raw(b"d")
            .bytes("ip", &[9, 9, 9, 9, 1, 1])
            .raw(b"1:rd")
            .bytes("id", &[3; 20])
    };
    let end = |body: Writer| {
        body.raw(b"e")
            .bytes("t", TRANSACTION)
            .bytes("v", b"LT01")
            .bytes("y", b"r")
            .raw(b"e")
            .0
    };
    let nodes = [
        [&[4; 20][..], &[9, 1, 1, 1, 1, 1]].concat(),
        [&[5; 20][..], &[10, 1, 1, 1, 1, 1]].concat(),
    ];
    let referral = end(head().bytes("nodes", &nodes.concat()).bytes("token", b"t"));
    let parts = (1..=12_u8).flat_map(|position| [b'6', b':', 9, 2, 2, 2, position << 4, 1]);
    let peers = end(head()
        .bytes("token", b"t")
        .raw(b"6:valuesl")
        .raw(&parts.collect::<Vec<_>>())
        .raw(b"e"));
    let signature = KEY.sign(b"3:seqi1e1:v5:value").to_bytes();
    let item = end(head()
        .bytes("k", &ITEM.key)
        .integer("seq", 1)
        .bytes("sig", &signature)
        .bytes("v", b"value"));
    let entry = Entry {
        title: "chess".into(),
        expires: u64::MAX,
        link: vec![1; 8],
        join: Some("x".into()),
    };
    let talk = |operation, last: &Vec<u8>| {
        join(&[
            (operation, referral.clone()),
            (1, last.clone()),
            (1, last.clone()),
            (200, last.clone()),
        ])
    };
    vec![
        ("krpc", "get", talk(GET, &item)),
        ("krpc", "put", talk(PUT, &referral)),
        ("krpc", "watch", talk(WATCH, &peers)),
        ("krpc", "search", talk(SEARCH, &peers)),
        ("krpc", "announce", talk(ANNOUNCE, &referral)),
        (
            "krpc",
            "entry",
            join(&[(
                GET,
                minicbor::to_vec(entry).expect("an entry can be encoded"),
            )]),
        ),
        (
            "krpc",
            "refused-error",
            join(&[(GET, b"d1:eli201e1:xe1:t4:TTTT1:y1:ee".to_vec())]),
        ),
    ]
}
