//! Valid messages to start from. They make up the corpus of each target and are always the same.

mod superpacket;

use crate::{address_record, state, world};
use node::state::{Contact, IssuedInvite, Leases, encode, encode_leases, encode_records};
use node::{OwnAppRecord, PublishedService};
use std::collections::BTreeMap;
use std::time::Duration;
use wire::address_record::{AddressRecord, AddressRecordBody};
use wire::control::{CircuitEnd, HaveEntry, Message, RangeDigest, ShardReport};
use wire::datagram::{self, AddressRecordStage, CookieReply, Fragment, Sealed};
use wire::epoch::EpochMessage;
use wire::gossip::GossipMessage;
use wire::handshake::{InitiationPayload, ResponsePayload, Suite};
use wire::icmp::{Unreachable, unreachable};
use wire::invite::InviteRole;
use wire::mac::MacKeys;
use wire::record::{AdvertisedRoute, Content, Lease, Link, LinkState, TTL_S_MAX};
use wire::service::{Protocol, Sharing};
use wire::view::{Sampled, ViewMessage};
use wire::{
    Candidate, Chain, Commitment, Dependence, GuestKey, Invite, InviteId, NatProfile,
    NetworkSecret, NodeId, NoisePublicKey, Ports, Record, Revisions, Shard, ShardKey, cbor,
    enrolment, handshake,
};

/// A configuration with a value of every type. It is not the example file, because that file
/// changes for other reasons.
const CONFIGURATION: &str = r#"
[node]
name = "laptop" # a comment

[interface]
mtu = 1_400

[network]
ipv4_range = '10.77.0.0/16'

[addresses]
advertise = [
    "192.0.2.1:41820",
]

[log]
level = """info"""

[dht]
enabled = false

[[service]]
name = "web"
port = 8080
labels = { zone = "eu" }
health = "http:/healthz"
"#;

/// One input: its target, its name and its bytes. The name of an input that must be rejected starts
/// with `refused-`.
pub type Seed = (&'static str, &'static str, Vec<u8>);

/// Returns the whole corpus.
#[must_use]
pub fn corpus() -> Vec<Seed> {
    let superpackets = superpacket::seeds();
    [
        datagrams(),
        address_records(),
        credentials(),
        records(),
        messages(),
        texts(),
        packets(),
        superpackets,
        states(),
        crate::access::seeds(),
        crate::addons::seeds(),
        crate::api::seeds(),
        crate::compose::seeds(),
        crate::entry::seeds(),
        crate::http::seeds(),
        crate::krpc::seeds(),
        crate::kube::seeds(),
        crate::pod::seeds(),
        crate::standard::seeds(),
        crate::broker::seeds(),
        crate::switch::seeds(),
    ]
    .concat()
}

fn candidates() -> Vec<Candidate> {
    let literals = ["192.0.2.1:41820", "[2001:db8::1]:41820"];
    literals
        .iter()
        .filter_map(|text| Candidate::new(text.parse().expect("the literal is valid")))
        .collect()
}

