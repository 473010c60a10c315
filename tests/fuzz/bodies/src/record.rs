//! Fuzzes records. A verified record keeps its bytes, and its content signs to the same record
//! again.

use crate::world;
use std::collections::BTreeMap;
use wire::record::{
    APP_RECORD_LENGTH_MAX, Body, CANDIDATES_MAX, Content, EPOCH_NODES_MAX, InviteNote, LABELS_MAX,
    LINKS_MAX, Lease, LogEntry, NAME_LENGTH_MAX, RECORD_LENGTH_MAX, ROUTE_OFFERS_MAX,
    SHARED_NODES_MAX, TTL_S_MAX,
};
use wire::service::Sharing;
use wire::{Commitment, Kind, Record};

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
        0 if kind == Kind::LogSeal => world::root(),
        0 if kind == Kind::Demotion => world::root(),
        0 => world::admin(),
        _ => world::member(),
    };
    let name = match choice & 24 {
        _ if kind == Kind::LogEntry => wire::cbor::decode::<LogEntry>(payload)
            .map(|entry| entry.id().record_name())
            .unwrap_or_default(),
        _ if kind == Kind::InviteNote => wire::cbor::decode::<InviteNote>(payload)
            .map(|note| note.invite.to_string())
            .unwrap_or_default(),
        24 if kind == Kind::Sightings => "0".to_owned(),
        24 if kind == Kind::GuestRemoval => world::removed_guest().record_name(&world::network()),
        8 if kind == Kind::Epoch => Commitment([1; 32]).to_string(),
        0 => String::new(),
        8 => world::node(&world::admin()).to_string(),
        24 if kind == Kind::Policy => world::policy_chunk().record_name(),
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
        revision: None,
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
        Content::Revocation { by_root: true, .. }
            | Content::MachineReport {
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
        99 => Kind::LogEntry,
        _ if choice & 227 == 128 => Kind::MachineReport,
        _ if choice & 227 == 129 => Kind::Sightings,
        _ if choice & 227 == 130 => Kind::GuestRemoval,
        _ if choice & 227 == 131 => Kind::Demotion,
        _ if choice & 227 == 160 => Kind::Invite,
        _ if choice & 227 == 161 => Kind::InviteStatus,
        _ if choice & 227 == 162 => Kind::InviteUse,
        _ if choice & 227 == 163 => Kind::Provisional,
        _ if choice & 227 == 192 => Kind::InviteMacKey,
        _ if choice & 227 == 193 => Kind::Endpoints,
        _ if choice & 227 == 194 => Kind::ForwardingFaults,
        _ if choice & 227 == 195 => Kind::InviteNote,
        _ if choice & 227 == 224 => Kind::Reservation,
        _ if choice & 227 == 225 => Kind::Lighthouse,
        _ if choice & 227 == 226 => Kind::Ipv4Only,
        98.. => Kind::Routes,
        97 => Kind::LogSeal,
        96.. => Kind::Guest,
        67 => Kind::AppRecord,
        66 => Kind::AppLease,
        65 => Kind::PolicyReport,
        64.. => Kind::Attestation,
        32 => Kind::Service,
        33 => Kind::Claim,
        34 => Kind::Epoch,
        35 => Kind::Policy,
        0 => Kind::Member,
        1 => Kind::Revocation,
        2 => Kind::Reissue,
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
        Content::Revocation { node, by, .. } => {
            assert!(by.claims().node == owner && (*node == owner || by.claims().roles.admin));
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
        Content::Epoch { epoch, by } => {
            assert!(by.claims().node == owner && by.claims().roles.admin);
            assert!(
                u64::from(epoch.number) == record.body().sequence
                    && epoch.nodes.len() <= EPOCH_NODES_MAX
            );
        }
        Content::Policy { chunk, by } => {
            assert!(by.claims().node == owner && by.claims().roles.admin);
            assert!(chunk.bytes.len() <= wire::policy::CHUNK_LENGTH_MAX);
        }
        Content::PolicyReport { node, report } => {
            assert!(*node == owner && report.versions.len() <= wire::record::REPORTED_VERSIONS_MAX);
        }
        Content::LogSeal { .. } => assert!(owner == world::node(&world::root())),
        Content::LogEntry { entry } => {
            assert!(entry.number == record.body().sequence);
            assert!(
                entry
                    .parents
                    .iter()
                    .all(|parent| parent.number < entry.number)
            );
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
        Content::GuestRemoval { by, .. } => {
            assert!(by.claims().node == owner && by.claims().roles.admin)
        }
        Content::Demotion { chain, .. } => {
            assert!(*chain.root() == owner.0 && !chain.claims().roles.admin)
        }
        Content::Invite { by, invite, fact } => {
            assert!(*by == owner && fact.key(owner, invite) == record.key());
        }
        Content::Reissue { chain } => {
            assert!(chain.admin().is_none_or(|admin| admin.node == owner))
        }
    }
    Some(content)
}
