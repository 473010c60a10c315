//! The inputs for the bodies that live in add-ons, next to their private parsers.

use wire::control::Message;
use wire::{Candidate, Dependence, NatProfile, Ports, cbor};

use crate::corpus::Seed;

/// Fuzzes the tokens of the browser gateway and of Network Service Mesh.
pub(crate) fn token(bytes: &[u8]) -> bool {
    share_https::fuzz::token(bytes) | nsm_protocol::fuzz::token(bytes)
}

pub(crate) fn seeds() -> Vec<Seed> {
    [
        tokens(),
        shares(),
        attempts(),
        browser_links(),
        network_services(),
    ]
    .concat()
}

fn tokens() -> Vec<Seed> {
    let token = "0123456789abcdef0123456789abcdef";
    vec![
        ("token", "url", token.into()),
        (
            "token",
            "cookie",
            format!("__Host-hopmesh={token}.{token}; a=b").into(),
        ),
        (
            "token",
            "claims",
            br#"{"sub":"spiffe://home/a","aud":["spiffe://home/b"],"exp":4294967295}"#.into(),
        ),
        (
            "token",
            "jwt",
            b"e30.eyJzdWIiOiJhIiwiZXhwIjo0Mjk0OTY3Mjk1fQ.AAAA".into(),
        ),
        (
            "token",
            "cookie-after-a-tab",
            format!("\t__Host-hopmesh={token}.{token}").into(),
        ),
        (
            "token",
            "refused-nameless-cookie",
            format!("=__Host-hopmesh={token}.{token}").into(),
        ),
        ("token", "refused-short", token[1..].into()),
        ("token", "refused-sign", token.replacen('0', "+", 1).into()),
        ("token", "refused-expired", br#"{"sub":"a","exp":1}"#.into()),
    ]
}

fn shares() -> Vec<Seed> {
    let header = |kind: u8| {
        [
            &[kind][..],
            &[1; 24],
            &[0; 10],
            &[255, 255, 192, 0, 2, 1, 0, 9],
        ]
        .concat()
    };
    let location = [
        &[0, 7, 0, 8, 8, 8, 8, 0, 9, 2, 10, 0, 0, 1, 0, 9, 5, 0x26][..],
        &[1; 17],
    ]
    .concat();
    let fields = [&[2; 24][..], &[0, 0, 0, 9, 1], &location].concat();
    let key = ed25519_dalek::SigningKey::from_bytes(&[7; 32]);
    let signed = [key.verifying_key().as_bytes(), &fields[..]].concat();
    let signature = ed25519_dalek::Signer::sign(&key, &[b"hopshare1", &signed[..]].concat());
    let digits = data_encoding::BASE32_NOPAD.encode(&[&signed[..], &signature.to_bytes()].concat());
    let (start, end) = digits.split_at(70);
    let public = Candidate::new(([9, 9, 9, 9], 7890).into());
    let offer = Message::PunchRequest {
        nonce: 1,
        is_answer: false,
        level: 3,
        profile: NatProfile::default(),
        candidates: public.into_iter().collect(),
        public,
        last_port: Some(7891),
    };
    vec![
        (
            "share",
            "offer",
            [&b"o"[..], &cbor::encode(&offer)].concat(),
        ),
        ("share", "ping", [&b"m"[..], &header(1)].concat()),
        (
            "share",
            "relayed-call",
            [&b"m"[..], &header(9), &header(2)].concat(),
        ),
        ("share", "link", [&b"l"[..], &fields].concat()),
        (
            "share",
            "pasted-link",
            format!("tRun `hopshare1{start}\n> {end}` now").into(),
        ),
        ("share", "location", [&b"r"[..], &location].concat()),
        ("share", "refused-invite", b"thopmesh1abc".into()),
    ]
}

/// Pairs of offers that lead to each kind of search.
fn attempts() -> Vec<Seed> {
    let offer = |host, mapping, ports| {
        cbor::encode(&Message::PunchRequest {
            nonce: 1,
            is_answer: false,
            level: 0,
            profile: NatProfile {
                translates: true,
                mapping,
                filtering: Dependence::AddressAndPortDependent,
                ports,
            },
            candidates: Candidate::new(([8, 8, 4, host], 7890).into())
                .into_iter()
                .collect(),
            public: Candidate::new(([9, 9, 9, host], 7890).into()),
            last_port: Some(65_530),
        })
    };
    let easy = |host| offer(host, Dependence::EndpointIndependent, Ports::Preserved);
    let hard = |host, ports| offer(host, Dependence::AddressAndPortDependent, ports);
    let sequential = Ports::Sequential { step: 2 };
    let block = Ports::Block {
        first: 1024,
        last: 4095,
    };
    let pairs = [
        ("attempt-easy", easy(1), easy(2)),
        ("attempt-guess", easy(1), hard(2, Ports::Random)),
        ("attempt-open", hard(1, Ports::Random), easy(2)),
        ("attempt-predict", hard(1, sequential), hard(2, sequential)),
        ("attempt-blocks", hard(1, block), hard(2, block)),
    ];
    pairs
        .map(|(name, ours, theirs)| {
            (
                "share",
                name,
                [vec![b'p', ours.len() as u8], ours, theirs].concat(),
            )
        })
        .into()
}

fn browser_links() -> Vec<Seed> {
    let offer = br#"w{"Ok":{"domain":"a.example","is_wildcard":true,"port":8443,"addresses":["::1"],"has_proof":true}}"#;
    let sized = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes(), bytes].concat();
    let extension = |kind, value: &[u8]| [vec![0, kind], sized(value)].concat();
    // TLS 1.3 with X25519, Ed25519 and the gateway's protocol.
    let extensions = [
        extension(43, &[2, 3, 4]),
        extension(10, &sized(&[0, 29])),
        extension(13, &sized(&[8, 7])),
        extension(51, &sized(&[vec![0, 29], sized(&[9; 32])].concat())),
        extension(16, &sized(b"\x12hopshare-gateway/1")),
    ];
    let hello = [
        &[3, 3][..],
        &[1; 32],
        &[0, 0, 2, 0x13, 1, 1, 0],
        &sized(&extensions.concat()),
    ]
    .concat();
    let record = [vec![22, 3, 1], sized(&[vec![1, 0], sized(&hello)].concat())].concat();
    vec![
        ("share", "web-offer", offer.into()),
        ("share", "domain", b"dShare-1.example.org".into()),
        ("share", "refused-domain", b"da.example/..".into()),
        (
            "share",
            "browser",
            b"b0123456789abcdef0123456789abcdef 2001:db8::1".into(),
        ),
        ("share", "old-greeting", b"g0123456789abcdef".into()),
        (
            "share",
            "refused-half-handshake",
            [&b"ghopshare1 verify"[..], &record].concat(),
        ),
    ]
}

