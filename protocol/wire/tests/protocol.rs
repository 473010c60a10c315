//! Checks that `PROTOCOL.md` matches the code: every row of its tables is computed here, and every
//! value here has a row.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::ByteVec;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use wire::address_record::{self, AddressRecord, AddressRecordBody, SealKey};
use wire::call::{self, Call};
use wire::control::{
    CircuitEnd, DIGESTS_MAX, FOUND_MAX, HAVE_ENTRIES_MAX, HaveEntry, MEASURE_LENGTH_MIN, Message,
    ROUTE_MAX, RangeDigest, ShardReport, WANT_KEYS_MAX,
};
use wire::datagram::{self, AddressRecordStage, CookieReply, Datagram, Fragment, Sealed};
use wire::epoch::EpochMessage;
use wire::gossip::{GossipMessage, OFFER_MAX};
use wire::handshake::{InitiationPayload, ResponsePayload, Suite};
use wire::invite::InviteRole;
use wire::ledger::{LedgerMessage, LogPosition, Status};
use wire::mac::{self, MacKeys};
use wire::record::{
    self, AdvertisedRoute, Content, Holders, Lease, Link, LinkState, Propagation, Validity,
};
use wire::rendezvous::{self, Slot};
use wire::service::{Protocol, Sharing};
use wire::view::{SAMPLE_MAX, Sampled, ViewMessage};
use wire::{
    Candidate, Chain, Claims, Commitment, Dependence, EntryId, GuestKey, Invite, InviteId,
    KeyBinding, Kind, NatProfile, NetworkId, NetworkSecret, NodeId, NoisePublicKey, POSITION_BITS,
    Ports, Record, Revision, Revisions, Roles, Shard, ShardKey, address, cbor, credential,
    enrolment, handshake, invite, secret,
};

const DOCUMENT: &str = include_str!("../PROTOCOL.md");
const NOISE_KEY: NoisePublicKey = NoisePublicKey([2; 32]);
const SECRET: [u8; 32] = [3; 32];
const INVITE: InviteId = InviteId([4; 16]);
const INVITE_SECRET: [u8; 16] = [5; 16];

fn root() -> SigningKey {
    SigningKey::from_bytes(&[1; 32])
}

fn network() -> NetworkId {
    NetworkId::of_root(&root().verifying_key().to_bytes())
}

/// The key binding of the node in [`chain`].
fn key_binding() -> KeyBinding {
    KeyBinding::sign(&network(), &NOISE_KEY, &root())
}

fn chain() -> Chain {
    let claims = Claims {
        network: network(),
        node: NodeId(root().verifying_key().to_bytes()),
        noise_key: NOISE_KEY,
        name: "a".parse().unwrap(),
        ipv4: "10.7.0.1/16".parse().unwrap(),
        kept_ipv6: None,
        former_name: None,
        prefixes: vec!["192.168.1.0/24".parse().unwrap()],
        tags: vec!["t".parse().unwrap()],
        services: vec![],
        roles: Roles {
            admin: true,
            ..Roles::default()
        },
        serial: 7,
        not_before_s: 100,
        expires_s: 1000,
        invite: None,
    };
    Chain::of_root(claims, key_binding(), &root())
}

/// The form in which the examples show a record.
fn without_revision(record: &Record) -> Record {
    let body = record::Body {
        revision: None,
        ..record.body().clone()
    };
    Record::sign(body, &root()).unwrap()
}

fn member_record() -> Record {
    let candidates = vec![candidate("192.0.2.1:5")];
    without_revision(
        &Content::Member {
            chain: chain(),
            candidates,
        }
        .sign(1, 100, &root(), None)
        .unwrap(),
    )
}

fn address_record(stream: Option<u16>) -> AddressRecord {
    let node = NodeId(root().verifying_key().to_bytes());
    let candidates = vec![candidate("192.0.2.1:5")];
    let body = AddressRecordBody {
        node,
        noise_key: NOISE_KEY,
        candidates,
        unix_s: 100,
        stream,
    };
    AddressRecord::sign(&body, &network(), &root()).unwrap()
}

fn candidate(address: &str) -> Candidate {
    Candidate::new(address.parse().unwrap()).unwrap()
}

fn mac_keys() -> MacKeys {
    MacKeys::of_receiver(&NetworkSecret::new(1, SECRET), &NOISE_KEY)
}

/// The rows of the table under a heading. Maps the first cell to the other cells, without
/// backticks.
fn table(heading: &str) -> BTreeMap<&'static str, Vec<&'static str>> {
    let section = DOCUMENT
        .split_once(&format!("# {heading}\n"))
        .expect("PROTOCOL.md has this heading")
        .1;
    let lines = section.lines().skip_while(|line| !line.starts_with('|'));
    let mut rows = BTreeMap::new();
    for line in lines.take_while(|line| line.starts_with('|')).skip(2) {
        let mut cells = line.trim_matches('|').split('|').map(cell);
        let name = cells.next().unwrap();
        assert!(
            rows.insert(name, cells.collect()).is_none(),
            "{heading}: {name} must appear once"
        );
    }
    rows
}

