//! The admins' records and name servers that apply on this machine.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use hickory_proto::op::Query;
use hickory_proto::rr::rdata::{CNAME, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use policy::dns::{DomainName, Value};

use super::limits::{NODE_TTL_S, TXT_STRING_LENGTH_MAX};

/// Labels with which browsers and Windows look for a proxy or a tunnel. No entry applies to a name
/// with one.
const DISCOVERY_LABELS: [&[u8]; 2] = [b"wpad", b"isatap"];

/// Records and name servers by full name.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    records: BTreeMap<Name, Vec<RData>>,
    servers: BTreeMap<Name, Servers>,
    /// The names that the node needs to reach the mesh. No entry applies to them.
    exempt: Vec<Name>,
}

/// The name servers of a domain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Servers {
    /// Other machines, in order.
    Mesh(Vec<SocketAddr>),
    /// This machine is one of them. Its own queries may come from that server, so they must go to
    /// the usual upstreams.
    ThisMachine,
}

/// What the records say about a question.
pub(super) enum Found {
    /// The records of the requested type; none if the name has only others.
    Records(Vec<Record>),
    /// The target of an alias.
    Alias(Name),
}

/// The data of a TXT record. `None` if the text is too long for one.
pub(super) fn text_data(text: &str) -> Option<RData> {
    let strings = text.as_bytes().chunks(TXT_STRING_LENGTH_MAX);
    TXT::try_new(strings).ok().map(RData::TXT)
}

impl Rules {
    /// Adds a record. Returns `false` if a name is too long below `zone`.
    pub(crate) fn add_record(&mut self, name: &DomainName, value: &Value, zone: &str) -> bool {
        let data = match value {
            Value::A(address) => Some(RData::A((*address).into())),
            Value::Aaaa(address) => Some(RData::AAAA((*address).into())),
            Value::Cname(target) => {
                parse(&target.full(zone)).map(|target| RData::CNAME(CNAME(target)))
            }
            Value::Txt(text) => text_data(text),
        };
        let Some((name, data)) = parse(&name.full(zone)).zip(data) else {
            return false;
        };
        self.records.entry(name).or_default().push(data);
        true
    }

    /// Sets the servers of a domain, which is empty for all names.
    pub(crate) fn set_servers(&mut self, domain: &str, servers: Servers) {
        self.servers
            .extend(parse(domain).map(|domain| (domain, servers)));
    }

    /// Makes a host name resolve as it would without any entry.
    pub(crate) fn exempt(&mut self, host: &str) {
        self.exempt.extend(parse(host));
    }

    /// Whether the host's resolver may send us this name because of an entry, even one that does
    /// not apply to it.
    pub(super) fn attracts(&self, name: &Name) -> bool {
        self.servers
            .keys()
            .chain(self.records.keys())
            .any(|domain| domain.zone_of(name))
    }

    /// Whether entries may apply to a name outside the zone.
    pub(super) fn may_apply(&self, name: &Name) -> bool {
        let is_discovery = |label: &[u8]| {
            DISCOVERY_LABELS
                .iter()
                .any(|it| it.eq_ignore_ascii_case(label))
        };
        !name.iter().any(is_discovery) && !self.exempt.contains(name)
    }

    /// Whether an entry applies to a name outside the zone.
    pub(super) fn applies_to(&self, name: &Name) -> bool {
        self.attracts(name) && self.may_apply(name)
    }

    /// Whether this name, or one below it, has records.
    pub(super) fn has_records_below(&self, name: &Name) -> bool {
        self.records
            .range(name..)
            .next()
            .is_some_and(|(first, _)| name.zone_of(first))
    }

    /// Looks up a question. Returns `None` if the records say nothing about it.
    pub(super) fn find(&self, question: &Query) -> Option<Found> {
        let all = self.records.get(&question.name)?;
        if let Some(RData::CNAME(target)) = all.first() {
            return Some(Found::Alias(target.0.clone()));
        }
        let wanted = all
            .iter()
            .filter(|data| data.record_type() == question.query_type);
        let records: Vec<Record> = wanted
            .map(|data| Record::from_rdata(question.name.clone(), NODE_TTL_S, data.clone()))
            .collect();
        // An address hides all addresses that the name has elsewhere, including the hints in HTTPS
        // records.
        let hides = all.iter().any(|data| data.record_type().is_ip_addr())
            && (question.query_type.is_ip_addr() || question.query_type == RecordType::HTTPS);
        (hides || !records.is_empty()).then_some(Found::Records(records))
    }

    /// The longest domain with servers that contains `name`.
    pub(super) fn servers_of(&self, name: &Name) -> Option<(&Name, &Servers)> {
        self.servers
            .iter()
            .filter(|(domain, _)| domain.zone_of(name))
            .max_by_key(|(domain, _)| domain.iter().len())
    }
}

/// Parses labels that dots separate. Without any, the name is the root.
pub(super) fn parse(text: &str) -> Option<Name> {
    Name::from_labels(
        text.split('.')
            .filter(|label| !label.is_empty())
            .map(str::as_bytes),
    )
    .ok()
}
