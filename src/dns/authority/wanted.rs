//! The record types of queries, reduced to those that make a difference here.

use hickory_proto::rr::RecordType;

/// The requested record type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    A,
    Aaaa,
    Ns,
    Ptr,
    Soa,
    Srv,
    Txt,
    /// Type ANY.
    Any,
    /// A zone transfer (AXFR, IXFR).
    Transfer,
    /// A type that no name here has records of.
    Other,
}

const KNOWN: [(RecordType, Wanted); 10] = [
    (RecordType::A, Wanted::A),
    (RecordType::AAAA, Wanted::Aaaa),
    (RecordType::NS, Wanted::Ns),
    (RecordType::PTR, Wanted::Ptr),
    (RecordType::SOA, Wanted::Soa),
    (RecordType::SRV, Wanted::Srv),
    (RecordType::TXT, Wanted::Txt),
    (RecordType::ANY, Wanted::Any),
    (RecordType::AXFR, Wanted::Transfer),
    (RecordType::IXFR, Wanted::Transfer),
];

impl From<RecordType> for Wanted {
    fn from(kind: RecordType) -> Self {
        KNOWN.iter().find(|(known, _)| *known == kind).map_or(Self::Other, |(_, wanted)| *wanted)
    }
}
