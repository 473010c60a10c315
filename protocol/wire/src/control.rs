//! Control messages, which two nodes exchange inside a session. Each datagram carries one message.

use crate::certificate::CertificateMessage;
use crate::datagram::{OVERHEAD, SLOW_LENGTH_MAX};
use crate::epoch::EpochMessage;
use crate::gossip::GossipMessage;
use crate::ledger::LedgerMessage;
use crate::legacy::LegacyMessage;
use crate::record::LookupName;
use crate::user::UserMessage;
use crate::view::ViewMessage;
use crate::{Candidate, Name, NatProfile, NodeId, Shard, cbor};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// Maximum number of entries in a [`Message::Have`], so that it fits in a datagram.
pub const HAVE_ENTRIES_MAX: usize = 60;
/// Maximum number of keys in a [`Message::Want`].
pub const WANT_KEYS_MAX: usize = 120;

/// Maximum number of ranges in a [`Message::Digests`], so that it fits in a datagram.
pub const DIGESTS_MAX: usize = 60;

/// Maximum number of records in the answer to a [`Message::Find`]: more claims than matter and more
/// instances than a client tries.
pub const FOUND_MAX: u8 = 64;

/// Which sharded records a node holds, and which of them its digest covers. A node that holds all
/// of them, and knows that it does, omits the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ShardReport {
    /// The shard that the node holds.
    #[n(0)]
    pub shard: Shard,
    /// The shard that the digest covers, in addition to the records that every node holds. It is
    /// the intersection of both nodes' shards, as far as the sender knows them.
    #[n(1)]
    pub scope: Shard,
    /// The shard that the node knows to be complete, because peers that knew it had the same
    /// records. It excludes ranges that the node has not finished fetching.
    #[n(2)]
    pub known: Shard,
    /// Whether the node holds the soft state of all members although the network is large.
    #[cbor(n(3), skip_if = "std::ops::Not::not")]
    pub holds_all_soft_state: bool,
}

impl ShardReport {
    /// The meaning of a message without a report: the node holds all records.
    pub const ALL: Self = Self {
        shard: Shard::WHOLE,
        scope: Shard::WHOLE,
        known: Shard::WHOLE,
        holds_all_soft_state: false,
    };

    /// The report as a message field, which is omitted if it equals [`ShardReport::ALL`].
    #[must_use]
    pub fn unless_all(self) -> Option<Self> {
        (self != Self::ALL).then_some(self)
    }
}

/// The digest of all records whose key hashes start with the same bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct RangeDigest {
    /// The common leading bits as a number.
    #[n(0)]
    pub prefix: u64,
    /// XOR of the records' [`version_hash`](crate::record::Record::version_hash).
    #[n(1)]
    pub digest: u64,
}

/// Identifies one version of a record: the hash of its key, and its sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct HaveEntry {
    /// The record's [`key_hash`](crate::record::Record::key_hash).
    #[n(0)]
    pub key: u64,
    /// The record's sequence.
    #[n(1)]
    pub sequence: u64,
}

