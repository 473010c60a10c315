//! Looks up the grants of users. The last grants stay in force while the daemon does not answer.

use nsm_protocol::denied;
use sdk::{GrantCache, Node};
use tonic::Result;

/// An action that needs a grant for its service.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    /// Request a vwire, as a client.
    Connect,
    /// Provide the service, as an endpoint.
    Offer,
}

impl Action {
    /// The name in the access policy.
    fn name(self) -> &'static str {
        match self {
            Self::Connect => "wire",
            Self::Offer => "offer",
        }
    }
}

/// A user of some node.
#[derive(Clone, Copy)]
pub(crate) struct User<'a> {
    /// The node ID.
    pub(crate) node: &'a str,
    pub(crate) uid: u32,
}

/// The users to whom a grant applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Grantee {
    /// All users of the machine.
    Machine,
    /// One user, whom the grant names.
    User,
}

pub(crate) struct Access {
    cache: GrantCache,
}

impl Access {
    pub(crate) fn new(node: Node) -> Self {
        Self { cache: GrantCache::new(node) }
    }

    /// Returns the grantee of the most specific grant that applies. Fails with `PERMISSION_DENIED` if none does, and with
    /// another code if the grants are unknown.
    pub(crate) async fn require(&self, user: User<'_>, action: Action, service: &str) -> Result<Grantee> {
        let reply = self.cache.current_or_last(user.node).await?;
        let matches = |grant: &&api::Grant| {
            grant.action == action.name() && ["#", service].contains(&grant.pattern.as_str())
        };
        let grantee = |grant: &api::Grant| match grant.uid {
            None => Some(Grantee::Machine),
            Some(uid) => (uid == user.uid).then_some(Grantee::User),
        };
        reply.grants.iter().filter(matches).filter_map(grantee).max().ok_or_else(denied)
    }
}
