//! The settings of an open network. They are files of the access policy, so they are signed,
//! replicated, merged and logged with it.

use crate::limits::{LISTED_MAX, POOL_BITS, POOLS_MAX, PUBLIC_MEMBERS_DEFAULT};
use ipnet::Ipv4Net;
use policy::files::RULES;
use wire::NodeId;
use wire::policy::PolicyFiles;

pub(crate) const ADMISSION: &str = "admission";
pub(crate) const LIMIT: &str = "member limit";
const POOLS: &str = "address pools";

const FIRST_RULES: &str = r#"# Anyone can join this network, so "everyone" and "node:*" include strangers.
default = "deny"

[[allow]]
from = ["everyone"]
to = ["service:*"]
"#;

/// The settings. The default admits no machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// Whether new machines may join with the link.
    pub is_open: bool,
    /// Maximum number of public members.
    pub limit: u32,
    /// The admin of each address pool. Only the holder of the root key changes this.
    pub pools: Vec<NodeId>,
}

/// The part of an open network that one admin hands out. Admins therefore need no agreement about
/// single members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdminAllocation {
    /// Whether new machines may join.
    pub is_open: bool,
    /// Its addresses.
    pub pool: Ipv4Net,
    /// Its part of the limit.
    pub places: u32,
    /// Its part of [`LISTED_MAX`].
    pub listings: u32,
}

impl Settings {
    /// Reads the settings. A missing or unreadable file admits no machine.
    pub fn read(files: &PolicyFiles) -> Self {
        let text = |name: &str| files.get(name).map_or("", String::as_str);
        Self {
            is_open: text(ADMISSION) == "open",
            limit: text(LIMIT).parse().unwrap_or(0),
            pools: text(POOLS)
                .lines()
                .map_while(NodeId::parse)
                .take(POOLS_MAX)
                .collect(),
        }
    }

    /// Writes them into the files of the policy.
    pub fn write(&self, files: &mut PolicyFiles) {
        files.insert(
            ADMISSION.to_owned(),
            if self.is_open { "open" } else { "closed" }.to_owned(),
        );
        files.insert(LIMIT.to_owned(), self.limit.to_string());
        files.insert(
            POOLS.to_owned(),
            self.pools
                .iter()
                .map(|admin| format!("{admin}\n"))
                .collect(),
        );
    }

    /// An admin's share of a network with this range; `None` if it has no pool. Admins that are
    /// gone get no places.
    #[must_use]
    pub fn share(
        &self,
        admin: &NodeId,
        range: Ipv4Net,
        is_gone: impl Fn(&NodeId) -> bool,
    ) -> Option<AdminAllocation> {
        let pool = pools(range).nth(self.pools.iter().position(|owner| owner == admin)?)?;
        let admins = || self.pools.iter().filter(|owner| !is_gone(owner));
        let rank = admins().position(|owner| owner == admin)? as u32;
        let count = admins().count() as u32;
        let places = self.limit / count + u32::from(rank < self.limit % count);
        let places = places.min(pool.hostmask().to_bits() + 1);
        Some(AdminAllocation {
            is_open: self.is_open,
            pool,
            places,
            listings: LISTED_MAX / count,
        })
    }
}

/// The address pools of a range.
pub(crate) fn pools(range: Ipv4Net) -> impl Iterator<Item = Ipv4Net> {
    range
        .subnets(range.prefix_len() + POOL_BITS)
        .into_iter()
        .flatten()
        .skip(1)
        .take(POOLS_MAX)
}

/// The policy of a new open network.
pub fn first_policy(founder: NodeId) -> PolicyFiles {
    let mut files = PolicyFiles::from([(RULES.to_owned(), FIRST_RULES.to_owned())]);
    Settings {
        is_open: true,
        limit: PUBLIC_MEMBERS_DEFAULT,
        pools: vec![founder],
    }
    .write(&mut files);
    files
}
