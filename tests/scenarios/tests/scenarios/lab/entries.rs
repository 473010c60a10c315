//! Entries that a test signs itself, as a modified program would.

use super::Lab;
use ed25519_dalek::SigningKey;
use ledger::{Admission, Cause, Decision, Entry, Ledger, Statement};
use node::fixture::Internals;
use wire::Chain;
use wire::ledger::LedgerMessage;

/// Signs a decision on top of a ledger, and returns its entries.
fn sign(ledger: &mut Ledger, decision: Decision, key: &SigningKey, unix_s: u64) -> Vec<Entry> {
    let statement = Statement {
        decision,
        cause: Cause::Command { user: None },
        through: None,
    };
    ledger.write(&statement, key, unix_s).unwrap();
    ledger.handle_saved(ledger.len())
}

/// The approved admission of the node with this credential.
pub(crate) fn admission(chain: &Chain) -> Decision {
    Decision::Admit(Box::new(Admission::of(chain.claims(), chain.binding())))
}

impl Lab {
    /// A copy of a machine's ledger.
    pub(crate) fn ledger(&self, at: usize) -> Ledger {
        self.node(at).membership().members().ledger().clone()
    }

    /// Signs a backdated decision with the keys of machine `by`, on top of any ledger.
    pub(crate) fn forge(&self, by: usize, ledger: &mut Ledger, decision: Decision) -> Vec<Entry> {
        sign(ledger, decision, &self[by].identity.signing, 1)
    }

    /// Like [`Lab::forge`], with the founder's root key.
    pub(crate) fn forge_as_root(&self, ledger: &mut Ledger, decision: Decision) -> Vec<Entry> {
        let root = self.network(0).root.unwrap();
        sign(ledger, decision, &root, 1)
    }

    /// Gives entries to a machine, as if machine `from` had pushed them.
    pub(crate) fn deliver(&mut self, from: usize, to: usize, entries: &[Entry]) {
        let from = self.id(from);
        let message = LedgerMessage::Entries {
            entries: entries.iter().map(Entry::encode).collect(),
            is_last: false,
            span: None,
        };
        self.command(to, |node, now| {
            node.with_membership(
                |membership, context| membership.handle_ledger(from, message, context),
                now,
            );
        });
    }

    /// Like [`Lab::forge`], and gives the entries to all other machines that run.
    pub(crate) fn spread(&mut self, by: usize, ledger: &mut Ledger, decision: Decision) {
        let entries = self.forge(by, ledger, decision);
        for to in 0..self.machines().len() {
            if to != by && !self[to].is_suspended() {
                self.deliver(by, to, &entries);
            }
        }
    }
}
