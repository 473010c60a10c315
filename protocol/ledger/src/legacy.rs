//! A machine's facts from before the ledger. The crate `migrate` derives them from the state of
//! version 0.1 or 0.2.

use std::collections::BTreeMap;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use wire::secret::sha256;
use wire::{InviteId, NodeId, cbor};

use crate::Inherited;

/// The decisions of a network from before its ledger, as far as one machine knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Legacy {
    /// The facts, for [`crate::Ledger::missing_facts`].
    #[n(0)]
    pub facts: Vec<Inherited>,
    /// The signed statements from which the facts follow, removals first. Only `migrate` reads them.
    #[n(1)]
    pub proofs: Vec<ByteVec>,
    /// The nodes that were revoked in this machine's own state.
    #[n(2)]
    pub revoked: Vec<NodeId>,
    /// The latest [`wire::Chain`] that an admin has signed for this node.
    #[n(3)]
    pub credential: Option<ByteVec>,
    /// The highest number of a version of the policy, including void ones.
    #[n(4)]
    pub policy_number: Option<u64>,
    /// The invites that admins have used or closed.
    #[n(5)]
    pub invites: BTreeMap<InviteId, LegacyInvite>,
    /// The log without the versions of the policy, oldest first.
    #[n(6)]
    pub events: Vec<LegacyEvent>,
}

impl Legacy {
    /// Identifies the facts.
    #[must_use]
    pub fn digest(&self) -> u64 {
        u64::from_be_bytes(sha256(&[&cbor::encode(&self.facts)]))
    }
}

/// The uses and the end of an invite from before the ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct LegacyInvite {
    /// The machines that admins have admitted with it.
    #[n(0)]
    pub machines: Vec<NodeId>,
    /// Whether an admin has cancelled or closed it.
    #[n(1)]
    pub is_closed: bool,
}

/// One line of the log from before the ledger.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LegacyEvent {
    /// When it happened according to its signer, in seconds since 1970.
    #[n(0)]
    pub unix_s: u64,
    /// The machine that did it, if that is known.
    #[n(1)]
    pub actor: Option<NodeId>,
    #[n(2)]
    pub action: Action,
}

/// Values by name, as text. Readers show the names that they do not know.
pub type Details = BTreeMap<String, String>;

/// Something that was done in the network.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Action {
    /// The type, such as `revoked`. Any text is valid, so that later versions can add types.
    #[n(0)]
    pub name: String,
    /// The name of the machine or other thing that it concerns; empty for the whole network.
    #[n(1)]
    pub subject: String,
    /// The node that it concerns.
    #[n(2)]
    pub node: Option<NodeId>,
    /// Further values, which depend on the type.
    #[n(3)]
    pub details: Details,
}

impl Action {
    /// An action without details.
    #[must_use]
    pub fn new(name: &str, subject: &str, node: Option<NodeId>) -> Self {
        Self {
            name: name.to_owned(),
            subject: subject.to_owned(),
            node,
            details: Details::new(),
        }
    }

    /// Adds a detail.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.details.insert(name.to_owned(), value.to_string());
        self
    }
}
