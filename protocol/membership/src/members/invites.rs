//! Finds the invites of the ledger.

use ledger::{Invite, InviteEnd};
use wire::credential::CLOCK_SKEW_S;
use wire::invite::{MEMORY_S, Terms};
use wire::{Claims, InviteId};

use super::Members;
use crate::limits::INVITE_LIFE_MAX;

impl Members {
    /// The invite with this id. Any admin can copy an id, so our own comes first. If a restored
    /// backup has written it twice, the more closed one counts.
    pub fn invite(&self, id: &InviteId) -> Option<&Invite> {
        self.ledger.invites_with(id).min_by_key(|invite| {
            let is_ours = invite.maker == self.own_id();
            let is_of_admin = self.ledger.is_admin(&invite.maker);
            (
                !is_ours,
                !is_of_admin,
                self.end_of(invite).is_none(),
                invite.uses_left,
            )
        })
    }

    /// The invites until [`MEMORY_S`] after their expiry, by this clock in seconds since 1970. The
    /// oldest comes first.
    pub fn invites(&self, unix_s: u64) -> impl Iterator<Item = &Invite> {
        self.ledger
            .invites_expiring_after(unix_s.saturating_sub(MEMORY_S))
    }

    /// How an invite has ended, also by a hold or before the ledger.
    pub fn end_of(&self, invite: &Invite) -> Option<InviteEnd> {
        let before = self.legacy().invites.get(&invite.terms().id);
        let was_closed = before.is_some_and(|it| it.is_closed);
        let end = self.ledger.end_of_invite(invite);
        end.or(was_closed.then_some(InviteEnd::Cancelled))
    }

    /// Whether another machine may join with an invite, by this clock in seconds since 1970.
    pub fn is_usable(&self, invite: &Invite, unix_s: u64) -> bool {
        let pending = || self.pending(invite).count();
        self.end_of(invite).is_none()
            && !self.ledger.is_for_inactive_user(invite)
            && seconds_left(invite.terms().expires_s, unix_s) > 0
            && invite
                .uses_left
                .is_none_or(|left| pending() < left as usize)
    }

    /// The terms of the invites that reserve a name or an address, except one.
    pub(crate) fn promises(&self, except: Option<&InviteId>) -> impl Iterator<Item = &Terms> {
        let invites = self.ledger.unspent_invites();
        let unused = invites.filter(|it| it.uses_left == Some(1));
        let terms = unused.map(Invite::terms);
        terms.filter(move |terms| Some(&terms.id) != except)
    }
}

/// Seconds until an invite expires, by this clock. One that would outlast every valid invite was
/// made with a wrong clock.
pub fn seconds_left(expires_s: u64, unix_s: u64) -> u64 {
    let left_s = expires_s.saturating_sub(unix_s);
    if left_s > INVITE_LIFE_MAX.as_secs() + CLOCK_SKEW_S {
        0
    } else {
        left_s
    }
}

/// Whether nodes still keep the notes about an invite at this time, in seconds since 1970.
pub(crate) fn is_remembered(invite: &Invite, unix_s: u64) -> bool {
    unix_s < invite.terms().expires_s.saturating_add(MEMORY_S)
}

/// Whether a member may answer joiners: an invited, confirmed and permanent one.
pub(crate) fn may_admit(claims: &Claims) -> bool {
    !claims.roles.is_provisional && !claims.roles.has_lease()
}
