//! Members without a running node, for the tests of the components that read them.

use ledger::{Admission, Cause, Decision, Ledger, Statement, StoredLedger};
use wire::Chain;

use crate::Members;
use crate::members::{grant, scope_of};
use crate::state::Network;

/// The members as the founder of a new network sees them.
#[must_use]
pub fn founder(network: Network) -> Members {
    let mut ledger = Ledger::new(scope_of(&network.chain));
    for entry in &network.entries {
        ledger.insert(entry).expect("the first entries are valid");
    }
    let stored: StoredLedger = ledger.stored();
    Members::new(network, &stored, <_>::default())
}

/// Admits the node with this credential, as an admin if it says so, with the founder's root key.
pub fn admit(members: &mut Members, chain: Chain) {
    let admission = Admission::of(chain.claims(), chain.binding());
    decide(members, Decision::Admit(Box::new(admission)));
    if chain.claims().roles.admin {
        decide(members, grant(chain.claims().node, &chain));
    }
    members.note_chain(chain);
}

/// Applies a decision of the founder's root key.
pub fn decide(members: &mut Members, decision: Decision) {
    let root = members
        .network
        .root
        .as_ref()
        .expect("a founder has the key");
    let statement = Statement {
        decision,
        cause: Cause::Command { user: None },
        through: None,
    };
    let unix_s = members.network.chain.claims().not_before_s;
    let written = members.ledger.write(&statement, root, unix_s);
    written.expect("the ledger has room");
    members.ledger.handle_saved(members.ledger.len());
    members.refresh();
}
