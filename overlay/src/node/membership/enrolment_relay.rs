//! Enrolment relay: lets a machine join although it cannot reach its responder (`responders`).
//!
//! ```text
//! issuer  ── RelayEnrolment{invite, MAC key} ──▶ member                for older versions, which lack the invite's record
//! joiner  ── enrolment datagram ──▶ member ── Enrolment ──▶ responder  if its MAC is valid
//! joiner  ◀── enrolment datagram ── member ◀── Enrolment ── responder  at most one for each received
//! ```
//!
//! A relaying member cannot read the messages: the MAC key does not decrypt anything. It stores
//! little, only for a short time, and only for joiners that know the MAC key. It sends a joiner
//! nothing but answers to the joiner's own datagrams. This file contains the issuer's side,
//! `member` the member's side.

mod member;

use super::{Context, Membership};
use crate::handshake_limiter::address_of;
use crate::limits::{
    ENROLMENT_LIFE, ENROLMENT_RELAY_INTERVAL, ENROLMENT_RELAYED_PER_ADMIN_MAX,
    ENROLMENT_RELAYING_MEMBERS_MAX, FULL_MESH_MAX, REVIEW_INTERVAL,
};
use crate::members::{may_admit, seconds_left};
use crate::node::router::announced_candidates;
use crate::open::Prefix;
use nat::Remote;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wire::address::is_private;
use wire::control::Message;
use wire::enrolment::{CONTACT_CANDIDATES_MAX, CONTACTS_MAX, Contact};
use wire::invite::ADDRESSES_MAX;
use wire::limiter::Window;
use wire::{Candidate, InviteId, NodeId};

/// Addresses of an invite that are reserved for relaying members, if there are any.
const MEMBER_ADDRESSES_MIN: usize = 2;

/// The path between an admin and a joiner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinerPath {
    /// Direct.
    Direct(Remote),
    /// Through a member, which identifies the joiner by a number.
    Through { member: NodeId, joiner: u64 },
    /// None: the admin renews the login of its own user.
    Own,
}

impl JoinerPath {
    /// The address that a joiner proves by using this path. It excludes the port: a joiner sends to
    /// the group of its LAN from another socket than the one it continues with.
    pub(super) fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Direct(remote) => address_of(*remote).ip().to_string().into_bytes(),
            Self::Through { member, joiner } => [&member.0[..], &joiner.to_be_bytes()].concat(),
            Self::Own => vec![],
        }
    }

    /// The prefix of a joiner with the public link.
    pub(super) fn prefix(&self) -> Prefix {
        match self {
            Self::Direct(remote) => Prefix::of_remote(*remote),
            Self::Through { joiner, .. } => Prefix::of_joiner_number(*joiner),
            Self::Own => Prefix::of_joiner_number(0),
        }
    }
}

/// When we announced an invite to a member, and when to repeat or withdraw that.
struct InviteAnnouncement {
    at: Instant,
    next: Instant,
}

/// An invite that an admin has announced to us.
struct RelayedInvite {
    invite: InviteId,
    mac_key: [u8; 32],
    admin: NodeId,
    until: Instant,
}

/// A joiner whose datagrams we relay.
struct RelayedJoiner {
    number: u64,
    responder: NodeId,
    invite: InviteId,
    conversation: u32,
    remote: Remote,
    since: Instant,
    /// Datagrams of the joiner without an answer. We never send it more datagrams than we received
    /// from it.
    unanswered: u8,
}

/// The state of both sides: `announced` and `chosen` are the admin's, the rest is the member's.
#[derive(Default)]
pub(super) struct EnrolmentRelay {
    announced: BTreeMap<(NodeId, InviteId), InviteAnnouncement>,
    /// The latest choice of relaying members, and its time.
    chosen: Option<(Vec<NodeId>, Instant)>,
    relayed: Vec<RelayedInvite>,
    joiners: Vec<RelayedJoiner>,
    /// Datagrams of joiners that were relayed in the current second.
    window: Window,
}

impl EnrolmentRelay {
    /// When to announce an invite again, or to remove expired state.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let announced = self.announced.values().map(|announced| announced.next);
        let relayed = self.relayed.iter().map(|relayed| relayed.until);
        announced
            .chain(relayed)
            .chain(
                self.joiners
                    .iter()
                    .map(|joiner| joiner.since + ENROLMENT_LIFE),
            )
            .min()
    }
}

