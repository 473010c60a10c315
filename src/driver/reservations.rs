//! Names that programs reserve for the hosts of their replicas.
//!
//! A program requests a name in a record below `NAMESPACE/.reserve/`. So every node knows the request, also one without that
//! program: its DNS server must know which instances count.

mod version_0_2;

use overlay::{AppRecord, AppRecords, NameReservation};
use serde::Deserialize;
use wire::record::AppRecordName;

pub(super) use version_0_2::leasing_namespace as leasing_namespace_in_0_2;

use super::guest_leases::LEASED;

/// The folder of requests in each namespace.
const RESERVE: &str = ".reserve/";

/// The value of a request, in JSON. The fields are those of [`NameReservation`].
#[derive(Deserialize)]
struct Request {
    name: String,
    #[serde(default)]
    has_replicas: bool,
    #[serde(default)]
    generation: u64,
    #[serde(default)]
    is_deleted: bool,
}

/// Whether nodes act on the record with this name.
#[must_use]
pub fn is_read_by_node(name: &AppRecordName) -> bool {
    [RESERVE, LEASED]
        .iter()
        .any(|folder| namespace_with(folder, name.as_str()).is_some())
}

/// The namespace of a record that lies in this folder of it.
pub(super) fn namespace_with<'a>(folder: &str, name: &'a str) -> Option<&'a str> {
    let (namespace, rest) = name.split_once('/')?;
    rest.starts_with(folder).then_some(namespace)
}

/// The requests of all nodes. Malformed ones are ignored.
pub(super) fn requests(records: &AppRecords) -> Vec<NameReservation> {
    let current = records.with_prefix("").iter().filter_map(request);
    current.chain(version_0_2::requests(records)).collect()
}

fn request(record: &AppRecord) -> Option<NameReservation> {
    namespace_with(RESERVE, record.name())?;
    let Request {
        name,
        has_replicas,
        generation,
        is_deleted,
    } = serde_json::from_slice(record.value()).ok()?;
    Some(NameReservation {
        name: name.parse().ok()?,
        has_replicas,
        publisher: record.owner(),
        generation,
        is_deleted,
    })
}
