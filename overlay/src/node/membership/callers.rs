//! The machines that have called with a credential of a former admin, and that the ledger does not
//! know. The end of that admin was decided without their admission, which nobody may have passed on.
//! They get no session, but an admin can approve them.

use super::Membership;
use crate::limits::{REFUSED_MEMORY, REFUSED_REMEMBERED_MAX};
use std::collections::VecDeque;
use std::time::Instant;
use wire::Chain;

/// Their credentials, each with the time of its last handshake. The oldest comes first.
#[derive(Default)]
pub(super) struct Callers(VecDeque<(Chain, Instant)>);

impl Callers {
    pub(super) fn forget(&mut self, now: Instant) {
        self.0.retain(|(_, at)| now < *at + REFUSED_MEMORY);
    }
}

impl Membership {
    /// Notes the verified credential of a node that we have refused.
    pub(crate) fn handle_refused_credential(&mut self, chain: Chain, now: Instant) {
        if !self.is_admin() || !self.lacks_admission(&chain) {
            return;
        }
        let callers = &mut self.callers.0;
        callers.retain(|(known, _)| known.claims().node != chain.claims().node);
        if callers.len() >= REFUSED_REMEMBERED_MAX {
            callers.pop_front();
        }
        callers.push_back((chain, now));
    }

    /// The credentials of the machines that have recently called, and wait for an approval.
    pub(crate) fn callers(&self) -> impl Iterator<Item = &Chain> {
        let chains = self.callers.0.iter().map(|(chain, _)| chain);
        chains.filter(|chain| self.lacks_admission(chain))
    }

    fn lacks_admission(&self, chain: &Chain) -> bool {
        let (ledger, claims) = (&self.members.ledger, chain.claims());
        ledger.is_former_admin(&chain.guarantor())
            && !claims.roles.has_lease()
            && ledger.machine_of(&claims.node).is_none()
            && !ledger.has_void_admission(&claims.node)
            && !self.members.is_removed(&claims.node)
    }
}
