//! Pings BitTorrent DHT nodes (BEP 5) from our own data socket. The response contains the socket's
//! public address (BEP 42, `ip`).
//!
//! Any of millions of nodes can respond, so even a network without an anchor has a replacement for
//! STUN. This module supports only the ping and its response. The address in a response is an
//! unverified claim; callers must wait until several nodes agree.

use crate::Candidate;
use crate::bencode::Value;

/// Length of a transaction id in bytes. Our pings use random ids, so an off-path attacker cannot
/// forge a response.
pub const TRANSACTION_LENGTH: usize = 4;
/// Length of a DHT node id in bytes. A random id is sufficient for a ping.
pub const NODE_ID_LENGTH: usize = 20;
/// Maximum length of a response in bytes; real responses have about 70.
pub const ANSWER_LENGTH_MAX: usize = 512;
/// Maximum number of nested lists and dictionaries in a response. Real responses have two.
const DEPTH_MAX: usize = 5;

/// Encodes a ping. It is marked read-only (BEP 43), so that the receiver does not add our data
/// socket to its routing table.
#[must_use]
pub fn write_ping(transaction: [u8; TRANSACTION_LENGTH], id: &[u8; NODE_ID_LENGTH]) -> Vec<u8> {
    let parts: [&[u8]; 5] = [
        b"d1:ad2:id20:",
        id,
        b"e1:q4:ping2:roi1e1:t4:",
        &transaction,
        b"1:y1:qe",
    ];
    parts.concat()
}

/// The response to a ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PingAnswer {
    /// The transaction id of the ping.
    pub transaction: [u8; TRANSACTION_LENGTH],
    /// Our address as the responder sees it.
    pub observed: Candidate,
}

impl PingAnswer {
    /// Parses a response. Returns `None` for anything else, and for responses without our public
    /// address. Accepts arbitrary input.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let message = Value(bytes);
        if bytes.len() > ANSWER_LENGTH_MAX
            || !message.is_canonical(DEPTH_MAX)
            || message.field("y")?.bytes()? != b"r"
        {
            return None;
        }
        let _responder: [u8; NODE_ID_LENGTH] = message.field("r")?.field("id")?.array()?;
        Some(Self {
            transaction: message.field("t")?.array()?,
            observed: Candidate::from_compact(message.field("ip")?.bytes()?)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &[u8; 20] = b"abcdefghij0123456789";

    fn observed(bytes: &[u8]) -> Option<String> {
        PingAnswer::parse(bytes).map(|answer| answer.observed.to_string())
    }

    fn answer(ip: &[u8]) -> Vec<u8> {
        let parts: [&[u8]; 6] = [
            b"d2:ip",
            ip,
            b"1:rd2:id20:",
            ID,
            b"e1:t4:wxyz1:v4:LT\x01\x021:y1:",
            b"re",
        ];
        parts.concat()
    }

    #[test]
    fn a_ping_follows_the_standard_and_is_read_only() {
        let ping = write_ping(*b"aaaa", ID);
        let golden = b"d1:ad2:id20:abcdefghij0123456789e1:q4:ping2:roi1e1:t4:aaaa1:y1:qe";
        assert_eq!(ping, golden);
        assert_eq!(
            PingAnswer::parse(&ping),
            None,
            "a query must not parse as an answer"
        );
    }

    #[test]
    fn an_answer_contains_our_reflexive_address() {
        let v4 = answer(b"6:\xc0\x00\x02\x01\xa3\x5c");
        assert_eq!(observed(&v4).as_deref(), Some("192.0.2.1:41820"));
        assert_eq!(PingAnswer::parse(&v4).unwrap().transaction, *b"wxyz");
        let v6 = answer(b"18:\x20\x01\x0d\xb8\0\0\0\0\0\0\0\0\0\0\0\x01\xa3\x5c");
        assert_eq!(observed(&v6).as_deref(), Some("[2001:db8::1]:41820"));
        for ip in [
            &b"4:\xc0\x00\x02\x01"[..],
            b"6:\0\0\0\0\xa3\x5c",
            b"6:\xc0\x00\x02\x01\0\0",
            b"i5e",
            b"0:",
        ] {
            assert_eq!(observed(&answer(ip)), None, "{ip:?}");
        }
    }

    #[test]
    fn unknown_keys_are_allowed_anywhere_but_must_be_sorted() {
        let known = |more: &str| {
            let text = format!(
                "d2:ip6:AAAAAA{more}1:rd2:id20:abcdefghij01234567891:pi-7ee1:t4:aaaa1:y1:re"
            );
            PingAnswer::parse(text.as_bytes()).is_some()
        };
        for good in [
            "",
            "2:izi0e",
            "2:izli1el0:ed1:a1:bee",
            "2:izllleee",
            "2:izd1:ade1:bdee",
        ] {
            assert!(known(good), "{good}");
        }
        for bad in [
            "2:ip6:AAAAAA",
            "1:ai1e",
            "2:izi01e",
            "2:izi-0e",
            "2:izie",
            "2:izi-e",
            "2:iz02:aa",
            "2:izi1",
            "2:iz",
            "2:izllllleeeee",
            "2:izi123456789012345678901e",
            "2:izx",
            "i1ei2e",
        ] {
            assert!(!known(bad), "{bad}");
        }
    }

    #[test]
    fn incomplete_foreign_and_damaged_answers_are_refused() {
        let good = answer(b"6:\xc0\x00\x02\x01\xa3\x5c");
        for length in 0..good.len() {
            assert_eq!(
                PingAnswer::parse(&good[..length]),
                None,
                "truncated to {length}"
            );
        }
        assert_eq!(
            PingAnswer::parse(&[&good[..], b"e"].concat()),
            None,
            "trailing bytes must be rejected"
        );
        for text in [
            "d1:rd2:id20:abcdefghij0123456789e1:t4:aaaa1:y1:re",
            "d2:ip6:AAAAAA1:rde1:t4:aaaa1:y1:re",
            "d2:ip6:AAAAAA1:rd2:id19:abcdefghij012345678e1:t4:aaaa1:y1:re",
            "d2:ip6:AAAAAA1:rd2:id20:abcdefghij0123456789e1:t2:aa1:y1:re",
            "d2:ip6:AAAAAA1:rd2:id20:abcdefghij0123456789e1:t4:aaaa1:y1:ee",
            "d1:eli201e5:Errore2:ip6:AAAAAA1:t4:aaaa1:y1:ee",
            "",
            "de",
            "le",
        ] {
            assert_eq!(PingAnswer::parse(text.as_bytes()), None, "{text}");
        }
        let nested = [&vec![b'l'; 65_000][..], &vec![b'e'; 65_000]].concat();
        assert_eq!(PingAnswer::parse(&nested), None);
    }

    #[test]
    fn a_changed_byte_never_yields_an_invalid_address() {
        let good = answer(b"6:\xc0\x00\x02\x01\xa3\x5c");
        for at in 0..good.len() {
            for byte in 0..=255 {
                let mut changed = good.clone();
                changed[at] = byte;
                let parsed = PingAnswer::parse(&changed);
                assert!(parsed.is_none() || parsed.unwrap().observed.socket_address().port() != 0);
            }
        }
    }
}
