//! Converts the state of Hopmesh 0.1 and 0.2. No other crate knows their records.
//!
//! These versions kept the decisions of admins in records. [`convert`] turns the records of one
//! machine into a [`Legacy`], once, before its node starts. The node assumes those facts until the
//! root key has signed them.
//!
//! Each machine may know other facts, and no node can take another's word for a revocation. So a
//! [`Legacy`] also has the signed proofs, which nodes pass on unread, and which [`extend`] verifies.

mod decisions;
mod log;
mod record;

use std::collections::{BTreeMap, BTreeSet};

use ledger::{Inherited, Ledger, Legacy, LegacyInvite};
use minicbor::bytes::ByteVec;
use wire::{Chain, InviteId, NodeId};

use self::decisions::Decisions;
use self::record::{Content, Record, Signatures, Statement};

/// Maximum number of proofs: six for each of 10,000 members. A message counts them in 16 bits.
const PROOFS_MAX: usize = 60_000;

/// Whether a node with this credential and this file `records` has state to convert.
#[must_use]
pub fn is_needed(own: &Chain, records: &[u8]) -> bool {
    decisions::is_old(own) || Record::all_in(records).any(|record| record.is_of_former_kind())
}

/// Converts the file `records` of the node with this credential. Its ledger is empty, unless version
/// 0.3 has begun the upgrade.
#[must_use]
pub fn convert(own: &Chain, records: &[u8], ledger: &Ledger) -> Legacy {
    let network = ledger.scope().network();
    let read = |record: Record| Some((record.content(&network, Signatures::Trust)?, record));
    let records: Vec<(Content, Record)> = Record::all_in(records).filter_map(read).collect();

    let stated = records
        .iter()
        .filter_map(|(content, record)| match content {
            Content::Statement(statement) => Some(Proof::new(statement.clone(), record.bytes())),
            Content::Invite(..) | Content::Log(_) => None,
        });
    let own_credential = Proof::new(Statement::Credential(own.clone()), &[]);
    let mut decisions = Decisions::default();
    let mut proofs: Vec<Proof> = stated.chain([own_credential]).collect();
    proofs.retain(|proof| decisions.note(&proof.statement));

    let mut legacy = Legacy {
        invites: invites(&records, &decisions),
        events: log::events(&records, &decisions),
        ..Legacy::default()
    };
    if !ledger.verdict().is_upgraded {
        derive_facts(&mut legacy, proofs, &decisions, own.claims().node, ledger);
        legacy.revoked = legacy.facts.iter().filter_map(revoked_node).collect();
    }
    legacy
}

/// Adds the proofs that another machine has sent to the legacy of the node `own`. Returns `None` if
/// none of them is valid and new.
#[must_use]
pub fn extend(
    legacy: &Legacy,
    received: &[ByteVec],
    own: NodeId,
    ledger: &Ledger,
) -> Option<Legacy> {
    let network = ledger.scope().network();
    let parse = |bytes: &ByteVec, signatures| {
        let statement = Statement::of_proof(bytes, &network, signatures)?;
        Some(Proof::new(statement, bytes))
    };

    let known: BTreeSet<&ByteVec> = legacy.proofs.iter().collect();
    let unknown = received.iter().filter(|bytes| !known.contains(bytes));
    let mut new: Vec<Proof> = unknown
        .filter_map(|bytes| parse(bytes, Signatures::Verify))
        .take(PROOFS_MAX.saturating_sub(known.len()))
        .collect();
    if new.is_empty() || ledger.verdict().is_upgraded {
        return None;
    }

    let held = legacy.proofs.iter();
    let mut proofs: Vec<Proof> = held.filter_map(|it| parse(it, Signatures::Trust)).collect();
    let mut decisions = Decisions::default();
    for proof in &proofs {
        decisions.note(&proof.statement);
    }
    new.retain(|it| decisions.may_add(&it.statement, ledger) && decisions.note(&it.statement));
    if new.is_empty() {
        return None;
    }

    let mut legacy = legacy.clone();
    proofs.append(&mut new);
    derive_facts(&mut legacy, proofs, &decisions, own, ledger);

    // The end of an admin voids its revocations.
    let valid: BTreeSet<NodeId> = legacy.facts.iter().filter_map(revoked_node).collect();
    legacy.revoked.retain(|node| valid.contains(node));
    Some(legacy)
}

/// A statement, and the signed bytes that prove it.
struct Proof {
    statement: Statement,
    bytes: ByteVec,
}

impl Proof {
    /// A credential proves itself, and any other statement needs its record.
    fn new(statement: Statement, record: &[u8]) -> Self {
        let bytes = if let Statement::Credential(chain) = &statement {
            chain.encode()
        } else {
            record.to_vec()
        };
        Self {
            statement,
            bytes: bytes.into(),
        }
    }
}

fn derive_facts(
    legacy: &mut Legacy,
    mut proofs: Vec<Proof>,
    decisions: &Decisions,
    own: NodeId,
    ledger: &Ledger,
) {
    // A node that has received only some proofs then admits no machine that the others remove.
    proofs.sort_by_key(|proof| !proof.statement.is_removal());
    proofs.truncate(PROOFS_MAX);

    legacy.proofs = proofs.into_iter().map(|proof| proof.bytes).collect();
    legacy.facts = decisions.facts(ledger);
    legacy.credential = decisions.credential(&own).map(|it| it.encode().into());
    legacy.policy_number = decisions.policy_number();
}

fn revoked_node(fact: &Inherited) -> Option<NodeId> {
    if let Inherited::RevokedKeys(node) = fact {
        Some(*node)
    } else {
        None
    }
}

/// The uses and ends of invites, as admins have stated them.
fn invites(
    records: &[(Content, Record)],
    decisions: &Decisions,
) -> BTreeMap<InviteId, LegacyInvite> {
    let mut invites = BTreeMap::<InviteId, LegacyInvite>::new();
    for (content, record) in records {
        let Content::Invite(id, change) = content else {
            continue;
        };
        if !decisions.was_admin(&record.owner()) {
            continue;
        }

        let invite = invites.entry(*id).or_default();
        match change {
            record::InviteChange::Closed => invite.is_closed = true,
            record::InviteChange::Used(node) if invite.machines.contains(node) => {}
            record::InviteChange::Used(node) => invite.machines.push(*node),
        }
    }
    invites
}

#[cfg(test)]
mod tests;
