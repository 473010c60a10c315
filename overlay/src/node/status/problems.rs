//! The problems that a Node knows of: one sentence for each, the worst first, with the solution.

use crate::limits::EXPIRY_WARNING_S;
use crate::node::StatusQueries;
use crate::node::{NameStatus, PeerView};
use crate::peer::{Peer, PeerState};
use std::collections::BTreeMap;
use std::time::Instant;
use wire::credential::CLOCK_SKEW_S;
use wire::handshake::HandshakeRefusal;
use wire::{Name, NodeId, Revision, Revisions, rough_time};

/// Most names that one sentence lists.
const LISTED_MAX: usize = 3;

impl StatusQueries<'_> {
    /// One sentence for each problem. `peers` must be from the same view.
    pub(crate) fn problems(self, peers: &[PeerView], now: Instant) -> Vec<String> {
        if self.node.membership.is_revoked() {
            let text = "This machine was revoked. To rejoin the network, run `hopmesh leave`, then `hopmesh join` with a new invite.";
            return vec![text.to_owned()];
        }
        let mut problems: Vec<String> = self.own_clock(peers, now).into_iter().collect();
        problems.extend(self.expiry(peers, now));
        problems.extend(self.node.membership.lease_problem());
        problems.extend(self.node.ephemeral_problem());
        problems.extend(self.node.provisional_problem(now));
        problems.extend(self.duplicates(now));
        problems.extend(self.node.access.problems());
        problems.extend(self.node.naming.exit_problem(self.node.naming_context()));
        problems.extend(silence(peers));
        problems.extend(self.node.naming.fault_problems(self.node.naming_context()));
        problems.extend(self.refusals(now));
        problems.extend(self.revision_mismatches());
        problems.extend(self.clock_mismatches(peers));
        problems.extend(self.node.membership.withheld_epoch(now).map(|number| format!("The network key was rotated (epoch {number}), but no peer has sent the new key to this machine. Either the peers do not have it yet, or an admin has excluded this machine: ask an admin.")));
        if self.node.directory.registry().overflows() {
            problems.push("More services are published than the machines of this network can store, so some cannot be found: increase `registry.full_replication_max` on all machines.".to_owned());
        }
        problems.extend(self.names_of_others());
        problems.extend(self.node.peering().url_problem());
        problems.extend(self.node.naming.refused_routes());
        problems.extend(self.node.naming.lost_surroundings(self.node.naming_context()));
        problems.extend(self.node.naming.range_problem(self.node.members()));
        problems
    }

    /// Reports a clock that is earlier than our own credential, unless a peer confirms it.
    fn own_clock(self, peers: &[PeerView], now: Instant) -> Option<String> {
        let issued_s = self.node.claims().not_before_s;
        let early_s = issued_s.saturating_sub(self.node.clock.system_s(now));
        let is_confirmed =
            peers.iter().filter_map(|peer| peer.clock_ahead_s).any(|ahead_s| !is_apart(ahead_s));
        (early_s > CLOCK_SKEW_S && !is_confirmed).then(|| format!(
            "This machine's clock is {} before the date of its own credentials: set it with `timedatectl set-ntp true` or `date --set`.",
            rough_time(early_s)
        ))
    }

    /// Warns of the expiry date of our credential. It matters only to peers before [`Revision::FIFTH`].
    fn expiry(self, peers: &[PeerView], now: Instant) -> Option<String> {
        let own = self.node.members().own();
        let expires_s = own.admin().into_iter().chain([own.claims()]).map(|claims| claims.expires_s).min()?;
        let left_s = expires_s.checked_sub(self.node.network_s(now))?;
        let is_old =
            |peer: &&PeerView| peer.revisions.is_some_and(|theirs| theirs.highest() < Revision::FIFTH);
        let old: Vec<Name> = peers.iter().filter(is_old).map(|peer| peer.name.clone()).collect();
        (left_s < EXPIRY_WARNING_S && !old.is_empty() && !self.node.membership.is_public()).then(|| format!(
            "In {}, this machine's credentials expire for the older Hopmesh on {}: upgrade it there, or start an admin's machine, which renews them.",
            rough_time(left_s),
            listed(&old)
        ))
    }

    /// Machines that run with the same keys at the same time.
    fn duplicates(self, now: Instant) -> Vec<String> {
        const TO_DO: &str = "one is a copy of the other, such as a cloned virtual machine. On the copy, run `hopmesh down` and `hopmesh leave`, then `hopmesh join` with a new invite.";
        let own = format!("Another machine uses the same keys as this one: {TO_DO}");
        let own = self.node.membership.has_duplicate(now).then_some(own);
        let twice = self.node.transport.peers.values().filter(|peer| peer.runs.has_duplicate(now));
        let twice = twice.map(|peer| {
            format!("Two machines run as {} with the same keys: {TO_DO}", self.node.name_of(&peer.node))
        });
        own.into_iter().chain(twice).collect()
    }

    /// Peers that refuse a session with us.
    fn refusals(self, now: Instant) -> Vec<String> {
        let mut revoked = vec![];
        let mut outdated = vec![];
        for peer in self.node.transport.peers.values() {
            match peer.refusal {
                Some(HandshakeRefusal::Revoked) => revoked.push(self.node.name_of(&peer.node)),
                Some(HandshakeRefusal::Expired | HandshakeRefusal::NotYetValid) => outdated.push(peer),
                Some(HandshakeRefusal::Revision | HandshakeRefusal::Stale | HandshakeRefusal::Duplicate)
                | None => {}
            }
        }
        let mut problems = vec![];
        if !revoked.is_empty() {
            let says = if revoked.len() == 1 { "says" } else { "say" };
            problems.push(format!("{} {says} that this machine was revoked: ask an admin, or rejoin with `hopmesh leave` and a new invite.", listed(&revoked)));
        }
        if let Some(first) = outdated.first() {
            let names: Vec<Name> = outdated.iter().map(|peer| self.node.name_of(&peer.node)).collect();
            let considers = if names.len() == 1 { "considers" } else { "consider" };
            let cause = match self.node.clock().clock_ahead_s(first, now).filter(|apart_s| is_apart(*apart_s))
            {
                Some(apart_s) => format!(
                    "The clock there is {} this machine's: set the clock that is wrong.",
                    apart(apart_s)
                ),
                None => {
                    "The clocks agree: start an admin's machine, which renews the credentials.".to_owned()
                }
            };
            problems.push(format!(
                "{} {considers} this machine's credentials outdated, and {} its sessions. {cause}",
                listed(&names),
                if names.len() == 1 { "rejects" } else { "reject" }
            ));
        }
        problems
    }

    /// If a session fails because of revisions: the reason, and which machine to upgrade.
    pub(crate) fn revision_mismatch(self, peer: &Peer, now: Instant) -> Option<(String, String)> {
        let theirs = peer.revisions.filter(|_| peer.state(now) != PeerState::Connected)?;
        (peer.refusal == Some(HandshakeRefusal::Revision))
            .then(|| self.revision_mismatch_text(&[self.node.name_of(&peer.node)], theirs))
    }

    /// One sentence for each range of revisions that has none in common with ours.
    fn revision_mismatches(self) -> Vec<String> {
        let mut apart: BTreeMap<Revisions, Vec<Name>> = BTreeMap::new();
        for peer in self.node.transport.peers.values() {
            if peer.refusal == Some(HandshakeRefusal::Revision)
                && let Some(theirs) = peer.revisions
            {
                apart.entry(theirs).or_default().push(self.node.name_of(&peer.node));
            }
        }
        let sentence = |(theirs, names): (&Revisions, &Vec<Name>)| {
            let (why, what) = self.revision_mismatch_text(names, *theirs);
            format!("{why}, so there is no session. {what}")
        };
        apart.iter().map(sentence).collect()
    }

    /// The reason, and the solution.
    fn revision_mismatch_text(self, names: &[Name], theirs: Revisions) -> (String, String) {
        let all = listed(names);
        let ours = self.node.members().usable(self.node.peering.initiator.revisions);
        let supports = if names.len() == 1 { "supports" } else { "support" };
        let noun = if theirs.lowest() == theirs.highest() { "revision" } else { "revisions" };
        let is_ours_outdated = ours.is_outdated_by(theirs);
        let old = if is_ours_outdated { "this machine" } else { &all };
        (
            format!("{all} {supports} protocol {noun} {theirs}, this machine {ours}"),
            format!("Upgrade Hopmesh on {old}."),
        )
    }

    /// Connected peers whose clocks differ from ours by more than credentials tolerate.
    fn clock_mismatches(self, peers: &[PeerView]) -> Option<String> {
        let is_affected =
            |peer: &&PeerView| peer.state == PeerState::Connected && peer.clock_ahead_s.is_some_and(is_apart);
        let affected: Vec<&PeerView> = peers.iter().filter(is_affected).collect();
        let apart_s = affected.first()?.clock_ahead_s?;
        let names: Vec<Name> = affected.iter().map(|peer| peer.name.clone()).collect();
        Some(format!(
            "The clock of {} was {} this machine's at the last handshake: set the clock that is wrong. Until then, invites and links may expire at the wrong time.",
            listed(&names),
            apart(apart_s)
        ))
    }

    /// Names that we publish under although they belong to other nodes: one sentence for each owner, and one for names
    /// of machines.
    fn names_of_others(self) -> impl Iterator<Item = String> {
        let mut holders: BTreeMap<NodeId, Vec<Name>> = BTreeMap::new();
        let mut machines = vec![];
        for (name, name_status) in self.node.naming.name_statuses() {
            match name_status {
                NameStatus::Taken(holder) => holders.entry(holder).or_default().push(name.clone()),
                NameStatus::NodeName(_) => machines.push(name.clone()),
                NameStatus::Waiting | NameStatus::Held | NameStatus::Shared(_) => {}
            }
        }
        let taken = holders.into_iter().map(|(holder, names)| {
            let (noun, belongs, it) =
                if names.len() == 1 { ("name", "belongs", "it") } else { ("names", "belong", "them") };
            let names = listed(&names);
            let holder = self.node.name_of(&holder);
            format!("The service {noun} {names} {belongs} to {holder}, so others ignore the instances on this machine. Choose another name, or have {it} shared by {holder} or delegated to this machine by an admin.")
        });
        let machines = (!machines.is_empty()).then(|| {
            format!("This machine publishes services under the names of other machines, so others ignore them: {}. Choose other names.", listed(&machines))
        });
        taken.collect::<Vec<_>>().into_iter().chain(machines)
    }
}

/// Reports that no peer answers. A network with a single machine has no peers to miss.
fn silence(peers: &[PeerView]) -> Option<String> {
    let is = |state| move |peer: &PeerView| peer.state == state;
    let is_silent = peers.iter().any(is(PeerState::Offline)) && !peers.iter().any(is(PeerState::Connected));
    is_silent.then(|| "No peer answers: check that this machine's network allows outgoing UDP; `hopmesh netcheck` and `hopmesh why NODE` show details. After missing more than 16 revocations, rejoin with `hopmesh leave` and a new invite.".to_owned())
}

fn is_apart(ahead_s: i64) -> bool {
    ahead_s.unsigned_abs() > CLOCK_SKEW_S
}

/// `2 hours ahead of`.
fn apart(ahead_s: i64) -> String {
    format!("{} {}", rough_time(ahead_s.unsigned_abs()), if ahead_s > 0 { "ahead of" } else { "behind" })
}

/// `a, b, c and 4 more`.
fn listed(names: &[Name]) -> String {
    let shown = names.iter().take(LISTED_MAX).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(LISTED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
