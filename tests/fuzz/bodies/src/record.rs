//! Fuzzes records. A verified record keeps its bytes, and its content signs to the same record
//! again.

use crate::world;
use std::collections::BTreeMap;
use wire::record::{
    APP_RECORD_LENGTH_MAX, Body, CANDIDATES_MAX, Content, InviteNote, LABELS_MAX, LINKS_MAX, Lease,
    NAME_LENGTH_MAX, RECORD_LENGTH_MAX, ROUTE_OFFERS_MAX, SHARED_NODES_MAX, TTL_S_MAX,
};
use wire::service::Sharing;
use wire::{Kind, Record};

pub(crate) fn record(bytes: &[u8]) -> bool {
    let Ok(record) = Record::verify(bytes) else {
        return false;
    };
    assert_eq!(record.bytes(), bytes);
    assert!(bytes.len() <= RECORD_LENGTH_MAX);
    assert!(
        record.body().name.len() <= NAME_LENGTH_MAX && record.body().labels.len() <= LABELS_MAX
    );
    assert_eq!(record.key().owner, record.body().owner);
    judge(&record);
    true
}

/// Uses the first byte to choose kind, owner and name. The rest is signed as the payload, so that
/// the fuzzer also reaches the code behind the signature check.
pub(crate) fn content(bytes: &[u8]) -> bool {
    let Some((choice, payload)) = bytes.split_first() else {
        return false;
    };
    let kind = kind_of(*choice);
    let key = match choice & 4 {
        0 => world::admin(),
        _ => world::member(),
    };
    let name = match choice & 24 {
        _ if kind == Kind::InviteNote => wire::cbor::decode::<InviteNote>(payload)
            .map(|note| note.invite.to_string())
            .unwrap_or_default(),
        24 if kind == Kind::Sightings => "0".to_owned(),
        0 => String::new(),
        8 => world::node(&world::admin()).to_string(),
        24 if kind == Kind::Reservation => "replicas/reserve/x".to_owned(),
        24 if kind.is_of_application() => "web/x".to_owned(),
        24 => "web".to_owned(),
        _ => world::node(&world::member()).to_string(),
    };
    let ttl_s = match kind.tombstone_s() {
        Some(tombstone_s) if payload.is_empty() => tombstone_s,
        Some(_) if matches!(kind.rules().life, wire::record::Validity::Leased(_)) => TTL_S_MAX,
        Some(_) | None => 0,
    };
    let body = Body {
        kind,
        owner: world::node(&key),
        name,
        sequence: 1,
        not_before_s: world::NOT_BEFORE_S,
        ttl_s,
        labels: BTreeMap::new(),
        payload: payload.to_vec().into(),
        revision: (kind < Kind::InviteNote).then_some(wire::Revision::LOWEST),
    };
    let Ok(record) = Record::sign(body, &key) else {
        assert!(
            payload.len() > RECORD_LENGTH_MAX - 300,
            "signing may only fail for an oversized payload"
        );
        return false;
    };
    let Some(content) = judge(&record) else {
        return false;
    };
    let is_by_root = matches!(
        content,
        Content::MachineReport {
            has_root_key: true,
            ..
        }
    );
    let root = is_by_root.then(world::root);
    let lease = Lease {
        sequence: 1,
        not_before_s: world::NOT_BEFORE_S,
        ttl_s,
        labels: BTreeMap::new(),
    };
    let again = if kind.can_be_withdrawn() {
        content.sign_lease(lease, &key)
    } else {
        content.sign(1, world::NOT_BEFORE_S, &key, root.as_ref())
    };
    assert_eq!(
        again,
        Ok(record),
        "the content must have exactly one encoding"
    );
    true
}

fn kind_of(choice: u8) -> Kind {
    match choice & 99 {
        _ if choice & 227 == 128 => Kind::MachineReport,
        _ if choice & 227 == 129 => Kind::Sightings,
        _ if choice & 227 == 193 => Kind::Endpoints,
        _ if choice & 227 == 194 => Kind::ForwardingFaults,
        _ if choice & 227 == 195 => Kind::InviteNote,
        _ if choice & 227 == 224 => Kind::Reservation,
        _ if choice & 227 == 225 => Kind::Lighthouse,
        _ if choice & 227 == 226 => Kind::Ipv4Only,
        98.. => Kind::Routes,
        96.. => Kind::Guest,
        67 => Kind::AppRecord,
        66 => Kind::AppLease,
        65 => Kind::PolicyReport,
        64.. => Kind::Attestation,
        32 => Kind::Service,
        33 => Kind::Claim,
        0 => Kind::Member,
        _ => Kind::LinkState,
    }
}

fn judge(record: &Record) -> Option<Content> {
    let content = record.content(&world::network()).ok()?;
    let owner = record.body().owner;
    match &content {
        Content::Member { chain, candidates } => {
            assert!(chain.claims().node == owner && candidates.len() <= CANDIDATES_MAX);
        }
        Content::LinkState { node, state } => {
            assert!(*node == owner && state.links.len() <= LINKS_MAX && state.links.is_sorted());
        }
        Content::Service { node, port, .. } => assert!(*node == owner && *port != 0),
        Content::Claim { node, sharing, .. } => {
            let listed = if let Sharing::Nodes(nodes) = sharing {
                nodes.len()
            } else {
                1
            };
            assert!(*node == owner && (1..=SHARED_NODES_MAX).contains(&listed));
        }
        Content::Attestation { by, .. } | Content::InviteNote { by, .. } => assert!(*by == owner),
        Content::Guest { host, .. } => assert!(*host == owner),
        Content::Routes { node, offers } => {
            assert!(*node == owner && offers.len() <= ROUTE_OFFERS_MAX);
            assert!(
                offers.iter().all(|offer| offer.prefix.prefix_len() > 0),
                "the default route must be rejected"
            );
        }
        Content::AppRecord {
            node, name, value, ..
        } => {
            assert!(*node == owner && name.as_str().len() + value.len() <= APP_RECORD_LENGTH_MAX);
            assert_eq!(record.app_value(), value);
        }
        Content::Withdrawn { key } => assert!(key.owner == owner && key.kind.can_be_withdrawn()),
        Content::PolicyReport { node, report } => {
            assert!(*node == owner && report.versions.len() <= wire::record::REPORTED_VERSIONS_MAX);
        }
        Content::MachineReport { node, report, .. } => {
            assert!(
                *node == owner
                    && report
                        .system()
                        .bytes()
                        .all(|byte| (b' '..=b'~').contains(&byte))
            );
        }
        Content::Lighthouse { node, .. } | Content::Ipv4Only { node, .. } => {
            assert!(*node == owner)
        }
        Content::Endpoints { node, endpoints } => {
            assert!(*node == owner && endpoints.len() <= wire::endpoint::ENDPOINTS_MAX);
        }
        Content::ForwardingFaults { node, faults } => {
            assert!(*node == owner && faults.len() <= ROUTE_OFFERS_MAX)
        }
        Content::Sightings {
            node, sightings, ..
        } => {
            assert!(*node == owner && sightings.len() <= wire::record::PAGE_SIGHTINGS_MAX);
        }
    }
    Some(content)
}
