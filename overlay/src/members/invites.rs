//! The invites of all admins, and their uses. Every node computes the same result from the same
//! records.
//!
//! If a partition lets too many machines in, the first ones stay: those that an admin has admitted
//! or confirmed, then the provisional ones, each by date and then by id. A machine that has left or
//! was revoked keeps its rank, so it gives no use back.

use super::Members;
use crate::limits::INVITE_LIFE_MAX;
use std::collections::{BTreeMap, BTreeSet};
use wire::credential::CLOCK_SKEW_S;
use wire::invite::{MEMORY_S, Terms};
use wire::record::{Content, InviteFact, InviteStatus, Key, MadeInvite};
use wire::{Chain, InviteId, NodeId};

/// One use of an invite. The order is the ranking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InviteUse {
    /// Whether no admin has recorded the use.
    pub(crate) is_provisional: bool,
    /// Seconds since 1970.
    pub(crate) at_s: u64,
    pub(crate) node: NodeId,
}

/// Why a use of an invite does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InvalidUse {
    /// No admin had recorded it when the invite was closed.
    Closed,
    /// Other machines have taken all uses.
    Surplus,
}

/// An invite, with all records about it.
pub(crate) struct KnownInvite {
    pub(crate) made: MadeInvite,
    /// `None` on public members, and until its record has arrived.
    pub(crate) mac_key: Option<[u8; 32]>,
    facts: BTreeMap<Key, InviteFact>,
    /// One for each machine, ranked.
    pub(crate) uses: Vec<InviteUse>,
    /// When an admin first closed it, in seconds since 1970.
    pub(crate) closed_s: Option<u64>,
}

impl KnownInvite {
    /// `None` if the facts lack the terms.
    fn of(facts: BTreeMap<Key, InviteFact>) -> Option<Self> {
        let Some(InviteFact::Made(made)) = facts.values().next() else {
            return None;
        };
        let made = MadeInvite::clone(made);
        let mut mac_key = None;
        let mut uses = vec![];
        let mut closings = vec![];
        for fact in facts.values() {
            match fact {
                InviteFact::Made(_) => {}
                InviteFact::MacKey(key) => mac_key = Some(**key),
                InviteFact::Status(status) => closings.extend(status.closed_s),
                &InviteFact::Used { node, at_s } => uses.push(InviteUse {
                    is_provisional: false,
                    at_s,
                    node,
                }),
                InviteFact::Provisional(chain) => {
                    let claims = chain.claims();
                    uses.push(InviteUse {
                        is_provisional: true,
                        at_s: claims.not_before_s,
                        node: claims.node,
                    });
                }
            }
        }
        uses.sort_unstable();
        let mut seen = BTreeSet::new();
        uses.retain(|it| seen.insert(it.node));
        Some(Self {
            made,
            mac_key,
            facts,
            uses,
            closed_s: closings.into_iter().min(),
        })
    }

    pub(crate) fn terms(&self) -> &Terms {
        self.made.terms.terms()
    }

    pub(crate) fn maker(&self) -> NodeId {
        self.made.maker.claims().node
    }

    /// Whether an admin has closed it before its expiry.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.closed_s
            .is_some_and(|closed_s| closed_s < self.terms().expires_s)
    }

    pub(crate) fn is_used_up(&self) -> bool {
        !self.is_within_limit(self.uses.len())
    }

    /// Whether another machine may join at this time, in seconds since 1970.
    pub(crate) fn is_open(&self, unix_s: u64) -> bool {
        self.closed_s.is_none() && !self.is_used_up() && unix_s < self.terms().expires_s
    }

    /// Whether it still reserves its name and address.
    pub(crate) fn reserves(&self) -> bool {
        self.closed_s.is_none() && self.uses.is_empty()
    }

    pub(crate) fn use_by(&self, node: &NodeId) -> Option<&InviteUse> {
        self.uses.iter().find(|it| it.node == *node)
    }

    /// Why a machine's use does not count, or would not if it joined now.
    pub(crate) fn invalid_use(&self, node: &NodeId) -> Option<InvalidUse> {
        let rank = self
            .uses
            .iter()
            .position(|it| it.node == *node)
            .unwrap_or(self.uses.len());
        self.invalid_rank(rank)
    }

    /// Like [`KnownInvite::invalid_use`], for a position in [`KnownInvite::uses`].
    pub(crate) fn invalid_rank(&self, rank: usize) -> Option<InvalidUse> {
        let recorded_s = self
            .uses
            .get(rank)
            .filter(|it| !it.is_provisional)
            .map(|it| it.at_s);
        let is_late = |closed_s| recorded_s.is_none_or(|at_s| at_s > closed_s);
        if self.is_within_limit(rank) {
            self.closed_s
                .is_some_and(is_late)
                .then_some(InvalidUse::Closed)
        } else {
            Some(InvalidUse::Surplus)
        }
    }

    /// Whether this admin has recorded a machine's use.
    pub(crate) fn is_recorded_by(&self, admin: NodeId, node: NodeId) -> bool {
        self.facts
            .contains_key(&InviteFact::Used { node, at_s: 0 }.key(admin, &self.terms().id))
    }

    fn is_within_limit(&self, rank: usize) -> bool {
        self.terms().uses.is_none_or(|limit| rank < limit as usize)
    }

    /// How many machines have joined.
    pub(crate) fn use_count(&self) -> u32 {
        if !self.terms().is_only_counted() {
            return u32::try_from(self.uses.len()).unwrap_or(u32::MAX);
        }
        self.facts
            .values()
            .filter_map(status)
            .map(|status| status.count)
            .fold(0, u32::saturating_add)
    }

    pub(crate) fn facts(&self) -> impl Iterator<Item = (&Key, &InviteFact)> {
        self.facts.iter()
    }

    /// The facts that one node has stated.
    pub(crate) fn facts_of(&self, owner: NodeId) -> impl Iterator<Item = &InviteFact> {
        self.facts
            .iter()
            .filter(move |(key, _)| key.owner == owner)
            .map(|(_, fact)| fact)
    }

    pub(crate) fn status_of(&self, owner: NodeId) -> InviteStatus {
        self.facts_of(owner).find_map(status).unwrap_or_default()
    }
}

