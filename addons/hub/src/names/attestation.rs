//! The support of admins for claims to names, ranked as for the names of services.
//!
//! The hub of an admin attests each owner that it has accepted, with a permanent record
//! `hub/owner/NUMBER`, whose value is `NAME NODE_ID`. It counts only together with that node's
//! claim. So a hub that is new, or has first received a false claim, still finds the owner.
//!
//! The numbers are reused: a deleted record counts for 400 days, so records named after claims would
//! let any member use up the record names of an admin.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use hub_engine::NodeId;
use sdk::{Node, Records};
use tokio::sync::watch;

use super::Claim;
use crate::limits::{NAMES_MAX, OWNER_ATTESTATIONS_MAX};

const PREFIX: &str = "hub/owner/";

/// The values of our records, by their names.
type Own = BTreeMap<String, Vec<u8>>;

/// The admins' support for a claim, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Support {
    None,
    /// The hub of an admin has accepted this claim before any other.
    Attested,
    /// An admin has delegated the service with this name to the machine.
    Delegated,
}

pub(super) struct Attestations {
    node: Node,
    records: watch::Receiver<Records>,
}

impl Attestations {
    pub(super) async fn new(node: Node) -> Result<Self> {
        let records = node.records(PREFIX).await?;
        Ok(Self { node, records })
    }

    pub(super) fn changes(&self) -> watch::Receiver<Records> {
        self.records.clone()
    }

    /// Removes each claim that has a rival with better support. `claims` are sorted by name.
    pub(super) async fn best_supported(&self, claims: Vec<Claim>) -> Vec<Claim> {
        let mut is_best = vec![];
        for rivals in claims.chunk_by(|first, second| first.name == second.name) {
            let mut support = vec![Support::None; rivals.len()];
            if rivals.len() > 1 {
                for (support, claim) in support.iter_mut().zip(rivals) {
                    *support = self.support(claim).await;
                }
            }
            let best = support.iter().max();
            is_best.extend(support.iter().map(|support| Some(support) == best));
        }
        let claims = claims.into_iter().zip(is_best);
        claims
            .filter_map(|(claim, is_best)| is_best.then_some(claim))
            .collect()
    }

    /// Makes our attestations equal to `owners`, if this machine is an admin.
    pub(super) async fn publish(&self, owners: &BTreeMap<String, NodeId>) -> Result<()> {
        if !self.is_admin(&self.node.id).await {
            return Ok(());
        }
        let client = self.node.client()?;
        let own: Own = (self.records.borrow().values())
            .filter(|record| record.owner_id == self.node.id)
            .map(|record| (record.name.clone(), record.value.clone()))
            .collect();
        let wanted = assign(&own, owners, &self.node.id);
        for name in own.keys().filter(|name| !wanted.contains_key(*name)) {
            let request = api::DeleteRecordRequest { name: name.clone() };
            client.records().delete(request).await?;
        }
        for (name, value) in wanted {
            if own.get(&name) != Some(&value) {
                let request = api::PutRecordRequest {
                    name,
                    value,
                    ttl_s: None,
                };
                client.records().put(request).await?;
            }
        }
        Ok(())
    }

    async fn support(&self, claim: &Claim) -> Support {
        let member = self.node.member(&claim.node_id).await;
        if member.is_ok_and(|member| member.services.contains(&claim.name)) {
            return Support::Delegated;
        }
        let value = attestation(&claim.name, &claim.node_id);
        let witnesses: Vec<NodeId> = (self.records.borrow().values())
            .filter(|record| record.value == value)
            .map(|record| record.owner_id.clone())
            .collect();
        for witness in witnesses {
            if self.is_admin(&witness).await {
                return Support::Attested;
            }
        }
        Support::None
    }

    async fn is_admin(&self, node: &str) -> bool {
        let member = self.node.member(node).await;
        member.is_ok_and(|member| member.roles.iter().any(|role| role == "admin"))
    }
}

/// The records that attest `owners`. Valid ones in `own` stay. They share a quota with our own
/// claims, and take only half of the records that those leave.
fn assign(own: &Own, owners: &BTreeMap<String, NodeId>, own_id: &str) -> Own {
    let claims = owners.values().filter(|owner| *owner == own_id).count();
    let count = NAMES_MAX.saturating_sub(claims) / 2;
    let mut free: BTreeSet<_> = (0..count).map(|it| format!("{PREFIX}{it}")).collect();

    let current: BTreeMap<_, _> = own.iter().map(|(record, value)| (value, record)).collect();
    let mut entries = Vec::from_iter(owners.iter().map(|(name, owner)| {
        let value = attestation(name, owner);
        let kept = current.get(&value).and_then(|record| free.take(*record));
        (kept, value, owner)
    }));
    entries.sort_by_key(|(kept, ..)| kept.is_none());

    let mut wanted = Own::new();
    let mut counts = BTreeMap::<_, usize>::new();
    for (kept, value, owner) in entries {
        let count = counts.entry(owner).or_default();
        *count += 1;
        if *count <= OWNER_ATTESTATIONS_MAX
            && let Some(record) = kept.or_else(|| free.pop_first())
        {
            wanted.insert(record, value);
        }
    }
    wanted
}

fn attestation(name: &str, owner: &str) -> Vec<u8> {
    format!("{name} {owner}").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(prefix: &str, owner: &str, count: usize) -> BTreeMap<String, NodeId> {
        let entry = |number| (format!("{prefix}{number}"), owner.to_owned());
        (0..count).map(entry).collect()
    }

    #[test]
    fn the_claims_of_members_cannot_use_up_the_records_of_an_admin() {
        let mut own = assign(&Own::new(), &names("z", "honest", 1), "admin");
        let first = own.first_key_value().map(|(k, v)| (k.clone(), v.clone()));
        let (record, value) = first.unwrap();
        let mut used = BTreeSet::new();
        for round in 0..NAMES_MAX {
            let mut owners = names("z", "honest", 1);
            owners.extend(names("own", "admin", round.min(200)));
            for member in ["a", "b", "c", "d", "e"] {
                owners.extend(names(&format!("{member}{round}-"), member, 40));
            }
            own = assign(&own, &owners, "admin");
            assert!(own.len() + round.min(200) < NAMES_MAX);
            assert_eq!(own[&record], value);
            used.extend(own.keys().cloned());
        }
        assert!(used.len() < NAMES_MAX);
    }
}