/// A field of Protocol Buffers with a string or a message.
fn field(number: u8, parts: &[&[u8]]) -> Vec<u8> {
    let value = parts.concat();
    let length = match value.len() {
        short @ ..128 => vec![short as u8],
        long => vec![long as u8 | 0x80, (long >> 7) as u8],
    };
    [&[number << 3 | 2], &length[..], &value].concat()
}

fn network_services() -> Vec<Seed> {
    let text = |number, text: &str| field(number, &[text.as_bytes()]);
    let pair = |number, first, second| field(number, &[&text(1, first), &text(2, second)]);
    let policy = [
        text(1, "10.0.0.1/32"),
        text(2, "6"),
        text(3, "80-81"),
        pair(5, "0.0.0.0/0", "10.0.0.2"),
    ];
    let ip = [
        text(1, "10.0.0.1/32"),
        text(1, "fd00::1/64"),
        text(2, "10.0.0.2/32"),
        pair(5, "172.16.0.0/12", ""),
        pair(6, "192.168.1.0/24", "10.0.0.1"),
        pair(8, "10.0.0.9", "02:00:00:00:00:09"),
        field(11, &[&policy.concat()]),
    ];
    let ethernet = pair(3, "02:00:00:00:00:01", "02:00:00:00:00:02");
    let context = [
        field(1, &[&ip.concat()]),
        ethernet,
        pair(4, "hopmesh/closed", "forged"),
    ]
    .concat();
    let path = field(
        6,
        &[&field(
            2,
            &[&text(1, "client"), &field(4, &[&[8, 1, 16, 1]])],
        )],
    );
    let connection = [text(2, "office"), field(4, &[&context]), path].concat();
    let rule = field(
        3,
        &[
            &pair(1, "app", "firewall"),
            &field(2, &[&pair(1, "zone", "{{ index . \"zone\" }}")]),
        ],
    );
    let service = field(
        2,
        &[
            &text(1, "office"),
            &rule,
            &field(3, &[&field(2, &[&pair(1, "app", "{{.app}}")])]),
        ],
    );
    let labels = field(
        3,
        &[
            &text(1, "office"),
            &field(2, &[&pair(1, "app", "firewall")]),
        ],
    );
    let plan = r#"{"uid":0,"name":"nsm0","is_ethernet":false,"mtu":1400,"addresses":["10.0.0.1/32"],
        "routes":[{"prefix":"::/0","via":"fd00::2"}],"neighbours":[],"rules":[]}"#;
    vec![
        (
            "nsm",
            "open",
            [vec![0], field(1, &[&[8, 1], &field(3, &[&connection])])].concat(),
        ),
        (
            "nsm",
            "renew",
            [vec![0], field(3, &[&field(1, &[&[1, 2]])])].concat(),
        ),
        (
            "nsm",
            "reply",
            [
                vec![1],
                text(2, "no"),
                field(3, &[&context]),
                field(4, &[&text(2, "gone")]),
            ]
            .concat(),
        ),
        (
            "nsm",
            "record",
            [vec![2], service, field(3, &[&text(1, "a"), &labels])].concat(),
        ),
        ("nsm", "state", [vec![3], field(1, &[&connection])].concat()),
        ("nsm", "plan", [&[4], plan.as_bytes()].concat()),
    ]
}