/// A control message.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Message {
    /// Probes a path. It is sent to the address that is being probed.
    #[n(0)]
    Ping {
        /// Repeated in the pong.
        #[n(0)]
        token: u64,
        /// Digest of the sender's records. If the receiver's digest differs, the nodes exchange
        /// summaries.
        #[n(1)]
        digest: u64,
        /// The shard that the sender holds; [`ShardReport::ALL`] if absent.
        #[n(2)]
        share: Option<ShardReport>,
    },
    /// Answers a ping. It is sent to the ping's source address.
    #[n(1)]
    Pong {
        /// The token of the ping.
        #[n(0)]
        token: u64,
        /// Digest of the sender's records.
        #[n(1)]
        digest: u64,
        /// The ping's source address.
        #[n(2)]
        observed: Option<Candidate>,
        /// The shard that the sender holds, as in the ping.
        #[n(3)]
        share: Option<ShardReport>,
        /// Whether the sender accepts shaped datagrams; absent if not.
        #[n(4)]
        accepts_shaping: Option<bool>,
        /// Whether the sender is on a metered link; absent if not.
        #[n(5)]
        is_metered: Option<bool>,
        /// Why the sender wants a stream although UDP may work.
        #[n(6)]
        stream: Option<StreamRequest>,
    },
    /// A summary of all records with key hashes in a range.
    #[n(2)]
    Have {
        /// The lowest key hash of the range.
        #[n(0)]
        from: u64,
        /// The highest key hash of the range.
        #[n(1)]
        to: u64,
        /// The sender's records in this range, in ascending order.
        #[n(2)]
        entries: Vec<HaveEntry>,
    },
    /// Requests records by their key hashes.
    #[n(3)]
    Want {
        /// The key hashes.
        #[n(0)]
        keys: Vec<u64>,
    },
    /// A signed record ([`crate::Record`]).
    #[n(4)]
    Record {
        /// The encoded record.
        #[n(0)]
        bytes: ByteVec,
        /// For a lease, the seconds since it was signed, as far as the sender knows. Forwarding a
        /// lease therefore does not prolong it.
        #[n(1)]
        age_s: Option<u32>,
    },
    /// The sender shuts down. The session ends now instead of timing out.
    #[n(5)]
    Close,
    /// Requests a circuit to the last node of `route`, or to the receiver if `route` is empty.
    #[n(6)]
    CircuitOpen {
        /// The sender's label for the circuit. The receiver puts it before datagrams in the
        /// opposite direction.
        #[n(0)]
        label: u64,
        /// The hops after the receiver, in order, then the node at the end; at most [`ROUTE_MAX`]
        /// nodes.
        #[n(1)]
        route: Vec<NodeId>,
        /// The node that requested the circuit.
        #[n(2)]
        origin: NodeId,
        /// The hops that the request has passed, in order. Each hop appends itself. At most
        /// [`ROUTE_MAX`].
        #[n(3)]
        passed: Vec<NodeId>,
    },
    /// The circuit is open.
    #[n(7)]
    CircuitOpened {
        /// The label from the request.
        #[n(0)]
        label: u64,
        /// The label that the sender of this message uses for the circuit.
        #[n(1)]
        forward: u64,
    },
    /// The circuit could not be opened, or no longer exists.
    #[n(8)]
    CircuitClosed {
        /// The receiver's label for the circuit.
        #[n(0)]
        label: u64,
        #[n(1)]
        reason: CircuitEnd,
    },
    /// Asks the receiver to send to the sender's candidates now. Both nodes do so at the same time,
    /// so that their NATs let the datagrams in.
    #[n(9)]
    PunchRequest {
        /// Identifies the attempt.
        #[n(0)]
        nonce: u64,
        /// Whether this answers another punch request.
        #[n(1)]
        is_answer: bool,
        /// The escalation level of the attempt, which determines its strategy.
        #[n(2)]
        level: u8,
        /// The NAT in front of the sender.
        #[n(3)]
        profile: NatProfile,
        /// Where the sender may be reached; at most [`crate::record::CANDIDATES_MAX`].
        #[n(4)]
        candidates: Vec<Candidate>,
        /// The sender's public address, with the last port that was observed.
        #[n(5)]
        public: Option<Candidate>,
        /// The port that the sender's NAT allocated last, if it allocates ports sequentially.
        #[n(6)]
        last_port: Option<u16>,
    },
    /// Asks for a [`Message::Ping`] from another port. If it arrives, the sender knows that it can
    /// be reached from outside.
    #[n(10)]
    DialBack {
        /// The token of the requested ping.
        #[n(0)]
        token: u64,
        /// The destination port. The destination address is the one from which the receiver sees
        /// the sender.
        #[n(1)]
        port: u16,
        /// Whether the ping should come from the receiver's main port instead, to find out if a NAT
        /// mapping still exists.
        #[n(2)]
        is_same_port: bool,
    },
    /// An enrolment datagram from a joiner to the admin or back, relayed by a member that can reach
    /// both.
    #[n(12)]
    Enrolment {
        /// The relaying member's number for the joiner.
        #[n(0)]
        joiner: u64,
        /// The enrolment datagram.
        #[n(1)]
        bytes: ByteVec,
    },
    /// A message about the active and passive views.
    #[n(13)]
    View(#[n(0)] ViewMessage),
    /// A message about new records.
    #[n(14)]
    Gossip(#[n(0)] GossipMessage),
    /// Digests of ranges of key hashes, all of the same width. This is the first step in finding
    /// out where the records of two nodes differ.
    #[n(15)]
    Digests {
        /// The number of leading bits of a hash that identify a range, at most 64.
        #[n(0)]
        bits: u8,
        /// The ranges in ascending order; at most [`DIGESTS_MAX`].
        #[n(1)]
        ranges: Vec<RangeDigest>,
    },
    /// The sender does not need this session. A receiver that needs it does not answer, and the
    /// session continues.
    #[n(16)]
    Rest {
        /// Whether this answers a node that does not need the session either. The session then ends
        /// now; either node can start a new one at any time.
        #[n(0)]
        is_agreed: bool,
    },
    /// A message about the network secret.
    #[n(17)]
    Epoch(#[n(0)] EpochMessage),
    /// Requests all records about a service name, or all
    /// application records with a name.
    #[n(18)]
    Find {
        /// Repeated in the answer.
        #[n(0)]
        nonce: u16,
        #[n(1)]
        name: LookupName,
    },
    /// Answers [`Message::Find`]. Each message contains one record.
    #[n(19)]
    Found {
        /// The nonce of the request.
        #[n(0)]
        nonce: u16,
        /// The number of records in the answer, at most [`FOUND_MAX`]; `None` if the sender does
        /// not hold the name's shard.
        #[n(1)]
        count: Option<u8>,
        /// One of these records.
        #[n(2)]
        record: Option<ByteVec>,
        /// The record's age, as in [`Message::Record`].
        #[n(3)]
        age_s: Option<u32>,
    },
    /// Probes the path MTU: a datagram of this length must arrive unfragmented.
    /// [`Message::measure`] creates it.
    #[n(20)]
    Measure {
        /// Repeated in the answer.
        #[n(0)]
        token: u64,
        /// Zeros that fill the datagram to the probed length.
        #[n(1)]
        padding: ByteVec,
    },
    /// Answers [`Message::Measure`]. It is sent to the source address of the probe.
    #[n(21)]
    Measured {
        /// The token of the probe.
        #[n(0)]
        token: u64,
    },
    /// Starts an ML-KEM-768 exchange (FIPS 203) of a secret for the next handshakes.
    #[n(22)]
    EncapsulationKey {
        /// The sender's encapsulation key, 1184 bytes.
        #[n(0)]
        key: ByteVec,
    },
    /// Answers [`Message::EncapsulationKey`].
    #[n(23)]
    Ciphertext {
        /// The id of the shared secret ([`crate::secret::shared_secret_id`]).
        #[n(0)]
        secret: u32,
        /// The shared secret, encapsulated for that key, 1088 bytes.
        #[n(1)]
        ciphertext: ByteVec,
    },
    /// The address from which a hop sees the node at the far end of a circuit. That node itself
    /// could claim any address.
    #[n(24)]
    Observed {
        /// The receiver's label for the circuit.
        #[n(0)]
        label: u64,
        /// The observed addresses, at most [`OBSERVED_MAX`]. If the hop and that node are behind
        /// the same NAT, the hop adds its own public address.
        #[n(1)]
        addresses: Vec<Candidate>,
    },
    /// The sender's second port, from which it dials back. A [`Message::DialBack`] to this port is
    /// answered with a pong, which shows whether a NAT uses a different mapping for each
    /// destination.
    #[n(25)]
    OtherPort {
        /// The second port. The IP address is that of the main port.
        #[n(0)]
        port: u16,
    },
    /// Another machine uses the receiver's keys.
    #[n(26)]
    Duplicate,
    /// Asks an admin to rename the sender.
    #[n(27)]
    Rename {
        /// The new name.
        #[n(0)]
        name: Name,
    },
    /// A message about the certificates of mesh names.
    #[n(28)]
    Certificate(#[n(0)] Box<CertificateMessage>),
    /// The path of the sender's packets has stopped answering, so the receiver should check its
    /// own. It is sent over the alternatives.
    #[n(29)]
    Stalled,
    /// The sender combines several uplinks, and this message has left through one of them. The
    /// receiver may spread its packets over the sources of such messages.
    #[n(30)]
    Combine,
    /// A message about the ledger.
    #[n(31)]
    Ledger(#[n(0)] LedgerMessage),
    /// Asks an admin for a credential, because the sender's own is provisional, or was signed by a
    /// former admin.
    #[n(32)]
    WantCredential,
    /// Answers [`Message::WantCredential`], or reports a machine that the sender has just admitted
    /// provisionally.
    #[n(33)]
    Credential {
        /// The receiver's new [chain](crate::Chain), or that machine's provisional one.
        #[n(0)]
        chain: ByteVec,
    },
    /// Asks how to reach a member. The receiver sends the records of [`crate::Kind::LOCATION`] that are
    /// newer than the sender's, and later their new versions.
    #[n(34)]
    Locate {
        #[n(0)]
        node: NodeId,
        /// The sequences of the sender's records, in the same order; 0 for a missing one.
        #[n(1)]
        sequences: [u64; 2],
    },
    /// A request on behalf of a user, or its answer.
    #[n(35)]
    User(#[n(0)] Box<UserMessage>),
    /// A message about the decisions from before the ledger.
    #[n(36)]
    Legacy(#[n(0)] LegacyMessage),
}

/// Why a node wants a stream to a peer although UDP may work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum StreamRequest {
    /// UDP limits its packets, and it wants to try whether a stream delivers more.
    #[n(0)]
    Trial,
    /// The stream has delivered much more. Both directions should use it.
    #[n(1)]
    Faster,
    /// Its owner allows no UDP.
    #[n(2)]
    Forced,
}

/// Maximum number of addresses in a [`Message::Observed`].
pub const OBSERVED_MAX: usize = 2;

/// Maximum encoded length of any message except [`Message::Measure`], so that it fits in a datagram
/// of the slow path.
pub const MESSAGE_LENGTH_MAX: usize = SLOW_LENGTH_MAX - OVERHEAD;

impl Message {
    /// Whether an encoded message has an acceptable length. Only a [`Message::Measure`] may be
    /// longer than [`MESSAGE_LENGTH_MAX`]; others are rejected without parsing.
    #[must_use]
    pub fn has_length(bytes: &[u8]) -> bool {
        bytes.len() <= MESSAGE_LENGTH_MAX || bytes.starts_with(&MEASURE_PREFIX)
    }

    /// Whether an encoded message is a [`Message::EncapsulationKey`] or a [`Message::Ciphertext`].
    /// It reads only the first bytes.
    #[must_use]
    pub fn is_key_exchange(bytes: &[u8]) -> bool {
        KEY_EXCHANGE_PREFIXES.iter().any(|it| bytes.starts_with(it))
    }

    /// Creates a [`Message::Measure`] whose encoding has `length` bytes, but at least
    /// [`MEASURE_LENGTH_MIN`]. It probes whether a packet of this length fits on the path, because
    /// sealing adds the same number of bytes to both.
    #[must_use]
    pub fn measure(token: u64, length: usize) -> Self {
        let with = |padding: usize| Self::Measure {
            token,
            padding: vec![0; padding].into(),
        };
        let bare = cbor::encode(&with(MEASURE_LENGTH_MIN)).len() - MEASURE_LENGTH_MIN;
        with(length.saturating_sub(bare).max(MEASURE_LENGTH_MIN - bare))
    }
}

/// The start of an encoded [`Message::Measure`]: an array of two elements, and the number of the
/// message.
const MEASURE_PREFIX: [u8; 2] = [0x82, 20];
/// The same for [`Message::EncapsulationKey`] and [`Message::Ciphertext`].
const KEY_EXCHANGE_PREFIXES: [[u8; 2]; 2] = [[0x82, 22], [0x82, 23]];

/// Minimum length of a [`Message::measure`]. From this length on, the CBOR length of the padding
/// always takes two bytes.
pub const MEASURE_LENGTH_MIN: usize = 512;

/// Maximum number of nodes in a route, without the origin of the circuit and the receiver of the
/// message: three more hops and the destination. The same limit applies to the hops passed.
pub const ROUTE_MAX: usize = 4;

/// Why a circuit was closed or could not be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum CircuitEnd {
    /// The circuit is no longer needed.
    #[n(0)]
    Done,
    /// The node is not a hop, or has reached its limit of circuits.
    #[n(1)]
    Refused,
    /// The next node is unreachable.
    #[n(2)]
    Unreachable,
    /// The label is unknown.
    #[n(3)]
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::too_many_lines, reason = "a list of examples")]
    fn messages_round_trip() {
        for message in [
            Message::Ping {
                token: 1,
                digest: u64::MAX,
                share: None,
            },
            Message::Ping {
                token: 1,
                digest: 2,
                share: Some(ShardReport {
                    shard: Shard::WHOLE,
                    scope: Shard::NOTHING,
                    known: Shard::NOTHING,
                    holds_all_soft_state: false,
                }),
            },
            Message::Pong {
                token: 1,
                digest: 2,
                observed: Candidate::new("[2001:db8::1]:5".parse().unwrap()),
                share: Some(ShardReport::ALL),
                accepts_shaping: Some(true),
                is_metered: Some(true),
                stream: Some(StreamRequest::Faster),
            },
            Message::Have {
                from: 0,
                to: 9,
                entries: vec![HaveEntry {
                    key: 3,
                    sequence: 4,
                }],
            },
            Message::Want { keys: vec![1, 2] },
            Message::Record {
                bytes: vec![1].into(),
                age_s: None,
            },
            Message::Record {
                bytes: vec![1].into(),
                age_s: Some(7),
            },
            Message::Close,
            Message::CircuitOpen {
                label: 1,
                route: vec![NodeId([2; 32]); ROUTE_MAX],
                origin: NodeId([3; 32]),
                passed: vec![],
            },
            Message::CircuitOpened {
                label: 1,
                forward: u64::MAX,
            },
            Message::CircuitClosed {
                label: 1,
                reason: CircuitEnd::Unreachable,
            },
            Message::PunchRequest {
                nonce: 1,
                is_answer: true,
                level: 2,
                profile: NatProfile::default(),
                candidates: vec![],
                public: None,
                last_port: Some(5),
            },
            Message::DialBack {
                token: 1,
                port: 2,
                is_same_port: true,
            },
            Message::Enrolment {
                joiner: 4,
                bytes: vec![1].into(),
            },
            Message::Digests {
                bits: 4,
                ranges: vec![RangeDigest {
                    prefix: 15,
                    digest: 3,
                }],
            },
            Message::Rest { is_agreed: true },
            Message::Find {
                nonce: 1,
                name: "web".parse().unwrap(),
            },
            Message::Find {
                nonce: 1,
                name: "hub/topic/door".parse().unwrap(),
            },
            Message::Found {
                nonce: 1,
                count: None,
                record: None,
                age_s: None,
            },
            Message::Found {
                nonce: 1,
                count: Some(2),
                record: Some(vec![1].into()),
                age_s: Some(7),
            },
            Message::Measure {
                token: 1,
                padding: vec![0; 300].into(),
            },
            Message::Measured { token: u64::MAX },
            Message::EncapsulationKey {
                key: vec![1; 1184].into(),
            },
            Message::Ciphertext {
                secret: 1,
                ciphertext: vec![1; 1088].into(),
            },
            Message::Observed {
                label: 1,
                addresses: vec![],
            },
            Message::OtherPort { port: 5 },
            Message::Duplicate,
            Message::Stalled,
            Message::Combine,
            Message::Rename {
                name: "web".parse().unwrap(),
            },
        ] {
            assert_eq!(cbor::decode(&cbor::encode(&message)), Ok(message));
        }
    }

    #[test]
    fn an_mtu_probe_has_the_requested_length() {
        for token in [0, 23, 24, 255, 256, 1 << 16, 1 << 32, u64::MAX] {
            for length in [MEASURE_LENGTH_MIN, 1280, 1420, 8940, 65_475, 65_495] {
                let bytes = cbor::encode(&Message::measure(token, length));
                assert_eq!(bytes.len(), length, "{token}");
                let read = cbor::decode::<Message>(&bytes);
                assert!(matches!(read, Ok(Message::Measure { token: read, .. }) if read == token));
                assert!(Message::has_length(&bytes));
            }
            let shortest = cbor::encode(&Message::measure(token, 0));
            assert_eq!(shortest.len(), MEASURE_LENGTH_MIN);
        }
    }

    #[test]
    fn the_messages_of_a_key_exchange_are_recognized_without_parsing() {
        let is_key_exchange = |message| Message::is_key_exchange(&cbor::encode(&message));
        assert!(is_key_exchange(Message::EncapsulationKey {
            key: vec![0; 1184].into()
        }));
        assert!(is_key_exchange(Message::Ciphertext {
            secret: 1,
            ciphertext: vec![0; 1088].into()
        }));
        assert!(!is_key_exchange(Message::Measured { token: 22 }));
    }

    #[test]
    fn other_oversized_messages_are_rejected() {
        let route = |count| {
            let route = vec![NodeId([2; 32]); count];
            cbor::encode(&Message::CircuitOpen {
                label: 1,
                route,
                origin: NodeId([3; 32]),
                passed: vec![],
            })
        };
        assert!(Message::has_length(&route(ROUTE_MAX)) && !Message::has_length(&route(1900)));
    }

    #[test]
    fn the_longest_summaries_fit_in_a_datagram() {
        let entry = HaveEntry {
            key: u64::MAX,
            sequence: u64::MAX,
        };
        let have = Message::Have {
            from: u64::MAX,
            to: u64::MAX,
            entries: vec![entry; HAVE_ENTRIES_MAX],
        };
        let want = Message::Want {
            keys: vec![u64::MAX; WANT_KEYS_MAX],
        };
        let record = Message::Record {
            bytes: vec![0; crate::record::RECORD_LENGTH_MAX].into(),
            age_s: Some(u32::MAX),
        };
        let found = Message::Found {
            nonce: u16::MAX,
            count: Some(FOUND_MAX),
            record: Some(vec![0; crate::record::RECORD_LENGTH_MAX].into()),
            age_s: Some(u32::MAX),
        };
        let range = RangeDigest {
            prefix: u64::MAX,
            digest: u64::MAX,
        };
        let digests = Message::Digests {
            bits: 64,
            ranges: vec![range; DIGESTS_MAX],
        };
        let key = Message::EncapsulationKey {
            key: vec![0; 1184].into(),
        };
        let ciphertext = Message::Ciphertext {
            secret: u32::MAX,
            ciphertext: vec![0; 1088].into(),
        };
        for message in [have, want, record, found, digests, key, ciphertext] {
            let length = cbor::encode(&message).len() + OVERHEAD;
            assert!(length <= SLOW_LENGTH_MAX, "{length}");
        }
    }
}