fn status(fact: &InviteFact) -> Option<InviteStatus> {
    if let InviteFact::Status(status) = fact {
        Some(*status)
    } else {
        None
    }
}

impl Members {
    pub(crate) fn invite(&self, id: &InviteId) -> Option<&KnownInvite> {
        self.invites.get(id)
    }

    pub(crate) fn invites(&self) -> impl Iterator<Item = &KnownInvite> {
        self.invites.values()
    }

    /// The terms of the invites that reserve a name or an address, except one.
    pub(crate) fn promises(&self, except: Option<&InviteId>) -> impl Iterator<Item = &Terms> {
        let terms = self
            .invites()
            .filter(|invite| invite.reserves())
            .map(KnownInvite::terms);
        terms.filter(move |terms| Some(&terms.id) != except)
    }

    /// Whether nodes hold the record in which `by` states a fact, while they remember the invite.
    pub(crate) fn accepts_fact(&self, by: &NodeId, id: &InviteId, fact: &InviteFact) -> bool {
        let is_admin = self.has_admin_role(by) && !self.is_revoked_by_others(by, true);
        // A former member counts too: its revocation must not give uses back.
        let is_member = self.chain(by).is_some_and(may_admit);
        let invite = self.invite(id);
        match fact {
            InviteFact::Made(made) => {
                !self.is_revoked_by_others(by, true) && !self.is_void(&made.maker)
            }
            InviteFact::MacKey(_) => invite.is_some_and(|invite| invite.maker() == *by),
            InviteFact::Status(InviteStatus { closed_s: None, .. }) => {
                invite.is_some() && is_member
            }
            InviteFact::Status(_) | InviteFact::Used { .. } => invite.is_some() && is_admin,
            InviteFact::Provisional(chain) => is_member && self.invite_of(chain).is_some(),
        }
    }

    /// The invite on which a provisional chain rests.
    pub(crate) fn invite_of(&self, chain: &Chain) -> Option<&KnownInvite> {
        let terms = chain.terms()?;
        let maker = chain.admin()?.node;
        self.invite(&terms.id)
            .filter(|known| known.terms().key == terms.key && known.maker() == maker)
    }

    /// Adds the fact from a record.
    pub(crate) fn note_fact(&mut self, by: NodeId, id: InviteId, fact: InviteFact) {
        let mut facts = self
            .invites
            .remove(&id)
            .map(|invite| invite.facts)
            .unwrap_or_default();
        facts.insert(fact.key(by, &id), fact);
        self.invites
            .extend(KnownInvite::of(facts).map(|invite| (id, invite)));
        self.needs_review = true;
    }

    /// Removes the facts that are outdated or no longer accepted, or whose records a quota has
    /// displaced. Returns their keys.
    pub(crate) fn prune_invites(
        &mut self,
        is_held: impl Fn(&Key) -> bool,
        is_outdated: impl Fn(&KnownInvite) -> bool,
    ) -> Vec<Key> {
        let mut obsolete = vec![];
        for (id, invite) in &self.invites {
            let is_outdated = is_outdated(invite);
            let stays = |key: &Key, fact| {
                !is_outdated && is_held(key) && self.accepts_fact(&key.owner, id, fact)
            };
            let gone = invite.facts.iter().filter(|(key, fact)| !stays(key, fact));
            obsolete.extend(gone.map(|(key, _)| (*id, key.clone())));
        }
        let mut keys = vec![];
        for (id, key) in obsolete {
            let Some(KnownInvite { mut facts, .. }) = self.invites.remove(&id) else {
                continue;
            };
            facts.remove(&key);
            keys.push(key);
            if matches!(facts.values().next(), Some(InviteFact::Made(_))) {
                self.invites
                    .extend(KnownInvite::of(facts).map(|invite| (id, invite)));
            } else {
                keys.extend(facts.into_keys());
            }
        }
        keys
    }
}

/// Whether a member with this credential may answer joiners: an invited, confirmed and permanent
/// one.
pub(crate) fn may_admit(chain: &Chain) -> bool {
    !chain.is_provisional() && !chain.claims().roles.has_lease()
}

/// Whether this is the record of an invite that nodes do not hold at this time.
pub(crate) fn is_outdated_invite(content: &Content, unix_s: u64) -> bool {
    matches!(content, Content::Invite { fact: InviteFact::Made(made), .. } if !is_remembered(made.terms.terms(), unix_s))
}

/// Whether nodes hold an invite at this time. One that would outlast every valid invite was made
/// with a wrong clock.
pub(crate) fn is_remembered(terms: &Terms, unix_s: u64) -> bool {
    let latest_s = unix_s.saturating_add(INVITE_LIFE_MAX.as_secs() + CLOCK_SKEW_S);
    terms.expires_s <= latest_s && unix_s < terms.expires_s.saturating_add(MEMORY_S)
}
