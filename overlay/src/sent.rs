//! Counts the datagrams that the Node itself sends, by kind, to explain the traffic of an idle
//! node.
//!
//! Data packets and relayed datagrams are not included, because workers send them.

use std::collections::BTreeMap;
use wire::control::Message;
use wire::datagram::Datagram;

/// Datagrams of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counter {
    /// Number of datagrams.
    pub datagrams: u64,
    /// Bytes of UDP payload, including circuit labels.
    pub bytes: u64,
}

/// Datagrams by kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrafficStats {
    kinds: BTreeMap<&'static str, Counter>,
    /// Total bytes.
    pub bytes: u64,
}

impl TrafficStats {
    pub(crate) fn note(&mut self, kind: &'static str, length: usize) {
        self.bytes += length as u64;
        let counter = self.kinds.entry(kind).or_default();
        counter.datagrams += 1;
        counter.bytes += length as u64;
    }

    /// All kinds, in alphabetical order.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, Counter)> {
        self.kinds.iter().map(|(kind, counter)| (*kind, *counter))
    }
}

/// Handshakes that resulted in a session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Handshakes {
    /// Initiations of ours to which a peer responded.
    pub initiated: u64,
    /// Initiations of peers to which we responded. Only the peer's first datagram proves that the
    /// response arrived.
    pub answered: u64,
}

/// The kind of a control message.
pub(crate) fn kind_of(message: &Message) -> &'static str {
    match message {
        Message::Ping { .. } => "ping",
        Message::Pong { .. } => "pong",
        Message::Have { .. } => "have",
        Message::Want { .. } => "want",
        Message::Record { .. } => "record",
        Message::Close => "close",
        Message::Rest { .. } => "rest",
        Message::CircuitOpen { .. }
        | Message::CircuitOpened { .. }
        | Message::CircuitClosed { .. } => "circuit",
        Message::PunchRequest { .. } => "punch_request",
        Message::DialBack { .. } | Message::OtherPort { .. } => "dial_back",
        Message::Legacy(_) => "legacy",
        Message::Enrolment { .. } => "enrolment",
        Message::View(_) => "view",
        Message::Epoch(_) => "epoch",
        Message::Gossip(_) => "gossip",
        Message::Digests { .. } => "digests",
        Message::Find { .. } => "find",
        Message::Found { .. } => "found",
        Message::Measure { .. } => "measure",
        Message::Measured { .. } => "measured",
        Message::EncapsulationKey { .. } | Message::Ciphertext { .. } => "key_exchange",
        Message::Observed { .. } => "observed",
        Message::Stalled => "stalled",
        Message::Combine => "combine",
        Message::Duplicate => "duplicate",
        Message::Rename { .. } => "rename",
        Message::Certificate(_) => "certificate",
        Message::Ledger(_) => "ledger",
        Message::User(_) => "user",
        Message::Locate { .. } => "locate",
        Message::WantCredential | Message::Credential { .. } => "credential",
    }
}

/// The kind of any other datagram.
pub(crate) fn kind_of_datagram(bytes: &[u8]) -> &'static str {
    match Datagram::parse(bytes) {
        Some(Datagram::Initiation(_)) => "initiation",
        Some(Datagram::Response(_)) => "response",
        Some(Datagram::CookieReply(_)) => "cookie_reply",
        Some(Datagram::Enrolment(_)) => "enrolment",
        Some(Datagram::AddressRecord(_)) => "address_record",
        Some(_) | None => "other",
    }
}
