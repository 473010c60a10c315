//! Fuzzes the standard protocols that a node answers: STUN and DNS.

use hopmesh::fuzz;

use crate::corpus::Seed;

const TRANSACTION: [u8; 12] = *b"transaction!";

pub(crate) fn stun(bytes: &[u8]) -> bool {
    let mut datagram = bytes.to_vec();
    // Most changes would otherwise fail at the length.
    if let Some(length) = bytes
        .len()
        .checked_sub(20)
        .and_then(|length| u16::try_from(length).ok())
    {
        datagram[2..4].copy_from_slice(&length.to_be_bytes());
    }
    fuzz::stun(bytes) | fuzz::stun(&datagram)
}

pub(crate) fn seeds() -> Vec<Seed> {
    [stun_seeds(), dns_seeds()].concat()
}

fn stun_seeds() -> Vec<Seed> {
    let request = fuzz::stun_request(TRANSACTION);
    let message = |kind: [u8; 2], attributes: &[(u16, &[u8])]| {
        let mut body = Vec::new();
        for (kind, value) in attributes {
            body.extend([kind.to_be_bytes(), (value.len() as u16).to_be_bytes()].concat());
            body.extend(*value);
        }
        [
            &kind,
            &(body.len() as u16).to_be_bytes(),
            &request[4..20],
            &body,
        ]
        .concat()
    };
    let address = (0x20, &[0, 1, 0xa1, 0x47, 0xe1, 0x12, 0xa6, 0x43][..]);
    let credentials: [(u16, &[u8]); 6] = [
        (0x06, b"user"),
        (0x14, b"home"),
        (0x15, b"obMatJos2AAAAxyz"),
        (0x1d, &[0, 1, 0, 0]),
        (0x8002, &[0, 1, 0, 0, 0, 2, 0, 0]),
        (0x08, &[1; 20]),
    ];
    let others = [
        address,
        (0x01, &[0, 1, 0, 9, 192, 0, 2, 1]),
        (0x8022, b"test"),
        (0x8028, &[0; 4]),
    ];
    vec![
        ("stun", "request", request.clone()),
        (
            "stun",
            "unknown-attribute",
            message([0, 1], &[(0x7f00, &[0; 120])]),
        ),
        ("stun", "credentials", message([0, 1], &credentials)),
        ("stun", "response", message([1, 1], &others)),
        (
            "stun",
            "refused-error",
            message(
                [1, 0x11],
                &[(0x09, b"\0\0\x04\x14oops"), (0x0a, &[0x7f, 0, 0x7f, 1])],
            ),
        ),
    ]
}

fn dns_seeds() -> Vec<Seed> {
    let message = |flags: u8, name: &str, kind: u8, counts: [u8; 2], records: &[u8]| {
        let labels = name
            .split('.')
            .flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat());
        let header = [0, 0, flags, 0, 0, 1, 0, counts[0], 0, 0, 0, counts[1]];
        [
            &header[..],
            &labels.collect::<Vec<_>>(),
            &[0, 0, kind, 0, 1],
            records,
        ]
        .concat()
    };
    let query = |name, kind| message(1, name, kind, [0, 0], &[]);
    let record = |kind: u8, data: &[u8]| {
        [
            &[0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 9, 0, data.len() as u8],
            data,
        ]
        .concat()
    };
    let records = [
        record(5, b"\x01a\xc0\x0c"),
        record(1, &[192, 0, 2, 1]),
        record(16, b"\x02hi"),
        record(33, b"\0\0\0\0\0\x50\xc0\x0c"),
        record(65, b"\0\x01\0\0\x01\0\x03\x02h2"),
    ];
    let edns = b"\0\0\x29\x10\0\0\0\0\0\0\x0b\0\x08\0\x07\0\x01\x18\0\xc0\0\x02";
    let reverse = format!("2.{}7.7.d.f.ip6.arpa", "0.".repeat(27));
    vec![
        ("dns", "node", query("Laptop.home.internal", 1)),
        ("dns", "guest", query("phone.nas.home.internal", 28)),
        ("dns", "version", query("v1-4.web.home.internal", 16)),
        ("dns", "browse", query("_http._tcp.home.internal", 12)),
        (
            "dns",
            "offer",
            query("web 2 on laptop._http._tcp.home.internal", 33),
        ),
        (
            "dns",
            "types",
            query("_services._dns-sd._udp.home.internal", 12),
        ),
        ("dns", "reverse", query("2.0.77.10.in-addr.arpa", 12)),
        ("dns", "reverse-ipv6", query(&reverse, 12)),
        (
            "dns",
            "truncated",
            message(1, "many.home.internal", 33, [0, 1], edns),
        ),
        (
            "dns",
            "response",
            message(0x81, "example.org", 1, [5, 0], &records.concat()),
        ),
        (
            "dns",
            "refused-update",
            message(0x28, "home.internal", 6, [0, 0], &[]),
        ),
    ]
}