impl Membership {
    /// Announces our open invites to members, and withdraws the others.
    pub(super) fn notify_relaying_members(&mut self, context: &Context<'_>, now: Instant) {
        let open = self.open_invites(context.system_s);
        if open.is_empty() && self.relay.announced.is_empty() {
            return;
        }
        let members = self.choose_relaying_members(context, now);
        let is_over = |(node, invite): &(NodeId, InviteId)| {
            !members.contains(node) || !open.iter().any(|(id, _)| id == invite)
        };
        let over: Vec<_> = self
            .relay
            .announced
            .extract_if(.., |key, _| is_over(key))
            .collect();
        for ((node, invite), _) in over {
            self.send(
                node,
                Message::RelayEnrolment {
                    invite,
                    mac_key: [0; 32].into(),
                    open_s: 0,
                },
            );
        }
        for node in members {
            for (invite, open_s) in &open {
                self.announce_invite(node, *invite, *open_s, context, now);
            }
        }
    }

    /// The choice reads all peers, and is needed after every input. So a node with many peers keeps it
    /// for a while, unless it has lost one of these members.
    fn choose_relaying_members(&mut self, context: &Context<'_>, now: Instant) -> Vec<NodeId> {
        let is_linked = |node: &NodeId| context.peers.direct_remote(node).is_some();
        if let Some((members, at)) = &self.relay.chosen
            && context.peers.len() > FULL_MESH_MAX
            && now < *at + REVIEW_INTERVAL
            && !members.is_empty()
            && members.iter().all(is_linked)
        {
            return members.clone();
        }

        let members = self.relaying_members(context);
        self.relay.chosen = Some((members.clone(), now));
        members
    }

    fn announce_invite(
        &mut self,
        node: NodeId,
        invite: InviteId,
        open_s: u64,
        context: &Context<'_>,
        now: Instant,
    ) {
        // After a new handshake, the member may have restarted and forgotten the invite.
        let handshake = context
            .peers
            .get(&node)
            .and_then(|peer| peer.last_handshake);
        let is_due = |announced: &InviteAnnouncement| {
            now >= announced.next || handshake.is_some_and(|handshake| handshake > announced.at)
        };
        if !self.relay.announced.get(&(node, invite)).is_none_or(is_due) {
            return;
        }
        let Some(issued) = self.issued(&invite) else {
            return;
        };
        let mac_key = wire::invite::mac_key(&issued.secret).into();
        self.send(
            node,
            Message::RelayEnrolment {
                invite,
                mac_key,
                open_s,
            },
        );
        let next = now + Duration::from_secs(open_s).min(ENROLMENT_RELAY_INTERVAL);
        self.relay
            .announced
            .insert((node, invite), InviteAnnouncement { at: now, next });
    }

    /// Our open invites with the seconds that they remain open: the latest ones, as many as a
    /// member accepts.
    pub(crate) fn open_invites(&self, system_s: u64) -> Vec<(InviteId, u64)> {
        if !self.is_admin() {
            return vec![];
        }
        let open = self.invites.iter().rev().filter_map(|issued| {
            // A joiner that has just used the invite may have to request its answer again, perhaps
            // through a member.
            let is_asked = self
                .relay
                .announced
                .keys()
                .any(|(_, invite)| *invite == issued.id)
                && self
                    .issuer_state
                    .used
                    .iter()
                    .any(|used| used.invite == issued.id);
            let left_s = if self.is_open(issued, system_s) {
                seconds_left(issued.expires_s, system_s)
            } else {
                0
            };
            let open_s = if is_asked {
                left_s.max(ENROLMENT_LIFE.as_secs())
            } else {
                left_s
            };
            (open_s > 0).then_some((issued.id, open_s))
        });
        open.take(ENROLMENT_RELAYED_PER_ADMIN_MAX).collect()
    }

    /// Members that relay enrolments for us: anchors first, then admins, then those that already
    /// do. Members behind NATs are chosen only if there are no others, because a joiner would
    /// probably not reach them.
    pub(crate) fn relaying_members(&self, context: &Context<'_>) -> Vec<NodeId> {
        let mut links = context.peers.links();
        links.retain(|(node, _)| self.members.claims_of(node).is_none_or(may_admit));
        links.retain(|(node, _)| !self.members.is_suspended(node) && !self.members.is_former(node));
        if links.iter().any(|(node, _)| can_be_dialled(node, context)) {
            links.retain(|(node, _)| can_be_dialled(node, context));
        }
        let anchors = context.peers.anchors(context.topology);
        let is_announced = |node: &NodeId| {
            self.relay
                .announced
                .keys()
                .any(|(announced, _)| announced == node)
        };
        links.sort_by_cached_key(|(node, ms)| {
            (
                !anchors.contains(node),
                !self.members.is_admin(node),
                !is_announced(node),
                *ms,
            )
        });
        links
            .into_iter()
            .map(|(node, _)| node)
            .take(ENROLMENT_RELAYING_MEMBERS_MAX)
            .collect()
    }

