//! The queries that we send, the responses to them, and signed, mutable items (BEP 5, 42, 43 and
//! 44).

use std::net::SocketAddrV4;

use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use wire::bencode::{Value, Writer};

use crate::Id;
use crate::limits::{CANDIDATES_MAX, DATAGRAM_BYTES_MAX, PEERS_MAX, TOKEN_BYTES_MAX};
use crate::node::may_refer;

/// The `mainline` crate accepts only transaction IDs of four bytes.
pub(crate) type Transaction = [u8; 4];

/// Whether a datagram on a shared socket belongs to the DHT.
#[must_use]
pub fn is_krpc(datagram: &[u8]) -> bool {
    matches!(datagram, [b'd', b'1'..=b'9', b':', .., b'e'])
}

/// A value that only the owner of a key can store or replace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// The owner's public key.
    pub key: [u8; 32],
    /// Distinguishes the items of one key. At most 64 bytes.
    pub salt: Vec<u8>,
    /// A higher sequence replaces a lower one.
    pub sequence: i64,
    /// At most [`VALUE_BYTES_MAX`](crate::limits::VALUE_BYTES_MAX) bytes, or nodes reject the item.
    pub value: Vec<u8>,
    pub(crate) signature: [u8; 64],
}

impl Item {
    /// Creates an item.
    #[must_use]
    pub fn sign(key: &SigningKey, salt: &[u8], sequence: i64, value: Vec<u8>) -> Self {
        let signature = key.sign(&signed_bytes(salt, sequence, &value)).to_bytes();
        Self {
            key: key.verifying_key().to_bytes(),
            salt: salt.to_vec(),
            sequence,
            value,
            signature,
        }
    }

    pub(crate) fn target(&self) -> Id {
        Id::of(&[&self.key, &self.salt])
    }

    pub(crate) fn is_valid_at(&self, target: Id) -> bool {
        let bytes = signed_bytes(&self.salt, self.sequence, &self.value);
        let signature = Signature::from_bytes(&self.signature);
        self.target() == target
            && VerifyingKey::from_bytes(&self.key)
                .is_ok_and(|key| key.verify_strict(&bytes, &signature).is_ok())
    }
}

fn signed_bytes(salt: &[u8], sequence: i64, value: &[u8]) -> Vec<u8> {
    Writer::default()
        .salt(salt)
        .integer("seq", sequence)
        .bytes("v", value)
        .0
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Query {
    Ping,
    Peers(Id),
    Get(Id),
    /// Like `Get`, but the node omits an item with this sequence or a lower one.
    Newer(Id, i64),
    /// Without a port, the node stores the source port of the datagram.
    Announce {
        infohash: Id,
        port: Option<u16>,
        token: Vec<u8>,
    },
    Put {
        item: Box<Item>,
        token: Vec<u8>,
    },
}

impl Query {
    pub(crate) fn target(&self) -> Id {
        match self {
            Self::Ping => Id([0; 20]),
            Self::Peers(id)
            | Self::Get(id)
            | Self::Newer(id, _)
            | Self::Announce { infohash: id, .. } => *id,
            Self::Put { item, .. } => item.target(),
        }
    }

    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::Announce { .. } | Self::Put { .. })
    }

    pub(crate) fn encode(&self, sender: Id, transaction: Transaction) -> Vec<u8> {
        // Bencode requires the keys of a dictionary in sorted order.
        let head = Writer::default().raw(b"d1:ad").bytes("id", &sender.0);
        let (method, arguments) = match self {
            Self::Ping => ("ping", head),
            Self::Peers(infohash) => ("get_peers", head.bytes("info_hash", &infohash.0)),
            Self::Get(target) => ("get", head.bytes("target", &target.0)),
            Self::Newer(target, sequence) => {
                let head = head.integer("seq", *sequence);
                ("get", head.bytes("target", &target.0))
            }
            Self::Announce {
                infohash,
                port,
                token,
            } => {
                let head = head
                    .integer("implied_port", port.is_none().into())
                    .bytes("info_hash", &infohash.0);
                (
                    "announce_peer",
                    head.integer("port", port.unwrap_or(1).into())
                        .bytes("token", token),
                )
            }
            Self::Put { item, token } => {
                let head = head
                    .bytes("k", &item.key)
                    .salt(&item.salt)
                    .integer("seq", item.sequence);
                // BEP 44 has no target here, but the `mainline` crate requires it.
                let head = head
                    .bytes("sig", &item.signature)
                    .bytes("target", &item.target().0);
                ("put", head.bytes("token", token).bytes("v", &item.value))
            }
        };

        let query = arguments
            .raw(b"e")
            .bytes("q", method.as_bytes())
            .integer("ro", 1);
        query.bytes("t", &transaction).bytes("y", b"q").raw(b"e").0
    }
}

