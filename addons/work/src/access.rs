//! The grants and addresses of the nodes that have records, and of authors. They stay in force
//! while the daemon is down.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;

use sdk::{GrantCache, Node};
use tonic::{Code, Status};
use work_model::{Error, Key, Kind, NodeId};

use crate::reach::Reach;

/// The action that lets a node change an object, read its logs and run commands in it.
pub(crate) const DEPLOY: &str = "deploy";
/// The action that lets a node run a workload, and receive its manifest and imports.
pub(crate) const HOST: &str = "host";
/// The action that lets a node receive the messages of the topics that match a filter.
pub(crate) const SUBSCRIBE: &str = "subscribe";
/// The action that lets a node open a wire to a network service.
pub(crate) const WIRE: &str = "wire";
/// The action that lets a node provide a network service.
pub(crate) const OFFER: &str = "offer";

/// Only a grant for all names covers this one.
pub(crate) const ALL: &str = "*";

/// The name on which a node needs [`DEPLOY`] to change this object. The settings of a machine
/// affect all workloads, and a role can reveal all secrets.
pub(crate) fn scope(key: &Key) -> &str {
    let is_global = matches!(
        key.kind,
        Kind::Node | Kind::Role | Kind::RoleBinding | Kind::ClusterRole | Kind::ClusterRoleBinding
    );
    if is_global { ALL } else { &key.name }
}

pub(crate) struct Access {
    cache: GrantCache,
    /// The result of the last [`Self::load`], so that all decisions of one plan use the same
    /// grants.
    nodes: RefCell<BTreeMap<NodeId, Rc<api::GrantsReply>>>,
}

impl Access {
    pub(crate) fn new(node: Node) -> Self {
        Self {
            cache: GrantCache::new(node),
            nodes: RefCell::default(),
        }
    }

    /// Loads the current grants of these nodes, and forgets other nodes.
    pub(crate) async fn load(&self, ids: BTreeSet<NodeId>) -> Result<(), Status> {
        let mut nodes = BTreeMap::new();
        for id in ids {
            match self.cache.current(&id).await {
                Err(error) if error.code() == Code::NotFound => {}
                grants => drop(nodes.insert(id, grants?)),
            }
        }
        self.nodes.replace(nodes);
        Ok(())
    }

    /// A record does not name a user, so grants for single users do not count.
    pub(crate) fn allows(&self, node: &str, action: &str, name: &str) -> bool {
        let applies = |grant: &api::Grant| {
            grant.action == action && hub::covers(&grant.pattern, name) && grant.uid.is_none()
        };
        self.nodes
            .borrow()
            .get(node)
            .is_some_and(|node| node.grants.iter().any(applies))
    }

    /// The names that a node may deploy.
    pub(crate) fn reach(&self, node: &str) -> Reach {
        if self.allows(node, DEPLOY, ALL) {
            return Reach(None);
        }
        let nodes = self.nodes.borrow();
        let grants = nodes.get(node).into_iter().flat_map(|node| &node.grants);
        let own = grants.filter(|grant| grant.action == DEPLOY && grant.uid.is_none());
        Reach(Some(own.map(|grant| grant.pattern.clone()).collect()))
    }

    /// Whether a node may do one of these actions with some name.
    pub(crate) fn has_any(&self, node: &str, actions: &[&str]) -> bool {
        let applies = |grant: &api::Grant| actions.contains(&grant.action.as_str());
        self.nodes
            .borrow()
            .get(node)
            .is_some_and(|node| node.grants.iter().any(applies))
    }

    pub(crate) fn require(&self, node: &str, action: &str, name: &str) -> Result<(), Error> {
        let text = format!(
            "the access policy does not grant {action}:{name} to this machine: an admin can add a \
             rule with `hopmesh policy edit`"
        );
        self.allows(node, action, name)
            .then_some(())
            .ok_or(Error::Forbidden(text))
    }

    pub(crate) fn addresses(&self, node: &str) -> Vec<IpAddr> {
        let nodes = self.nodes.borrow();
        let texts = nodes.get(node).into_iter().flat_map(|node| &node.addresses);
        texts.flat_map(|text| text.parse()).collect()
    }
}
