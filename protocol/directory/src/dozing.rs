//! Spares an idle node on a metered link the renewals of other members' services. Each service would
//! cost it megabytes a day.
//!
//! A dozing node reports that it compares no sharded records. Its peers then send it new, changed and
//! withdrawn services, but no mere renewals. The leases expire in its registry, and their names keep
//! resolving. It wakes with the first packet, and now and then by itself. It then compares all
//! records, and ends the names whose leases have not come back.

use super::{Context, Directory, DirectoryOutput};
use crate::limits::{DOZE_TIME, WAKING_TIME};
use std::collections::BTreeSet;
use std::time::Instant;
use wire::record::Key;
use wire::{Kind, NodeId, Shard};

#[derive(Debug, Clone, Copy, Default)]
enum Phase {
    #[default]
    Awake,
    Dozing {
        until: Instant,
    },
    /// The records are being compared.
    Waking {
        until: Instant,
    },
}

/// Whether this node dozes, and what it does not know because of that.
#[derive(Default)]
pub(super) struct Dozing {
    phase: Phase,
    /// Whether a peer has had the same records as we have since we last dozed.
    pub(super) is_compared: bool,
    /// The services whose leases have expired here, and whose names still resolve.
    unconfirmed: BTreeSet<Key>,
}

impl Dozing {
    pub(super) fn is_dozing(&self) -> bool {
        matches!(self.phase, Phase::Dozing { .. })
    }

    /// A new record of this service has arrived.
    pub(super) fn confirm(&mut self, key: &Key) {
        self.unconfirmed.remove(key);
    }

    /// Returns the leases whose end counts now. That of a service proves nothing while we get no
    /// renewals.
    pub(super) fn certain_ends(&mut self, mut ended: Vec<Key>) -> Vec<Key> {
        if !matches!(self.phase, Phase::Awake) {
            let services = ended.extract_if(.., |key| key.kind == Kind::Service);
            self.unconfirmed.extend(services);
        }
        ended
    }
}

/// The key hashes of the services whose latest record has only renewed its lease.
#[derive(Default)]
pub(super) struct Renewals(BTreeSet<u64>);

impl Renewals {
    pub(super) fn set(&mut self, key: &Key, is_renewal: bool) {
        if is_renewal {
            self.0.insert(key.hash());
        } else {
            self.0.remove(&key.hash());
        }
    }
}

impl Directory {
    /// Begins or ends dozing. Call it every few seconds.
    pub fn review_dozing(&mut self, may_doze: bool, context: &Context<'_>, now: Instant) {
        // A node needs all records of its own names, and others rely on it for its shard.
        let may_doze = may_doze && !self.is_sharded() && self.own_names(context).is_empty();
        let is_compared = self.dozing.is_compared;

        match self.dozing.phase {
            Phase::Awake if may_doze && is_compared => {
                let until = now + DOZE_TIME;
                self.enter(Phase::Dozing { until }, now);
            }
            Phase::Dozing { until } if !may_doze || now >= until => {
                let until = now + WAKING_TIME;
                self.dozing.is_compared = false;
                self.enter(Phase::Waking { until }, now);
            }
            Phase::Waking { until } if is_compared || now >= until => {
                self.dozing.phase = Phase::Awake;
                let ended = std::mem::take(&mut self.dozing.unconfirmed);
                if !ended.is_empty() {
                    self.push(DirectoryOutput::LeasesEnded(Vec::from_iter(ended)));
                }
            }
            Phase::Awake | Phase::Dozing { .. } | Phase::Waking { .. } => {}
        }
    }

    /// Changes the shard that we compare. The peers learn that from our next ping.
    fn enter(&mut self, phase: Phase, now: Instant) {
        self.dozing.phase = phase;
        self.sync.handle_new_record(now);
    }

    /// Whether the record with this key hash is a renewal that a dozing peer does not want.
    pub(super) fn is_spared(&self, node: &NodeId, key: u64) -> bool {
        let report = self.peers.get(node).and_then(|peer| peer.reported);
        self.is_metered(node)
            && report.is_some_and(|(_, share)| share.shard == Shard::NOTHING)
            && self.renewals.0.contains(&key)
    }
}