/// The text between backticks, including spaces, or else the trimmed cell.
fn cell(text: &'static str) -> &'static str {
    let text = text.trim();
    text.strip_prefix('`')
        .and_then(|text| text.strip_suffix('`'))
        .unwrap_or(text)
}

/// The first byte identifies the relayed datagram. Only the end of the circuit checks that it is
/// complete.
fn labelled(label: u64) -> Vec<u8> {
    let mut header = [0; datagram::LABEL_LENGTH];
    datagram::write_label(&mut header, label);
    let response = datagram::write_response(1, 2, b"", &mac_keys());
    [&header, &response[..1]].concat()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn documented_constants_match_the_code() {
    let code = BTreeMap::from([
        ("VERSION", datagram::VERSION as usize),
        ("REVISION_LOWEST", Revision::LOWEST.number().into()),
        ("REVISION_CURRENT", Revision::CURRENT.number().into()),
        ("ENDPOINTS_MAX", wire::endpoint::ENDPOINTS_MAX),
        ("ENDPOINT_LENGTH_MAX", wire::endpoint::ENDPOINT_LENGTH_MAX),
        ("HEADER_LENGTH", datagram::HEADER_LENGTH),
        ("TAG_LENGTH", datagram::TAG_LENGTH),
        ("OVERHEAD", datagram::OVERHEAD),
        ("INITIATION_LENGTH", datagram::INITIATION_LENGTH),
        (
            "INITIATION_NOISE_LENGTH_MAX",
            datagram::INITIATION_NOISE_LENGTH_MAX,
        ),
        (
            "UNPROVED_REPLY_LENGTH_MAX",
            datagram::UNPROVED_REPLY_LENGTH_MAX,
        ),
        ("SLOW_LENGTH_MAX", datagram::SLOW_LENGTH_MAX),
        ("WHOLE_LENGTH_MIN", datagram::WHOLE_LENGTH_MIN),
        ("ENROLMENT_FIRST_LENGTH", datagram::ENROLMENT_FIRST_LENGTH),
        ("ASK_LENGTH", datagram::ASK_LENGTH),
        ("ADDRESS_RECORD_LENGTH", datagram::ADDRESS_RECORD_LENGTH),
        (
            "SEALED_ADDRESS_RECORD_LENGTH",
            address_record::SEALED_ADDRESS_RECORD_LENGTH,
        ),
        ("SEALED_ASK_LENGTH", address_record::SEALED_ASK_LENGTH),
        (
            "ADDRESS_RECORD_CANDIDATES_MAX",
            address_record::ADDRESS_RECORD_CANDIDATES_MAX,
        ),
        ("CALL_CANDIDATES_MAX", call::CALL_CANDIDATES_MAX),
        ("VALUE_LENGTH_MAX", rendezvous::VALUE_LENGTH_MAX),
        ("MAC_LENGTH", mac::MAC_LENGTH),
        ("COOKIE_NONCE_LENGTH", mac::COOKIE_NONCE_LENGTH),
        ("SEALED_COOKIE_LENGTH", mac::SEALED_COOKIE_LENGTH),
        ("CHAIN_LENGTH_MAX", credential::CHAIN_LENGTH_MAX),
        ("CLOCK_SKEW_S", credential::CLOCK_SKEW_S as usize),
        ("RECORD_LENGTH_MAX", record::RECORD_LENGTH_MAX),
        ("NAME_LENGTH_MAX", record::NAME_LENGTH_MAX),
        ("LABELS_MAX", record::LABELS_MAX),
        ("LABEL_KEY_LENGTH_MAX", record::LABEL_KEY_LENGTH_MAX),
        ("LABEL_VALUE_LENGTH_MAX", record::LABEL_VALUE_LENGTH_MAX),
        ("TTL_S_MIN", record::TTL_S_MIN as usize),
        ("EPHEMERAL_TTL_S", record::EPHEMERAL_TTL_S as usize),
        ("TTL_S_MAX", record::TTL_S_MAX as usize),
        ("APP_RECORD_LENGTH_MAX", record::APP_RECORD_LENGTH_MAX),
        ("APP_LEASE_TTL_S_MAX", record::APP_LEASE_TTL_S_MAX as usize),
        ("APP_RECORD_MEMORY_S", record::APP_RECORD_MEMORY_S as usize),
        ("GUESTS_MAX", record::GUESTS_MAX),
        ("GRANT_DELAY_S", record::GRANT_DELAY_S as usize),
        ("SHARED_NODES_MAX", record::SHARED_NODES_MAX),
        ("SERVICES_MAX", credential::SERVICES_MAX),
        ("PREFIXES_MAX", credential::PREFIXES_MAX),
        ("ROUTE_OFFERS_MAX", record::ROUTE_OFFERS_MAX),
        ("CANDIDATES_MAX", record::CANDIDATES_MAX),
        ("ADDRESSES_MAX", invite::ADDRESSES_MAX),
        ("HAVE_ENTRIES_MAX", HAVE_ENTRIES_MAX),
        ("WANT_KEYS_MAX", WANT_KEYS_MAX),
        ("DIGESTS_MAX", DIGESTS_MAX),
        ("FOUND_MAX", FOUND_MAX.into()),
        ("MEASURE_LENGTH_MIN", MEASURE_LENGTH_MIN),
        ("POSITION_BITS", POSITION_BITS as usize),
        ("SAMPLE_MAX", SAMPLE_MAX),
        ("OFFER_MAX", OFFER_MAX),
        ("LINKS_MAX", record::LINKS_MAX),
        ("FILES_LENGTH_MAX", wire::policy::FILES_LENGTH_MAX),
        ("LABEL_LENGTH", datagram::LABEL_LENGTH),
        ("ROUTE_MAX", ROUTE_MAX),
        ("ENROLMENT_LENGTH_MAX", enrolment::LENGTH_MAX),
        ("ENTRY_LENGTH_MAX", wire::ledger::ENTRY_LENGTH_MAX),
        ("HAVE_MAX", wire::ledger::HAVE_MAX),
        ("CONTACTS_MAX", enrolment::CONTACTS_MAX),
        ("CONTACT_CANDIDATES_MAX", enrolment::CONTACT_CANDIDATES_MAX),
    ]);
    let document: BTreeMap<&str, usize> = table("Constants")
        .into_iter()
        .map(|(name, cells)| (name, cells[0].parse().unwrap()))
        .collect();
    assert_eq!(document, code);
}

#[test]
fn documented_first_bytes_and_minimum_lengths_match_the_code() {
    let sealed = Sealed {
        receiver: 1,
        counter: 2,
    };
    let to = datagram::VwireAddress::new(0x0102_0304, false).unwrap();
    let wire = datagram::VwireHeader {
        sealed,
        to,
        is_ethernet: false,
        form: datagram::VwireForm::Whole,
    };
    let with_tag = |header: [u8; 16]| [&header[..], &[0; datagram::TAG_LENGTH]].concat();
    let reply = CookieReply {
        mark: 1,
        receiver: 1,
        nonce: [0; 16],
        sealed: [0; 32],
        mac: [0; 16],
    };
    let enrolment = |stage| datagram::write_enrolment(stage, &INVITE, 1, b"", &[0; 32]);
    let of_wireguard = |word: u8| [&[word][..], &[0; datagram::OVERHEAD - 1]].concat();
    let address_record = |stage: AddressRecordStage| {
        datagram::write_address_record(stage, 1, &vec![0; stage.length() - 4])
    };
    let code = BTreeMap::from([
        ("ask", address_record(AddressRecordStage::Ask)),
        ("answer", address_record(AddressRecordStage::Answer)),
        ("beacon", address_record(AddressRecordStage::Beacon)),
        (
            "initiation",
            datagram::write_initiation(1, b"", &mac_keys(), None),
        ),
        ("response", datagram::write_response(1, 2, b"", &mac_keys())),
        ("cookie reply", datagram::write_cookie_reply(&reply)),
        ("data", with_tag(sealed.data_header())),
        ("unsummed", with_tag(sealed.checksum_offloaded_header())),
        (
            "first half",
            with_tag(sealed.fragment_header(Fragment::First)),
        ),
        (
            "second half",
            with_tag(sealed.fragment_header(Fragment::Second)),
        ),
        ("wire 0x01020304", with_tag(wire.encode())),
        ("control", with_tag(sealed.control_header())),
        ("labelled", labelled(2)),
        ("enrolment 1", enrolment(1)),
        ("enrolment 2", enrolment(2)),
        ("enrolment 3", enrolment(3)),
        ("enrolment 4", enrolment(4)),
        ("WireGuard initiation", of_wireguard(1)),
        ("WireGuard response", of_wireguard(2)),
        ("WireGuard cookie reply", of_wireguard(3)),
        ("WireGuard data", of_wireguard(4)),
    ]);
    for (name, bytes) in &code {
        assert!(Datagram::parse(bytes).is_some(), "{name}");
        assert!(
            Datagram::parse(&bytes[..bytes.len() - 1]).is_none() || *name == "enrolment 1",
            "{name}"
        );
    }
    let code: BTreeMap<&str, (String, usize)> = code
        .into_iter()
        .map(|(name, bytes)| (name, (hex(&bytes[..4]), bytes.len())))
        .collect();
    let document: BTreeMap<&str, (String, usize)> = table("First bytes")
        .into_iter()
        .map(|(name, cells)| (name, (cells[0].replace(' ', ""), cells[1].parse().unwrap())))
        .collect();
    assert_eq!(document, code);
}

/// Derives a value with each label in the document, and compares it with the result of the code.
#[test]
#[expect(clippy::too_many_lines, reason = "a list of examples")]
fn documented_labels_match_the_code() {
    let network_secret = NetworkSecret::new(1, SECRET);
    let mac_base_key = network_secret.mac_base_key();
    let node = NodeId(root().verifying_key().to_bytes());
    let concat = |label: &str, parts: &[&[u8]]| [label.as_bytes(), &parts.concat()].concat();
    let sha256 = |bytes: &[u8]| {
        ring::digest::digest(&ring::digest::SHA256, bytes)
            .as_ref()
            .to_vec()
    };
    let derived = |secret: &[u8], label: &str| secret::derive(secret, label.as_bytes()).to_vec();
    let record = member_record();

    let table = table("Labels");
    assert_eq!(
        table.len(),
        49,
        "this test must check every documented label"
    );
    let label = |name: &str| table[name][1];
    assert_eq!(derived(&SECRET, label("session psk")), network_secret.psk());
    let permanent = secret::derive(&node.0, label("permanent secret").as_bytes());
    assert_eq!(
        NetworkSecret::new(0, permanent).psk(),
        NetworkSecret::permanent(&node.0).psk()
    );
    let both = [network_secret.psk(), [6; 32]].concat();
    assert_eq!(
        derived(&both, label("hybrid psk")),
        network_secret.hybrid_psk(&[6; 32])[..]
    );
    let id = derived(&SECRET, label("shared secret id"));
    assert_eq!(id[..4], secret::shared_secret_id(&SECRET).to_le_bytes());
    assert_eq!(derived(&SECRET, label("mac base key")), mac_base_key);
    let commitment = Commitment::of(&network(), &network_secret);
    assert_eq!(
        sha256(&concat(
            label("epoch commitment"),
            &[&network().0, &[1, 0, 0, 0], &SECRET]
        )),
        commitment.0
    );
    assert_eq!(
        derived(&INVITE_SECRET, label("invite mac key")),
        invite::mac_key(&INVITE_SECRET)
    );
    assert_eq!(
        derived(&INVITE_SECRET, label("invite psk")),
        invite::psk(&INVITE_SECRET)
    );
    assert_eq!(label("session noise"), handshake::NOISE);
    assert_eq!(label("enrolment noise"), enrolment::NOISE);
    assert_eq!(
        concat(label("session prologue"), &[&network().0]),
        handshake::prologue(&network())
    );
    assert_eq!(
        concat(label("enrolment prologue"), &[&network().0, &INVITE.0]),
        enrolment::prologue(&network(), &INVITE)
    );
    let bound = concat(label("key binding"), &[&network().0, &NOISE_KEY.0]);
    let binding: ByteVec = cbor::decode(&cbor::encode(&key_binding())).unwrap();
    assert_eq!(
        credential::verify_signature(&node.0, &bound, &binding),
        Ok(())
    );
    assert_eq!(
        concat(label("root key holder"), &[&network().0, &node.0]),
        record::root_key_holder_message(&network(), &node)
    );
    let host = address::ipv6_address(&network(), &node);
    let guest = sha256(&concat(
        label("guest ipv6 address"),
        &[&network().0, &host.octets(), &[6; 32]],
    ));
    assert_eq!(
        guest[..10],
        address::guest_ipv6_address(&network(), host, &GuestKey([6; 32])).octets()[6..]
    );
    assert_eq!(
        derived(&SECRET, label("guest tunnel key")),
        secret::guest_tunnel_key(&SECRET)[..]
    );
    assert_eq!(
        derived(&SECRET, label("ssh authority")),
        secret::ssh_authority_seed(&SECRET)[..]
    );
    let address = sha256(&concat(label("ipv6 address"), &[&network().0, &node.0]));
    assert_eq!(
        address[..10],
        address::ipv6_address(&network(), &node).octets()[6..]
    );
    let key_hash = sha256(&[&[1], &node.0[..]].concat());
    assert_eq!(
        u64::from_be_bytes(key_hash[..8].try_into().unwrap()) >> 1,
        record.key_hash()
    );
    let version = sha256(&concat(
        label("record version"),
        &[&record.key_hash().to_le_bytes(), &1u64.to_le_bytes()],
    ));
    assert_eq!(
        u64::from_be_bytes(version[..8].try_into().unwrap()),
        record.version_hash()
    );
    let parts: Vec<ByteVec> = cbor::decode(record.bytes()).unwrap();
    let signed = concat(label("record signature"), &[&parts[0]]);
    assert_eq!(
        credential::verify_signature(&node.0, &signed, &parts[1]),
        Ok(())
    );
    assert_eq!(label("suite 0"), Suite::ChaCha20Poly1305.name());
    assert_eq!(label("suite 1"), Suite::Aes256Gcm.name());
    mac_labels(label("mac1 key"), label("cookie key"), &mac_base_key);
    let reply_key = mac::mac(&mac_base_key, &[label("cookie reply key").as_bytes()]);
    assert_eq!(
        mac::mac(&reply_key, &[b"message"]),
        mac_keys().reply_mac(b"message")
    );
    address_record_labels(&label);
    slot_labels(&label);
    position_labels(&label);
    invite_labels(&label);
}

/// Builds a provisional chain as the document describes it.
fn invite_labels(label: &dyn Fn(&str) -> &'static str) {
    let mac_key = invite::mac_key(&INVITE_SECRET);
    assert_eq!(
        secret::derive(&mac_key, label("invite member psk").as_bytes()),
        invite::member_psk(&mac_key)
    );
    let hash = ring::digest::digest(
        &ring::digest::SHA256,
        &[label("conversation").as_bytes(), &[1], b"first"].concat(),
    );
    assert_eq!(
        hash.as_ref()[..4],
        enrolment::Routing::AdminsOnly
            .conversation(b"first")
            .to_be_bytes()
    );

    let key = SigningKey::from_bytes(&secret::derive(
        &INVITE_SECRET,
        label("invite key").as_bytes(),
    ));
    let terms = invite::Terms {
        id: INVITE,
        key: wire::InviteKey::of_secret(&INVITE_SECRET),
        expires_s: 1000,
        role: InviteRole::Member,
        uses: Some(1),
        is_ephemeral: false,
        name: None,
        ipv4: None,
        tags: vec![],
        services: vec![],
        replaces: None,
        epoch: Some(1),
        commitment: Some(Commitment([1; 32])),
        policy_number: None,
        owner: None,
        workload: None,
    };
    let node = chain().claims().node;
    let name = "b".parse().unwrap();
    consent_label(label, &name);
    login_labels(label, &node);
    let ipv4 = Ipv4Addr::new(10, 7, 0, 2).into();
    let place = credential::Place {
        node,
        noise_key: NOISE_KEY,
        name,
        ipv4,
        serial: 1,
        has_left: false,
    };
    let sign = |key: &SigningKey, name: &str, parts: &[&[u8]]| {
        let message = [label(name).as_bytes(), &network().0, &parts.concat()].concat();
        ByteVec::from(key.sign(&message).to_bytes().to_vec())
    };
    let signed = |name: &str, before: &[u8], body: Vec<u8>| {
        let signature = sign(&root(), name, &[before, &body]);
        ByteVec::from(cbor::encode(&[body.into(), signature]))
    };
    let [root_key, admin, binding]: [ByteVec; 3] = cbor::decode(&chain().encode()).unwrap();
    let signed_terms = signed("invite terms", &[], cbor::encode(&terms));
    let proof = sign(&key, "invite proof", &[&node.0, &NOISE_KEY.0]);
    let signed_place = signed("provisional place", &terms.key.0, cbor::encode(&place));
    let bytes = cbor::encode(&[root_key, admin, signed_terms, proof, signed_place, binding]);
    assert_eq!(
        Chain::verify(&bytes, &network()).unwrap().terms(),
        Some(&terms)
    );
}

fn position_labels(label: &dyn Fn(&str) -> &'static str) {
    let sha256 = |parts: &[&[u8]]| ring::digest::digest(&ring::digest::SHA256, &parts.concat());
    let first_bits = |parts: &[&[u8]]| {
        let hash = sha256(parts);
        u16::from_be_bytes([hash.as_ref()[0], hash.as_ref()[1]]) >> (16 - POSITION_BITS)
    };
    let node = NodeId([6; 32]);
    let position = first_bits(&[label("position of name").as_bytes(), b"web"]);
    assert_eq!(position, ShardKey::of_name("web").number());
    let of_node = first_bits(&[label("position of node").as_bytes(), &node.0]);
    assert_eq!(of_node, ShardKey::of_node(&node).number());
    let key = record::key_of_service(node, &"web".parse().unwrap(), Some(&"2".parse().unwrap()));
    let hash = sha256(&[&[5], &node.0, b"web/2"]);
    let hash = u64::from_be_bytes(hash.as_ref()[..8].try_into().unwrap());
    let rest = hash << (1 + POSITION_BITS) >> (1 + POSITION_BITS);
    assert_eq!(
        key.hash(),
        1 << 63 | u64::from(position) << (63 - POSITION_BITS) | rest
    );
}

/// Opens sealed bytes with a key that was derived as the document describes.
fn open(key: &[u8], bytes: &[u8]) -> Vec<u8> {
    let key = ring::aead::UnboundKey::new(&ring::aead::CHACHA20_POLY1305, key).unwrap();
    let nonce = ring::aead::Nonce::assume_unique_for_key(bytes[..12].try_into().unwrap());
    let mut text = bytes[12..].to_vec();
    ring::aead::LessSafeKey::new(key)
        .open_in_place(nonce, ring::aead::Aad::empty(), &mut text)
        .unwrap()
        .to_vec()
}

fn address_record_labels(label: &dyn Fn(&str) -> &'static str) {
    let secret = NetworkSecret::new(1, SECRET);
    let address_record = address_record(None);
    let derived = |name| secret::derive(&SECRET, label(name).as_bytes());
    let text = open(
        &derived("beacon key"),
        &address_record.seal(&SealKey::lan(&secret), [7; 12]),
    );
    let length = usize::from(u16::from_le_bytes([text[0], text[1]]));
    assert!(
        text[2 + length..].iter().all(|byte| *byte == 0),
        "the padding after an address record must be zero"
    );
    let parts: Vec<ByteVec> = cbor::decode(&text[2..2 + length]).unwrap();
    let signed = [
        label("address record signature").as_bytes(),
        &network().0,
        &parts[0],
    ]
    .concat();
    assert_eq!(
        credential::verify_signature(&address_record.body().node.0, &signed, &parts[1]),
        Ok(())
    );

    let who_key = derived("ask key");
    let nonce = [8; 12];
    let who = SealKey::who(&secret);
    assert_eq!(open(&who_key, &address_record.seal(&who, [7; 12])), text);
    let answer_key = secret::derive(&who_key, &[label("answer key").as_bytes(), &nonce].concat());
    assert_eq!(
        open(
            &answer_key,
            &address_record.seal(&who.answer_to(&nonce), [7; 12])
        ),
        text
    );
}

fn slot_labels(label: &dyn Fn(&str) -> &'static str) {
    let secret = NetworkSecret::new(1, SECRET);
    let a = NodeId([1; 32]);
    let day = [0x39, 0x30, 0, 0, 0, 0, 0, 0];
    let derived = |secret: &[u8], name: &str, parts: &[&[u8]]| {
        secret::derive(secret, &[label(name).as_bytes(), &parts.concat()].concat())
    };
    let expected = derived(&SECRET, "slot of address record", &[&day, &a.0]);
    let slot = Slot::of_address_record(&secret, 12_345, &a);
    assert_eq!(&derived(&expected, "slot seed", &[]), slot.seed());
    let sealed = slot.seal_key().seal([7; 12], b"text");
    let seal_key = derived(&expected, "slot seal key", &[]);
    assert_eq!(open(&seal_key, &sealed), b"text");

    assert_eq!(
        derived(&network().0, "slot of calls", &[&day, &a.0]),
        call::slot(&network(), &a, 12_345)
    );
    let call = Call {
        node: NodeId(root().verifying_key().to_bytes()),
        id: 1,
        unix_s: 2,
        profile: NatProfile::default(),
        candidates: vec![],
        public: None,
        answers: None,
    };
    let sealed = call.seal(&network(), &root(), &call::key(&INVITE_SECRET), [7; 12]);
    let text = open(&derived(&INVITE_SECRET, "call key", &[]), &sealed);
    let length = usize::from(u16::from_le_bytes([text[0], text[1]]));
    let parts: Vec<ByteVec> = cbor::decode(&text[2..2 + length]).unwrap();
    let signed = [label("call signature").as_bytes(), &network().0, &parts[0]].concat();
    assert_eq!(
        credential::verify_signature(&call.node.0, &signed, &parts[1]),
        Ok(())
    );

    assert_eq!(
        derived(&SECRET, "rendezvous", &[&day])[..20],
        rendezvous::rendezvous(&secret, 12_345)
    );
}

fn mac_labels(mac1_label: &str, cookie_label: &str, mac_base_key: &[u8; 32]) {
    let keys = mac_keys();
    let mac1_key = mac::mac(mac_base_key, &[mac1_label.as_bytes(), &NOISE_KEY.0]);
    assert_eq!(mac::mac(&mac1_key, &[b"message"]), keys.mac1(b"message"));
    let cookie = [8; 16];
    let nonce = [9; 16];
    let mac1 = [10; 16];
    let key = secret::derive(
        mac_base_key,
        &[cookie_label.as_bytes(), &NOISE_KEY.0].concat(),
    );
    let key = secret::derive(&key, &nonce);
    let key = ring::aead::UnboundKey::new(&ring::aead::CHACHA20_POLY1305, &key).unwrap();
    let mut sealed = keys.seal_cookie(&cookie, &nonce, &mac1);
    let opened = ring::aead::LessSafeKey::new(key)
        .open_in_place(
            ring::aead::Nonce::assume_unique_for_key([0; 12]),
            ring::aead::Aad::from(mac1),
            &mut sealed,
        )
        .unwrap();
    assert_eq!(opened, cookie);
}

fn example_payloads() -> Vec<(&'static str, Vec<u8>)> {
    // The examples are frozen, so they must not follow the current revision.
    let revisions = Revisions::new(Revision::new(1).unwrap(), Revision::new(4).unwrap()).unwrap();
    let initiation = InitiationPayload {
        timestamp: (1 << 42) + 5,
        unix_s: 100,
        suites: vec![Suite::Aes256Gcm],
        chain: vec![1].into(),
        revisions,
        secret: Some(7),
        run: Some(8),
    };
    let accepted = |observed| ResponsePayload::Accepted {
        suite: Suite::ChaCha20Poly1305,
        observed,
        chain: vec![1].into(),
        unix_s: 100,
        revisions,
    };
    let refused = |refusal, latest| ResponsePayload::Refused {
        refusal,
        unix_s: 100,
        revisions,
        latest,
    };
    // A payload of a later revision, with one unknown field.
    let mut later = cbor::encode(&initiation);
    later[0] += 1;
    later.push(0xf6);
    assert_eq!(InitiationPayload::decode(&later).as_ref(), Ok(&initiation));
    let request = enrolment::Request {
        node: NodeId([6; 32]),
        binding: key_binding(),
        name: "b".parse().unwrap(),
        requires_exact_name: true,
    };
    let answer = enrolment::Answer::Accepted {
        network_name: "home".parse().unwrap(),
        chain: vec![1].into(),
        epoch: 1,
        secret: SECRET.into(),
        contacts: vec![enrolment::Contact {
            node: NodeId([6; 32]),
            noise_key: NOISE_KEY,
            candidates: vec![candidate("192.0.2.1:5")],
        }],
        policy_number: None,
    };
    let no = enrolment::Answer::Refused {
        refusal: enrolment::EnrolmentRefusal::NameTaken,
    };
    vec![
        ("initiation payload", cbor::encode(&initiation)),
        (
            "response payload, observed",
            cbor::encode(&accepted(Some(candidate("[2001:db8::1]:5")))),
        ),
        (
            "response payload, not observed",
            cbor::encode(&accepted(None)),
        ),
        ("initiation payload of a later revision", later),
        (
            "response payload, refused",
            cbor::encode(&refused(handshake::HandshakeRefusal::Expired, None)),
        ),
        (
            "response payload, no revision",
            cbor::encode(&refused(handshake::HandshakeRefusal::Revision, None)),
        ),
        (
            "response payload, stale",
            cbor::encode(&refused(handshake::HandshakeRefusal::Stale, Some(1 << 42))),
        ),
        ("enrolment request", cbor::encode(&request)),
        ("enrolment answer, accepted", cbor::encode(&answer)),
        ("enrolment answer, refused", cbor::encode(&no)),
    ]
}

fn example_messages() -> Vec<(&'static str, Vec<u8>)> {
    let pong = |observed| Message::Pong {
        token: 1,
        digest: u64::MAX,
        observed,
        share: None,
        accepts_shaping: None,
        is_metered: None,
        stream: None,
    };
    let entries = vec![
        HaveEntry {
            key: 3,
            sequence: 4,
        },
        HaveEntry {
            key: 5,
            sequence: 300,
        },
    ];
    vec![
        (
            "ping",
            cbor::encode(&Message::Ping {
                token: 1,
                digest: 2,
                share: None,
            }),
        ),
        (
            "pong, observed",
            cbor::encode(&pong(Some(candidate("192.0.2.1:5")))),
        ),
        ("pong, not observed", cbor::encode(&pong(None))),
        (
            "have",
            cbor::encode(&Message::Have {
                from: 0,
                to: 9,
                entries,
            }),
        ),
        ("want", cbor::encode(&Message::Want { keys: vec![1, 2] })),
        (
            "record message",
            cbor::encode(&Message::Record {
                bytes: vec![1].into(),
                age_s: None,
            }),
        ),
        (
            "lease message",
            cbor::encode(&Message::Record {
                bytes: vec![1].into(),
                age_s: Some(7),
            }),
        ),
        ("close", cbor::encode(&Message::Close)),
    ]
}

fn example_messages_about_paths() -> Vec<(&'static str, Vec<u8>)> {
    let profile = NatProfile {
        translates: true,
        mapping: Dependence::AddressDependent,
        filtering: Dependence::AddressAndPortDependent,
        ports: Ports::Sequential { step: 2 },
    };
    let call = |public, last_port| Message::PunchRequest {
        nonce: 1,
        is_answer: false,
        level: 2,
        profile,
        candidates: vec![candidate("192.0.2.1:5")],
        public,
        last_port,
    };
    let label = 1;
    let route = vec![NodeId([6; 32])];
    let origin = NodeId([7; 32]);
    [
        (
            "circuit open",
            Message::CircuitOpen {
                label,
                route,
                origin,
                passed: vec![],
            },
        ),
        (
            "circuit opened",
            Message::CircuitOpened { label, forward: 2 },
        ),
        (
            "circuit closed",
            Message::CircuitClosed {
                label,
                reason: CircuitEnd::Unreachable,
            },
        ),
        ("call", call(Some(candidate("198.51.100.1:6")), Some(6))),
        ("call, not seen from outside", call(None, None)),
        (
            "dial back",
            Message::DialBack {
                token: 1,
                port: 2,
                is_same_port: false,
            },
        ),
        (
            "enrolment message",
            Message::Enrolment {
                joiner: 1,
                bytes: vec![2].into(),
            },
        ),
        (
            "measure (too short)",
            Message::Measure {
                token: 1,
                padding: vec![0; 2].into(),
            },
        ),
        ("measured", Message::Measured { token: 1 }),
        (
            "encapsulation key (too short)",
            Message::EncapsulationKey {
                key: vec![1; 2].into(),
            },
        ),
        (
            "ciphertext (too short)",
            Message::Ciphertext {
                secret: 7,
                ciphertext: vec![1; 2].into(),
            },
        ),
        (
            "observed",
            Message::Observed {
                label,
                addresses: vec![candidate("198.51.100.1:6")],
            },
        ),
        ("other port", Message::OtherPort { port: 5 }),
        ("duplicate", Message::Duplicate),
        ("stalled", Message::Stalled),
        ("combine", Message::Combine),
        (
            "rename",
            Message::Rename {
                name: "b".parse().unwrap(),
            },
        ),
    ]
    .map(|(name, message)| (name, cbor::encode(&message)))
    .to_vec()
}

#[expect(clippy::too_many_lines, reason = "a list of examples")]
fn example_replication_messages() -> Vec<(&'static str, Vec<u8>)> {
    let node = NodeId([6; 32]);
    let origin = NodeId([7; 32]);
    let sample = vec![Sampled { node, age: 3 }];
    let have = vec![HaveEntry {
        key: 3,
        sequence: 4,
    }];
    let shard = Shard::around(ShardKey::of_name("web"), 1);
    let share = ShardReport {
        shard,
        scope: Shard::NOTHING,
        known: shard,
        holds_all_soft_state: false,
    };
    let ranges = vec![
        RangeDigest {
            prefix: 3,
            digest: 4,
        },
        RangeDigest {
            prefix: 15,
            digest: 300,
        },
    ];
    [
        ("view: join", Message::View(ViewMessage::Join)),
        (
            "view: forward join",
            Message::View(ViewMessage::ForwardJoin { node, ttl: 6 }),
        ),
        (
            "view: neighbour",
            Message::View(ViewMessage::Neighbour {
                is_high_priority: true,
            }),
        ),
        (
            "view: neighbour answer",
            Message::View(ViewMessage::NeighbourAnswer { is_accepted: false }),
        ),
        ("view: disconnect", Message::View(ViewMessage::Disconnect)),
        (
            "view: shuffle",
            Message::View(ViewMessage::Shuffle {
                origin,
                ttl: 6,
                sample: sample.clone(),
            }),
        ),
        (
            "view: shuffle answer",
            Message::View(ViewMessage::ShuffleAnswer { origin, sample }),
        ),
        (
            "gossip: offer",
            Message::Gossip(GossipMessage::IHave { have: have.clone() }),
        ),
        (
            "gossip: graft",
            Message::Gossip(GossipMessage::Graft { have }),
        ),
        ("gossip: prune", Message::Gossip(GossipMessage::Prune)),
        ("digests", Message::Digests { bits: 4, ranges }),
        (
            "epoch: ask",
            Message::Epoch(EpochMessage::Ask {
                commitment: Commitment([6; 32]),
            }),
        ),
        (
            "epoch: secret",
            Message::Epoch(EpochMessage::Secret {
                epoch: 2,
                secret: SECRET.into(),
            }),
        ),
        (
            "ping of a node that holds a half",
            Message::Ping {
                token: 1,
                digest: 2,
                share: Some(share),
            },
        ),
        (
            "find",
            Message::Find {
                nonce: 1,
                name: "web".parse().unwrap(),
            },
        ),
        (
            "find an application record",
            Message::Find {
                nonce: 1,
                name: "hub/door".parse().unwrap(),
            },
        ),
        (
            "found",
            Message::Found {
                nonce: 1,
                count: Some(1),
                record: Some(vec![2].into()),
                age_s: Some(3),
            },
        ),
        (
            "found none",
            Message::Found {
                nonce: 1,
                count: Some(0),
                record: None,
                age_s: None,
            },
        ),
        (
            "not held",
            Message::Found {
                nonce: 1,
                count: None,
                record: None,
                age_s: None,
            },
        ),
    ]
    .map(|(name, message)| (name, cbor::encode(&message)))
    .to_vec()
}

fn example_ledger_messages() -> Vec<(&'static str, Vec<u8>)> {
    let id = EntryId([6; 32]);
    let status = Status {
        end: LogPosition { run: 1, length: 2 },
        digest: [7; 16],
        is_request: true,
        read: Some(LogPosition { run: 3, length: 4 }),
    };
    let want = LedgerMessage::Want {
        from: 1,
        have: vec![id],
    };
    let entries = |is_last, span| LedgerMessage::Entries {
        entries: vec![vec![1].into()],
        is_last,
        span,
    };
    [
        (
            "ledger: status",
            Message::Ledger(LedgerMessage::Status(status)),
        ),
        ("ledger: want", Message::Ledger(want)),
        (
            "ledger: fetch",
            Message::Ledger(LedgerMessage::Fetch { id }),
        ),
        ("ledger: new entries", Message::Ledger(entries(false, None))),
        (
            "ledger: entries of the log",
            Message::Ledger(entries(true, Some((1, 2)))),
        ),
        ("want credential", Message::WantCredential),
        (
            "locate",
            Message::Locate {
                node: NodeId([7; 32]),
                sequences: [3, 0],
            },
        ),
        (
            "credential message",
            Message::Credential {
                chain: vec![1].into(),
            },
        ),
    ]
    .map(|(name, message)| (name, cbor::encode(&message)))
    .to_vec()
}

/// Builds an entry that cancels an invite, as the document describes it. A test of the crate
/// `hopmesh-ledger` compares the example with its own encoding.
fn ledger_entry() -> Vec<u8> {
    let labels = table("Labels");
    let invite = EntryId([6; 32]);
    let (cancel, duty) = ((4, [invite]), (2, [0; 0]));
    let part = ByteVec::from(cbor::encode(&(cancel, duty)));
    let body = cbor::encode(&(chain().claims().node, [invite], 100, 1, part));

    let id: [u8; 32] = secret::sha256(&[labels["entry id"][1].as_bytes(), &network().0, &body]);
    let signature = root().sign(&[labels["entry signature"][1].as_bytes(), &id].concat());
    cbor::encode(&[body, signature.to_bytes().to_vec()].map(ByteVec::from))
}

fn invite_note_record() -> Vec<u8> {
    let note = record::InviteNote {
        invite: EntryId([6; 32]),
        count: 2,
        mac_key: Some([8; 32].into()),
    };
    let by = chain().claims().node;
    let content = Content::InviteNote { by, note };
    let record = content.sign(1, 100, &root(), None).unwrap();
    assert_eq!(record.content(&network()), Ok(content));
    record.bytes().to_vec()
}

fn link_state_record() -> Record {
    let state = LinkState {
        is_hop: true,
        is_anchor: false,
        profile: NatProfile::default(),
        stream_port: Some(443),
        links: vec![Link {
            node: 9,
            round_trip_ms: 20,
        }],
        is_ipv4_only: false,
    };
    let node = NodeId(root().verifying_key().to_bytes());
    without_revision(
        &Content::LinkState { node, state }
            .sign(1, 100, &root(), None)
            .unwrap(),
    )
}

fn routes_record() -> Record {
    let prefix = |text: &str| text.parse().unwrap();
    let offers = vec![
        AdvertisedRoute {
            prefix: prefix("10.50.1.0/24"),
            behind: Some(prefix("192.168.1.0/24")),
            is_masqueraded: true,
        },
        AdvertisedRoute {
            prefix: prefix("2001:db8::/32"),
            behind: None,
            is_masqueraded: false,
        },
    ];
    let node = NodeId(root().verifying_key().to_bytes());
    without_revision(
        &Content::Routes { node, offers }
            .sign(1, 100, &root(), None)
            .unwrap(),
    )
}

/// A service with a label, a claim to its name, an attestation of the claim, a guest, a tombstone
/// of the service, and an application record of each kind.
fn leases() -> [(&'static str, Record); 7] {
    let node = NodeId(root().verifying_key().to_bytes());
    let name = || "web".parse().unwrap();
    let version = Some("2".parse().unwrap());
    let key = record::key_of_service(node, &name(), version.as_ref());
    let service = Content::Service {
        node,
        name: name(),
        version,
        protocol: Protocol::Tcp,
        port: 80,
        is_healthy: true,
    };
    let claim = Content::Claim {
        node,
        name: name(),
        sharing: Sharing::Nodes(vec![NodeId([6; 32])]),
    };
    let label = BTreeMap::from([("k".to_owned(), "v".to_owned())]);
    let phone = "phone".parse().unwrap();
    let ipv4 = Some(Ipv4Addr::new(10, 7, 0, 9));
    let guest = Content::Guest {
        host: node,
        name: phone,
        key: GuestKey([6; 32]),
        ipv4,
    };
    let door = |is_leased| {
        let name = "hub/door".parse().unwrap();
        let value = b"open".to_vec();
        Content::AppRecord {
            node,
            name,
            value,
            is_leased,
        }
    };
    [
        ("service record", service, 60, label),
        ("claim record", claim, record::TTL_S_MAX, BTreeMap::new()),
        (
            "attestation record",
            Content::Attestation {
                by: node,
                node,
                name: name(),
            },
            0,
            BTreeMap::new(),
        ),
        ("guest record", guest, 0, BTreeMap::new()),
        (
            "tombstone",
            Content::Withdrawn { key },
            record::TTL_S_MAX,
            BTreeMap::new(),
        ),
        ("application lease record", door(true), 60, BTreeMap::new()),
        ("application record", door(false), 0, BTreeMap::new()),
    ]
    .map(|(name, content, ttl_s, labels)| {
        let lease = Lease {
            sequence: 1,
            not_before_s: 100,
            ttl_s,
            labels,
        };
        (
            name,
            without_revision(&content.sign_lease(lease, &root()).unwrap()),
        )
    })
}

#[test]
fn documented_record_kinds_match_the_code() {
    let heading = "| kind | name of the record |";
    let lines = DOCUMENT.lines().skip_while(|it| !it.starts_with(heading));
    let rows = lines.skip(2).take_while(|line| line.starts_with('|'));
    let numbers = rows.map(|row| row.split(' ').nth(1).unwrap().parse::<u8>().unwrap());
    assert_eq!(
        Vec::from_iter(numbers),
        Vec::from_iter(Kind::all().map(|kind| kind as u8))
    );
}

#[test]
fn documented_record_rules_match_the_code() {
    let document: BTreeMap<usize, Vec<&str>> = table("Rules of records")
        .into_iter()
        .map(|(kind, cells)| (kind.split_once(' ').unwrap().0.parse().unwrap(), cells))
        .collect();
    let cells = |kind: Kind| {
        let rules = kind.rules();
        let valid = match rules.life {
            Validity::Replaced => "until replaced".to_owned(),
            Validity::Withdrawn(tombstone_s) => format!("until withdrawn, {tombstone_s} s"),
            Validity::Leased(ttl_s_max) => format!("{} to {ttl_s_max} s", record::TTL_S_MIN),
        };
        let holders = match rules.holders {
            Holders::Everyone(total) => format!("all, {total}"),
            Holders::Shard(_) => "shard".to_owned(),
        };
        let stored = if rules.is_stored { "yes" } else { "no" };
        let sent = match rules.propagation {
            Propagation::Gossip => "gossip",
            Propagation::Flooding => "at once",
        };
        vec![
            valid,
            holders,
            rules.per_owner.to_string(),
            stored.to_owned(),
            sent.to_owned(),
        ]
    };
    let code: BTreeMap<usize, Vec<String>> = Kind::all()
        .map(|kind| (kind as usize, cells(kind)))
        .collect();
    assert_eq!(format!("{document:?}"), format!("{code:?}"));
}

fn example_invite() -> Invite {
    Invite {
        network: network(),
        network_name: "home".parse().unwrap(),
        issuer: chain().claims().node,
        id: INVITE,
        secret: INVITE_SECRET.into(),
        expires_s: 1000,
        role: InviteRole::Member,
        addresses: vec![candidate("192.0.2.1:5")],
        endpoints: vec![],
        login_page: None,
        former_admins: None,
    }
}

#[test]
fn documented_examples_match_the_code() {
    let invite = example_invite();
    let node = chain().claims().node;
    let response = datagram::write_response(1, 2, b"noise", &mac_keys());
    let data = Sealed {
        receiver: 0x0102_0304,
        counter: 5,
    };
    let mut code: BTreeMap<&str, String> = [
        example_payloads(),
        example_messages(),
        example_messages_about_paths(),
        example_replication_messages(),
        example_ledger_messages(),
    ]
    .concat()
    .iter()
    .map(|(name, b)| (*name, hex(b)))
    .collect();
    let lan = SealKey::lan(&NetworkSecret::new(1, SECRET));
    let host = address::ipv6_address(&network(), &node);
    let guest_ipv6 = address::guest_ipv6_address(&network(), host, &GuestKey([6; 32]));
    code.extend([
        ("ledger entry", hex(&ledger_entry())),
        ("invite note record", hex(&invite_note_record())),
        ("network id", hex(&network().0)),
        ("printed node id", node.to_string()),
        (
            "IPv6 mesh address",
            address::ipv6_address(&network(), &node).to_string(),
        ),
        ("IPv6 address of guest", guest_ipv6.to_string()),
        ("session psk", hex(&NetworkSecret::new(1, SECRET).psk())),
        ("response with `noise`, to the Noise key", hex(&response)),
        ("data header", hex(&data.data_header())),
        ("chain", hex(&chain().encode())),
        (
            "labelled header",
            hex(&labelled(2)[..datagram::LABEL_LENGTH]),
        ),
        ("link state record", hex(link_state_record().bytes())),
        ("routes record", hex(routes_record().bytes())),
        ("member record", hex(member_record().bytes())),
        ("invite", invite.to_string()),
        (
            "address record, sealed for the LAN",
            hex(&address_record(None).seal(&lan, [6; 12])),
        ),
        (
            "address record with stream port 443",
            hex(&address_record(Some(443)).seal(&lan, [6; 12])),
        ),
    ]);
    code.extend(
        leases()
            .iter()
            .map(|(name, record)| (*name, hex(record.bytes()))),
    );
    let document = table("Examples");
    let is_wrong = |(name, value): &(&&str, &String)| {
        document.get(*name).is_none_or(|cells| cells[0] != *value)
    };
    let wrong = code
        .iter()
        .filter(is_wrong)
        .map(|(name, value)| format!("| {name} | `{value}` |\n"));
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "these rows must be\n{wrong}");
    assert_eq!(
        document.len(),
        code.len(),
        "the document must have no extra rows"
    );
}

fn consent_label(label: &dyn Fn(&str) -> &'static str, user: &wire::Name) {
    let host = SigningKey::from_bytes(&SECRET);
    let consent = wire::user::Consent::sign(&network(), GuestKey([5; 32]), user, &host);
    let signature: ByteVec = cbor::decode(&cbor::encode(&consent)).unwrap();

    let parts = [&network().0[..], &[5; 32], user.as_str().as_bytes()];
    let message = [label("guest consent").as_bytes(), &parts.concat()].concat();
    let key = host.verifying_key().to_bytes();
    assert_eq!(
        credential::verify_signature(&key, &message, &signature),
        Ok(())
    );
}

fn login_labels(label: &dyn Fn(&str) -> &'static str, node: &NodeId) {
    let page = wire::login::Page {
        url: "u".to_owned(),
        client_id: "c".to_owned(),
        scope: "s".to_owned(),
        asks_consent: false,
    };
    let fields = cbor::encode(&["u", "c", "s"]);
    let digest = secret::sha256::<16>(&[label("login page").as_bytes(), &fields]);
    assert_eq!(digest, *page.digest());

    let label = label("login nonce").as_bytes();
    let digest = secret::sha256::<32>(&[label, &network().0, &node.0, b"verifier"]);
    let nonce = data_encoding::BASE32_NOPAD.encode(&digest).to_lowercase();
    assert_eq!(nonce, wire::login::nonce(&network(), node, "verifier"));
}
