//! The DNS view of replicas: records that a program has computed, and that only the replicas of
//! this machine see.
//!
//! The node keeps them in memory, so that they still resolve while the program restarts.

use std::collections::BTreeMap;
use std::net::IpAddr;

use hickory_proto::op::Query;
use hickory_proto::rr::rdata::{CNAME, PTR, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::limits::REPLICA_TTL_S;
use super::rules::{Found, parse, text_data};

/// The domain of the names, which the internet does not have (RFC 6762). Only pointers lie outside
/// it, so a program cannot redirect other names.
const DOMAIN: &str = "local";
/// The domain of pointers.
const REVERSE_DOMAIN: &str = "in-addr.arpa";

/// Records that only the replicas of this machine see.
#[derive(Debug, Default)]
pub struct DnsView {
    /// By full name.
    records: BTreeMap<Name, Vec<RData>>,
    /// The domain that replicas search before the mesh's zone.
    search_domain: Option<Name>,
}

/// The content of a record. Names are full names.
#[derive(Debug)]
pub enum ViewData {
    /// A or AAAA.
    Address(IpAddr),
    /// CNAME.
    Alias(String),
    /// PTR.
    Pointer(String),
    /// SRV: a name and a port.
    Server(String, u16),
    /// TXT.
    Text(String),
}

impl DnsView {
    /// An empty view for replicas that search this domain before the mesh's zone. Returns `None` if
    /// the domain is invalid.
    #[must_use]
    pub fn with_search_domain(domain: &str) -> Option<Self> {
        Some(Self {
            records: BTreeMap::new(),
            search_domain: Some(parse(domain)?),
        })
    }

    /// Adds a record. Returns `None` if a name is invalid, or outside `local` or, for a pointer,
    /// `in-addr.arpa`.
    pub fn add(&mut self, name: &str, data: &ViewData) -> Option<()> {
        let domain = if matches!(data, ViewData::Pointer(_)) {
            REVERSE_DOMAIN
        } else {
            DOMAIN
        };
        let name = parse(name)?;
        parse(domain)?.zone_of(&name).then_some(())?;
        let data = match data {
            ViewData::Address(address) => RData::from(*address),
            ViewData::Alias(target) => RData::CNAME(CNAME(parse(target)?)),
            ViewData::Pointer(target) => RData::PTR(PTR(parse(target)?)),
            ViewData::Server(target, port) => RData::SRV(SRV::new(0, 1, *port, parse(target)?)),
            ViewData::Text(text) => text_data(text)?,
        };
        self.records.entry(name).or_default().push(data);
        Some(())
    }

    /// Looks up a question. Returns `None` if its name has no records.
    ///
    /// That includes a name with records below it: musl ends its search at an empty answer.
    pub(super) fn find(&self, question: &Query, mesh: &Name) -> Option<Found> {
        if self.is_ipv6_fallback(question, mesh) {
            return Some(Found::Records(vec![]));
        }

        let all = self
            .records
            .get(&question.name)
            .or_else(|| self.records.get(&with_hyphens(&question.name)?))?;
        if let Some(RData::CNAME(target)) = all.first() {
            return Some(Found::Alias(target.0.clone()));
        }
        let wanted = all
            .iter()
            .filter(|data| data.record_type() == question.query_type);
        let record =
            |data: &RData| Record::from_rdata(question.name.clone(), REPLICA_TTL_S, data.clone());
        Some(Found::Records(wanted.map(record).collect()))
    }

    /// If a name in the search domain has no IPv6 address, some resolvers continue their search in
    /// the mesh. They must not get the replicas' own addresses there, where servers often do not
    /// listen.
    fn is_ipv6_fallback(&self, question: &Query, mesh: &Name) -> bool {
        let (RecordType::AAAA, Some(domain)) = (question.query_type, &self.search_domain) else {
            return false;
        };
        if !mesh.zone_of(&question.name) {
            return false;
        }

        let relative = question
            .name
            .iter()
            .take(question.name.iter().len() - mesh.iter().len());
        let full = Name::from_labels(relative.chain(domain.iter()));
        let records = full.ok().and_then(|full| self.records.get(&full));
        records.is_some_and(|all| all.iter().any(|data| data.record_type() == RecordType::A))
    }
}

/// Our names have no underscores, so a program that asks for `my_db` means `my-db`.
fn with_hyphens(name: &Name) -> Option<Name> {
    let first = name
        .iter()
        .next()?
        .iter()
        .map(|byte| if *byte == b'_' { b'-' } else { *byte });
    name.base_name()
        .prepend_label(first.collect::<Vec<u8>>())
        .ok()
}
