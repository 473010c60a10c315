//! Decides which names may be sent to other resolvers.

use hickory_proto::rr::{DNSClass, Name, RecordType};

use crate::dns::authority::Authority;
use crate::dns::message::parse_question_of;

/// A query for a name that we are not authoritative for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::dns) enum Foreign {
    /// It may be forwarded. The number is the end of the question section, in bytes from the start of the message.
    Passes(usize),
    /// It must stay here, and gets NXDOMAIN.
    Stays,
}

/// Top-level labels that other resolvers cannot resolve: this machine (RFC 6761), the local link (RFC 6762), private
/// networks (`internal` is reserved for them), `invalid` (RFC 6761), and names outside DNS (RFC 7686, RFC 9476).
const LOCAL_TLDS: [&[u8]; 6] = [b"localhost", b"local", b"internal", b"invalid", b"onion", b"alt"];

/// Whether `request` asks for a name outside our domain, and whether it may be forwarded. Returns `None` if the name is
/// ours, or if the query is of a kind that we never answer.
///
/// Names of one label stay here: they are host names, left over from a missing search list. Only DNSSEC validators have
/// a reason to query them, for the keys of a top-level domain. Reverse names are forwarded, except those in our own
/// ranges: the host's resolver may know the addresses of its site, and must itself keep private ones from the internet
/// (RFC 6303).
///
/// The host's own queries (`is_host`) are always forwarded to the servers that it used before: its site may have names
/// of one label, or below `internal`.
pub(in crate::dns) fn foreign(request: &[u8], authority: &Authority, is_host: bool) -> Option<Foreign> {
    let (question, end) = parse_question_of(request)?;
    let is_answered = question.query_class == DNSClass::IN
        && ![RecordType::AXFR, RecordType::IXFR].contains(&question.query_type);
    if !is_answered || authority.is_ours(&question.name) {
        return None;
    }
    let is_key = [RecordType::DS, RecordType::DNSKEY].contains(&question.query_type);
    Some(if is_host || may_leave(&question.name, is_key) { Foreign::Passes(end) } else { Foreign::Stays })
}

fn may_leave(name: &Name, is_key: bool) -> bool {
    let Some(last) = name.iter().next_back() else { return true };
    let stays = LOCAL_TLDS.iter().any(|staying| last.eq_ignore_ascii_case(staying));
    !stays && (name.iter().len() > 1 || is_key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_non_local_names_may_be_forwarded() {
        let leaves = |text: &str| may_leave(&Name::from_ascii(text).unwrap(), false);
        for outer in
            ["example.org.", "www.example.org.", "internal.example.", "9.1.168.192.in-addr.arpa.", "a.lan."]
        {
            assert!(leaves(outer), "{outer}");
        }
        for inner in [
            "printer.",
            "LOCALHOST.",
            "a.localhost.",
            "nas.Local.",
            "web.other.internal.",
            "x.onion.",
            "com.",
        ] {
            assert!(!leaves(inner), "{inner}");
        }
        assert!(may_leave(&Name::from_ascii("com.").unwrap(), true) && leaves("."));
        assert!(!may_leave(&Name::from_ascii("internal.").unwrap(), true));
    }
}