fn datagrams() -> Vec<Seed> {
    let keys = MacKeys::of_receiver(&NetworkSecret::new(0, [1; 32]), &NoisePublicKey([2; 32]));
    let sealed = Sealed {
        receiver: 0x0102_0304,
        counter: 5,
    };
    let behind = |header: [u8; 16], length| [&header[..], &vec![7; length]].concat();
    let reply = CookieReply {
        mark: 0,
        receiver: 3,
        nonce: [4; 16],
        sealed: [5; 32],
        mac: [6; 16],
    };
    let enrolment = |stage, length: usize| {
        datagram::write_enrolment(stage, &InviteId([6; 16]), 8, &vec![9; length], &[3; 32])
    };
    [
        (
            "initiation",
            datagram::write_initiation(1, &[8; 200], &keys, None),
        ),
        (
            "initiation-with-cookie",
            datagram::write_initiation(1, &[8; 1190], &keys, Some(&[9; 16])),
        ),
        ("response", datagram::write_response(1, 2, &[8; 100], &keys)),
        ("cookie-reply", datagram::write_cookie_reply(&reply)),
        (
            "wireguard",
            behind([4, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0], 32),
        ),
        ("data", behind(sealed.data_header(), 84)),
        ("data-keepalive", behind(sealed.data_header(), 16)),
        ("unsummed", behind(sealed.checksum_offloaded_header(), 84)),
        (
            "first-half",
            behind(sealed.fragment_header(Fragment::First), 84),
        ),
        (
            "second-half",
            behind(sealed.fragment_header(Fragment::Second), 84),
        ),
        ("control", behind(sealed.control_header(), 40)),
        ("enrolment-1", enrolment(1, 48)),
        ("enrolment-2", enrolment(2, 96)),
        ("enrolment-3", enrolment(3, 300)),
        ("enrolment-4", enrolment(4, 600)),
        (
            "ask",
            datagram::write_address_record(AddressRecordStage::Ask, 0, &[7; 708]),
        ),
        (
            "answer",
            datagram::write_address_record(AddressRecordStage::Answer, 0, &[7; 352]),
        ),
        (
            "beacon",
            datagram::write_address_record(AddressRecordStage::Beacon, 0, &[7; 352]),
        ),
        ("labelled", labelled(sealed, 40)),
        (
            "refused-labelled-twice",
            [&labelled(sealed, 40)[..16], &labelled(sealed, 40)].concat(),
        ),
        (
            "refused-stun",
            [&[0, 1, 0, 0, 0x21, 0x12, 0xa4, 0x42][..], &[1; 12]].concat(),
        ),
    ]
    .map(|(name, bytes)| ("datagram", name, bytes))
    .to_vec()
}

/// The plaintexts of sealed address records and calls.
fn address_records() -> Vec<Seed> {
    let key = address_record::key();
    let node = world::node(&world::member());
    let plaintext = |sealed: Vec<u8>| {
        let text = key.open(&sealed).expect("the record was just sealed");
        let length = 2 + usize::from(u16::from_le_bytes([text[0], text[1]]));
        text[..length].to_vec()
    };
    let text = |candidates: Vec<Candidate>, stream| {
        let noise_key = NoisePublicKey([9; 32]);
        let body = AddressRecordBody {
            node,
            noise_key,
            candidates,
            unix_s: world::NOT_BEFORE_S,
            stream,
        };
        let address_record = AddressRecord::sign(&body, &world::network(), &world::member())
            .expect("the record is within its limits");
        plaintext(address_record.seal(&key, [0; 12]))
    };
    let call = |node, answers| {
        let call = wire::call::Call {
            node,
            id: 7,
            unix_s: world::NOT_BEFORE_S,
            profile: NatProfile::default(),
            candidates: candidates(),
            public: candidates().pop(),
            answers,
        };
        plaintext(call.seal(&world::network(), &world::member(), &key, [0; 12]))
    };
    vec![
        ("address_record", "member", text(candidates(), None)),
        ("address_record", "with-stream", text(vec![], Some(443))),
        ("call", "call", call(node, None)),
        ("call", "answer", call(node, Some(8))),
        ("call", "refused-signer", call(NodeId([1; 32]), None)),
    ]
}

/// A sealed control message of this length, with the label for a hop in front.
fn labelled(sealed: Sealed, length: usize) -> Vec<u8> {
    let mut header = [0; datagram::LABEL_LENGTH];
    datagram::write_label(&mut header, 11);
    [&header, &sealed.control_header()[..], &vec![7; length]].concat()
}

fn rich_chain() -> Chain {
    let mut claims = world::claims(&world::member(), 3, false);
    claims.prefixes = ["192.168.1.0/24", "2001:db8::/32"]
        .map(|p| p.parse().expect("the literal is valid"))
        .to_vec();
    claims.tags = vec!["web".parse().expect("the literal is valid")];
    claims.roles.hop = true;
    world::admin_chain()
        .extend(claims, world::binding(&world::member()), &world::admin())
        .expect("the admin may sign a member")
}