/// The transaction of a response or an error.
pub(crate) fn transaction(datagram: &[u8]) -> Option<Transaction> {
    let message = Value(datagram);
    if datagram.len() > DATAGRAM_BYTES_MAX || !matches!(message.field("y")?.bytes()?, b"r" | b"e") {
        return None;
    }
    message.field("t")?.array()
}

/// The transaction of one of our queries.
pub(crate) fn transaction_of_query(datagram: &[u8]) -> Option<Transaction> {
    Value(datagram).field("t")?.array()
}

/// The claims of one node. None of them is verified.
pub(crate) struct Response {
    pub(crate) id: Id,
    pub(crate) reflexive: Option<SocketAddrV4>,
    pub(crate) is_libtorrent: bool,
    pub(crate) token: Option<Vec<u8>>,
    pub(crate) nodes: Vec<(Id, SocketAddrV4)>,
    pub(crate) peers: Vec<SocketAddrV4>,
    /// The item's salt is empty, because responses do not contain it.
    pub(crate) item: Option<Item>,
}

impl Response {
    /// Returns `None` for an error message.
    pub(crate) fn decode(from: SocketAddrV4, datagram: &[u8]) -> Option<Self> {
        let message = Value(datagram);
        // libtorrent's errors also contain the body of a response.
        if message.field("y")?.bytes()? != b"r" {
            return None;
        }

        let body = message.field("r")?;
        let bytes = |name| body.field(name).and_then(Value::bytes);
        let nodes = bytes("nodes")
            .unwrap_or_default()
            .chunks(26)
            .filter_map(|node| {
                let (id, rest) = node.split_first_chunk()?;
                Some((
                    Id(*id),
                    address(rest).filter(|node| may_refer(from, *node))?,
                ))
            });
        let peers = body.field("values").into_iter().flat_map(Value::list);
        let reflexive = message.field("ip").and_then(Value::bytes).and_then(address);
        Some(Self {
            id: Id(body.field("id")?.array()?),
            reflexive: reflexive.filter(|own| may_refer(from, *own)),
            is_libtorrent: matches!(
                message.field("v").and_then(Value::bytes),
                Some([b'L', b'T', ..])
            ),
            token: bytes("token")
                .filter(|token| token.len() <= TOKEN_BYTES_MAX)
                .map(<[u8]>::to_vec),
            nodes: nodes.take(CANDIDATES_MAX).collect(),
            peers: peers
                .filter_map(|peer| address(peer.bytes()?))
                .take(PEERS_MAX)
                .collect(),
            item: item(body),
        })
    }
}

pub(crate) fn item(body: Value) -> Option<Item> {
    Some(Item {
        key: body.field("k")?.array()?,
        salt: Vec::new(),
        sequence: body.field("seq")?.integer()?,
        signature: body.field("sig")?.array()?,
        value: body.field("v")?.bytes()?.to_vec(),
    })
}

fn address(bytes: &[u8]) -> Option<SocketAddrV4> {
    let (ip, port) = bytes.split_first_chunk::<4>()?;
    Some(SocketAddrV4::new(
        (*ip).into(),
        u16::from_be_bytes(port.try_into().ok()?),
    ))
}
