//! The grants of the nodes that we deal with. They stay in force while the daemon does not run.

use std::cell::RefCell;
use std::collections::BTreeMap;

use nsm_protocol::denied;
use sdk::Node;
use tonic::Status;

/// The action of a client.
pub(crate) const WIRE: &str = "wire";
/// The action of an endpoint.
pub(crate) const OFFER: &str = "offer";

pub(crate) struct Access {
    node: Node,
    grants: RefCell<BTreeMap<String, Vec<api::Grant>>>,
}

impl Access {
    pub(crate) fn new(node: Node) -> Self {
        Self { node, grants: RefCell::default() }
    }

    /// Fails with `PERMISSION_DENIED` if the policy forbids the action, and with another code if it is unknown.
    pub(crate) async fn require(
        &self,
        node: &str,
        uid: u32,
        action: &str,
        service: &str,
    ) -> Result<(), Status> {
        if !self.grants.borrow().contains_key(node) {
            self.load(node).await?;
        }
        self.has(node, action, service, |only| only.is_none_or(|only| only == uid))
            .then_some(())
            .ok_or_else(denied)
    }

    /// Whether a grant that [`Self::require`] has loaded applies. `is_for` gets the user that the grant names.
    pub(crate) fn has(
        &self,
        node: &str,
        action: &str,
        service: &str,
        is_for: impl Fn(Option<u32>) -> bool,
    ) -> bool {
        self.grants.borrow().get(node).into_iter().flatten().any(|grant| {
            grant.action == action && ["#", service].contains(&grant.pattern.as_str()) && is_for(grant.uid)
        })
    }

    pub(crate) async fn reload(&self) {
        let nodes: Vec<_> = self.grants.borrow().keys().cloned().collect();
        for node in nodes {
            if self.load(&node).await.is_err_and(|error| error.code() == tonic::Code::NotFound) {
                self.grants.borrow_mut().remove(&node);
            }
        }
    }

    async fn load(&self, node: &str) -> Result<(), Status> {
        let grants = self.node.grants(node).await?.grants;
        self.grants.borrow_mut().insert(node.into(), grants);
        Ok(())
    }
}