/// The claim set in the last credential of a chain. It follows the last protected header and the
/// byte of an empty map.
fn claim_set(chain: &Chain) -> Vec<u8> {
    let bytes = chain.encode();
    let start = bytes
        .windows(5)
        .rposition(|window| window == [0x43, 0xa1, 0x01, 0x27, 0xa0]);
    let start = start.expect("every credential has this header") + 5;
    minicbor::decode::<minicbor::bytes::ByteVec>(&bytes[start..])
        .expect("the payload follows")
        .to_vec()
}

fn credentials() -> Vec<Seed> {
    let mut rich_admin = world::claims(&world::admin(), 1, true);
    rich_admin.prefixes = vec!["10.9.0.0/16".parse().expect("the literal is valid")];
    rich_admin.tags = vec![
        "web".parse().expect("the literal is valid"),
        "db".parse().expect("the literal is valid"),
    ];
    let chains = [
        ("admin", world::admin_chain()),
        ("member", world::member_chain()),
        ("member-with-prefixes", rich_chain()),
        (
            "admin-with-prefixes",
            Chain::of_root(rich_admin, world::binding(&world::admin()), &world::root()),
        ),
    ];
    let whole = chains
        .iter()
        .map(|(name, chain)| ("chain", *name, chain.encode()));
    whole
        .chain(
            chains
                .iter()
                .map(|(name, chain)| ("claims", *name, claim_set(chain))),
        )
        .collect()
}

fn signed_records() -> Vec<(&'static str, u8, Record)> {
    let admin = world::admin();
    let member = world::member();
    let of_member = Content::Member {
        chain: world::member_chain(),
        candidates: candidates(),
    };
    let of_admin = Content::Member {
        chain: world::admin_chain(),
        candidates: vec![],
    };
    let link_state = Content::LinkState {
        node: world::node(&member),
        state: link_state(),
    };
    let offer = |prefix: &str, behind: Option<&str>| AdvertisedRoute {
        prefix: prefix.parse().expect("the literal is valid"),
        behind: behind.map(|behind| behind.parse().expect("the literal is valid")),
        is_masqueraded: true,
    };
    let offers = vec![
        offer("10.50.1.0/24", Some("192.168.1.0/24")),
        offer("2001:db8::/32", None),
    ];
    let routes = Content::Routes {
        node: world::node(&member),
        offers,
    };
    // The body of `content` uses the numbers to choose kind, owner and name.
    [
        ("member", 4, of_member, &member),
        ("member-admin", 0, of_admin, &admin),
        ("link-state", 3 + 4, link_state, &member),
        ("routes", 98 + 4, routes, &member),
    ]
    .map(|(name, choice, content, key)| {
        (
            name,
            choice,
            content
                .sign(1, world::NOT_BEFORE_S, key, None)
                .expect("the content fits in a record"),
        )
    })
    .into_iter()
    .chain(leases())
    .chain(machine_records())
    .collect()
}

