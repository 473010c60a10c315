//! STUN (RFC 8489): answers Binding requests that arrive on the node's own port, and reads the
//! responses to our own.
//!
//! Requests are unauthenticated and their source may be forged. Therefore:
//!
//! * Only Binding requests are answered, only to valid addresses, and only within a [`budget`]. All
//!   other messages cost a few comparisons and no allocation.
//! * The response contains only XOR-MAPPED-ADDRESS: 32 bytes for IPv4, 44 for IPv6. It must not
//!   exceed half the size of the request, including the IP and UDP headers. Requests shorter than
//!   92 or 136 bytes therefore get no response. Our own are long enough.
//! * A request with unknown mandatory attributes gets error 420, as the RFC requires, without a
//!   reason phrase and within the same limits.
//!
//! This module must never trust a request, or store anything about it except for a count.

use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use node::stun::{HEADER_LENGTH, is_request};
pub use node::stun::{request, response_transaction};
use stun_rs::attributes::stun::{ErrorCode, UnknownAttributes, XorMappedAddress};
use stun_rs::methods::BINDING;
use stun_rs::{
    MessageClass, MessageDecoder, MessageEncoder, StunAttribute, StunMessage, StunMessageBuilder,
};
use wire::limiter::PrefixLimiter;

use crate::limits::{RESPONSE_LIMITS, STUN_REQUEST_LENGTH_MAX, STUN_UNKNOWN_MAX};

/// Attribute types below this value are mandatory to understand (RFC 8489 section 14).
const OPTIONAL_FROM: u16 = 0x8000;
/// Maximum length of a response, in bytes: an error with a full list of attributes, or an IPv6
/// address.
const ANSWER_LENGTH_MAX: usize = 64;
/// Length of a success response with an IPv4 address, in bytes.
const ANSWER_LENGTH_V4: usize = HEADER_LENGTH + 12;
/// Length of a success response with an IPv6 address, in bytes.
const ANSWER_LENGTH_V6: usize = HEADER_LENGTH + 24;

/// A full budget for responses to unauthenticated senders.
#[must_use]
pub fn budget() -> PrefixLimiter {
    PrefixLimiter::new(RESPONSE_LIMITS, platform::entropy::seed())
}

/// The response to a Binding request from `from`. Send it there from the socket that received the
/// request. Returns `None` if the datagram is not a valid request or the budget is used up.
#[must_use]
pub fn answer(
    datagram: &[u8],
    from: SocketAddr,
    budget: &mut PrefixLimiter,
    now: Instant,
) -> Option<Vec<u8>> {
    let from = SocketAddr::new(from.ip().to_canonical(), from.port());
    if !is_whole_request(datagram) || !is_possible(from) {
        return None;
    }

    // The source may be forged, so a response must not amplify the request.
    let shortest = if from.is_ipv4() {
        ANSWER_LENGTH_V4
    } else {
        ANSWER_LENGTH_V6
    };
    if !is_within_half(shortest, datagram, from) || !budget.take(from.ip(), now) {
        return None;
    }

    let (request, _) = MessageDecoder::default().decode(datagram).ok()?;
    let unknown = request
        .attributes()
        .iter()
        .filter_map(not_understood)
        .take(STUN_UNKNOWN_MAX);
    let unknown = unknown.fold(UnknownAttributes::default(), |mut list, attribute| {
        list.add(attribute);
        list
    });

    let transaction = *request.transaction_id();
    if unknown.is_empty() {
        let answer = StunMessageBuilder::new(BINDING, MessageClass::SuccessResponse)
            .with_transaction_id(transaction)
            .with_attribute(XorMappedAddress::from(from));
        return encode(&answer.build());
    }

    // 420 is "Unknown Attribute" (RFC 8489 section 14.8).
    let error = stun_rs::ErrorCode::new(420, "").expect("420 is a code");
    let answer = StunMessageBuilder::new(BINDING, MessageClass::ErrorResponse)
        .with_transaction_id(transaction)
        .with_attribute(ErrorCode::new(error))
        .with_attribute(unknown);
    encode(&answer.build()).filter(|answer| is_within_half(answer.len(), datagram, from))
}

/// Whether a response of this length is at most half as large as its request on the wire. This
/// makes us useless for amplification attacks.
fn is_within_half(answer: usize, request: &[u8], from: SocketAddr) -> bool {
    let headers = if from.is_ipv4() { 20 + 8 } else { 40 + 8 };
    2 * (answer + headers) <= request.len() + headers
}

/// The address at which a server sees us. Returns `None` unless this is a success response to
/// `transaction`.
#[must_use]
pub fn parse_response(datagram: &[u8], transaction: [u8; 12]) -> Option<SocketAddr> {
    if response_transaction(datagram)? != transaction {
        return None;
    }
    let (response, _) = MessageDecoder::default().decode(datagram).ok()?;
    if response.method() != BINDING || response.class() != MessageClass::SuccessResponse {
        return None;
    }
    let address = response
        .get::<XorMappedAddress>()?
        .as_xor_mapped_address()
        .ok()?;
    let address = *address.socket_address();
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    is_possible(address).then_some(address)
}

/// Checks a request as far as possible without decoding it.
fn is_whole_request(datagram: &[u8]) -> bool {
    is_request(datagram) && datagram.len() <= STUN_REQUEST_LENGTH_MAX
}

/// Whether this can be the address and port of a single host.
fn is_possible(address: SocketAddr) -> bool {
    let broadcast = matches!(address.ip(), IpAddr::V4(ip) if ip.is_broadcast());
    address.port() != 0
        && !address.ip().is_unspecified()
        && !address.ip().is_multicast()
        && !broadcast
}

fn not_understood(attribute: &StunAttribute) -> Option<u16> {
    let kind = attribute.attribute_type().as_u16();
    (matches!(attribute, StunAttribute::Unknown(_)) && kind < OPTIONAL_FROM).then_some(kind)
}

fn encode(message: &StunMessage) -> Option<Vec<u8>> {
    let mut bytes = vec![0; ANSWER_LENGTH_MAX];
    let length = MessageEncoder::default().encode(&mut bytes, message).ok()?;
    bytes.truncate(length);
    Some(bytes)
}

#[cfg(test)]
mod tests;