    /// The addresses for a new invite: ours and those of the members that relay for us, public ones
    /// first.
    pub(super) fn invite_addresses(&self, context: &Context<'_>) -> Vec<Candidate> {
        let own = public_first(context.candidates.to_vec());
        let members: Vec<_> = self
            .relaying_members(context)
            .iter()
            .map(|node| self.dialled_at(node, context))
            .collect();
        let rounds = members.iter().map(Vec::len).max().unwrap_or(0);
        let mut theirs: Vec<Candidate> = vec![];
        for candidate in
            (0..rounds).flat_map(|i| members.iter().filter_map(move |list| list.get(i)))
        {
            if !own.contains(candidate) && !theirs.contains(candidate) {
                theirs.push(*candidate);
            }
        }
        let kept = theirs.len().min(MEMBER_ADDRESSES_MIN);
        let (first, rest) = own.split_at(own.len().min(ADDRESSES_MAX - kept));
        let all = first.iter().chain(&theirs).chain(rest);
        public_first(all.copied().take(ADDRESSES_MAX).collect())
    }

    /// The contacts for a new member: the member that relayed its enrolment, and those of `others`
    /// that can be dialled. Members behind NATs are left out: datagrams that they did not ask for
    /// make hole punching harder, and the new member meets them through the first contact.
    pub(super) fn contacts_among(
        &self,
        others: Vec<NodeId>,
        way: JoinerPath,
        context: &Context<'_>,
    ) -> Vec<Contact> {
        let through = match way {
            JoinerPath::Through { member, .. } => Some(member),
            JoinerPath::Direct(_) | JoinerPath::Own => None,
        };
        // The contact of an ephemeral member would stay for ever, if that left before the two have
        // met.
        let is_useful =
            |node: &NodeId| can_be_dialled(node, context) && !self.members.is_ephemeral(node);
        let others = others
            .into_iter()
            .filter(|node| Some(*node) != through && is_useful(node));
        let contact = |node: NodeId| {
            let mut candidates = self.dialled_at(&node, context);
            candidates.truncate(CONTACT_CANDIDATES_MAX);
            Some(Contact {
                node,
                noise_key: context.peers.get(&node)?.noise_key,
                candidates,
            })
        };
        through
            .into_iter()
            .chain(others)
            .filter_map(contact)
            .take(CONTACTS_MAX)
            .collect()
    }

    /// The addresses that a member advertises, or else the one at which we reach it.
    pub(super) fn dialled_at(&self, node: &NodeId, context: &Context<'_>) -> Vec<Candidate> {
        let mut candidates =
            announced_candidates(node, context.peers, context.registry, &self.members.id());
        candidates.retain(|candidate| {
            !context
                .naming
                .is_inside(candidate.socket_address(), &self.members)
        });
        if candidates.is_empty() {
            let remote = context
                .peers
                .get(node)
                .and_then(|peer| peer.paths.primary());
            candidates.extend(remote.and_then(|remote| remote.candidate()));
        }
        public_first(candidates)
    }

    /// Number of invites that we relay for, and the numbers of their joiners.
    #[cfg(test)]
    pub(crate) fn relays_for(&self) -> (usize, Vec<u64>) {
        (
            self.relay.relayed.len(),
            self.relay
                .joiners
                .iter()
                .map(|joiner| joiner.number)
                .collect(),
        )
    }
}

/// Whether a member can be dialled from outside, according to its link state.
pub(super) fn can_be_dialled(node: &NodeId, context: &Context<'_>) -> bool {
    context
        .topology
        .state(node)
        .is_some_and(|state| state.may_be_dialled())
}

/// Sorts public addresses before private ones.
pub(super) fn public_first(mut candidates: Vec<Candidate>) -> Vec<Candidate> {
    candidates.sort_by_key(|candidate| is_private(candidate.socket_address().ip()));
    candidates
}
