//! The problems with peers and their clocks.

use crate::commands::PeeringQueries;
use crate::limits::{LABELS_MAX, PEERS_MAX};
use crate::peer::Peer;
use crate::status::PeerView;
use component::PeerState;
use membership::Usage;
use problem::{Limit, Problem, Warning};
use std::collections::BTreeMap;
use std::time::Instant;
use wire::Revisions;
use wire::credential::CLOCK_SKEW_S;
use wire::handshake::HandshakeRefusal;

impl PeeringQueries<'_> {
    /// Reports a clock that is earlier than our own credential, unless a peer confirms it.
    #[must_use]
    pub fn own_clock(self, peers: &[PeerView], now: Instant) -> Option<Problem> {
        let issued_s = self.view.members().own().not_before_s;
        let early_s = issued_s.saturating_sub(self.view.membership.clock().system_s(now));
        let is_confirmed = peers
            .iter()
            .filter_map(|peer| peer.clock_ahead_s)
            .any(|ahead_s| !is_apart(ahead_s));
        (early_s > CLOCK_SKEW_S && !is_confirmed)
            .then_some(Problem::ClockBeforeCredentials { early_s })
    }

    /// Reports the peers that answer our calls in vain. Otherwise reports that no peer answers,
    /// unless this machine is a server that waits for them.
    #[must_use]
    pub fn silence(self, now: Instant) -> Option<Problem> {
        let missing = self.transport.peers.missing();
        let cut_off = missing.filter(|peer| peer.is_behind_hopeless_nats(now));
        let machines: Vec<String> = cut_off.map(|peer| self.name(peer)).collect();
        if !machines.is_empty() {
            return Some(Problem::HardNats { machines });
        }

        let silent = self.silent_peers(now);
        let machines: Vec<String> = silent.iter().map(ToString::to_string).collect();
        (!machines.is_empty() && !self.waits_for_others())
            .then_some(Problem::NoPeerAnswers { machines })
    }

    /// Connected peers that get no packets, because their sessions are not post-quantum.
    #[must_use]
    pub fn missing_secrets(self, now: Instant) -> Option<Problem> {
        let is_blocked = |peer: &&Peer| {
            peer.awaits_secret()
                && !peer.awaits_eviction
                && peer.secrecy.is_overdue(now)
                && !peer.paths.is_overdue()
        };
        let blocked = self.transport.peers.values().filter(is_blocked);
        let machines: Vec<String> = blocked.map(|peer| self.name(peer)).collect();
        (!machines.is_empty()).then_some(Problem::PostQuantumBlocked { machines })
    }

    /// Machines that run with the same keys at the same time.
    #[must_use]
    pub fn duplicates(self, now: Instant) -> Vec<Problem> {
        let own = self
            .view
            .membership
            .has_duplicate(now)
            .then_some(Problem::OwnKeysDuplicated);
        let copied = self
            .transport
            .peers
            .values()
            .filter(|peer| peer.runs.has_duplicate(now));
        let of_peers = copied.map(|peer| Problem::PeerKeysDuplicated {
            machine: self.name(peer),
        });
        own.into_iter().chain(of_peers).collect()
    }

    /// Peers that refuse a session with us.
    #[must_use]
    pub fn refusals(self, now: Instant) -> Vec<Problem> {
        let mut revoked = vec![];
        let mut outdated = vec![];
        for peer in self.transport.peers.values() {
            match peer.refusal {
                Some(HandshakeRefusal::Revoked) => revoked.push(self.name(peer)),
                Some(HandshakeRefusal::Expired | HandshakeRefusal::NotYetValid) => {
                    outdated.push(peer)
                }
                Some(
                    HandshakeRefusal::Revision
                    | HandshakeRefusal::Stale
                    | HandshakeRefusal::Duplicate,
                )
                | None => {}
            }
        }

        let mut problems = vec![];
        // A machine that waits for an approval is refused in the same way.
        let is_waiting = matches!(
            self.view.membership.own_admission(),
            Some(Problem::AdmissionVoid { .. })
        );
        if !revoked.is_empty() && !is_waiting {
            problems.push(Problem::ReportedAsRevoked { machines: revoked });
        }
        if let Some(first) = outdated.first() {
            let machines = outdated.iter().map(|peer| self.name(peer)).collect();
            // A clock that differs much from ours is the likely cause, so report it too.
            let ahead_s = self
                .clock_ahead_s(first, now)
                .filter(|ahead_s| is_apart(*ahead_s));
            problems.push(Problem::CredentialsRejected { machines, ahead_s });
        }
        problems
    }

    /// The problem of a peer that has no session because of its revisions.
    pub(super) fn revision_mismatch(self, peer: &Peer, now: Instant) -> Option<Problem> {
        if peer.state(now) == PeerState::Connected
            || peer.refusal != Some(HandshakeRefusal::Revision)
        {
            return None;
        }
        Some(self.no_common_revision(vec![self.name(peer)], peer.revisions?))
    }

    /// One problem for each range of revisions that has none in common with ours.
    #[must_use]
    pub fn revision_mismatches(self) -> Vec<Problem> {
        let mut apart: BTreeMap<Revisions, Vec<String>> = BTreeMap::new();
        for peer in self.transport.peers.values() {
            if peer.refusal == Some(HandshakeRefusal::Revision)
                && let Some(theirs) = peer.revisions
            {
                apart.entry(theirs).or_default().push(self.name(peer));
            }
        }
        apart
            .into_iter()
            .map(|(theirs, machines)| self.no_common_revision(machines, theirs))
            .collect()
    }

    fn no_common_revision(self, machines: Vec<String>, theirs: Revisions) -> Problem {
        let ours = self.parts.initiator.revisions;
        let [theirs, ours] =
            [theirs, ours].map(|range| [range.lowest().number(), range.highest().number()]);
        Problem::NoCommonRevision {
            machines,
            theirs,
            ours,
        }
    }

    fn name(self, peer: &Peer) -> String {
        self.view.membership.name_of(&peer.node).to_string()
    }

    /// The use of the limits on peers and circuits.
    #[must_use]
    pub fn limits(self) -> [Usage; 2] {
        let labels = self.transport.circuits.label_count();
        [
            (Limit::Peers, self.transport.peers.len(), PEERS_MAX),
            (Limit::Circuits, labels, LABELS_MAX),
        ]
    }

    /// The warnings for a recovery of the root key. That may have revoked this machine, and a
    /// recovery can only lift a revocation that it knows.
    #[must_use]
    pub fn recovery_warnings(self) -> Vec<Warning> {
        let mut peers = self.transport.peers.values();
        let is_refused = peers.any(|peer| peer.refusal == Some(HandshakeRefusal::Revoked));
        if is_refused && !self.view.membership.is_revoked() {
            vec![Warning::RevocationUnknown]
        } else {
            vec![]
        }
    }
}

/// Connected peers whose clocks differ from ours by more than credentials tolerate.
#[must_use]
pub fn clock_mismatches(peers: &[PeerView]) -> Option<Problem> {
    let is_affected = |peer: &&PeerView| {
        peer.state == PeerState::Connected && peer.clock_ahead_s.is_some_and(is_apart)
    };
    let affected: Vec<&PeerView> = peers.iter().filter(is_affected).collect();

    let ahead_s = affected.first()?.clock_ahead_s?;
    let machines = affected.iter().map(|peer| peer.name.to_string()).collect();
    Some(Problem::ClocksDiffer { machines, ahead_s })
}

fn is_apart(ahead_s: i64) -> bool {
    ahead_s.unsigned_abs() > CLOCK_SKEW_S
}
