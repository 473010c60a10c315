//! The decisions from before the ledger, for the caller that verifies their proofs.

use std::time::Instant;

use ledger::{Ledger, Legacy};

use super::Node;

impl Node {
    /// Answers [`super::Output::Proofs`]. `extend` gets the present legacy and the ledger, and
    /// returns a legacy with the valid proofs, if any of them is new.
    pub fn extend_legacy(
        &mut self,
        extend: impl FnOnce(&Legacy, &Ledger) -> Option<Legacy>,
        now: Instant,
    ) {
        let members = self.members();
        if let Some(legacy) = extend(members.legacy(), &members.ledger) {
            self.with_membership(
                |membership, context| membership.handle_legacy(legacy, context),
                now,
            );
        }
    }

    pub(super) fn review_legacy(&mut self, now: Instant) {
        self.with_membership(|membership, context| membership.review_legacy(context), now);
    }
}
