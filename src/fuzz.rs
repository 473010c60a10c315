//! The bodies of the fuzz targets for private parsers (`tests/fuzz`), and the server for the
//! benchmark of DNS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use worker::stun;

pub use crate::dns::fuzz::message as dns;
pub use crate::proxy::prepare_https_request;
pub use crate::stream::fuzz::stream;
pub use worker::stun::request as stun_request;

use crate::dns::world::RANGES;
use crate::dns::{Dns, Domain, Forwarding};

/// Treats the bytes as a STUN request and as a response. Returns whether they are either.
#[must_use]
pub fn stun(bytes: &[u8]) -> bool {
    let reported = stun::response_transaction(bytes).and_then(|id| stun::parse_response(bytes, id));
    assert!(reported.is_none_or(|address| address.port() != 0 && !address.ip().is_multicast()));

    let mut is_answered = false;

    // `headers` is the length of the IP and UDP headers, in bytes.
    for (from, headers) in [("192.0.2.1:9", 28), ("[2001:db8::1]:9", 48)] {
        let from: SocketAddr = from.parse().expect("the literal is valid");
        let Some(answer) = stun::answer(bytes, from, &mut stun::budget(), Instant::now()) else {
            continue;
        };

        assert!(
            2 * (answer.len() + headers) <= bytes.len() + headers,
            "the answer amplifies the request"
        );

        let id = stun::response_transaction(&answer).expect("the answer is a response");
        // Bytes 8 to 19 are the transaction ID, and 0x0111 is a binding error response (RFC 8489).
        assert_eq!(id, bytes[8..20]);
        let is_error = answer[..2] == [1, 0x11];
        assert_eq!(
            stun::parse_response(&answer, id),
            (!is_error).then_some(from)
        );

        assert!(
            stun::response_transaction(bytes).is_none(),
            "a response must not get a response"
        );
        is_answered = true;
    }
    is_answered || reported.is_some()
}

/// Runs `measure` with the loopback port of a DNS server for this zone. Returns the server's
/// counters.
pub fn with_dns_server(zone: node::Zone, measure: impl FnOnce(u16)) -> crate::dns::Counters {
    let ipv4 = RANGES.0.parse().expect("the range is valid");
    let ipv6 = RANGES.1.parse().expect("the range is valid");
    let domain = Domain::new(&zone.network, "internal", ipv4, ipv6).expect("the domain is valid");

    let zone = Arc::new(ArcSwap::from_pointee(zone));
    let (lookups, _) = tokio::sync::mpsc::channel(1);
    let mut dns =
        Dns::start(zone, domain, lookups, Forwarding::default()).expect("the server must start");
    dns.rebind([SocketAddr::from(([127, 0, 0, 1], 0))], false);

    measure(dns.addresses()[0].port());
    let counters = dns.counters();
    dns.shutdown();
    counters
}
