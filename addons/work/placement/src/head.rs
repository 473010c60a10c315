//! The versions of an object, and the rule for the current one.

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::limits::{DELETION_LEAD, GENERATION_MAX};

/// One version of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Head {
    /// Grows with each change, including a deletion and the next creation.
    pub generation: u64,
    /// A random ID. It changes when the object is created again.
    pub uid: u64,
    /// The digest of the manifest, or `None` if the object is gone.
    pub digest: Option<String>,
    /// The node that has made this version.
    pub author: NodeId,
    /// The object's creation time, for display only.
    pub created_unix: u64,
    /// The first members of the workload's etcd, from [`crate::founders`]. Once set, they never
    /// change for this `uid`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub founders: Vec<Founder>,
}

/// A machine that may start a member of a new etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Founder {
    pub node: NodeId,
    /// Its name in DNS.
    pub name: String,
    /// The founder's [`crate::Offer::disk`]. With another disk, the founder cannot know whether it
    /// has voted before.
    pub disk: u64,
}

impl Head {
    /// The version after `previous`. A new object gets `random` as its `uid`.
    pub fn next(
        previous: Option<&Self>,
        digest: Option<String>,
        author: NodeId,
        random: u64,
        now_unix: u64,
    ) -> Self {
        let generation = previous.map_or(0, |head| head.generation).saturating_add(1);
        match previous.filter(|head| !head.is_gone()) {
            Some(head) if digest.is_some() => Self {
                generation,
                digest,
                author,
                ..head.clone()
            },
            Some(head) => {
                let generation = generation.saturating_add(DELETION_LEAD);
                Self {
                    generation,
                    digest,
                    author,
                    founders: Vec::new(),
                    ..*head
                }
            }
            None => Self {
                generation,
                uid: random,
                digest,
                author,
                created_unix: now_unix,
                founders: Vec::new(),
            },
        }
    }

    /// Whether this version deletes the object.
    pub fn is_gone(&self) -> bool {
        self.digest.is_none()
    }
}

/// The current version among the heads of one object. The highest generation wins, and a deletion
/// wins a tie.
///
/// Pass the heads of all nodes that may deploy the object, and the last winner, which each machine
/// keeps on disk. If the winner is a deletion, every machine that may deploy the object republishes
/// it as its own head, so that the deletion outlives its author.
pub fn winner<'a>(heads: impl IntoIterator<Item = &'a Head>) -> Option<&'a Head> {
    heads
        .into_iter()
        .filter(|head| head.generation <= GENERATION_MAX || head.is_gone())
        .max_by_key(|head| (head.generation, head.is_gone(), *head))
}
