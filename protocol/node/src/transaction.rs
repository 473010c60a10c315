//! Transactions: the decisions of one command reach the disk in one write, or not at all. No peer
//! sees an entry before it is on disk.

use std::time::Instant;

use super::Node;
use crate::lifecycle::required_policy;
use component::state::StateFile;

impl Node {
    /// Holds back the writes of the ledger, until [`Node::commit`] or [`Node::roll_back`].
    pub fn begin_transaction(&mut self) {
        self.membership.hold_writes(true);
    }

    /// Writes the entries of the transaction, and returns whether it has any. If that write fails,
    /// [`Node::take_unsaved`] says so.
    pub fn commit(&mut self, now: Instant) -> bool {
        self.route(now);
        let has_entries = self.membership().ledger().has_unsaved();
        self.with_membership(|membership, _| membership.hold_writes(false), now);
        has_entries
    }

    /// Whether decisions were taken back since the last call, because they could not be written.
    pub fn take_unsaved(&mut self) -> bool {
        self.membership.take_unsaved()
    }

    /// Whether [`Node::poll_output`] has an action that needs no timer, such as a command's write.
    /// Call it after [`Node::commit`].
    #[must_use]
    pub fn has_queued_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// Takes the entries of the transaction back.
    pub fn roll_back(&mut self, now: Instant) {
        self.route(now);
        if self.membership().ledger().has_unsaved() {
            self.expect_entries_taken_back();
            self.with_membership(|membership, context| membership.take_back(context), now);
        }
        self.commit(now);
    }

    /// The file of the ledger must be replaced, and a version of the policy may disappear.
    pub(super) fn expect_entries_taken_back(&mut self) {
        self.files.replace_next_time(StateFile::Ledger);
        self.access
            .require(required_policy(self.members().network()));
    }
}
