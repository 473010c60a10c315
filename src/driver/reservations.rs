//! Names that programs reserve for the hosts of their replicas.
//!
//! A program requests a name in a record below `replicas/reserve/`. So every node knows the
//! request, also one without that program: its DNS server must know which instances count.

use node::{AppRecord, AppRecords, NameReservation};
use serde::Deserialize;
use wire::record::RESERVATION_PREFIX;

/// The value of a request, in JSON. The fields are those of [`NameReservation`].
#[derive(Deserialize)]
struct Request {
    name: String,
    #[serde(default)]
    has_replicas: bool,
    #[serde(default)]
    sets: Vec<String>,
    #[serde(default)]
    generation: u64,
    #[serde(default)]
    is_deleted: bool,
}

/// The requests of all nodes. Malformed ones are ignored.
pub(super) fn requests(records: &AppRecords) -> Vec<NameReservation> {
    let current = records
        .with_prefix(RESERVATION_PREFIX)
        .iter()
        .filter_map(request);
    current.collect()
}

fn request(record: &AppRecord) -> Option<NameReservation> {
    let Request {
        name,
        has_replicas,
        sets,
        generation,
        is_deleted,
    } = serde_json::from_slice(record.value()).ok()?;
    Some(NameReservation {
        name: name.parse().ok()?,
        has_replicas,
        sets: Some(sets.iter().filter_map(|set| set.parse().ok()).collect()),
        publisher: record.owner(),
        generation,
        is_deleted,
    })
}
