//! The names of Kubernetes Services. `hopmesh-work` computes them, and only the replicas of this machine see them.
//!
//! The node keeps them in memory, so that they still resolve while the agent restarts.

use std::collections::BTreeMap;
use std::net::IpAddr;

use hickory_proto::op::Query;
use hickory_proto::rr::rdata::{CNAME, PTR, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::limits::{REPLICA_TTL_S, TXT_STRING_LENGTH_MAX};
use super::rules::{Found, parse};

/// The domain of the names. Only pointers lie outside it, so a program cannot redirect mesh or internet names.
const DOMAIN: &str = "cluster.local";
/// The domain of the namespace whose replicas also search the mesh.
const DEFAULT_SERVICES: &str = "default.svc.cluster.local";
/// The domain of pointers.
const REVERSE_DOMAIN: &str = "in-addr.arpa";

/// Records by full name.
#[derive(Debug, Default)]
pub struct ClusterNames(BTreeMap<Name, Vec<RData>>);

/// The content of a record. Names are full names.
#[derive(Debug)]
pub enum ClusterData {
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

impl ClusterNames {
    /// Adds a record. Returns `None` if a name is invalid, or outside `cluster.local` or, for a pointer, `in-addr.arpa`.
    pub fn add(&mut self, name: &str, data: &ClusterData) -> Option<()> {
        let domain = if matches!(data, ClusterData::Pointer(_)) { REVERSE_DOMAIN } else { DOMAIN };
        let name = parse(name)?;
        parse(domain)?.zone_of(&name).then_some(())?;
        let data = match data {
            ClusterData::Address(address) => RData::from(*address),
            ClusterData::Alias(target) => RData::CNAME(CNAME(parse(target)?)),
            ClusterData::Pointer(target) => RData::PTR(PTR(parse(target)?)),
            ClusterData::Server(target, port) => RData::SRV(SRV::new(0, 1, *port, parse(target)?)),
            ClusterData::Text(text) => {
                RData::TXT(TXT::from_bytes(text.as_bytes().chunks(TXT_STRING_LENGTH_MAX).collect()))
            }
        };
        self.0.entry(name).or_default().push(data);
        Some(())
    }

    /// Looks up a question. Returns `None` if its name has no records.
    ///
    /// That includes the name of a namespace, although names below it exist: musl ends its search at an empty answer.
    pub(super) fn find(&self, question: &Query, mesh: &Name) -> Option<Found> {
        if self.is_ipv6_fallback(question, mesh) {
            return Some(Found::Records(vec![]));
        }
        let all = self.0.get(&question.name).or_else(|| self.0.get(&with_hyphens(&question.name)?))?;
        if let Some(RData::CNAME(target)) = all.first() {
            return Some(Found::Alias(target.0.clone()));
        }
        let wanted = all.iter().filter(|data| data.record_type() == question.query_type);
        let record = |data: &RData| Record::from_rdata(question.name.clone(), REPLICA_TTL_S, data.clone());
        Some(Found::Records(wanted.map(record).collect()))
    }

    /// Services have no IPv6 address, and some resolvers then continue their search in the mesh. They must not get the
    /// pods' own addresses there, where servers often do not listen.
    fn is_ipv6_fallback(&self, question: &Query, mesh: &Name) -> bool {
        if question.query_type != RecordType::AAAA || !mesh.zone_of(&question.name) {
            return false;
        }
        let relative = question.name.iter().take(question.name.iter().len() - mesh.iter().len());
        let full = Name::from_labels(relative.chain(DEFAULT_SERVICES.split('.').map(str::as_bytes)));
        let records = full.ok().and_then(|full| self.0.get(&full));
        records.is_some_and(|all| all.iter().any(|data| data.record_type() == RecordType::A))
    }
}

/// The services of a Compose file may have names such as `my_db`, which is `my-db` in Hopmesh.
fn with_hyphens(name: &Name) -> Option<Name> {
    let first = name.iter().next()?.iter().map(|byte| if *byte == b'_' { b'-' } else { *byte });
    name.base_name().prepend_label(first.collect::<Vec<u8>>()).ok()
}
