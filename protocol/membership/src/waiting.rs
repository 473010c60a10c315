//! The machines that wait for `hopmesh approve`.
//!
//! A machine waits if its admission is void, if it holds an invite that no longer admits it, or if
//! it shows the credential of a former admin whose admission of it has never arrived.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use ledger::{Admission, InviteEnd, Reason};
use problem::VoidCause;
use wire::{Chain, NodeId};

use super::Membership;
use crate::limits::{REFUSED_MEMORY, REFUSED_REMEMBERED_MAX};
use crate::members::Objection;

/// A machine that waits for an approval.
pub(crate) struct Waiting {
    /// The admission that it claims.
    pub admission: Admission,
    pub cause: VoidCause,
}

/// The credentials from former admins that we have refused, each with the time of its last
/// handshake. The oldest comes first.
#[derive(Default)]
pub(super) struct RefusedCredentials(VecDeque<(Chain, Instant)>);

impl RefusedCredentials {
    pub(super) fn forget(&mut self, now: Instant) {
        self.0.retain(|(_, at)| now < *at + REFUSED_MEMORY);
    }
}

impl Membership {
    /// The waiting machines, by their keys.
    pub(crate) fn waiting(&self) -> BTreeMap<NodeId, Waiting> {
        let refused = self.refused.0.iter().map(|(chain, _)| chain);
        let unadmitted = refused.filter(|chain| self.lacks_admission(chain));
        let unadmitted = unadmitted.map(|chain| Waiting {
            admission: Admission::of(chain.claims(), chain.binding()),
            cause: VoidCause::SignerNotAdmin,
        });

        let void = self.members.ledger.waiting();
        let void = void.filter_map(|(setback, admission)| {
            Some(Waiting {
                admission: admission.clone(),
                cause: cause_of(setback.reason)?,
            })
        });

        let pending = self.members.provisional();
        let pending = pending.filter_map(|chain| self.refused_join(chain));
        let all = pending.chain(unadmitted).chain(void);
        all.map(|it| (it.admission.keys.node, it)).collect()
    }

    /// A pending join whose invite does not admit it.
    fn refused_join(&self, chain: &Chain) -> Option<Waiting> {
        let node = chain.claims().node;
        if chain.is_departure() || self.members.is_removed(&node) {
            return None;
        }

        let cause = match self.members.objection(chain)? {
            Objection::Surplus => VoidCause::InviteUsedUp,
            Objection::Ended(InviteEnd::Cancelled) => VoidCause::InviteCancelled,
            Objection::Ended(InviteEnd::Closed) => VoidCause::InviteClosed,
            Objection::Left | Objection::SwitchedOff | Objection::Displaced => return None,
        };
        let admission = self.admission_of(node, true).ok()?;
        Some(Waiting { admission, cause })
    }

    /// Notes the verified credential of a node that we have refused.
    pub fn handle_refused_credential(&mut self, chain: Chain, now: Instant) {
        if !self.is_admin() || !self.lacks_admission(&chain) {
            return;
        }
        let refused = &mut self.refused.0;
        refused.retain(|(known, _)| known.claims().node != chain.claims().node);
        if refused.len() >= REFUSED_REMEMBERED_MAX {
            refused.pop_front();
        }
        refused.push_back((chain, now));
    }

    fn lacks_admission(&self, chain: &Chain) -> bool {
        let (ledger, claims) = (&self.members.ledger, chain.claims());
        ledger.is_former_admin(&chain.guarantor())
            && !claims.roles.has_lease()
            && !ledger.has_machine(&claims.node)
            && !ledger.has_void_admission(&claims.node)
            && !self.members.is_removed(&claims.node)
    }
}

/// `None` if the decision is not void.
pub(crate) fn cause_of(reason: Reason) -> Option<VoidCause> {
    match reason {
        Reason::SignerNotAdmin => Some(VoidCause::SignerNotAdmin),
        Reason::MachineIsAdmin => Some(VoidCause::MachineIsAdmin),
        Reason::RestsOnVoid => Some(VoidCause::RestsOnVoid),
        Reason::InviteCancelled => Some(VoidCause::InviteCancelled),
        Reason::InviteUsedUp => Some(VoidCause::InviteUsedUp),
        Reason::Overruled | Reason::NameTaken | Reason::AddressTaken => None,
    }
}