fn machine_records() -> [(&'static str, u8, Record); 2] {
    use wire::record::{MachineReport, Sighting};
    let [root, admin] = [world::root(), world::admin()];
    let node = world::node(&admin);
    let report = Content::MachineReport {
        node,
        report: MachineReport::new("Debian 12", "1.0"),
        has_root_key: true,
    };
    let gone = Sighting::NodeGone {
        node,
        seen_s: 5,
        link_sequence: 6,
    };
    let sightings = vec![
        gone,
        Sighting::GuestOnline {
            key: GuestKey([5; 32]),
        },
    ];
    [
        ("machine-report", 128, report, &admin),
        (
            "sightings",
            129 + 24,
            Content::Sightings {
                node,
                page: 0,
                sightings,
            },
            &admin,
        ),
    ]
    .map(|(name, choice, content, key)| {
        (
            name,
            choice,
            content
                .sign(1, world::NOT_BEFORE_S, key, Some(&root))
                .expect("the content fits in a record"),
        )
    })
}

fn leases() -> Vec<(&'static str, u8, Record)> {
    let member = world::member();
    let node = world::node(&member);
    let name = || "web".parse().expect("the literal is valid");
    let service = Content::Service {
        node,
        name: name(),
        version: None,
        protocol: Protocol::Udp,
        port: 53,
        is_healthy: true,
    };
    let claim = |sharing| Content::Claim {
        node,
        name: name(),
        sharing,
    };
    let nodes = vec![NodeId([1; 32]), NodeId([2; 32])];
    let attestation = Content::Attestation {
        by: node,
        node: NodeId([1; 32]),
        name: name(),
    };
    let withdrawn = Content::Withdrawn {
        key: wire::record::key_of_claim(node, &name()),
    };
    let guest = |ipv4| Content::Guest {
        host: node,
        name: name(),
        key: GuestKey([5; 32]),
        ipv4,
    };
    let app_record = |is_leased| {
        let name = "web/x".parse().expect("the literal is valid");
        let value = b"value".to_vec();
        Content::AppRecord {
            node,
            name,
            value,
            is_leased,
        }
    };
    [
        ("service", 32 + 4 + 24, service),
        ("claim", 33 + 4 + 24, claim(Sharing::Nodes(nodes))),
        ("claim-for-all", 33 + 4 + 24, claim(Sharing::Members)),
        ("withdrawn", 33 + 4 + 24, withdrawn),
        ("attestation", 64 + 4 + 24, attestation),
        ("guest", 96 + 4 + 24, guest(Some([10, 7, 0, 9].into()))),
        ("guest-without-address", 96 + 4 + 24, guest(None)),
        ("app-lease", 66 + 4 + 24, app_record(true)),
        ("app-record", 67 + 4 + 24, app_record(false)),
    ]
    .map(|(name, choice, content)| {
        let not_before_s = world::NOT_BEFORE_S;
        let labels = BTreeMap::new();
        let is_permanent = matches!(
            content,
            Content::Attestation { .. }
                | Content::Guest { .. }
                | Content::AppRecord {
                    is_leased: false,
                    ..
                }
        );
        let ttl_s = if is_permanent { 0 } else { TTL_S_MAX };
        let lease = Lease {
            sequence: 1,
            not_before_s,
            ttl_s,
            labels,
        };
        (
            name,
            choice,
            content
                .sign_lease(lease, &member)
                .expect("the content fits in a record"),
        )
    })
    .to_vec()
}

fn link_state() -> LinkState {
    let links = vec![
        Link {
            node: 1,
            round_trip_ms: 20,
        },
        Link {
            node: u64::MAX,
            round_trip_ms: 300,
        },
    ];
    let profile = NatProfile {
        ports: Ports::Sequential { step: -1 },
        ..NatProfile::default()
    };
    LinkState {
        is_hop: true,
        is_anchor: true,
        profile,
        stream_port: Some(443),
        links,
        is_ipv4_only: true,
    }
}

fn records() -> Vec<Seed> {
    let records = signed_records();
    let whole = records
        .iter()
        .map(|(name, _, record)| ("record", *name, record.bytes().to_vec()));
    let payloads = records.iter().map(|(name, choice, record)| {
        (
            "content",
            *name,
            [&[*choice], record.body().payload.as_slice()].concat(),
        )
    });
    whole.chain(payloads).collect()
}

#[expect(clippy::too_many_lines, reason = "a list of examples")]
fn messages() -> Vec<Seed> {
    let record = signed_records().swap_remove(0).2;
    let hash = record.key_hash();
    let entries = vec![HaveEntry {
        key: hash,
        sequence: 3,
    }];
    let observed = candidates().pop();
    let found = record.bytes().to_vec().into();
    let shard = Shard::around(ShardKey::of_name("web"), 3);
    let share = ShardReport {
        shard,
        scope: Shard::NOTHING,
        known: shard,
        holds_all_soft_state: false,
    };
    let control = [
        (
            "ping",
            Message::Ping {
                token: 1,
                digest: u64::MAX,
                share: None,
            },
        ),
        (
            "ping-part",
            Message::Ping {
                token: 1,
                digest: 2,
                share: Some(share),
            },
        ),
        (
            "pong",
            Message::Pong {
                token: 1,
                digest: 2,
                observed,
                share: Some(share),
                accepts_shaping: None,
                is_metered: None,
                stream: None,
            },
        ),
        (
            "pong-unobserved",
            Message::Pong {
                token: 1,
                digest: 2,
                observed: None,
                share: None,
                accepts_shaping: None,
                is_metered: None,
                stream: None,
            },
        ),
        (
            "have",
            Message::Have {
                from: 0,
                to: u64::MAX,
                entries,
            },
        ),
        (
            "have-nothing",
            Message::Have {
                from: 0,
                to: u64::MAX,
                entries: vec![],
            },
        ),
        (
            "want",
            Message::Want {
                keys: vec![hash, 2],
            },
        ),
        (
            "record",
            Message::Record {
                bytes: record.bytes().to_vec().into(),
                age_s: Some(5),
            },
        ),
        ("close", Message::Close),
        (
            "find",
            Message::Find {
                nonce: 1,
                name: "web".parse().expect("the name is a valid label"),
            },
        ),
        (
            "find-app-record",
            Message::Find {
                nonce: 1,
                name: "web/x".parse().expect("the literal is valid"),
            },
        ),
        (
            "found",
            Message::Found {
                nonce: 1,
                count: Some(1),
                record: Some(found),
                age_s: Some(5),
            },
        ),
        (
            "found-none",
            Message::Found {
                nonce: 1,
                count: None,
                record: None,
                age_s: None,
            },
        ),
    ]
    .map(|(name, message)| ("control", name, cbor::encode(&message)));
    [
        control.to_vec(),
        messages_about_paths(),
        replication_messages(),
        handshakes(observed),
        enrolments(),
    ]
    .concat()
}

fn replication_messages() -> Vec<Seed> {
    let node = world::node(&world::member());
    let origin = world::node(&world::admin());
    let sample = vec![Sampled { node, age: 255 }];
    let have = vec![HaveEntry {
        key: u64::MAX,
        sequence: 3,
    }];
    let ranges = vec![
        RangeDigest {
            prefix: 0,
            digest: 1,
        },
        RangeDigest {
            prefix: 15,
            digest: u64::MAX,
        },
    ];
    let view = |message| Message::View(message);
    [
        ("view-join", view(ViewMessage::Join)),
        (
            "view-forward-join",
            view(ViewMessage::ForwardJoin { node, ttl: 6 }),
        ),
        (
            "view-neighbour",
            view(ViewMessage::Neighbour {
                is_high_priority: true,
            }),
        ),
        (
            "view-neighbour-answer",
            view(ViewMessage::NeighbourAnswer { is_accepted: true }),
        ),
        ("view-disconnect", view(ViewMessage::Disconnect)),
        (
            "view-shuffle",
            view(ViewMessage::Shuffle {
                origin,
                ttl: 0,
                sample: sample.clone(),
            }),
        ),
        (
            "view-shuffle-answer",
            view(ViewMessage::ShuffleAnswer { origin, sample }),
        ),
        (
            "news-offer",
            Message::Gossip(GossipMessage::IHave { have: have.clone() }),
        ),
        ("news-graft", Message::Gossip(GossipMessage::Graft { have })),
        ("news-prune", Message::Gossip(GossipMessage::Prune)),
        (
            "epoch-ask",
            Message::Epoch(EpochMessage::Ask {
                commitment: Commitment([1; 32]),
            }),
        ),
        (
            "epoch-secret",
            Message::Epoch(EpochMessage::Secret {
                epoch: 2,
                secret: [3; 32].into(),
            }),
        ),
        (
            "digests",
            Message::Digests {
                bits: 4,
                ranges: ranges.clone(),
            },
        ),
        (
            "digests-of-no-range",
            Message::Digests { bits: 255, ranges },
        ),
    ]
    .map(|(name, message)| ("control", name, cbor::encode(&message)))
    .to_vec()
}

#[expect(clippy::too_many_lines, reason = "a list of examples")]
fn messages_about_paths() -> Vec<Seed> {
    let profile = NatProfile {
        translates: true,
        mapping: Dependence::AddressAndPortDependent,
        filtering: Dependence::EndpointIndependent,
        ports: Ports::Block {
            first: 1024,
            last: 2047,
        },
    };
    let nonce = 7;
    let last_port = Some(1025);
    let call = |is_answer, public| Message::PunchRequest {
        nonce,
        is_answer,
        level: 3,
        profile,
        candidates: candidates(),
        public,
        last_port,
    };
    let invite = InviteId([6; 16]);
    let route = [world::member(), world::admin()]
        .map(|key| world::node(&key))
        .to_vec();
    let first = datagram::write_enrolment(1, &invite, 8, &[9; 48], &[3; 32]);
    [
        (
            "circuit-open",
            Message::CircuitOpen {
                label: 1,
                route,
                origin: world::node(&world::admin()),
                passed: vec![],
            },
        ),
        (
            "circuit-opened",
            Message::CircuitOpened {
                label: 1,
                forward: u64::MAX,
            },
        ),
        (
            "circuit-closed",
            Message::CircuitClosed {
                label: 1,
                reason: CircuitEnd::Refused,
            },
        ),
        ("call", call(false, candidates().pop())),
        ("call-answer", call(true, None)),
        (
            "dial-back",
            Message::DialBack {
                token: 1,
                port: 41820,
                is_same_port: true,
            },
        ),
        (
            "legacy-proof",
            Message::Legacy(wire::legacy::LegacyMessage::Proof {
                index: 1,
                proof: vec![3; 9].into(),
            }),
        ),
        (
            "enrolment",
            Message::Enrolment {
                joiner: 5,
                bytes: first.into(),
            },
        ),
        (
            "measure",
            Message::Measure {
                token: 1,
                padding: vec![0; 2].into(),
            },
        ),
        ("measured", Message::Measured { token: 1 }),
        (
            "encapsulation-key",
            Message::EncapsulationKey {
                key: vec![1; 2].into(),
            },
        ),
        (
            "ciphertext",
            Message::Ciphertext {
                secret: 7,
                ciphertext: vec![1; 2].into(),
            },
        ),
        (
            "observed",
            Message::Observed {
                label: 1,
                addresses: candidates(),
            },
        ),
        ("other-port", Message::OtherPort { port: 5 }),
        ("duplicate", Message::Duplicate),
        (
            "rename",
            Message::Rename {
                name: "b".parse().expect("the literal is valid"),
            },
        ),
        (
            "certificate",
            Message::Certificate(Box::new(certificate_request())),
        ),
    ]
    .map(|(name, message)| ("control", name, cbor::encode(&message)))
    .to_vec()
}

fn certificate_request() -> wire::certificate::CertificateMessage {
    let subject = wire::certificate::Subject::Name(
        "b".parse().expect("the literal is valid"),
        [4; 65].into(),
    );
    wire::certificate::CertificateMessage::Request {
        zone: "home.internal".to_owned(),
        subject,
    }
}

fn handshakes(observed: Option<Candidate>) -> Vec<Seed> {
    let revisions = Revisions::new(wire::Revision::LOWEST, wire::Revision::CURRENT)
        .expect("the revisions are in order");
    let initiation = InitiationPayload {
        timestamp: (1 << 42) + 5,
        unix_s: world::NOT_BEFORE_S,
        suites: vec![Suite::Aes256Gcm, Suite::ChaCha20Poly1305],
        chain: world::member_chain().encode().into(),
        revisions,
        secret: Some(7),
        run: Some(8),
    };
    let mut later = cbor::encode(&initiation);
    later[0] += 2;
    later.extend([0x81, 0, 0xf6]);
    let chain = world::admin_chain().encode().into();
    let accepted = ResponsePayload::Accepted {
        suite: Suite::Aes256Gcm,
        observed,
        chain,
        unix_s: 9,
        revisions,
    };
    let refused = |refusal, latest| ResponsePayload::Refused {
        refusal,
        unix_s: 9,
        revisions,
        latest,
    };
    vec![
        ("handshake", "initiation", cbor::encode(&initiation)),
        ("handshake", "initiation-later", later),
        ("handshake", "accepted", cbor::encode(&accepted)),
        (
            "handshake",
            "refused",
            cbor::encode(&refused(handshake::HandshakeRefusal::Revision, None)),
        ),
        (
            "handshake",
            "stale",
            cbor::encode(&refused(handshake::HandshakeRefusal::Stale, Some(1 << 42))),
        ),
    ]
}

fn enrolments() -> Vec<Seed> {
    let request = enrolment::Request {
        node: world::node(&world::member()),
        binding: world::binding(&world::member()),
        name: "laptop".parse().expect("the literal is valid"),
        requires_exact_name: true,
    };
    let accepted = enrolment::Answer::Accepted {
        network_name: "home".parse().expect("the literal is valid"),
        chain: world::member_chain().encode().into(),
        epoch: 1,
        secret: [4; 32].into(),
        contacts: vec![Contact {
            node: world::node(&world::admin()),
            noise_key: NoisePublicKey([5; 32]),
            candidates: candidates(),
        }],
        policy_number: None,
    };
    let refused = enrolment::Answer::Refused {
        refusal: enrolment::EnrolmentRefusal::NameTaken,
    };
    vec![
        ("enrolment", "request", cbor::encode(&request)),
        ("enrolment", "accepted", cbor::encode(&accepted)),
        ("enrolment", "refused", cbor::encode(&refused)),
    ]
}

fn texts() -> Vec<Seed> {
    let invite = |role, addresses| Invite {
        network: world::network(),
        network_name: "home".parse().expect("the literal is valid"),
        issuer: world::node(&world::admin()),
        id: InviteId([3; 16]),
        secret: [4; 16].into(),
        expires_s: world::NOT_BEFORE_S,
        role,
        addresses,
        endpoints: vec![],
        login_page: None,
        former_admins: None,
    };
    let shouted = format!("  {}\n", invite(InviteRole::Admin, vec![])).to_uppercase();
    let text = |text: &str| text.as_bytes().to_vec();
    vec![
        (
            "invite",
            "member",
            text(&invite(InviteRole::Member, candidates()).to_string()),
        ),
        ("invite", "admin-shouted", text(&shouted)),
        ("invite", "refused-version", text("hopmesh2abc")),
        ("name", "plain", text("Web-1")),
        ("name", "longest", text(&"x".repeat(63))),
        ("name", "refused-reserved", text("localhost")),
        ("configuration", "full", text(CONFIGURATION)),
        ("configuration", "byte-order-mark", text("\u{feff}")),
        ("configuration", "refused-key", text("[listen]\nprot = 1\n")),
        (
            "configuration",
            "refused-value",
            text("[interface]\nmtu = \"a\"\n"),
        ),
        ("configuration", "refused-syntax", text("[[[")),
    ]
}

/// Builds an IPv4 packet with these options and this payload.
fn ipv4(protocol: u8, options: &[u8], payload: &[u8]) -> Vec<u8> {
    let words = 5 + options.len() as u8 / 4;
    let length = (20 + options.len() + payload.len()) as u16;
    let [high, low] = length.to_be_bytes();
    let header = [
        0x40 | words,
        0,
        high,
        low,
        0,
        0,
        0,
        0,
        64,
        protocol,
        0,
        0,
        10,
        7,
        0,
        2,
        10,
        7,
        0,
        3,
    ];
    [&header, options, payload].concat()
}

/// Builds an IPv6 packet with this payload.
fn ipv6(next: u8, payload: &[u8]) -> Vec<u8> {
    let [high, low] = (payload.len() as u16).to_be_bytes();
    let address = |last| [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, last];
    [
        &[0x60, 0, 0, 0, high, low, next, 64][..],
        &address(2),
        &address(3),
        payload,
    ]
    .concat()
}

fn packets() -> Vec<Seed> {
    let fragment = [17, 0, 0, 9, 0, 0, 0, 1];
    let options_then_udp = [17, 0, 1, 4, 0, 0, 0, 0];
    let reporter = "10.7.0.1".parse().expect("the literal is valid");
    let error = unreachable(&ipv4(17, &[], &[1; 20]), reporter, Unreachable::NoRoute)
        .expect("a UDP packet gets an ICMP error");
    [
        ("ipv4-udp", ipv4(17, &[], &[1; 20])),
        ("ipv4-options", ipv4(6, &[1, 1, 1, 0], &[1; 20])),
        (
            "refused-ipv4-source-route",
            ipv4(6, &[131, 3, 4, 0], &[1; 20]),
        ),
        ("ipv4-echo", ipv4(1, &[], &[8, 0, 0, 0, 0, 1, 0, 1])),
        ("ipv4-error", error),
        ("ipv4-long", ipv4(17, &[], &[1; 900])),
        ("ipv6-udp", ipv6(17, &[1; 20])),
        (
            "ipv6-fragment",
            ipv6(44, &[&fragment[..], &[1; 8]].concat()),
        ),
        (
            "ipv6-options",
            ipv6(0, &[&options_then_udp[..], &[1; 8]].concat()),
        ),
        ("refused-ipv6-routing", ipv6(43, &[17, 0, 0, 1, 0, 0, 0, 0])),
        ("ipv6-echo", ipv6(58, &[128, 0, 0, 0, 0, 1, 0, 1])),
        ("ipv6-nothing", ipv6(59, &[])),
    ]
    .map(|(name, bytes)| ("packet", name, bytes))
    .to_vec()
}

fn states() -> Vec<Seed> {
    let identity = state::identity();
    let name = |text: &str| text.parse().expect("the literal is valid");
    let range = "10.7.0.0/16".parse().expect("the literal is valid");
    let network = node::found(
        name("home"),
        name("a"),
        range,
        &identity,
        world::NOT_BEFORE_S,
        [5; 32],
    );
    let invite = IssuedInvite {
        id: InviteId([1; 16]),
        secret: [2; 16].into(),
        expires_s: 3,
        role: InviteRole::Admin,
        name: Some(name("laptop")),
        ipv4: Some(0x0a07_0009),
        used_by: None,
        chain: None,
        services: Some(vec![name("web")]),
        replaces: None,
        tags: None,
        is_ephemeral: None,
        uses: None,
        is_cancelled: None,
        entry: None,
        owner: None,
        workload: None,
    };
    let published = PublishedService {
        name: name("web"),
        version: Some("2".parse().expect("the literal is valid")),
        protocol: Protocol::Tcp,
        port: 80,
        labels: BTreeMap::from([("tier".to_owned(), "a".to_owned())]),
        ttl_s: 60,
        sharing: Sharing::Nodes(vec![identity.node()]),
        health: "http:/healthz".parse().expect("the health check is valid"),
        target: None,
        proxies_loopback: false,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: false,
        sends_identity: false,
    };
    let claim = leases().swap_remove(1).2;
    let sequence = node::Sequence {
        key: claim.key(),
        floor: 1,
    };
    let leases = Leases {
        written_s: 9,
        claims: vec![(claim, Duration::from_secs(3))],
        sequences: vec![sequence],
        places: None,
    };
    let contact = Contact {
        node: identity.node(),
        noise_key: identity.noise_key(),
        candidates: candidates(),
    };
    let app_record = OwnAppRecord {
        name: "web/x".parse().expect("the literal is valid"),
        value: b"value".to_vec().into(),
    };
    let records: Vec<Record> = signed_records()
        .into_iter()
        .map(|(_, _, record)| record)
        .take(2)
        .collect();
    vec![
        ("state", "identity", identity.encode().to_vec()),
        ("state", "network", network.encode().to_vec()),
        ("state", "invites", encode(&vec![invite]).to_vec()),
        ("state", "contacts", encode(&vec![contact]).to_vec()),
        ("state", "records", encode_records(records.iter()).to_vec()),
        ("state", "services", encode(&vec![published]).to_vec()),
        ("state", "leases", encode_leases(&leases).to_vec()),
        ("state", "app-records", encode(&vec![app_record]).to_vec()),
    ]
}
