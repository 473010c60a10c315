//! Enrolment relay: lets a machine join although it cannot reach its responder (`responders`).
//!
//! ```text
//! joiner  ── enrolment datagram ──▶ member ── Enrolment ──▶ responder  if its MAC is valid
//! joiner  ◀── enrolment datagram ── member ◀── Enrolment ── responder  at most one for each received
//! ```
//!
//! A relaying member cannot read the messages: the MAC key does not decrypt anything. It stores
//! little, only for a short time, and only for joiners that know the MAC key. It sends a joiner
//! nothing but answers to the joiner's own datagrams. It knows the MAC key from the invite's
//! note. This file chooses the members that an invite names, and `member` relays.

mod member;

use super::{Context, Membership};
use crate::limits::{CALLED_INVITES_MAX, ENROLMENT_LIFE, ENROLMENT_RELAYING_MEMBERS_MAX};
use crate::members::may_admit;
use fastpath::{Prefix, address_of};
use nat::Remote;
use std::time::Instant;
use wire::address::is_private;
use wire::enrolment::{CONTACT_CANDIDATES_MAX, CONTACTS_MAX, Contact};
use wire::invite::ADDRESSES_MAX;
use wire::limiter::Window;
use wire::{Candidate, InviteId, NodeId};

/// Addresses of an invite that are reserved for relaying members, if there are any.
const MEMBER_ADDRESSES_MIN: usize = 2;

/// The path between an admin and a joiner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinerPath {
    Direct(Remote),
    /// Through a member, which identifies the joiner by a number.
    Through {
        member: NodeId,
        joiner: u64,
    },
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

/// The joiners whose datagrams we relay.
#[derive(Default)]
pub(super) struct EnrolmentRelay {
    joiners: Vec<RelayedJoiner>,
    /// Datagrams of joiners that were relayed in the current second.
    window: Window,
}

impl EnrolmentRelay {
    /// When to call [`EnrolmentRelay::forget`].
    pub(super) fn deadline(&self) -> Option<Instant> {
        let ends = self.joiners.iter().map(|it| it.since + ENROLMENT_LIFE);
        ends.min()
    }

    /// Forgets the joiners whose time is over.
    pub(super) fn forget(&mut self, now: Instant) {
        self.joiners.retain(|it| now < it.since + ENROLMENT_LIFE);
    }
}

impl Membership {
    /// Our open invites, the latest first, as far as we answer their calls.
    pub fn open_invites(&self, system_s: u64) -> impl Iterator<Item = InviteId> {
        let invites = if self.is_admin() {
            &self.invites[..]
        } else {
            &[]
        };
        let open = invites
            .iter()
            .rev()
            .filter(move |it| self.is_open(it, system_s));
        open.map(|issued| issued.id).take(CALLED_INVITES_MAX)
    }

    /// Members that relay enrolments for us: anchors first, then admins, then the nearest.
    /// Members behind NATs are chosen only if there are no others, because a joiner would
    /// probably not reach them.
    pub fn relaying_members(&self, context: &Context<'_>) -> Vec<NodeId> {
        let mut links = context.peers.links();
        links.retain(|(node, _)| self.members.claims_of(node).is_none_or(may_admit));
        links.retain(|(node, _)| !self.members.is_suspended(node) && !self.members.is_former(node));
        if links.iter().any(|(node, _)| can_be_dialled(node, context)) {
            links.retain(|(node, _)| can_be_dialled(node, context));
        }
        let anchors = context.peers.anchors(context.topology);
        links.sort_by_cached_key(|(node, ms)| {
            (!anchors.contains(node), !self.members.is_admin(node), *ms)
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
                noise_key: context.peers.contact(&node)?.noise_key,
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
            context
                .peers
                .announced_candidates(node, &self.members, context.registry);
        candidates.retain(|candidate| {
            !context
                .naming
                .is_inside(candidate.socket_address(), &self.members)
        });
        if candidates.is_empty() {
            let remote = context.peers.primary(node);
            candidates.extend(remote.and_then(|remote| remote.candidate()));
        }
        public_first(candidates)
    }

    /// The numbers of the joiners that we relay for.
    #[must_use]
    pub fn relayed_joiners(&self) -> Vec<u64> {
        self.relay.joiners.iter().map(|it| it.number).collect()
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
