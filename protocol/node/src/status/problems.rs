//! Collects the problems that a Node knows of, the worst first.

use crate::{PeerView, StatusQueries};
use component::PeerState;
use naming::NameStatus;
use overlay::Peer;
use problem::Problem;
use std::collections::BTreeMap;
use std::time::Instant;
use wire::credential::CLOCK_SKEW_S;
use wire::handshake::HandshakeRefusal;
use wire::{NodeId, Revisions};

impl StatusQueries<'_> {
    /// All problems. `peers` must be from the same view.
    pub(super) fn problems(self, peers: &[PeerView], now: Instant) -> Vec<Problem> {
        let node = self.node;
        if node.membership.is_revoked() {
            return vec![Problem::Revoked];
        }
        if let Some(problem) = node.users().own_problem() {
            return vec![problem];
        }

        // Our own membership.
        let mut problems = Vec::from_iter(self.own_clock(peers, now));
        problems.extend(self.own_admission());
        problems.extend(node.membership.lease_problem());
        problems.extend(node.ephemeral_problem());
        problems.extend(node.provisional_problem(now));
        problems.extend(node.logins().problems(now));
        problems.extend(self.duplicates(now));

        // Traffic that is blocked.
        problems.extend(node.access.problems());
        problems.extend(node.naming.exit_problem(node.naming_context(), now));
        problems.extend(self.silence(now));
        problems.extend(self.missing_secrets(now));
        problems.extend(node.naming.fault_problems(node.naming_context()));

        // Decisions that do not hold.
        problems.extend(self.setbacks());
        problems.extend(node.users().problems());

        // Single peers.
        problems.extend(self.refusals(now));
        problems.extend(self.revision_mismatches());
        problems.extend(clock_mismatches(peers));
        problems.extend(
            node.membership
                .withheld_epoch(now)
                .map(|epoch| Problem::NetworkKeyMissing { epoch }),
        );

        // Names and routes.
        if node.directory.registry().overflows() {
            problems.push(Problem::RegistryFull);
        }
        problems.extend(self.names_of_others());
        problems.extend(node.peering().url_problem());
        problems.extend(node.naming.refused_routes(node.naming_context()));
        problems.extend(node.naming.lost_surroundings(node.naming_context()));
        problems.extend(node.naming.range_problem(node.members()));

        problems.extend(self.near_limits(now));
        problems
    }

    /// Reports a clock that is earlier than our own credential, unless a peer confirms it.
    fn own_clock(self, peers: &[PeerView], now: Instant) -> Option<Problem> {
        let issued_s = self.node.claims().not_before_s;
        let early_s = issued_s.saturating_sub(self.node.clock.system_s(now));
        let is_confirmed = peers
            .iter()
            .filter_map(|peer| peer.clock_ahead_s)
            .any(|ahead_s| !is_apart(ahead_s));
        (early_s > CLOCK_SKEW_S && !is_confirmed)
            .then_some(Problem::ClockBeforeCredentials { early_s })
    }

    /// Reports the peers that answer our calls in vain. Otherwise reports that no peer answers,
    /// unless this machine is a server that waits for them.
    fn silence(self, now: Instant) -> Option<Problem> {
        let missing = self.node.transport.peers.missing();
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
    fn missing_secrets(self, now: Instant) -> Option<Problem> {
        let is_blocked = |peer: &&Peer| {
            peer.awaits_secret()
                && !peer.awaits_eviction
                && peer.secrecy.is_overdue(now)
                && !peer.paths.is_overdue()
        };
        let blocked = self.node.transport.peers.values().filter(is_blocked);
        let machines: Vec<String> = blocked.map(|peer| self.name(peer)).collect();
        (!machines.is_empty()).then_some(Problem::PostQuantumBlocked { machines })
    }

    /// Machines that run with the same keys at the same time.
    fn duplicates(self, now: Instant) -> Vec<Problem> {
        let own = self
            .node
            .membership
            .has_duplicate(now)
            .then_some(Problem::OwnKeysDuplicated);
        let copied = self
            .node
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
    fn refusals(self, now: Instant) -> Vec<Problem> {
        let mut revoked = vec![];
        let mut outdated = vec![];
        for peer in self.node.transport.peers.values() {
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
        let is_waiting = matches!(self.own_admission(), Some(Problem::AdmissionVoid { .. }));
        if !revoked.is_empty() && !is_waiting {
            problems.push(Problem::ReportedAsRevoked { machines: revoked });
        }
        if let Some(first) = outdated.first() {
            let machines = outdated.iter().map(|peer| self.name(peer)).collect();
            // A clock that differs much from ours is the likely cause, so report it too.
            let ahead_s = self
                .node
                .clock()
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
    fn revision_mismatches(self) -> Vec<Problem> {
        let mut apart: BTreeMap<Revisions, Vec<String>> = BTreeMap::new();
        for peer in self.node.transport.peers.values() {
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
        let ours = self.node.peering.initiator.revisions;
        let [theirs, ours] =
            [theirs, ours].map(|range| [range.lowest().number(), range.highest().number()]);
        Problem::NoCommonRevision {
            machines,
            theirs,
            ours,
        }
    }

    /// Names that we publish under although they belong to other nodes: one problem for each owner,
    /// and one for names of machines.
    fn names_of_others(self) -> Vec<Problem> {
        let mut holders: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
        let mut of_machines = vec![];
        for (name, name_status) in self.node.naming.name_statuses() {
            match name_status {
                NameStatus::Taken(holder) => {
                    holders.entry(holder).or_default().push(name.to_string())
                }
                NameStatus::NodeName(_) => of_machines.push(name.to_string()),
                NameStatus::Waiting | NameStatus::Held | NameStatus::Shared(_) => {}
            }
        }

        let mut problems = vec![];
        for (holder, names) in holders {
            problems.push(Problem::ServiceNameTaken {
                names,
                holder: self.node.name_of(&holder).to_string(),
            });
        }
        if !of_machines.is_empty() {
            problems.push(Problem::ServiceNamedLikeMachine { names: of_machines });
        }
        problems
    }

    fn name(self, peer: &Peer) -> String {
        self.node.name_of(&peer.node).to_string()
    }
}

/// Connected peers whose clocks differ from ours by more than credentials tolerate.
fn clock_mismatches(peers: &[PeerView]) -> Option<Problem> {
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
