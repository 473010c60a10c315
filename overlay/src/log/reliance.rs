//! The entry with which an admin notes that it has signed a credential on the word of another
//! admin.

use super::Verb;
use wire::record::{Action, Change};
use wire::{Name, NodeId};

/// The names of the details with [`Reliance::admin`] and [`Reliance::at_s`].
pub(super) const ADMIN_ID: &str = "admin id";
pub(super) const LATEST_TIME: &str = "latest time";

/// One such credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reliance {
    pub(crate) node: NodeId,
    /// The admin whose word we have taken.
    pub(crate) admin: NodeId,
    /// When it was signed, in seconds since 1970: the later of the network time and the signer's
    /// own clock.
    pub(crate) at_s: u64,
}

impl Reliance {
    /// `None` for any other change.
    pub(crate) fn of(change: &Change) -> Option<Self> {
        let Change::Other(action) = change else {
            return None;
        };
        let admin = NodeId::parse(action.details.get(ADMIN_ID)?)?;
        let at_s = action.details.get(LATEST_TIME)?.parse().ok()?;
        (action.name == Verb::Relied.name()).then_some(Self {
            node: action.node?,
            admin,
            at_s,
        })
    }

    /// The entry, with the names of the node and the admin.
    pub(crate) fn action(&self, node: &Name, admin: &Name) -> Action {
        let action = Verb::Relied
            .of_node(self.node, node.as_str())
            .with("admin", admin);
        action
            .with(ADMIN_ID, self.admin)
            .with(LATEST_TIME, self.at_s)
    }
}

/// The entry for the revocation of a node for which only a former admin had vouched.
pub(crate) fn refused(node: NodeId, name: &Name) -> Action {
    Verb::Refused
        .of_node(node, name.as_str())
        .with("reason", "only a former admin had vouched for it")
}

/// The entry that ends our reliances for a node, because the holder of the root key has signed it.
pub(crate) fn kept(node: NodeId, name: &Name) -> Action {
    Verb::Kept.of_node(node, name.as_str())
}

/// The node of such an entry; `None` for any other change.
pub(crate) fn kept_node(change: &Change) -> Option<NodeId> {
    let Change::Other(action) = change else {
        return None;
    };
    if action.name != Verb::Kept.name() {
        return None;
    }
    action.node
}
