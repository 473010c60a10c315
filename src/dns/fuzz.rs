//! The body of the fuzz target `dns` (`tests/fuzz`). It is here because the parsers are private.

use std::sync::{Arc, LazyLock};

use hickory_proto::op::{Message, MessageType};

use super::authority::Authority;
use super::domain::Domain;
use super::forward::{fits, is_upstream_failure};
use super::limits::UDP_ANSWER_LENGTH_MAX;
use super::message::{Request, Transport, parse};
use super::world::{self, RANGES};

static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| {
    let mut zone = world::home();
    world::add_service(
        &mut zone,
        "many",
        (1000..1030).map(|port| world::instance("server", port)),
    );
    let v4 = RANGES.0.parse().expect("the range is valid");
    let v6 = RANGES.1.parse().expect("the range is valid");
    let domain = Domain::new(&zone.network, "internal", v4, v6).expect("the domain is valid");
    Authority::new(Arc::new(domain), Arc::new(zone))
});

/// Reads the bytes as a client's query and as an upstream's response. Returns whether they are one
/// of the two.
pub fn message(bytes: &[u8]) -> bool {
    query(bytes, Transport::Udp, UDP_ANSWER_LENGTH_MAX)
        | query(bytes, Transport::Tcp, u16::MAX)
        | response(bytes)
}

fn query(bytes: &[u8], transport: Transport, length_max: u16) -> bool {
    let Some(parsed) = parse(bytes, transport) else {
        return false;
    };

    let mut sent = Vec::new();
    let summary = match &parsed {
        Ok(request) => request.respond(AUTHORITY.answer(&request.question), &mut sent),
        Err(fault) => fault.respond(&mut sent),
    };
    let summary = summary.expect("every query has a response");

    assert!(
        sent.len() <= length_max.into(),
        "the response must fit its transport"
    );
    assert_eq!(sent[..2], bytes[..2], "the response must repeat the ID");
    assert!(
        parse(&sent, transport).is_none(),
        "a response must not get a response"
    );

    let decoded = Message::from_vec(&sent).expect("a client can decode the response");
    assert_eq!(decoded.metadata.truncation, summary.is_truncated);

    let Ok(request) = parsed else { return false };
    assert!(
        fits(bytes, request.question_end, &sent),
        "the response must repeat the question"
    );
    assert!(decoded.answers.is_empty() || AUTHORITY.is_ours(&request.question.name));
    true
}

/// The server follows aliases through upstreams, and writes their records into its own response.
fn response(bytes: &[u8]) -> bool {
    let Ok(message) = Message::from_vec(bytes) else {
        return false;
    };
    let Some(question) = message.queries.first() else {
        return false;
    };

    // The DNS server of `hopmesh-wire` looks for private addresses in reverse names.
    let _may_be_no_address = question.name.parse_arpa_name();

    let Some(request) = Request::new(question, Transport::Udp) else {
        return false;
    };
    if !fits(&request.bytes, request.question_end, bytes) || is_upstream_failure(bytes) {
        return false;
    }
    assert_eq!(message.metadata.message_type, MessageType::Response);

    let mut answer = AUTHORITY.answer(question);
    answer.answers = message.answers;
    answer.authorities = message.authorities;
    let mut sent = Vec::new();
    if request.respond(answer, &mut sent).is_ok() {
        assert!(sent.len() <= UDP_ANSWER_LENGTH_MAX.into());
    }
    true
}
