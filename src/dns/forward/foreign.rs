//! Decides which names may be sent to other resolvers.

use hickory_proto::op::Query;
use hickory_proto::rr::RecordType;

/// Top-level labels that other resolvers cannot resolve: this machine (RFC 6761), the local link
/// (RFC 6762), private networks (`internal` is reserved for them), `invalid` (RFC 6761), and names
/// outside DNS (RFC 7686, RFC 9476).
const LOCAL_TLDS: [&[u8]; 6] = [
    b"localhost",
    b"local",
    b"internal",
    b"invalid",
    b"onion",
    b"alt",
];

/// Whether a question about a name outside our domain may be forwarded. If not, it gets NXDOMAIN.
///
/// Names of one label stay here: they are host names, left over from a missing search list. Only
/// DNSSEC validators have a reason to query them, for the keys of a top-level domain. Reverse names
/// are forwarded, except those in our own ranges: the host's resolver may know the addresses of its
/// site, and must itself keep private ones from the internet (RFC 6303).
pub(in crate::dns) fn may_leave(question: &Query) -> bool {
    let name = &question.name;
    let is_key = matches!(question.query_type, RecordType::DS | RecordType::DNSKEY);
    let Some(last) = name.iter().next_back() else {
        return true;
    };
    let stays = LOCAL_TLDS
        .iter()
        .any(|staying| last.eq_ignore_ascii_case(staying));
    !stays && (name.iter().len() > 1 || is_key)
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::Name;

    use super::*;

    #[test]
    fn only_non_local_names_may_be_forwarded() {
        let query = |text: &str, kind| Query::query(Name::from_ascii(text).unwrap(), kind);
        let leaves = |text: &str| may_leave(&query(text, RecordType::A));
        for outer in [
            "example.org.",
            "www.example.org.",
            "internal.example.",
            "9.1.168.192.in-addr.arpa.",
            "a.lan.",
        ] {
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
        assert!(may_leave(&query("com.", RecordType::DS)) && leaves("."));
        assert!(!may_leave(&query("internal.", RecordType::DS)));
    }
}
