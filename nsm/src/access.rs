//! The grants of the nodes that we deal with. They stay in force while the daemon does not run.

use std::cell::RefCell;
use std::collections::BTreeMap;

use program::Node;
use protocol::denied;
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
        let applies = |grant: &api::Grant| {
            grant.action == action
                && ["#", service].contains(&grant.pattern.as_str())
                && grant.uid.is_none_or(|only| only == uid)
        };
        self.grants.borrow()[node].iter().any(applies).then_some(()).ok_or_else(denied)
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
